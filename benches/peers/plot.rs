//! The plots of the comparison.
//!
//! The colours are those of Okabe and Ito, which colour-blind people can tell apart. Dashes say the same as the
//! colours. The legend stands above the plot, so that it covers no data.

use std::path::Path;

use comparison::chart::{Area, Drawn, Frame, INK, PALE, Scale, Style, WIDTH, heading, text};
use plotters::prelude::*;
use redquorum_bench::contention::QUEUED;
use redquorum_bench::nodes::N;
use redquorum_bench::results::{BASELINE, Contention, HEALTHY, OURS, Row};
use redquorum_bench::table::{count, tick, time};

use crate::DURABLE;
use crate::clients::{DISTRIBUTED_LOCK, REDLOCK, RSLOCK, RSLOCK_DEFAULT};
use crate::run::Run;

/// The situations whose distribution is drawn, with their captions.
const PANELS: [(&str, &str); 2] = [(HEALTHY, "no persistence"), (DURABLE, DURABLE)];

/// Draws all plots into a folder.
pub fn draw(run: &Run, folder: &Path) -> Drawn {
    distribution(run, &folder.join("peers.svg"), &[BASELINE, OURS, "rslock", "redlock", "distributed-lock"])?;
    waits(run, &folder.join("waits.svg"))
}

/// How long a cycle takes, over the share of all cycles.
fn distribution(run: &Run, file: &Path, clients: &[&str]) -> Drawn {
    let row =
        |who: &str, situation: &str| run.row(who, situation, N, 1).filter(|row| row.distribution.len() > 1);
    let rows: Vec<&Row> = clients
        .iter()
        .flat_map(|who| PANELS.iter().filter_map(|(situation, _)| row(who, situation)))
        .collect();
    let nines = |share: f64| -(1.0 - share).log10();
    let times = rows.iter().flat_map(|row| row.distribution.iter().map(|(_, micros)| *micros));
    let y = Scale::log(times, tick);
    let ends = rows.iter().filter_map(|row| row.distribution.last()).map(|(share, _)| nines(*share));
    let x = Scale {
        from: 0.0,
        to: ends.fold(1.0, f64::max),
        log: false,
        ticks: [0.0, 0.5, 0.9, 0.99, 0.999, 0.9999, 0.99999]
            .into_iter()
            .zip(["0", "50 %", "90 %", "99 %", "99.9 %", "99.99 %", "99.999 %"])
            .map(|(share, label)| (nines(share), label.to_owned()))
            .collect(),
    };
    let drawn: Vec<&str> =
        clients.iter().copied().filter(|who| rows.iter().any(|row| row.who == *who)).collect();
    let title = "How long an uncontended lock takes: acquire and release";
    let subtitle = format!("{N} nodes, 1 task; time within which that share of the cycles ended");
    panels(file, title, &subtitle, &drawn, 440, |situation, area| {
        let frame = Frame::draw(area, &x, &y, "share of cycles", "time for a cycle")?;
        for (who, row) in drawn.iter().filter_map(|who| Some((who, row(who, situation)?))) {
            let points = row.distribution.iter().map(|(share, micros)| (nines(*share), *micros)).collect();
            frame.line(&points, &style(who))?;
        }
        Ok(())
    })
}

/// How long each acquisition waited, and when it was granted. There is a panel for each client, all on one scale.
fn waits(run: &Run, file: &Path) -> Drawn {
    let contended: Vec<&Contention> =
        run.contention.iter().filter(|contention| contention.processes > 1).collect();
    let rows = contended.len().div_ceil(2).max(1);
    let root = SVGBackend::new(file, (WIDTH, 84 + 250 * rows as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    let Some(first) = contended.first() else { return Ok(root.present()?) };
    text(&root, "Waiting for one contended lock: each dot is one grant", (24, 18), 20, INK)?;
    let subtitle = format!(
        "{} processes of {} tasks, {N} nodes, hold {}; medians of {} rounds, dots of the last; a ring still waits at its end",
        first.processes,
        first.tasks,
        tick(first.hold as f64),
        run.rounds,
    );
    text(&root, &subtitle, (24, 45), 14, PALE)?;
    let micros =
        contended.iter().flat_map(|contention| contention.timeline.iter().map(|(_, wait)| *wait * 1e3));
    let y = Scale::log(micros, tick);
    let x = Scale::linear(0.0, run.contention_section, |at| format!("{at}"));
    let (_, body) = root.split_vertically(76);
    for (contention, area) in contended.iter().zip(body.split_evenly((rows, 2))) {
        let colour = style(&contention.who).colour;
        // The caption has the colour of the dots, so that no legend is needed.
        area.draw(&Circle::new((79, 14), 5, colour.filled()))?;
        let caption = format!(
            "{}: {} a second, longest wait {}",
            contention.who,
            count(contention.median(|turns| turns.rate)),
            time(contention.median(|turns| turns.longest) * 1e3)
        );
        text(&area, &caption, (92, 6), 14, INK)?;
        let (_, area) = area.split_vertically(26);
        let frame = Frame::draw(&area, &x, &y, "time of the grant, in seconds", "wait before it")?;
        for (at, wait) in &contention.timeline {
            let place = frame.place(*at, wait * 1e3);
            if *at < run.contention_section {
                area.draw(&Circle::new(place, 2, colour.mix(0.55).filled()))?;
            } else {
                area.draw(&Circle::new(place, 4, colour))?;
            }
        }
    }
    Ok(root.present()?)
}

fn style(who: &str) -> Style {
    let (colour, dashes) = match who {
        QUEUED => return Style::OURS,
        BASELINE => return Style::BASELINE,
        "rslock" | RSLOCK => return Style::RSLOCK,
        RSLOCK_DEFAULT => (RGBColor(230, 159, 0), None),
        "redlock" | REDLOCK => (RGBColor(0, 158, 115), Some((12, 3))),
        "distributed-lock" | DISTRIBUTED_LOCK => (RGBColor(170, 90, 140), Some((3, 3))),
        _ => (INK, None),
    };
    Style { colour, dashes }
}

/// A title, what the colours mean, and a panel for each kind of server.
fn panels(
    file: &Path,
    title: &str,
    subtitle: &str,
    clients: &[&str],
    height: u32,
    panel: impl Fn(&str, &Area<'_>) -> Drawn,
) -> Drawn {
    let root = SVGBackend::new(file, (WIDTH, height)).into_drawing_area();
    let legend: Vec<_> = clients.iter().map(|who| (*who, style(who))).collect();
    let body = heading(&root, title, subtitle, &legend)?;
    for ((situation, name), area) in PANELS.into_iter().zip(body.split_evenly((1, 2))) {
        text(&area, name, (74, 4), 14, INK)?;
        let (_, area) = area.split_vertically(26);
        panel(situation, &area)?;
    }
    Ok(root.present()?)
}
