//! Uncontended acquire and release on five healthy nodes.

use redquorum_bench::baseline::Baseline;
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::nodes::N;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{BASELINE, FENCED, HEALTHY, OURS};
use redquorum_bench::settings::Settings;
use redquorum_bench::table;

pub fn run(settings: &Settings) -> crate::Outcome {
    let rows = compare(&[1, 64], settings, async |nodes| {
        let ours = Ours::connect(&nodes.urls(N), How::Plain).await?;
        Ok(vec![
            Entrant::new(BASELINE, HEALTHY, N, Baseline::connect(&nodes.urls(N), None).await?),
            Entrant::new(OURS, HEALTHY, N, ours.clone()),
            Entrant::new(OURS, FENCED, N, ours.used(How::Fenced)),
        ])
    })?;
    println!("{}", table::cycles(&rows));
    Ok(())
}
