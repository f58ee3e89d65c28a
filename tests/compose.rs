//! The sample tests of `docs/service-tests.md`, which need nodes with `mode=test`.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use redquorum::{Error, Once, Redlock};

/// Two clients that share their locks with each other, and with no other test or run.
async fn two_instances() -> (Redlock, Redlock) {
    let nodes = std::env::var("REDQUORUM_NODES").expect("set REDQUORUM_NODES");
    let random_number = RandomState::new().hash_one(0);
    let prefix = format!("test-{random_number}:");
    let build = || Redlock::builder().node_list(&nodes).prefix(&prefix).build();
    (build().await.unwrap(), build().await.unwrap())
}

#[tokio::test]
async fn a_held_lock_is_skipped() -> Result<(), Error> {
    let (first, second) = two_instances().await;
    let _guard = first.lock("order:1").without_waiting().await?;

    let placed = second.lock("order:1").try_run(async |_guard| Ok::<_, Error>(())).await?;

    assert_eq!(placed, None);
    Ok(())
}

#[tokio::test]
async fn a_day_is_billed_once() -> Result<(), Error> {
    let (first, second) = two_instances().await;
    let bill = async |redlock: &Redlock| {
        let job = redlock.lock("billing").once_per("2027-01-31", Duration::from_secs(3600));
        job.run(async |_guard| Ok::<_, Error>(())).await
    };

    assert!(matches!(bill(&first).await?, Once::Ran { .. }));
    assert!(matches!(bill(&second).await?, Once::AlreadyDone));
    Ok(())
}
