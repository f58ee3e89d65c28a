//! The cost of fencing, automatic renewal and a joint quorum.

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
        let busy = Ours::connect(&nodes.urls(N), How::Plain).await?.keeping(1_000).await?;
        let joint = redquorum::Redlock::builder().nodes(nodes.urls(N)).next_nodes(&nodes.urls(N + 2)[2..]);
        let joint = Ours::from(joint.build().await?);
        Ok(vec![
            Entrant::new(BASELINE, HEALTHY, N, Baseline::connect(&nodes.urls(N), None).await?),
            Entrant::new(OURS, HEALTHY, N, ours.clone()),
            Entrant::new(OURS, FENCED, N, ours.used(How::Fenced)),
            Entrant::new(OURS, "fenced, reused names", N, ours.used(How::FencedAgain)),
            Entrant::new(OURS, "auto-renewed", N, ours.used(How::Renewed)),
            Entrant::new(OURS, "holding 1,000 others", N, busy),
            Entrant::new(OURS, "replacing two nodes", N, joint),
        ])
    })?;
    println!("{}", table::cycles(&rows));
    Ok(())
}
