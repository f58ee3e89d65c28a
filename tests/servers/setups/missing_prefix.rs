//! A client of real servers is not built without a prefix, since it would take other keys.

use harness::{Server, ServerSet};
use redquorum::{BuildError, Redlock, RedlockBuilder, Settings};
use serde_json::{Value, json};

fn from_settings(settings: Value) -> RedlockBuilder {
    serde_json::from_value::<Settings>(settings).expect("stored settings open").builder()
}

#[tokio::test]
async fn no_way_of_building_accepts_a_missing_prefix() {
    let server = Server::start();
    let connections = server.total_connections_received();

    for builder in [
        Redlock::builder().node(server.url()),
        from_settings(json!({ "nodes": server.url() })),
        from_settings(json!({ "nodes": server.url(), "prefix": null, "lazy": true })),
    ] {
        for built in [
            builder.clone().build().await.map(drop),
            builder.clone().build_lazy().map(drop),
            builder.clone().build_blocking().map(drop),
            builder.build_blocking_lazy().map(drop),
        ] {
            let Err(error @ BuildError::NoPrefix) = built else { panic!("{built:?}") };
            assert!(error.to_string().contains("Do not invent one"), "{error}");
        }
    }

    assert_eq!(server.total_connections_received(), connections);
}

#[tokio::test]
async fn an_empty_prefix_locks_the_bare_key() {
    let servers = ServerSet::with_prefix(1, "");
    let url = servers[0].url();
    let holder = Redlock::connect(&url, "").await.expect("connected");
    let rival = from_settings(json!({ "nodes": url, "prefix": "" }));
    let rival = rival.build().await.expect("connected");

    let _guard = holder.acquire("k").await.expect("free");

    assert!(servers[0].exists("k"));
    assert!(rival.try_acquire("k").await.expect_err("held").is_contention());
}
