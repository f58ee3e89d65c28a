//! Uncontended locks over the number of nodes and tasks.

use redquorum_bench::baseline::Baseline;
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{BASELINE, HEALTHY, OURS};
use redquorum_bench::settings::Settings;
use redquorum_bench::table;

pub fn run(settings: &Settings) -> crate::Outcome {
    let rows = compare(&[1, 8, 64, 512], settings, async |nodes| {
        let mut entrants = Vec::new();
        for n in [1, 3, 5, 7] {
            let urls = nodes.urls(n);
            entrants.push(Entrant::new(BASELINE, HEALTHY, n, Baseline::connect(&urls, None).await?));
            entrants.push(Entrant::new(OURS, HEALTHY, n, Ours::connect(&urls, How::Plain).await?));
        }
        Ok(entrants)
    })?;
    println!("{}", table::cycles(&rows));
    Ok(())
}
