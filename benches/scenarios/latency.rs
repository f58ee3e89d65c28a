//! Uncontended acquire and release on five healthy nodes.

use std::cell::Cell;

use redquorum_bench::baseline::Baseline;
use redquorum_bench::goal::Goal;
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::nodes::N;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{BASELINE, FENCED, HEALTHY, OURS, ratio};
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{self, Table};

pub fn run(settings: &Settings) -> crate::Outcome {
    let has_multi_set = Cell::new(false);
    let rows = compare(&[1, 64], settings, async |nodes| {
        has_multi_set.set(nodes.healthy()[0].version().at_least((8, 4), (9, 1)));
        let ours = Ours::connect(&nodes.urls(N), How::Plain).await?;
        Ok(vec![
            Entrant::new(BASELINE, HEALTHY, N, Baseline::connect(&nodes.urls(N), None).await?),
            Entrant::new(OURS, HEALTHY, N, ours.clone()),
            Entrant::new(OURS, FENCED, N, ours.used(How::Fenced)),
        ])
    })?;
    println!("{}", table::cycles(&rows));
    let mut goals = Table::new(["64 tasks", "rate to the baseline", "goal"]);
    for row in rows.iter().filter(|row| row.who == OURS && row.tasks == 64) {
        let Some(baseline) = table::baseline_of(&rows, row) else { continue };
        let goal = match row.situation.as_str() {
            FENCED => 1.0,
            _ if has_multi_set.get() => 1.8,
            _ => 1.5,
        };
        let rate = ratio(row, baseline, |round| round.rate);
        let case = format!("{}, {}", row.situation, row.runtime);
        goals.push([case, format!("{rate:.2}"), Goal::AtLeast(goal).judge(&[rate])]);
    }
    println!("{goals}");
    Ok(())
}
