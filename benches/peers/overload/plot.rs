//! The plot of completed locks against offered load, with a panel for each workload.

use std::path::Path;

use comparison::chart::{Drawn, Frame, INK, PALE, Scale, Style, WIDTH, heading, text};
use plotters::prelude::*;
use redquorum_bench::nodes::N;
use redquorum_bench::results::{BASELINE, OURS};
use redquorum_bench::table::count;

use crate::{Comparison, LOADS, RSLOCK};

const LEGEND: [(&str, Style); 3] =
    [(OURS, Style::OURS), (RSLOCK, Style::RSLOCK), (BASELINE, Style::BASELINE)];

pub fn draw(comparisons: &[Comparison], file: &Path) -> Drawn {
    let root = SVGBackend::new(file, (WIDTH, 440)).into_drawing_area();
    let subtitle = format!(
        "{N} nodes; calls arrive at random, and count if they get their lock before they give up"
    );
    let body = heading(&root, "Completed locks against offered load", &subtitle, &LEGEND)?;
    let x = Scale::log(LOADS.into_iter(), |load| format!("{load}×"));
    for (comparison, area) in comparisons.iter().zip(body.split_evenly((1, comparisons.len()))) {
        let Comparison { workload, capacity, curves } = comparison;
        text(&area, workload.name, (74, 4), 14, INK)?;
        text(&area, workload.description, (74, 23), 12, PALE)?;
        let highest =
            curves.iter().flat_map(|curve| &curve.served).copied().fold(*capacity, f64::max);
        let y = Scale::linear(0.0, highest * 1.1, count);
        let (_, area) = area.split_vertically(40);
        let x_name = format!("offered load, as a multiple of {} a second", count(*capacity));
        let frame = Frame::draw(&area, &x, &y, &x_name, "completed locks a second")?;
        // In reverse, so that this library's line is on top.
        for (who, style) in LEGEND.iter().rev() {
            let Some(curve) = curves.iter().find(|curve| curve.who == *who) else { continue };
            let points: Vec<_> = LOADS.into_iter().zip(curve.served.iter().copied()).collect();
            frame.line(&points, style)?;
            for (load, served) in points {
                area.draw(&Circle::new(frame.place(load, served), 3, style.colour.filled()))?;
            }
        }
    }
    Ok(root.present()?)
}
