//! Uncontended locks while one of five nodes is hung or dead.

use redquorum_bench::baseline::{Baseline, RESPONSE_TIMEOUT};
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::nodes::N;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{BASELINE, DEAD, HEALTHY, HUNG, OURS};
use redquorum_bench::settings::Settings;
use redquorum_bench::table;

pub fn run(settings: &Settings) -> crate::Outcome {
    let rows = compare(&[1, 64], settings, async |nodes| {
        let mut entrants = Vec::new();
        for (situation, urls) in
            [(HEALTHY, nodes.urls(N)), (HUNG, nodes.urls_with_hung(N)), (DEAD, nodes.urls_with_dead(N))]
        {
            let baseline = Baseline::connect(&urls, Some(RESPONSE_TIMEOUT)).await?;
            entrants.push(Entrant::new(BASELINE, situation, N, baseline));
            entrants.push(Entrant::new(OURS, situation, N, Ours::connect(&urls, How::Plain).await?));
        }
        nodes.strike();
        Ok(entrants)
    })?;
    println!("{}", table::cycles(&rows));
    Ok(())
}
