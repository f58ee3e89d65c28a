//! Prints the doctor's findings.

use redquorum::NodeVote;

use super::checks::all_checks;
use super::client_checks::{Clients, enumerate};
use super::model::{Check, Diagnosis, Finding, Level, Survey};
use super::{availability, node_checks};
use crate::client::nodes::lists;
use crate::config::endpoint::pasteable;
use crate::exit::Failure;
use crate::output::format::{count, escape_controls, wrap};
use crate::output::style::{Tone, width};
use crate::output::table::{Table, plain};
use crate::output::{Output, json};

/// A finding that one or more nodes share. Its fix has the commands for all of them.
struct Merged {
    fault: &'static Check,
    finding: Finding,
    nodes: Vec<usize>,
}

fn merge(survey: &Survey, findings: &[(&'static Check, Finding)]) -> Vec<Merged> {
    // Servers that were started together leave their restart delays moments apart.
    let young = node_checks::too_young_alike(survey);
    // If all nodes are young, the finding about the quorum says so already, with the same advice.
    let is_young = |vote| matches!(vote, NodeVote::TooYoung { .. });
    let covered_advice = findings
        .iter()
        .find(|(fault, _)| fault.name == "no-majority")
        .filter(|_| survey.probes.iter().all(|node| is_young(node.status.vote)))
        .map(|(_, finding)| &finding.fix);

    let mut merged: Vec<Merged> = Vec::new();
    for (fault, finding) in findings {
        if fault.name == "too-young" && covered_advice == Some(&finding.fix) {
            continue;
        }
        let finding = match young.iter().find(|alike| alike.node == finding.node) {
            Some(alike) if fault.name == "too-young" && young.len() > 1 => alike,
            _ => finding,
        };

        let equal = merged.iter_mut().find(|it| {
            it.fault.name == fault.name
                && it.finding.what == finding.what
                && it.finding.fix.advice == finding.fix.advice
        });
        match equal {
            Some(equal) => {
                equal.nodes.extend(finding.node);
                equal.finding.fix.commands.extend_from_slice(&finding.fix.commands);
            }
            None => merged.push(Merged {
                fault,
                finding: finding.clone(),
                nodes: Vec::from_iter(finding.node),
            }),
        }
    }
    merged
}

pub fn show(output: &Output, survey: &Survey, diagnosis: &Diagnosis) -> Result<(), Failure> {
    let &Diagnosis { ref findings, completed, ref not_checked, ignored } = diagnosis;
    let width = usize::from(width()).clamp(40, 100);
    let mut explained = "";
    let mut last_advice = "";
    let findings = merge(survey, findings);

    for Merged { fault, finding, nodes } in &findings {
        let (tone, mark) = match fault.level {
            Level::Danger => (Tone::Bad, "danger "),
            Level::Warning => (Tone::Warning, "warning"),
            Level::Note => (Tone::Faint, "note   "),
        };
        let head = escape_controls(&format!("{} {}", name(survey, nodes), finding.what));
        for (index, line) in wrap(&head, width - 9).into_iter().enumerate() {
            match index {
                0 => output.line(format!(
                    "{} {}",
                    output.paint(tone, mark),
                    output.paint(Tone::Strong, &line)
                ))?,
                _ => output.line(format!("        {}", output.paint(Tone::Strong, &line)))?,
            }
        }

        // Explain a fault once, even if several nodes have it.
        let why = if explained == fault.name { "" } else { fault.why };
        explained = fault.name;
        if nodes.len() > 1 {
            let addresses: Vec<_> =
                nodes.iter().map(|index| &*survey.endpoints[*index].name).collect();
            show_field(
                output,
                Tone::Faint,
                "at:  ",
                &wrap(&escape_controls(&addresses.join(", ")), width - 14),
            )?;
        }
        show_field(output, Tone::Faint, "why: ", &wrap(why, width - 14))?;

        // Likewise, do not repeat identical advice.
        let advice = if why.is_empty() && last_advice == finding.fix.advice {
            ""
        } else {
            &finding.fix.advice
        };
        last_advice = &finding.fix.advice;
        let commands = pasteable(&finding.fix.commands)
            .into_iter()
            .flat_map(|command| wrap_command(&command, width - 15));
        let commands: Vec<_> = commands.collect();
        // Label advice separately from commands, so that it is not pasted with them.
        let note = if commands.is_empty() { "fix: " } else { "note:" };
        show_field(output, Tone::Good, "fix: ", &commands)?;
        show_field(output, Tone::Good, note, &wrap(&escape_controls(advice), width - 15))?;
        output.line("")?;
    }

    if survey.is_changing_nodes {
        show_clients(output, survey, width)?;
    }
    survey.ages.show(output)?;
    show_margin(output, survey)?;

    let nodes = count(survey.endpoints.len(), "node");
    let of = |level: Level| findings.iter().filter(|it| it.fault.level == level).count();
    let dangers = of(Level::Danger);
    let warnings = of(Level::Warning);
    let verdict = match (dangers, warnings) {
        (0, 0) => {
            output.paint(Tone::Good, &format!("{nodes}, {} passed", count(completed, "check")))
        }
        (0, warnings) => {
            output.paint(Tone::Warning, &format!("{nodes}: {}", count(warnings, "warning")))
        }
        (dangers, warnings) => output.paint(
            Tone::Bad,
            &format!("{nodes}: {}, {}", count(dangers, "danger"), count(warnings, "warning")),
        ),
    };
    let ignored = if ignored > 0 { format!(" ({ignored} ignored)") } else { String::new() };
    let skipped = match not_checked.len() {
        0 => String::new(),
        checks => format!("; {} could not be completed", count(checks, "check")),
    };
    output.line(verdict + &ignored + &skipped)?;

    if survey.delay_is_off {
        output.line(
            output.paint(Tone::Faint, "The restart delay was not checked (--no-restart-delay)."),
        )?;
    }
    Ok(())
}

/// Says how many more nodes may fail, if some do not vote but a quorum does.
fn show_margin(output: &Output, survey: &Survey) -> Result<(), Failure> {
    for (label, list) in lists(survey.probes.iter(), |node| node.status.list) {
        let nodes = list.len();
        let voting = list.iter().filter(|node| node.votes()).count();
        let margin = match voting.checked_sub(nodes / 2 + 1) {
            None => continue,
            Some(_) if voting == nodes => continue,
            Some(0) => "one more failure ends the quorum".to_owned(),
            Some(spare) => format!("{spare} more may fail"),
        };
        output.line(format!("{voting} of {nodes} {label} vote; {margin}"))?;
    }
    Ok(())
}

fn show_field(output: &Output, tone: Tone, title: &str, lines: &[String]) -> Result<(), Failure> {
    for (index, line) in lines.iter().enumerate() {
        let label = if index == 0 { output.paint(tone, title) } else { "     ".to_owned() };
        output.line(format!("        {label} {line}"))?;
    }
    Ok(())
}

fn show_clients(output: &Output, survey: &Survey, width: usize) -> Result<(), Failure> {
    let checked = enumerate(&Clients::with_this_prefix(survey).names(), "with this prefix");
    let skipped = enumerate(&Clients::with_another_prefix(survey).names(), "with another prefix");
    for text in [format!("checked {checked}"), format!("skipped {skipped}")] {
        wrap(&escape_controls(&text), width).iter().try_for_each(|line| output.line(line))?;
    }
    Ok(())
}

pub fn value(survey: &Survey, diagnosis: &Diagnosis) -> json::Doctor {
    let &Diagnosis { ref findings, completed, ref not_checked, ignored, .. } = diagnosis;
    let finding = |(fault, finding): &(&Check, Finding)| json::Finding {
        fault: fault.name,
        level: fault.level.name(),
        node: finding.node.map(|index| format!("n{}", index + 1)),
        address: finding
            .node
            .and_then(|index| survey.endpoints.get(index))
            .map(|endpoint| endpoint.name.clone()),
        what: finding.what.clone(),
        why: fault.why,
        mend: finding.fix.advice.clone(),
        commands: finding.fix.commands.clone(),
    };

    json::Doctor {
        nodes: survey.endpoints.len(),
        looked_for: completed,
        not_checked: not_checked.clone(),
        ignored,
        findings: findings.iter().map(finding).collect(),
        clients_checked: Clients::with_this_prefix(survey).names(),
        clients_skipped: Clients::with_another_prefix(survey).names(),
        restart_delay_ms: survey.ages.restart_delay_ms(),
        data_ages_ms: survey.ages.ages_ms(),
    }
}

pub fn list(output: &Output) -> Result<(), Failure> {
    if output.json {
        let faults = all_checks().map(|fault| json::Check {
            fault: fault.name,
            level: fault.level.name(),
            why: fault.why,
        });
        return output.value(&faults.collect::<Vec<_>>());
    }
    let mut table = Table::new(&["fault", "level", "why it matters"]);
    for fault in all_checks() {
        table.row([fault.name, fault.level.name(), fault.why].map(plain));
    }
    output.show(&table)?;
    let included: Vec<_> = all_checks()
        .filter(|check| availability::includes(check))
        .map(|check| check.name)
        .collect();
    let text = format!("--only {} selects {}.", availability::NAME, included.join(", "));
    wrap(&text, width().into()).iter().try_for_each(|line| output.line(line))
}

fn name(survey: &Survey, nodes: &[usize]) -> String {
    let names: Vec<_> = nodes.iter().map(|index| format!("n{}", index + 1)).collect();
    let names = names.join(", ");
    match nodes {
        [] => "nodes:".to_owned(),
        [index] => format!("{names} {}", survey.endpoints[*index].name),
        _ => format!("each of {names}"),
    }
}

/// Wraps a shell command at spaces with backslash continuations, so that it can still be pasted.
/// Never breaks inside single quotes, where a backslash is literal.
fn wrap_command(command: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    let mut word = String::new();
    let mut is_quoted = false;
    for character in command.chars().chain([' ']) {
        let is_escaped = !is_quoted && word.ends_with('\\');
        is_quoted ^= character == '\'' && !is_escaped;
        if character != ' ' || is_quoted {
            word.push(character);
            continue;
        }
        if let Some(line) = lines.last_mut() {
            let blank = if line.is_empty() { "" } else { " " };
            if line.is_empty() || line.chars().count() + word.chars().count() + 3 <= width {
                *line += &format!("{blank}{word}");
            } else {
                *line += " \\";
                lines.push(word.clone());
            }
        }
        word.clear();
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_commands_wrap_outside_quotes() {
        let lines = wrap_command(
            "redis-cli -h a -p 1 DEL '{a long name}:x' && redis-cli CONFIG REWRITE",
            30,
        );
        let whole =
            ["redis-cli -h a -p 1 DEL \\", "'{a long name}:x' && \\", "redis-cli CONFIG REWRITE"];
        assert_eq!(lines, whole);
    }

    #[test]
    fn no_two_checks_share_a_name() {
        let mut all: Vec<_> = all_checks().map(|fault| fault.name).collect();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), all_checks().count());
    }
}
