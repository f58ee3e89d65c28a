//! Two lists of nodes that share only one.

use clients::SOON;
use harness::{Mode, PREFIX, Proxy, ServerSet, eventually};
use redquorum::{BuildError, Redlock, Settings};
use serde_json::json;

#[tokio::test]
async fn a_list_that_shares_one_node_with_a_running_client_is_refused() {
    let servers = ServerSet::start(5);
    let urls = servers.urls();
    let running =
        Redlock::builder().nodes(&urls[..3]).prefix(PREFIX).build().await.expect("connected");
    let _held = running.lock("k").await.expect("free");
    let is_recorded = || servers[2].exists("locks:redquorum:lists");
    eventually(2 * SOON, "the client records its list", is_recorded).await;

    // `build` waits only briefly for nodes beyond its quorum, so the common one must come first.
    let others = [&servers[3], &servers[4]].map(Proxy::start);
    others.iter().for_each(|proxy| proxy.slow_connect(clients::ms(500)));
    let nodes = [urls[2].clone(), others[0].url(), others[1].url()];
    let refused = Redlock::builder().nodes(&nodes).prefix(PREFIX).build().await;
    assert!(matches!(refused, Err(BuildError::OtherLists { .. })), "{refused:?}");

    for settings in [
        json!({ "nodes": nodes, "prefix": "team:" }),
        json!({ "nodes": nodes, "prefix": PREFIX, "allow_other_lists": true }),
    ] {
        let settings: Settings = serde_json::from_value(settings).expect("valid settings");
        let redlock = settings.builder().build().await.expect("started");
        redlock.acquire("other").await.expect("free").release().await.expect("released");
    }
}

/// The common node replies to `HELLO` before the others connect, and to the rest 600 ms later.
#[tokio::test]
async fn a_start_waits_for_the_lists_of_a_common_node_that_has_replied() {
    let servers = ServerSet::start(5);
    let urls = servers.urls();
    let running =
        Redlock::builder().nodes(&urls[..3]).prefix(PREFIX).build().await.expect("connected");
    let _held = running.acquire("k").await.expect("free");
    let is_recorded = || servers[2].exists("locks:redquorum:lists");
    eventually(2 * SOON, "the client records its list", is_recorded).await;
    // This spares the next client the first use of the other two.
    let others = [&servers[3], &servers[4]].map(Proxy::start);
    drop(
        clients::connected(Redlock::builder().nodes(others.iter().map(Proxy::url)).prefix(PREFIX))
            .await,
    );

    let common = Proxy::start(&servers[2]);
    common.replies(Mode::Delay(clients::ms(600)));
    others.iter().for_each(|proxy| proxy.slow_connect(clients::ms(700)));
    let nodes = [common.url(), others[0].url(), others[1].url()];
    let refused = Redlock::builder().nodes(&nodes).prefix(PREFIX).build().await;
    assert!(matches!(refused, Err(BuildError::OtherLists { .. })), "{refused:?}");
}
