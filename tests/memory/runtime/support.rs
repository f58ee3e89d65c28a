//! Cancels a future after a number of polls, and checks what must be true afterwards.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use harness::eventually;
use redquorum::testing::MemoryCluster;
use redquorum::{Redlock, RedlockBuilder};
use tokio::task::JoinHandle;

/// Polls a future a number of times, then drops it. `None` if it was not finished by then. With
/// numbers from zero up, every await of the future is cancelled in turn.
pub async fn cancelled_after<F: Future>(polls: usize, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut left = polls;
    std::future::poll_fn(move |cx: &mut Context<'_>| {
        if left == 0 {
            return Poll::Ready(None);
        }
        left -= 1;
        Pin::as_mut(&mut future).poll(cx).map(Some)
    })
    .await
}

/// Faults that a cancellation may meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weather {
    Fair,
    /// Nodes reply with different delays.
    Slow,
    OneHung,
    OneLosesReplies,
    OneCrashed,
    /// No quorum.
    ThreeLoseReplies,
    /// Another client holds the key.
    Contended,
}

pub const WEATHERS: [Weather; 7] = [
    Weather::Fair,
    Weather::Slow,
    Weather::OneHung,
    Weather::OneLosesReplies,
    Weather::OneCrashed,
    Weather::ThreeLoseReplies,
    Weather::Contended,
];

impl Weather {
    pub fn set(self, cluster: &MemoryCluster) {
        match self {
            Self::Fair => {}
            Self::Slow => {
                for (index, node) in cluster.nodes().iter().enumerate() {
                    node.delay(Duration::from_millis(3 * index as u64 + 1));
                }
            }
            Self::OneHung => cluster.node(0).hang(),
            Self::OneLosesReplies => cluster.node(1).lose_replies(),
            Self::OneCrashed => cluster.node(2).crash(),
            Self::ThreeLoseReplies => {
                cluster.nodes()[..3].iter().for_each(|node| node.lose_replies())
            }
            Self::Contended => {
                cluster
                    .nodes()
                    .iter()
                    .for_each(|node| node.put(KEY, b"rival", Some(Duration::from_secs(3600))));
            }
        }
    }
}

pub const KEY: &str = "k";

/// The TTL for tests that run over many TTLs.
pub const TTL: Duration = Duration::from_secs(1);

/// A client of these nodes, with that TTL.
pub async fn client(cluster: &MemoryCluster) -> Redlock {
    cluster.builder().ttl(TTL).build().await.unwrap()
}

/// `N` clients, built one after the other.
pub async fn build_clients<const N: usize>(builder: impl Fn() -> RedlockBuilder) -> [Redlock; N] {
    let mut clients = Vec::new();
    for _ in 0..N {
        clients.push(builder().build().await.unwrap());
    }
    clients.try_into().unwrap()
}

/// New nodes, and `N` clients with the default settings.
pub async fn start<const N: usize>(nodes: usize) -> (MemoryCluster, [Redlock; N]) {
    let cluster = MemoryCluster::new(nodes);
    let clients = build_clients(|| cluster.builder()).await;
    (cluster, clients)
}

/// The same with the short [`TTL`].
pub async fn start_with_ttl<const N: usize>(nodes: usize) -> (MemoryCluster, [Redlock; N]) {
    let cluster = MemoryCluster::new(nodes);
    let clients = build_clients(|| cluster.builder().ttl(TTL)).await;
    (cluster, clients)
}

/// Closes the client in a task.
pub fn spawn_close(redlock: &Redlock, limit: Duration) -> JoinHandle<bool> {
    let redlock = redlock.clone();
    tokio::spawn(async move { redlock.close(limit).await })
}

/// On how many nodes the key is.
pub fn holders(cluster: &MemoryCluster) -> usize {
    cluster.nodes().iter().filter(|node| node.holder(KEY).is_some()).count()
}

pub fn heal(cluster: &MemoryCluster) {
    for node in cluster.nodes() {
        node.heal();
        if node.holder(KEY).as_deref() == Some("\"rival\"") {
            node.forget(KEY);
        }
    }
}

/// Heals all faults, and checks that the client's keys are gone within seconds, far below the TTL,
/// that the lock can be acquired, and that every pending cleanup ends by the time its key must have
/// expired.
pub async fn nothing_is_left(cluster: &MemoryCluster, redlock: &Redlock, what: &str) {
    heal(cluster);
    // Within two seconds the client replaces a dead connection, and the undo arrives.
    eventually(Duration::from_millis(3_500), what, || holders(cluster) == 0).await;
    let again = redlock.lock(KEY).wait(Duration::from_secs(1)).await;
    assert!(again.is_ok(), "{what}: {again:?}");
    drop(again);
    // If a connection died with a set on it, only the TTL of 10 s proves that the set never came.
    // The limit is 1 % and 1 s more.
    eventually(Duration::from_millis(12_200), what, || redlock.pending_cleanups() == 0).await;
}
