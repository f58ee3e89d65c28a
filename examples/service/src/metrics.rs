//! The locks' metrics, which the alerts and the dashboard in `deploy/` read.

use std::time::Duration;

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};

/// Each bucket ends at twice its start, so a percentile shows at most twice the true time.
const BUCKETS: [f64; 22] = [
    0.00025, 0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.125, 0.25, 0.5, 1.0, 2.0,
    4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0,
];

const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Call it before you build the client, whose earlier counts would be lost.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let metrics = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &BUCKETS)?
        .install_recorder()?;

    // Without this, the histograms grow while nobody scrapes them.
    let upkeep = metrics.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            upkeep.run_upkeep();
        }
    });
    Ok(metrics)
}
