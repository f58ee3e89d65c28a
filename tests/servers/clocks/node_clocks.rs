//! Fencing tokens rise even if the clocks of nodes are wrong, also after counters were lost.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use clients::{all_vote, builder, client, connected, until_votes};
use harness::{Proxy, Server, ServerSet, faketime, set_clock};
use redis::Value;
use redquorum::{FencingToken, Outcome, Redlock};
use tempfile::{NamedTempFile, TempPath};

const KEY: &str = "k";

/// In seconds: far more than the ten seconds by which a client's clock may be ahead of the nodes'
/// clocks.
const BEHIND: i64 = 60;

/// A clock file, and servers of which those in `late` are behind by it. `None` without libfaketime.
fn with_late_clocks(nodes: usize, late: Range<usize>) -> Option<(TempPath, ServerSet)> {
    let Some(library) = faketime() else {
        harness::skip("libfaketime is not installed");
        return None;
    };
    let clock = NamedTempFile::new().expect("a file").into_temp_path();
    set_clock(&clock, -(BEHIND as f64));
    let cluster = ServerSet::start_with(nodes, |index| match late.contains(&index) {
        true => Server::builder().clock_in(&library, &*clock),
        false => Server::builder(),
    });
    Some((clock, cluster))
}

/// How far a server's clock is ahead of this machine's, in seconds.
fn ahead(server: &Server) -> i64 {
    let Value::Array(parts) = server.command(&["TIME"]) else { panic!("a time") };
    let Value::BulkString(seconds) = &parts[0] else { panic!("seconds") };
    let shown: i64 = String::from_utf8_lossy(seconds).parse().expect("a number");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs();
    shown - now as i64
}

/// Takes the lock, releases it, and returns the token.
async fn token(redlock: &Redlock) -> FencingToken {
    let guard = redlock.lock(KEY).fenced().await.expect("a quorum grants");
    let token = guard.fencing_token().expect("fenced");
    guard.release().await.expect("a quorum confirms");
    token
}

/// Cuts a node off, and waits until the client knows.
async fn without(proxies: &[Proxy], away: usize, redlock: &Redlock) {
    proxies[away].refuse();
    proxies[away].reset();
    until_votes(redlock, |outcomes| matches!(outcomes[away], Outcome::NotSent(_))).await;
}

/// Tokens rise after a node lost its counters, although the clocks of all nodes that grant are a
/// minute behind. If the client has seen one node with the right clock, the other nodes do not hold
/// its tokens back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_increase_even_if_all_granting_nodes_have_lagging_clocks() {
    use clients::undelayed::client;
    let Some((_clock, cluster)) = with_late_clocks(3, 0..2) else { return };
    let offsets: Vec<_> = cluster.iter().map(ahead).collect();
    assert!(offsets[0] < -50 && offsets[1] < -50 && offsets[2].abs() < 10, "{offsets:?}");
    let proxies = cluster.proxies();
    let redlock = client(proxies.iter().map(Proxy::url)).await;
    let other = client(proxies.iter().map(Proxy::url)).await;

    without(&proxies, 0, &redlock).await;
    let first = token(&redlock).await;
    // The node that was cut off has never seen the token, and this one has lost it.
    cluster[1].command(&["FLUSHALL"]);
    proxies[0].accept();
    all_vote(&redlock).await;
    without(&proxies, 2, &redlock).await;
    let next = token(&redlock).await;
    assert!(next > first, "{next} after {first}");

    cluster[..2].iter().for_each(|server| drop(server.command(&["FLUSHALL"])));
    without(&proxies, 2, &other).await;
    let last = token(&other).await;
    assert!(last > next, "{last} after {next}");
}

/// If a client's clock is years ahead, tokens are at most ten seconds ahead of the latest clock of
/// all nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_most_advanced_node_clock_bounds_the_token() {
    let Some((_clock, cluster)) = with_late_clocks(3, 0..2) else { return };
    let years = 10 * 365 * 86_400 * 1_000_000;
    let ahead = connected(builder(cluster.urls()).wall_clock_off(years)).await;

    let token = token(&ahead).await.as_u64();

    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_micros() as u64;
    assert!(token <= now + 10_000_000 && token > now + 5_000_000, "{token} at {now}");
}

/// Tokens rise when clients change to nodes whose clocks are a minute behind. The clocks of the
/// earlier nodes still count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_increase_after_migrating_to_nodes_with_lagging_clocks() {
    let Some((_clock, cluster)) = with_late_clocks(6, 3..6) else { return };
    let urls = cluster.urls();
    let (old, new) = urls.split_at(3);
    let redlock = client(old).await;
    let first = token(&redlock).await;

    redlock.change_nodes(old, new).await.expect("both lists");
    redlock.change_nodes(new, []).await.expect("the new list");

    let next = token(&redlock).await;
    assert!(next > first, "{next} after {first}");
}
