//! What the manual says about `Settings`, and about locks with different TTLs.

use std::collections::BTreeSet;
use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, InvalidRequest, Settings};

const PAGE: &str = include_str!("../../docs/addresses.md");

/// The page's first JSON block.
fn sample_of(page: &str) -> Settings {
    let json = page.split("```").find_map(|block| block.strip_prefix("json\n")).expect("a sample");
    serde_json::from_str(json).expect("valid settings")
}

fn in_backticks(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn the_page_lists_exactly_the_keys_of_settings() {
    let (_, table) = PAGE.split_once("| Keys | Value |\n").expect("the table");
    let first_cells = table.lines().map_while(|row| row.split('|').nth(1));
    let keys = first_cells.flat_map(in_backticks);
    let listed: BTreeSet<_> =
        keys.flat_map(|key| [key.to_owned(), key.replace('_', "-")]).collect();

    // Serde's error for an unknown key names all keys, with their aliases.
    let error = serde_json::from_str::<Settings>(r#"{ "?": 0 }"#).expect_err("unknown").to_string();
    let (_, accepted) = error.split_once("expected one of").expect("the keys");

    assert_eq!(listed, in_backticks(accepted).map(str::to_owned).collect());
}

#[test]
fn the_sample_is_read_as_written() {
    let settings = sample_of(PAGE);

    assert_eq!(settings.nodes.len(), 3);
    assert_eq!((settings.ttl, settings.wait), (Some(Duration::from_secs(30)), Some(Duration::MAX)));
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
