//! A service that starts before its nodes are ready.

use std::time::Instant;

use clients::{SOON, builder, ms};
use harness::{Proxy, Server};
use redquorum::BuildError;

#[tokio::test]
async fn build_waits_for_a_node_that_starts_seconds_later() {
    let server = Server::start();
    let sidecar = Proxy::start(&server);
    sidecar.refuse();
    let start = async {
        tokio::time::sleep(ms(3_000)).await;
        sidecar.accept();
    };

    let (built, ()) = tokio::join!(builder([sidecar.url()]).build(), start);

    built.expect("connected");
}

/// A port that closes each connection may be a proxy without its server, so TLS is not the only
/// advice.
#[tokio::test]
async fn build_gives_up_after_ten_seconds_and_names_the_cause_and_lazy() {
    let server = Server::start();
    server.kill9();
    let sidecar = Proxy::start(&server);
    let started = Instant::now();

    let builds =
        async { tokio::join!(builder([server.url()]).build(), builder([sidecar.url()]).build()) };
    let errors = tokio::time::timeout(2 * SOON, builds).await.expect("both give up");

    assert!(started.elapsed() >= ms(10_000), "{:?}", started.elapsed());
    for (built, cause) in [(errors.0, "nothing listens"), (errors.1, "a proxy")] {
        let error = built.expect_err("no node");
        assert!(matches!(error, BuildError::NotConnected { .. }), "{error:#}");
        assert!(
            error.to_string().contains(cause)
                && error.to_string().contains("`Redlock::builder()` with `build_lazy()`"),
            "{error:#}"
        );
    }
}

#[tokio::test]
async fn a_value_above_the_servers_output_limit_is_not_blamed_on_tls() {
    let server = harness::Server::start();
    // The reply precedes the subscription, so not every server applies the limit of subscribers.
    let limits = "normal 1mb 0 0 pubsub 1mb 0 0";
    server.command(&["CONFIG", "SET", "client-output-buffer-limit", limits]);
    let field = format!("alone:127.0.0.1:{}", server.port());
    server.command(&["HSET", "locks:redquorum:beat", &field, &"x".repeat(2 << 20)]);

    let builder = redquorum::Redlock::builder().node(server.url()).prefix(harness::PREFIX);
    let error = builder.startup_timeout(clients::FAIL_FAST).build().await.expect_err("dropped");

    let text = format!("{error:#}");
    assert!(
        text.contains("locks:redquorum:beat") && text.contains("output-buffer-limit"),
        "{text}"
    );
    assert!(!text.contains("TLS"), "{text}");
}
