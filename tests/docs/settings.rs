//! What the documentation says about `Settings`, and about locks with different TTLs.

use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, InvalidRequest, Settings};

#[test]
fn the_sample_of_settings_is_read_as_written() {
    let source = include_str!("../../src/client/setup/settings/mod.rs");
    let (_, sample) = source.split_once(r##"r#"{ "locks": "##).expect("a sample");
    let (json, _) = sample.split_once(r##" }"#"##).expect("its end");
    let settings: Settings =
        serde_json::from_str(&json.replace("///", "")).expect("valid settings");

    assert_eq!(settings.nodes.len(), 3);
    assert_eq!(
        (settings.prefix.as_deref(), settings.ttl),
        (Some("locks:billing:"), Some(Duration::from_secs(30)))
    );
}

#[tokio::test(start_paused = true)]
async fn a_longer_ttl_needs_max_ttl_and_not_just_a_longer_restart_delay() {
    let minute = Duration::from_secs(60);
    let cluster = MemoryCluster::new(1);
    let delayed = cluster.builder().restart_delay(minute).build().await.expect("connected");
    let allowed = cluster.builder().max_ttl(minute).build().await.expect("connected");

    let refused = delayed.lock("report").ttl(minute).await;
    assert!(matches!(refused, Err(AcquireError::Invalid(InvalidRequest::TtlTooLong { .. }))));

    let report = allowed.lock("report").ttl(minute).await.expect("granted");
    let invoice = allowed.lock("invoice").await.expect("granted");
    assert_eq!((report.remaining().as_secs(), invoice.remaining().as_secs()), (59, 9));
}

#[tokio::test]
async fn a_stored_ttl_that_looks_like_milliseconds_opens_but_builds_no_client() {
    let cluster = MemoryCluster::new(1);
    let build = |settings: &Settings| settings.builder().nodes(cluster.nodes()).build_lazy();
    let read = |ttl| serde_json::from_str::<Settings>(&format!(r#"{{ "ttl": {ttl} }}"#)).unwrap();

    for ttl in ["30000", r#""30000""#] {
        let mut settings = read(ttl);
        assert_eq!(settings.ttl, Some(Duration::from_secs(30_000)));
        let error = build(&settings).expect_err("no unit").to_string();
        assert!(error.contains("30000ms or 30000s"), "{error}");

        settings.ttl = Some(Duration::from_secs(30));
        build(&settings).expect("the program has replaced it");
    }
    for ttl in ["3600", "86400", r#""30000s""#, r#""30000ms""#] {
        build(&read(ttl)).expect(ttl);
    }
}
