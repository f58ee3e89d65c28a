//! `/metrics` shows what the service did.

use crate::caller::{Caller, ask, top_up};
use crate::fleet::Fleet;

#[tokio::test]
async fn the_metrics_count_each_kind_of_lock_in_buckets() {
    let mut fleet = Fleet::new().await;
    fleet.scale_to(1).await;
    for id in 1..=3 {
        assert_eq!(ask(fleet.port(0), &top_up(id)).await, Some(200));
    }

    let scrape = Caller::send(fleet.port(0), "GET /metrics").await.expect("a connection");
    let metrics = scrape.response().await.expect("a response");

    for line in [
        r#"redquorum_acquires_total{outcome="held",kind="top-up"} 3"#,
        r#"redquorum_hold_seconds_bucket{kind="top-up",le="512"} 3"#,
        r#"redquorum_lasting_hazards{hazard="eviction"} 0"#,
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is not in {metrics}");
    }
}
