//! The report of `bench --html`: a self-contained, responsive page that follows the reader's colour
//! scheme.

use std::fmt::Write as _;

use redquorum::NodeStatus;

use super::load::Load;
use super::measure::{HOLD, Uncontended};
use super::plot::{CURVES, against_load, both, escaped, ridges, shares, timeline};
use super::results::{Measured, shortfalls};
use super::series::{PERCENTILES, Series, format_percentile};
use super::step::Step;
use super::what_if::{ONE_NODE, WhatIf};
use crate::client::quorum::needed;
use crate::output::format::{self, time, timestamp};

const STYLE: &str = "
:root { color-scheme: light dark; --page: #fbfaf8; --card: #fff; --ink: #1d1b19; --faint: #6d6862; \
                     --line: #e6e2dc;
  --accent: #c8324a; --accent-soft: #c8324a2e; --node: #5b7a99; --node-soft: #5b7a992b; --good: \
                     #2c7a58; }
@media (prefers-color-scheme: dark) { :root { --page: #151413; --card: #1e1d1b; --ink: #eeeae4; \
                     --faint: #a09a92;
  --line: #35322e; --accent: #ff7186; --accent-soft: #ff718633; --node: #8fb2d6; --node-soft: \
                     #8fb2d62b; --good: #6fcf9f; } }
* { box-sizing: border-box; }
body { margin: 0; background: var(--page); color: var(--ink); font: 16px/1.55 system-ui, \
                     -apple-system, 'Segoe UI', sans-serif; }
main { max-width: 1000px; margin: 0 auto; padding: 40px 20px 64px; }
h1 { font-size: 30px; line-height: 1.2; letter-spacing: -0.02em; margin: 0 0 6px; }
h2 { font-size: 19px; letter-spacing: -0.01em; margin: 0 0 4px; }
p { margin: 0 0 16px; color: var(--faint); max-width: 70ch; }
.partial { max-width: none; padding: 12px 16px; border: 1px solid var(--accent); border-radius: \
                     12px;
  background: var(--accent-soft); color: var(--ink); overflow-wrap: anywhere; }
.cards { display: grid; grid-template-columns: repeat(auto-fit, minmax(150px, 1fr)); gap: 12px; \
                     margin: 24px 0; }
.card, section { background: var(--card); border: 1px solid var(--line); border-radius: 12px; }
.card { padding: 14px 16px; }
.card b { display: block; font-size: 25px; letter-spacing: -0.02em; font-variant-numeric: \
                     tabular-nums; white-space: nowrap; }
.card span { color: var(--faint); font-size: 14px; line-height: 1.35; display: block; }
section { padding: 20px 22px; margin: 16px 0; }
svg { display: block; width: 100%; height: auto; overflow: visible; font: 13px system-ui, \
                     sans-serif; }
.narrow { display: none; }
.grid, .base { stroke: var(--line); fill: none; }
.tick { fill: var(--faint); text-anchor: middle; font-size: 12px; }
.tick.side, .tick.end { text-anchor: end; } .tick.start { text-anchor: start; }
.name { fill: var(--ink); } .name.marked { fill: var(--accent); font-weight: 650; }
.ridge { stroke: var(--node); fill: var(--node-soft); stroke-width: 1.3; stroke-linejoin: round; }
.ridge.marked { stroke: var(--accent); fill: var(--accent-soft); stroke-width: 1.7; }
.mark { stroke: var(--node); stroke-width: 2.4; stroke-linecap: round; } .mark.marked { stroke: \
                     var(--accent); }
.mark.p99 { stroke-width: 1.4; stroke-dasharray: 2 3; }
.dots { fill: none; stroke-linecap: round; stroke-width: 3; stroke: var(--node); opacity: .5; }
.dots.few { stroke-width: 5; opacity: .7; }
.dots.accent { stroke: var(--accent); } .dots.good { stroke: var(--good); }
.curve { color: var(--node); stroke: currentColor; stroke-width: 2; fill: none; stroke-linejoin: \
                     round; }
.curve.accent { color: var(--accent); } .curve.good { color: var(--good); }
.point { fill: currentColor; } .point.hollow { fill: var(--card); }
h3 { font-size: 15px; margin: 18px 0 2px; } .scroll + p { margin: 14px 0 0; }
.bar { fill: var(--node); } .value { fill: var(--faint); font-variant-numeric: tabular-nums; }
.key { display: inline-block; width: 10px; height: 10px; border-radius: 50%; margin: 0 5px 0 2px; \
                     background: var(--node); }
.entry { white-space: nowrap; margin-right: 14px; }
.key.accent { background: var(--accent); } .key.good { background: var(--good); }
.scroll { overflow-x: auto; }
table { border-collapse: collapse; width: 100%; font-size: 14px; font-variant-numeric: \
                     tabular-nums; }
th, td { text-align: right; padding: 6px 10px; border-bottom: 1px solid var(--line); white-space: \
                     nowrap; }
th { color: var(--faint); font-weight: 500; } th:first-child, td:first-child { text-align: left; \
                     padding-left: 0; }
tr.marked td { color: var(--accent); font-weight: 600; }
tr:last-child td { border-bottom: 0; }
footer { color: var(--faint); font-size: 14px; margin-top: 24px; }
@media (max-width: 640px) { main { padding: 22px 12px 40px; } h1 { font-size: 24px; } section { \
                     padding: 16px 14px; }
  .cards { grid-template-columns: 1fr 1fr; gap: 8px; } .card { padding: 11px 12px; } .card b { \
                     font-size: 21px; }
  .card:last-child:nth-child(odd) { grid-column: 1 / -1; } .wide { display: none; } .narrow { \
                     display: block; }
  table { font-size: 12px; } th, td { padding: 5px 0 5px 10px; } td:first-child, th { white-space: \
                     normal; } }
";

/// The report of a closed-loop run.
pub fn page(measured: &Measured) -> String {
    let Measured { nodes, uncontended, what_if, slowed, slowed_node, slowed_by, contended, .. } =
        measured;
    let count = nodes.len();
    let needed = needed(nodes);
    let mut body = format!(
        "<h1>Locks on {}</h1><p>The quorum is {needed}. Measured on {}: {}.</p>",
        format::count(count, "node"),
        timestamp().split('T').next().unwrap_or_default(),
        measured.locks_per_part()
    );
    if let Some(partial) = &measured.partial {
        add_partial_notice(&mut body, &partial.notice());
    }
    for text in shortfalls(measured) {
        let _ = write!(body, "<p>{}</p>", escaped(&text));
    }
    add_cards(&mut body, headline_figures(measured));

    section(
        &mut body,
        "Reply latency",
        "The distribution of reply times for each node, and of the time to reach a quorum. Solid \
         marks are medians, dotted marks the 99th percentile. Time is on a log scale and height \
         on a square-root scale, which keeps outliers visible.",
        &spread(uncontended),
    );
    if let Some(what_if) = what_if.as_ref().filter(|_| count > 1) {
        add_what_if(&mut body, "What if a node is lost", what_if);
    }
    if let Some(slowed) = slowed {
        let text = format!(
            "The reply latency with n{slowed_node}, the node that matters most, {} slower behind \
             a proxy. {}",
            time(*slowed_by),
            match count {
                0..=2 => "Every node is needed here, so that the lock waits for it.",
                _ => "The lock waits for it only if too few of the others reply before it.",
            }
        );
        section(&mut body, "With one slow node", &text, &spread(slowed));
    }

    let mut series = vec![(&uncontended.quorum, "accent")];
    let mut legend = legend_entry("accent", "one client alone");
    if let Some(slowed) = slowed {
        series.push((&slowed.quorum, ""));
        legend += &legend_entry("", "with one slow node");
    }
    if contended.has_enough_grants() {
        series.push((&contended.gaps, "good"));
        legend += &legend_entry("good", "hand-over under contention");
    }
    section(
        &mut body,
        "Latency over time",
        &format!("Each dot is one lock, at its moment from the start of its part. {legend}"),
        &both(|size| timeline(&series, size)),
    );

    if contended.has_enough_grants() {
        add_contention(&mut body, measured);
    }
    section(&mut body, "In numbers", "", &numbers(measured));
    document(body, nodes)
}

fn headline_figures(measured: &Measured) -> Vec<(String, &'static str)> {
    let Measured { uncontended: Uncontended { quorum, .. }, contended, slowed, .. } = measured;
    let mut cards = vec![(format_percentile(quorum, 50.0), "median time to acquire")];
    if quorum.has(99.0) {
        cards.push((format_percentile(quorum, 99.0), "99th percentile"));
    } else {
        cards.push((format_percentile(quorum, 100.0), "slowest acquire"));
    }

    if contended.has_enough_grants() {
        cards.push((format!("{:.0}/s", contended.rate()), "locks handed on under contention"));
        cards.push((format_percentile(&contended.gaps, 50.0), "from one holder to the next"));
    }
    if let Some(slowed) = slowed {
        cards.push((format_percentile(&slowed.quorum, 50.0), "median with one slow node"));
    }
    cards.push((measured.failed().to_string(), "failed requests"));
    cards
}

fn add_contention(body: &mut String, Measured { contended, contenders, .. }: &Measured) {
    section(
        body,
        &format!("{contenders} contenders for one lock"),
        &format!(
            "Each held the lock for at least {}. A hand-over is the time from the call that \
             releases it to the next holder; a wait, from the call to the lock. {:.0} locks a \
             second, fairness {:.3}, where 1 is even.",
            time(HOLD),
            contended.rate(),
            contended.fairness()
        ),
        &both(|size| ridges(&[&contended.gaps, &contended.wait], "hand-over", size)),
    );

    if contended.shares.len() <= 16 {
        section(
            body,
            "Acquisitions per contender",
            &format!(
                "The shares are even if waiters are served in turn. A request was overtaken by at \
                 most {}.",
                format::count(contended.max_overtakes, "other")
            ),
            &both(|size| shares(&contended.shares, size)),
        );
    }
}

fn add_partial_notice(body: &mut String, notice: &str) {
    let _ = write!(body, "<p class=\"partial\">{}</p>", escaped(notice));
}

/// The report of an open-loop run.
pub fn load_page(load: &Load) -> String {
    let Load { nodes, duration, steps, .. } = load;
    let mut body = format!(
        "<h1>Load on {}</h1><p>The quorum is {}. Requests started on a schedule, for {} at each \
         rate, and latency counts from the scheduled start. Measured on {}.</p>",
        format::count(nodes.len(), "node"),
        needed(nodes),
        time(*duration),
        timestamp().split('T').next().unwrap_or_default()
    );
    if let Some(notice) = load.partial_notice() {
        add_partial_notice(&mut body, notice);
    }

    let highest = load.highest().map_or("none".to_owned(), |step| format!("{}/s", step.rate()));
    let mut cards = vec![(highest, "highest sustained rate".to_owned())];
    if let Some(step) = load.highest().or(steps.first()) {
        let card = |name, percentile| {
            (format_percentile(&step.latency, percentile), format!("{name} at {}/s", step.rate()))
        };
        let slow = if step.latency.has(99.0) {
            card("99th percentile", 99.0)
        } else {
            card("slowest", 100.0)
        };
        cards.extend([card("median", 50.0), slow]);
    }
    let failed: usize = steps.iter().map(|step| step.failed.len()).sum();
    cards.push((failed.to_string(), "failed requests".to_owned()));
    add_cards(&mut body, cards);

    let mut text =
        "A rate is sustained if every request was granted and 95 % of it were achieved.".to_owned();
    let mut content = String::new();
    if steps.len() > 1 {
        text += " Hollow points were not. Both axes have a log scale. ";
        text.extend(CURVES.map(|curve| legend_entry(curve.class, curve.name)));
        content = both(|size| against_load(steps, size));
    }
    content += &table(&Step::head(), steps.iter().map(Step::row));
    let notes: Vec<_> = load.notes().iter().map(|note| escaped(note)).collect();
    if !notes.is_empty() {
        content += &format!("<p>{}</p>", notes.join("<br>"));
    }
    section(&mut body, "Latency against load", &text, &content);

    let plot = |step: &Step| {
        let drawn = both(|size| timeline(&[(&step.latency, ""), (&step.failed, "accent")], size));
        format!("<h3>{} requests a second</h3>{drawn}", step.rate())
    };
    let text = format!(
        "Each dot is a request at its scheduled start; of many close ones, the slowest. {}{}",
        legend_entry("", "granted"),
        legend_entry("accent", "not granted")
    );
    section(&mut body, "Latency over time", &text, &steps.iter().map(plot).collect::<String>());
    if let Some((rate, what_if)) = load.what_if().filter(|_| nodes.len() > 1) {
        add_what_if(&mut body, &format!("What if a node is lost, at {rate}/s"), what_if);
    }
    document(body, nodes)
}

fn add_cards(body: &mut String, cards: Vec<(String, impl std::fmt::Display)>) {
    *body += "<div class=\"cards\">";
    for (value, meaning) in cards {
        let _ = write!(body, "<div class=\"card\"><b>{value}</b><span>{meaning}</span></div>");
    }
    *body += "</div>";
}

fn add_what_if(body: &mut String, title: &str, what_if: &WhatIf) {
    let text = "The time to a quorum if the same rounds had lacked each node, or the worst pair. \
                A node casts the deciding vote when its grant completes the quorum.";
    let rows = table(&WhatIf::HEAD, what_if.rows().into_iter().map(Vec::from));
    section(
        body,
        title,
        text,
        &format!(
            "{rows}<p>{}</p><p>{}</p>",
            escaped(&what_if.coverage()),
            escaped(&what_if.advice())
        ),
    );
}

fn legend_entry(class: &str, name: &str) -> String {
    format!("<span class=\"entry\"><span class=\"key {class}\"></span>{name}</span> ")
}

/// Renders a table, highlighting the row named "quorum".
fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = "<div class=\"scroll\"><table><tr>".to_owned();
    table.extend(head.iter().map(|name| format!("<th>{name}</th>")));
    for row in rows {
        table += if row.first().is_some_and(|name| name == "quorum") {
            "</tr><tr class=\"marked\">"
        } else {
            "</tr><tr>"
        };
        table.extend(row.iter().map(|text| format!("<td>{}</td>", escaped(text))));
    }
    table + "</tr></table></div>"
}

/// Adds the footer to `body` and wraps it in an HTML document.
fn document(mut body: String, nodes: &[NodeStatus]) -> String {
    if nodes.len() == 1 {
        section(&mut body, "TTL", ONE_NODE, "");
    }

    let count = format::count(nodes.len(), "node");
    let servers = nodes.iter().enumerate().map(|(index, node)| {
        let server = node.version.as_deref().unwrap_or("unknown");
        let persistence = node.persistence.as_ref();
        let persistence =
            persistence.map(|persistence| format!(", {persistence}")).unwrap_or_default();
        format!(
            "n{} {}: {}{}",
            index + 1,
            escaped(&node.address),
            escaped(server),
            escaped(&persistence)
        )
    });
    let _ = write!(
        body,
        "<footer>{}.<br>Made by redquorum {} bench.</footer>",
        servers.collect::<Vec<_>>().join("; "),
        env!("CARGO_PKG_VERSION")
    );

    format!(
        "<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width, initial-scale=1\"><title>Locks on \
         {count}</title><style>{STYLE}</style></head><body><main>{body}</main></body></html>\n"
    )
}

fn section(body: &mut String, title: &str, text: &str, content: &str) {
    let text = if text.is_empty() { String::new() } else { format!("<p>{text}</p>") };
    let _ = write!(body, "<section><h2>{title}</h2>{text}{content}</section>");
}

fn spread(uncontended: &Uncontended) -> String {
    let series: Vec<_> = uncontended.nodes.iter().chain([&uncontended.quorum]).collect();
    both(|size| ridges(&series, "quorum", size))
}

fn numbers(measured: &Measured) -> String {
    let Measured { uncontended, slowed, contended, .. } = measured;
    let first = uncontended.nodes.iter().chain([&uncontended.quorum, &uncontended.release]);
    let named = first
        .map(|series| (series.name.as_str(), series))
        .chain(slowed.iter().map(|slowed| ("quorum, one node slowed", &slowed.quorum)))
        .chain([("wait, contended", &contended.wait), ("hand-over", &contended.gaps)]);
    let row = |(name, series): (&str, &Series)| {
        let percentiles = PERCENTILES.iter().map(|(_, percentile)| *percentile).chain([100.0]);
        [name.to_owned()]
            .into_iter()
            .chain(percentiles.map(|percentile| format_percentile(series, percentile)))
            .collect()
    };
    table(&[&[""][..], &PERCENTILES.map(|(name, _)| name), &["max"]].concat(), named.map(row))
}
