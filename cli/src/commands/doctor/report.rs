//! Prints the doctor's findings.

use std::collections::BTreeSet;

use super::availability;
use super::checks::all_checks;
use super::checks::clients::{Clients, enumerate};
use super::merge::{Merged, Shown, merge};
use super::model::{Check, Diagnosis, Finding, Level, Member};
use super::survey::Survey;
use crate::client::nodes::{lists, node_names};
use crate::client::quorum::majority;
use crate::config::endpoint::pasteable;
use crate::exit::Failure;
use crate::output::format::{count, escape_controls, wrap};
use crate::output::style::{Tone, width};
use crate::output::table::{Table, plain};
use crate::output::{Output, Verbosity, json};

/// The indentation of a finding's fields and commands.
const INDENT: &str = "        ";

/// The width of a field's label, with the space after it.
const LABEL_WIDTH: usize = 6;

pub fn show(output: &Output, survey: &Survey, diagnosis: &Diagnosis) -> Result<(), Failure> {
    let width = usize::from(width()).clamp(40, 100);
    text(output, survey, diagnosis, width).iter().try_for_each(|line| output.line(line))
}

/// The lines of the text output.
pub fn text(output: &Output, survey: &Survey, diagnosis: &Diagnosis, width: usize) -> Vec<String> {
    let shown = merge(survey, &diagnosis.findings);
    let mut page = Page { output, survey, width, lines: Vec::new() };

    let mut previous = None;
    for merged in &shown.merged {
        page.finding(merged, previous);
        previous = Some(merged);
    }
    page.notes(&shown);

    if survey.is_changing_nodes {
        page.clients();
    }
    // If all nodes are waiting, their finding has said it all.
    let all_wait = survey.probes.iter().all(|node| node.delay.is_some())
        && shown.merged.iter().any(|merged| merged.first().is_temporary);
    if !all_wait || output.verbosity == Verbosity::Verbose {
        page.lines.extend(survey.ages.lines(output, width));
    }
    page.margin();
    page.summary(&shown, diagnosis);
    page.lines
}

/// The text output, while it is being written.
struct Page<'a> {
    output: &'a Output,
    survey: &'a Survey,
    width: usize,
    lines: Vec<String>,
}

impl Page<'_> {
    fn paragraph(&mut self, tone: Tone, text: &str) {
        for line in wrap(&escape_controls(text), self.width) {
            self.lines.push(self.output.paint(tone, &line));
        }
    }

    fn field(&mut self, tone: Tone, label: &str, text: &str) {
        let mut label = self.output.paint(tone, &format!("{label:LABEL_WIDTH$}"));
        for line in wrap(&escape_controls(text), self.width - INDENT.len() - LABEL_WIDTH) {
            self.lines.push(format!("{INDENT}{label}{line}"));
            label = " ".repeat(LABEL_WIDTH);
        }
    }

    /// Writes a finding, without what the `previous` one of the same check has just said.
    fn finding(&mut self, merged: &Merged, previous: Option<&Merged>) {
        let Finding { why, fix, .. } = merged.first();
        let previous = previous.filter(|it| it.check.name == merged.check.name).map(Merged::first);

        self.headline(merged);
        if merged.findings.len() > 1 && merged.first().node.is_some() {
            let addresses: Vec<_> = merged.findings.iter().map(|it| self.address(it)).collect();
            self.field(Tone::Faint, "at:", &addresses.join(", "));
        }
        if previous.is_none_or(|previous| previous.why != *why) {
            self.field(Tone::Faint, "why:", why.as_deref().unwrap_or(merged.check.why));
        }

        // A command is never shown without its condition and its price.
        if !fix.commands().is_empty() || previous.is_none_or(|previous| previous.fix != *fix) {
            let label = if merged.level() < Level::Warning { "hint:" } else { "fix:" };
            self.field(Tone::Good, label, fix.advice());
            self.field(Tone::Warning, "cost:", fix.price());
        }
        let commands: Vec<_> =
            merged.findings.iter().flat_map(|it| it.fix.commands()).cloned().collect();
        for command in pasteable(&commands) {
            for line in wrap_command(&command, self.width - INDENT.len()) {
                self.lines.push(format!("{INDENT}{line}"));
            }
        }
        self.lines.push(String::new());
    }

    fn headline(&mut self, merged: &Merged) {
        let (tone, mark) = match merged.level() {
            _ if merged.first().is_temporary => (Tone::Warning, "wait"),
            Level::Danger => (Tone::Bad, "danger"),
            Level::Warning => (Tone::Warning, "warning"),
            Level::Note | Level::Price => (Tone::Faint, "note"),
        };
        let names = [&[merged.check.name], &merged.also[..]].concat().join(",");
        let text = format!("{}{} [{names}]", self.subject(merged), merged.first().what);

        let mut mark = self.output.paint(tone, &format!("{mark:0$}", INDENT.len()));
        for line in wrap(&escape_controls(&text), self.width - INDENT.len()) {
            self.lines.push(format!("{mark}{}", self.output.paint(Tone::Strong, &line)));
            mark = INDENT.to_owned();
        }
    }

    /// The beginning of a headline, which names the servers.
    fn subject(&self, merged: &Merged) -> String {
        let nodes: BTreeSet<_> = merged.findings.iter().filter_map(|it| it.node).collect();
        if nodes.is_empty() {
            return String::new();
        }
        let names = node_names(nodes);

        match &merged.findings[..] {
            [Finding { member: Some(Member { role, address }), .. }] => {
                format!("{role} {address} of {names} ")
            }
            [only] => format!("{names} {} ", self.address(only)),
            all if all.iter().all(|it| it.member.is_none()) => format!("each of {names} "),
            all => {
                let roles: BTreeSet<_> =
                    all.iter().map(|it| it.member.as_ref().map(|member| member.role)).collect();
                let role = roles.first().copied().flatten().unwrap_or("server");
                format!("each of {} of {names} ", count(all.len(), role))
            }
        }
    }

    fn address(&self, finding: &Finding) -> String {
        match (&finding.member, finding.node) {
            (Some(member), _) => member.address.clone(),
            (None, Some(index)) => self.survey.endpoints[index].name.clone(),
            (None, None) => String::new(),
        }
    }

    fn notes(&mut self, shown: &Shown) {
        let notes: BTreeSet<_> =
            shown.merged.iter().flat_map(|merged| merged.first().fix.notes()).collect();
        for note in notes {
            self.paragraph(Tone::Plain, &format!("{}.", note.text()));
            self.lines.push(String::new());
        }
    }

    fn clients(&mut self) {
        let checked = Clients::with_this_prefix(self.survey).names();
        let skipped = Clients::with_another_prefix(self.survey).names();
        self.paragraph(
            Tone::Plain,
            &format!("checked {}", enumerate(&checked, "with this prefix")),
        );
        self.paragraph(
            Tone::Plain,
            &format!("skipped {}", enumerate(&skipped, "with another prefix")),
        );
    }

    /// Says how many more nodes may fail, if some do not vote but a quorum does.
    fn margin(&mut self) {
        for (role, list) in lists(self.survey.probes.iter(), |node| node.list) {
            let nodes = list.len();
            let voting = list.iter().filter(|node| node.votes).count();
            let margin = match voting.checked_sub(majority(nodes)) {
                None => continue,
                Some(_) if voting == nodes => continue,
                Some(0) => "one more failure stops all locks".to_owned(),
                Some(spare) => format!("{spare} more can fail"),
            };
            let text = format!("{voting} of {nodes} {role} grant locks, which is enough; {margin}");
            self.paragraph(Tone::Plain, &text);
        }
    }

    fn summary(&mut self, shown: &Shown, diagnosis: &Diagnosis) {
        for (check, finding) in &shown.outcomes {
            self.paragraph(Tone::Bad, &format!("{} [{}]", finding.what, check.name));
        }

        let (waits, lasting): (Vec<_>, Vec<_>) =
            shown.merged.iter().partition(|merged| merged.first().is_temporary);
        let at = |level: Level| lasting.iter().filter(|it| it.level() == level).count();
        let (dangers, warnings) = (at(Level::Danger), at(Level::Warning));
        let mut parts = Vec::new();
        if dangers > 0 {
            parts.push(count(dangers, "danger"));
        }
        if dangers > 0 || warnings > 0 {
            parts.push(count(warnings, "warning"));
        }
        if !waits.is_empty() {
            parts.push("still waiting".to_owned());
        }

        let nodes = count(self.survey.endpoints.len(), "node");
        let (tone, mut verdict) = if parts.is_empty() {
            (Tone::Good, format!("{nodes}, {} passed", count(diagnosis.completed, "check")))
        } else {
            let tone = if dangers > 0 { Tone::Bad } else { Tone::Warning };
            (tone, format!("{nodes}: {}", parts.join(", ")))
        };
        if diagnosis.ignored > 0 {
            verdict += &format!(" ({} ignored)", diagnosis.ignored);
        }
        if !diagnosis.not_checked.is_empty() {
            let skipped = count(diagnosis.not_checked.len(), "check");
            verdict += &format!("; {skipped} could not be completed");
        }
        self.paragraph(tone, &verdict);

        if self.survey.delay_is_off {
            self.paragraph(Tone::Faint, "The restart delay was not checked (--no-restart-delay).");
        }
    }
}

pub fn value(survey: &Survey, diagnosis: &Diagnosis) -> json::Doctor {
    let &Diagnosis { ref findings, completed, ref not_checked, ignored, .. } = diagnosis;
    let finding = |(fault, finding): &(&Check, Finding)| json::Finding {
        fault: fault.name,
        level: finding.level(fault).name(),
        node: finding.node.map(|index| format!("n{}", index + 1)),
        address: finding
            .node
            .and_then(|index| survey.endpoints.get(index))
            .map(|endpoint| endpoint.name.clone()),
        what: match &finding.member {
            Some(Member { role, address }) => {
                format!("has a {role}, {address}, that {}", finding.what)
            }
            None => finding.what.clone(),
        },
        why: finding.why.as_deref().unwrap_or(fault.why).to_owned(),
        mend: finding.fix.full_text(),
        commands: finding.fix.commands().to_vec(),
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

/// Wraps a shell command with backslash continuations, so that it can still be pasted. Each command
/// of a chain begins a line. Never breaks inside single quotes, where a backslash is literal.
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
            let ends_command = line.ends_with(" &&") || line.ends_with(';');
            let fits = line.chars().count() + word.chars().count() + 3 <= width;
            if line.is_empty() || (fits && !ends_command) {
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
