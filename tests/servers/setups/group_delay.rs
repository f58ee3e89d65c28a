//! A service with the TTL that the manual advises on a group, beside a job with the default.

use std::time::Duration;

use clients::SOON;
use harness::{Group, PREFIX, eventually};
use redquorum::Redlock;

const ADVISED_TTL: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_default_client_outwaits_a_lock_of_30_s_after_a_failover() {
    let group = Group::start(3, 0);
    let client_of =
        |server: usize| Redlock::builder().node(group[server].url() + "?confirm=1").prefix(PREFIX);
    // The service only skips the wait of a group's first use.
    let service = client_of(0).ttl(ADVISED_TTL).without_restart_delay();
    let service = service.build().await.expect("connected");
    let guard = service.acquire("report").await.expect("free");

    // The new primary has missed the lock.
    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    group[1].command(&["DEL", "locks:report"]);
    group[2].command(&["REPLICAOF", "127.0.0.1", &group[1].port().to_string()]);
    eventually(2 * SOON, "the replica follows", || group[1].synced_replicas() == 1).await;

    let job = client_of(1).build().await.expect("connected");
    let with_opt_out =
        client_of(1).restart_delay(Duration::from_secs(1)).ttl(Duration::from_secs(1));
    let with_opt_out = with_opt_out.build().await.expect("connected");
    let _early = with_opt_out.acquire("other").await.expect("free");
    assert!(guard.is_valid(), "a delay that is set counts");

    let _second = job.acquire("report").await.expect("the default wait outlasts the delay");
    assert!(!guard.is_valid(), "two holders");
}
