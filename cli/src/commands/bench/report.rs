//! The results of a closed-loop run, as text and as JSON.

use super::measure::{HOLD, Uncontended};
use super::results::{Measured, shortfalls};
use super::series::{PERCENTILES, Series, format_percentile};
use super::what_if::{ONE_NODE, WhatIf};
use super::{show_what_if, show_wrapped};
use crate::client::nodes::NodeProbe;
use crate::client::quorum::needed;
use crate::exit::Failure;
use crate::output::format::{count, millis, time};
use crate::output::style::Tone;
use crate::output::table::{Table, cell};
use crate::output::{Output, json};

pub fn show(output: &Output, measured: &Measured) -> Result<(), Failure> {
    if let Some(partial) = &measured.partial {
        show_wrapped(output, Tone::Bad, &partial.notice())?;
    }
    let needed = needed(&measured.nodes);
    let quorum = &measured.uncontended.quorum;
    if quorum.len() > 0 {
        let [median, most] = [50.0, 99.0].map(|percentile| time(quorum.percentile(percentile)));
        let share = if quorum.has(99.0) { "99 %" } else { "all" };
        let answer =
            format!("An acquire takes {median} at the median, and {share} take at most {most}.");
        output.line(output.paint(Tone::Strong, &answer))?;
    }
    let nodes = count(measured.nodes.len(), "node");
    show_wrapped(
        output,
        Tone::Plain,
        &format!("{nodes}, quorum {needed}; {}", measured.locks_per_part()),
    )?;
    output.line("")?;

    show_uncontended(output, "one client", &measured.uncontended)?;
    if let Some(slowed) = &measured.slowed {
        let title = format!("n{} slowed by {}", measured.slowed_node, time(measured.slowed_by));
        show_uncontended(output, &title, slowed)?;
    }
    if measured.contended.has_enough_grants() {
        show_contended(output, measured)?;
    }

    shortfalls(measured).iter().try_for_each(|text| show_wrapped(output, Tone::Bad, text))?;
    if measured.slowed.is_none() && measured.partial.is_none() {
        output.line(
            "The slow-node test was skipped: it needs two nodes, one at a redis:// address",
        )?;
    }
    if measured.nodes.len() == 1 {
        return show_wrapped(output, Tone::Plain, ONE_NODE);
    }
    measured.what_if.iter().try_for_each(|what_if| show_what_if(output, "what if", what_if))
}

fn show_uncontended(output: &Output, title: &str, part: &Uncontended) -> Result<(), Failure> {
    let rows: Vec<_> = part.nodes.iter().chain([&part.quorum, &part.release]).collect();
    show_percentiles(output, title, &rows, "quorum")
}

fn show_contended(output: &Output, measured: &Measured) -> Result<(), Failure> {
    let contended = &measured.contended;
    let title = format!("{} contenders", measured.contenders);
    show_percentiles(output, &title, &[&contended.wait, &contended.gaps], "hand-over")?;

    let locks = count(contended.rate().round() as usize, "lock");
    output.line(format!("{locks} a second, each held at least {}", time(HOLD)))?;
    output.line(format!(
        "fairness {:.3} (1 is even); a request was overtaken by at most {}",
        contended.fairness(),
        count(contended.max_overtakes, "other")
    ))
}

fn show_percentiles(
    output: &Output,
    title: &str,
    rows: &[&Series],
    highlight: &str,
) -> Result<(), Failure> {
    let mut head = vec![title];
    head.extend(PERCENTILES.iter().map(|(name, _)| *name));
    head.push("max");
    let mut table = Table::new(&head);
    for series in rows {
        let tone = if series.name == highlight { Tone::Good } else { Tone::Plain };
        let mut row = vec![cell(tone, &series.name)];
        let all = PERCENTILES.iter().map(|(_, percentile)| *percentile).chain([100.0]);
        row.extend(all.map(|percentile| cell(tone, format_percentile(series, percentile))));
        table.row(row);
    }
    output.show(&table)?;
    output.line("")
}

pub fn value(measured: &Measured) -> json::Bench {
    let uncontended = |uncontended: &Uncontended| json::Uncontended {
        quorum: uncontended.quorum.value(),
        release: uncontended.release.value(),
        nodes: uncontended.nodes.iter().map(Series::value).collect(),
        failed: uncontended.failed,
        last_error: uncontended.last_error.clone(),
    };

    let contended = &measured.contended;
    json::Bench {
        nodes: (1..)
            .zip(&measured.nodes)
            .map(|(number, node)| NodeProbe::of(node).value(number))
            .collect(),
        needed: needed(&measured.nodes),
        one_client: uncontended(&measured.uncontended),
        one_node_slowed: measured.slowed.as_ref().map(uncontended),
        slowed_by_ms: millis(measured.slowed_by),
        slowed_node: measured.slowed.as_ref().map(|_| format!("n{}", measured.slowed_node)),
        what_if: measured.what_if.as_ref().map(WhatIf::value),
        partial: measured.partial.as_ref().map(|partial| json::Partial {
            reason: partial.reason(),
            part: partial.part.name(),
            message: partial.notice(),
        }),
        cleaned_up: measured.is_clean,
        contended: json::Contended {
            contenders: measured.contenders,
            per_second: (contended.rate() * 10.0).round() / 10.0,
            fairness: (contended.fairness() * 1e4).round() / 1e4,
            shares: contended.shares.clone(),
            max_overtakes: contended.max_overtakes,
            wait: contended.wait.value(),
            hand_over: contended.gaps.value(),
            failed: contended.failed,
        },
    }
}
