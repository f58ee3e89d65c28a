//! The plot of the waits for a contended lock, in the colours of Okabe and Ito, which colour-blind
//! people can tell apart.

use std::path::Path;

use comparison::chart::{Drawn, Frame, INK, PALE, Scale, Style, WIDTH, text};
use plotters::prelude::*;
use redquorum_bench::contention::QUEUED;
use redquorum_bench::nodes::N;
use redquorum_bench::results::Contention;
use redquorum_bench::table::{count, tick, time};

use crate::clients::RSLOCK_DEFAULT;
use crate::run::Run;

/// How long each acquisition waited, and when it was granted. redquorum and `rslock`, each with its
/// defaults, get a panel on the same scale.
pub fn waits(run: &Run, file: &Path) -> Drawn {
    let is_shown = |contention: &&Contention| {
        contention.processes > 1 && (contention.who == QUEUED || contention.who == RSLOCK_DEFAULT)
    };
    let contended: Vec<&Contention> = run.contention.iter().filter(is_shown).collect();
    let root = SVGBackend::new(file, (WIDTH, 349)).into_drawing_area();
    root.fill(&WHITE)?;
    let Some(first) = contended.first() else { return Ok(root.present()?) };
    let title = format!(
        "With a queue, nobody waits long: {} tasks share one lock",
        first.processes * first.tasks
    );
    text(&root, &title, (24, 18), 20, INK)?;
    let marks = "Each dot is one task getting the lock. A ring is a task that was still waiting when the test ended.";
    text(&root, marks, (24, 45), 14, PALE)?;
    let method = format!(
        "{N} nodes, and each holder works for {}. The figures are medians of {} tests, and the dots show one of them.",
        tick(first.hold as f64),
        first.rounds.len(),
    );
    text(&root, &method, (24, 65), 14, PALE)?;
    let micros = contended
        .iter()
        .flat_map(|contention| contention.timeline.iter().map(|(_, wait)| *wait * 1e3));
    let y = Scale::log(micros, tick);
    let x = Scale::linear(0.0, run.contention_section, |at| format!("{at}"));
    let (_, body) = root.split_vertically(96);
    for (contention, area) in contended.iter().zip(body.split_evenly((1, 2))) {
        let colour =
            if contention.who == QUEUED { Style::OURS.colour } else { Style::RSLOCK.colour };
        // The caption has the colour of the dots, so that no legend is needed.
        area.draw(&Circle::new((79, 14), 5, colour.filled()))?;
        let client = match contention.who.split_once(", ") {
            Some((name, pause)) => format!("{name}, retrying within {pause}"),
            None => format!("{}, waiting in a queue", contention.who),
        };
        let figures = format!(
            "{} locks a second, longest wait {}",
            count(contention.median(|turns| turns.rate)),
            time(contention.median(|turns| turns.longest) * 1e3)
        );
        text(&area, &client, (92, 6), 14, INK)?;
        text(&area, &figures, (92, 24), 14, PALE)?;
        let (_, area) = area.split_vertically(44);
        let frame =
            Frame::draw(&area, &x, &y, "seconds since the test began", "wait for the lock")?;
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
