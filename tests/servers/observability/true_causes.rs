//! Errors and warnings name only causes that the client has seen.

use std::time::Duration;

use clients::{SOON, connected, held_on_all, ms};
use harness::{LogCapture, PREFIX, Proxy, Server, ServerSet, eventually};
use redquorum::Redlock;
use tokio::sync::oneshot;
use tokio::time::sleep;

#[tokio::test]
async fn a_lock_that_a_wrong_route_ends_is_not_blamed_on_the_process() {
    let servers = ServerSet::start(3);
    let proxies = servers.proxies();
    let redlock =
        connected(Redlock::builder().nodes(proxies.iter().map(Proxy::url)).prefix(PREFIX)).await;
    let guard = held_on_all(&redlock, "leader").await;

    for proxy in &proxies[1..] {
        proxy.leads_to(&servers[0]);
        proxy.reset();
    }
    // The healthy node then replies first, so that no round ends without it.
    proxies[1..].iter().for_each(|proxy| proxy.replies(harness::Mode::Delay(ms(20))));
    guard.lost().await;

    let cause = guard.extension_failure().expect("a cause");
    assert!(cause.contains("has no vote, since") && cause.contains("same server"), "{cause}");
}

#[tokio::test]
async fn two_closes_that_are_far_apart_are_no_idle_timeout() {
    const PROBE_INTERVAL: Duration = Duration::from_secs(2);
    let (logs, _capturing) = LogCapture::start();
    let server = Server::start();
    let proxy = Proxy::start(&server);
    let _redlock = connected(
        Redlock::builder().node(proxy.url()).prefix(PREFIX).probe_interval(PROBE_INTERVAL),
    )
    .await;
    let close_while_idle = async || {
        let mut replies = 0;
        while replies != proxy.traffic().replies.forwarded {
            replies = proxy.traffic().replies.forwarded;
            sleep(ms(700)).await;
        }
        let accepted = proxy.traffic().accepted;
        proxy.reset();
        eventually(SOON, "the client reconnects", || proxy.traffic().accepted > accepted).await;
    };

    close_while_idle().await;
    sleep(3 * PROBE_INTERVAL).await;
    close_while_idle().await;

    assert!(!logs.text().contains("closed while idle"), "{}", logs.text());
}

/// The work goes on until its last validity ends. By then the restart is no longer recent.
#[tokio::test]
async fn a_lost_lock_keeps_the_cause_from_the_moment_of_its_loss() {
    let server = Server::start();
    let redlock = connected(Redlock::builder().node(server.url()).prefix(PREFIX)).await;

    let (sender, kept) = oneshot::channel();

    let call = redlock.lock("report").run_to_completion(async |guard| {
        server.wipe();
        guard.lost().await;
        let at_the_loss = guard.extension_failure();
        drop(sender.send((server, guard, at_the_loss)));
        std::future::pending::<anyhow::Result<()>>().await
    });
    let error = call.await.unwrap_err().to_string();
    let (server, guard, at_the_loss) = kept.await.unwrap();
    let delay = Duration::from_secs(12);
    eventually(SOON + delay, "the restart delay ends", || server.uptime() > delay).await;

    assert!(error.contains("has lost the key in a restart"), "{error}");
    assert_eq!(guard.extension_failure(), at_the_loss);
}
