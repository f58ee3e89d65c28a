//! In-memory nodes with fault injection, for testing code that uses locks without a server.
//!
//! Only the servers and the network are simulated. Client, guards, timeouts and cleanup are the
//! real ones. If your code takes its [`Redlock`](crate::Redlock) as an argument, a test can pass a
//! client of such nodes:
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use redquorum::testing::MemoryCluster;
//!
//! let cluster = MemoryCluster::new(3);
//! let redlock = cluster.builder().build().await?;
//!
//! let guard = redlock.try_acquire("order:1").await?;
//! assert!(cluster.node(1).holder("order:1").is_some());
//!
//! guard.release().await?;
//! assert_eq!(cluster.node(1).holder("order:1"), None);
//! # Ok(())
//! # }
//! ```
//!
//! In `[dev-dependencies]`, enable the feature `testing`, and Tokio's `test-util`. As a template,
//! `tests/memory/users_service.rs` in the repository has a small service with all its tests. The
//! manual covers [tests against real servers](crate::docs::service_tests).
//!
//! # Only for tests
//!
//! Do not use [`MemoryCluster`] in production, even for a single instance:
//!
//! - Its locks exclude nobody in another process, such as the old instance during a deploy.
//! - A restart forgets which jobs have run. It also starts the fencing tokens again near zero, so
//!   your database would refuse them.
//! - It frees an expired key only when that key is used again, so its memory grows with new lock
//!   names and periods.
//!
//! Within one process, use a `tokio::sync::Mutex`. If you want the same code for one instance and
//! for many, run one Redis server.
//!
//! # Faults
//!
//! This program makes a majority of the nodes hang, and checks that `run` reports a lost lock. It
//! pauses Tokio's clock, so it takes no real time. In a test, do the same with
//! `#[tokio::test(start_paused = true)]`.
//!
//! ```
//! use redquorum::Error;
//! use redquorum::testing::{MemoryCluster, MemoryNode};
//!
//! #[tokio::main(flavor = "current_thread", start_paused = true)]
//! async fn main() {
//!     let cluster = MemoryCluster::new(3);
//!     let redlock = cluster.builder().build().await.unwrap();
//!
//!     let outcome = redlock.lock("order:1").run(async |_guard| {
//!         cluster.majority().iter().for_each(MemoryNode::hang);
//!         tokio::time::sleep(std::time::Duration::from_secs(3600)).await;
//!         Ok(())
//!     });
//!
//!     assert!(matches!(outcome.await, Err(Error::Lost { .. })));
//! }
//! ```
//!
//! Select nodes with the cluster's `node(i)`, `minority()` or `majority()`. [`MemoryNode`] has more
//! faults than these:
//!
//! | Method | Effect |
//! | --- | --- |
//! | [`hang`](MemoryNode::hang) | The node stops replying, like a paused server |
//! | [`crash`](MemoryNode::crash) | The node closes its connections, and refuses new ones |
//! | [`delay`](MemoryNode::delay) | The node replies slowly |
//! | [`heal`](MemoryNode::heal) | The node recovers from those three faults |
//! | [`wipe`](MemoryNode::wipe) | The node loses all its keys |
//!
//! - To play a holder that has crashed, take its guard `without_keep_alive()`. Otherwise the lock
//!   is renewed, and a test that awaits its expiry never ends.
//! - To make `has_quorum()` false, use `crash`. A client that sends no requests does not notice
//!   `hang`.
//! - Build a new client in each test, because it stops with the Tokio runtime that built it.
//!
//! # A paused clock
//!
//! Prefer these nodes for a test that pauses Tokio's clock. A client of real servers works there
//! too, because its own thread keeps real time. But so do the servers, which has these effects:
//!
//! - Sleeping expires no lock.
//! - Your own timeouts fire early, because Tokio's clock jumps ahead whenever the test awaits a
//!   server.
//! - A client built with `on_current_runtime()` can fail, because its timeouts fire early too.
//!
//! A client orders its requests for a lock by their start. On a paused clock they can all have the
//! same, and then get the lock in another order. So if your test checks that order, sleep for 1 ms
//! between its requests.

#[doc(hidden)]
pub mod hooks;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::client::error::BuildError;
use crate::client::{IntoNode, NodeAddress, RedlockBuilder};
use crate::clock::Clock;
use crate::node::memory::Server;
use crate::protocol::lock::message::Key;

pub use crate::clock::ManualClock;

/// A set of independent nodes in memory. Clients built from one cluster contend for the same locks.
///
/// The clients' random numbers are the same in each run, so a test on Tokio's paused clock always
/// takes the same course.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use redquorum::testing::MemoryCluster;
/// # let cluster = MemoryCluster::new(3);
/// // Two processes, as far as the nodes can tell.
/// let (here, there) = (cluster.builder().build().await?, cluster.builder().build().await?);
/// let guard = here.acquire("order:1").await?;
/// assert!(there.try_acquire("order:1").await.is_err());
/// # drop(guard);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct MemoryCluster {
    nodes: Arc<[MemoryNode]>,
    clock: Clock,
}

/// One in-memory node, with methods to inject faults and examine its data. Keys passed to these
/// methods must include the client's prefix.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use redquorum::testing::MemoryCluster;
/// # let cluster = MemoryCluster::new(3);
/// # let redlock = cluster.builder().build().await?;
/// cluster.node(2).crash();
/// assert!(redlock.try_acquire("order:1").await.is_ok());
/// cluster.node(2).heal();
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct MemoryNode {
    server: Arc<Server>,
}

impl MemoryCluster {
    /// Creates `count` nodes that use Tokio's clock, and so follow `tokio::time::pause`.
    pub fn new(count: usize) -> Self {
        Self::on(count, Clock::Tokio(tokio::time::Instant::now()), 0)
    }

    /// Creates `count` nodes on a clock that the test advances. Clients from
    /// [`builder`](Self::builder) use it too.
    pub fn with_clock(count: usize, clock: ManualClock) -> Self {
        Self::on(count, Clock::Manual(clock), 0)
    }

    fn on(count: usize, clock: Clock, seed: u64) -> Self {
        let node = |index| MemoryNode {
            server: Server::new(format!("memory-{}", index + 1), clock.clone(), seed),
        };
        Self { nodes: (0..count).map(node).collect(), clock }
    }

    /// A builder for a client of these nodes, on their clock. The restart delay is off, so that new
    /// nodes can vote at once. To test with it, use [`RedlockBuilder::restart_delay`] and
    /// [`MemoryNode::set_age`]. TTLs are limited by [`RedlockBuilder::max_ttl`] as in production.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// let redlock = cluster.builder().ttl(Duration::from_secs(1)).prefix("test:").build().await?;
    /// let guard = redlock.acquire("order:1").await?;
    /// assert!(cluster.node(2).holder("test:order:1").is_some());
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder(&self) -> RedlockBuilder {
        RedlockBuilder::new().in_memory(self.clock.clone()).nodes(self.nodes())
    }

    /// The node at `index`, counted from 0.
    ///
    /// # Panics
    ///
    /// If there is no such node.
    pub fn node(&self, index: usize) -> &MemoryNode {
        &self.nodes[index]
    }

    /// All nodes.
    pub fn nodes(&self) -> &[MemoryNode] {
        &self.nodes
    }

    /// The largest set of nodes that can fail while locking still works, such as the first two of
    /// five.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use redquorum::testing::{MemoryCluster, MemoryNode};
    ///
    /// let cluster = MemoryCluster::new(5);
    /// let redlock = cluster.builder().build().await?;
    /// cluster.minority().iter().for_each(MemoryNode::crash);
    /// assert!(redlock.try_acquire("order:1").await.is_ok());
    /// # Ok(())
    /// # }
    /// ```
    pub fn minority(&self) -> &[MemoryNode] {
        &self.nodes[..self.spare()]
    }

    /// The smallest set of nodes whose failure stops locking, such as the last three of five.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use redquorum::testing::{MemoryCluster, MemoryNode};
    ///
    /// let cluster = MemoryCluster::new(5);
    /// let redlock = cluster.builder().build().await?;
    /// cluster.majority().iter().for_each(MemoryNode::crash);
    /// assert!(redlock.try_acquire("order:1").await.is_err());
    /// # Ok(())
    /// # }
    /// ```
    pub fn majority(&self) -> &[MemoryNode] {
        &self.nodes[self.spare()..]
    }

    /// The number of nodes that can fail without harm.
    fn spare(&self) -> usize {
        self.nodes.len().saturating_sub(1) / 2
    }

    /// Calls [`MemoryNode::heal`] on every node.
    pub fn heal(&self) {
        self.nodes.iter().for_each(MemoryNode::heal);
    }
}

/// Lets in-memory nodes be passed to [`Redlock::change_nodes`](crate::Redlock::change_nodes) and to
/// the builder.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use redquorum::testing::MemoryCluster;
/// let cluster = MemoryCluster::new(4);
/// let (all, fewer) = (cluster.nodes(), &cluster.nodes()[..3]);
/// let redlock = cluster.builder().build().await?;
/// redlock.change_nodes(all, fewer).await?;
/// redlock.change_nodes(fewer, []).await?;
/// # Ok(())
/// # }
/// ```
impl IntoNode for &MemoryNode {
    fn into_node(self) -> Result<NodeAddress, BuildError> {
        Ok(NodeAddress::memory(self.server.clone()))
    }
}

impl MemoryNode {
    /// Pauses the node, like a stopped process whose connections stay open. After
    /// [`MemoryNode::heal`] it executes everything that was sent in the meantime, even if the
    /// sender has given up.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// cluster.node(0).hang();
    /// let guard = redlock.acquire("order:1").await?;
    /// assert_eq!(cluster.node(0).holder("order:1"), None);
    ///
    /// cluster.node(0).heal();
    /// tokio::time::sleep(Duration::from_millis(1)).await;
    /// assert!(cluster.node(0).holder("order:1").is_some(), "late, but executed");
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub fn hang(&self) {
        self.server.switch(|faults| faults.hung = true);
    }

    /// Makes the node execute every request but drop its reply.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// cluster.majority().iter().for_each(|node| node.lose_replies());
    /// assert!(redlock.try_acquire("order:1").await.is_err());
    /// # Ok(())
    /// # }
    /// ```
    pub fn lose_replies(&self) {
        self.server.switch(|faults| faults.loses_replies = true);
    }

    /// Resets all connections, and accepts no new ones. The keys stay.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// cluster.majority().iter().for_each(|node| node.crash());
    /// assert!(redlock.try_acquire("order:1").await.is_err());
    /// # Ok(())
    /// # }
    /// ```
    pub fn crash(&self) {
        self.server.switch(|faults| faults.crashed = true);
    }

    /// Delays each request to the node by this duration.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(5)));
    /// let started = tokio::time::Instant::now();
    /// let guard = redlock.acquire("order:1").await?;
    /// assert!(started.elapsed() >= Duration::from_millis(5));
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub fn delay(&self, delay: Duration) {
        self.server.switch(|faults| faults.delay = delay);
    }

    /// Forbids `PUBLISH`, as an ACL can, so that the node cannot wake waiters. Affects clients that
    /// connect after this call.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// cluster.nodes().iter().for_each(|node| node.forbid_wake_ups());
    /// let redlock = cluster.builder().build().await?;
    /// let guard = redlock.acquire("order:1").await?;
    /// let waiting = tokio::spawn(redlock.lock("order:1").into_future());
    /// tokio::time::sleep(Duration::from_millis(10)).await;
    /// drop(guard);
    /// assert!(waiting.await?.is_ok(), "waiters ask again by themselves");
    /// # Ok(())
    /// # }
    /// ```
    pub fn forbid_wake_ups(&self) {
        self.server.forbid_wake_ups();
    }

    /// The number of waiters in the queue for a key on this node.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// let guard = redlock.acquire("order:1").await?;
    /// let waiting = tokio::spawn(redlock.lock("order:1").into_future());
    /// tokio::time::sleep(Duration::from_millis(10)).await;
    /// assert_eq!(cluster.nodes().iter().map(|node| node.waiting("order:1")).sum::<usize>(), 1);
    /// # drop(guard);
    /// # waiting.abort();
    /// # Ok(())
    /// # }
    /// ```
    pub fn waiting(&self, key: impl AsRef<[u8]>) -> usize {
        self.server.with_store(|store, now| store.waiting(&Key::new(key.as_ref()), now))
    }

    /// Ends the faults of [`hang`](Self::hang), [`lose_replies`](Self::lose_replies),
    /// [`crash`](Self::crash) and [`delay`](Self::delay), after which clients reconnect. Lost keys
    /// are not restored.
    pub fn heal(&self) {
        self.server.switch(|faults| *faults = Default::default());
    }

    /// Deletes all keys, as a restart without persistence does, and resets the node's
    /// [age](Self::set_age) to zero.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// let guard = redlock.acquire("order:1").await?;
    /// cluster.node(0).wipe();
    /// assert_eq!(cluster.node(0).holder("order:1"), None);
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub fn wipe(&self) {
        self.server.wipe();
    }

    /// Sets the time since the node last lost data. A node older than the restart delay votes
    /// immediately. New nodes have age zero.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// // With the restart delay, new nodes do not vote for a TTL.
    /// let young = cluster.builder().restart_delay(Duration::from_secs(10)).build().await?;
    /// assert!(young.try_acquire("order:1").await.is_err());
    ///
    /// cluster.nodes().iter().for_each(|node| node.set_age(Duration::from_secs(60)));
    /// let young = cluster.builder().restart_delay(Duration::from_secs(10)).build().await?;
    /// assert!(young.try_acquire("order:1").await.is_ok());
    /// # Ok(())
    /// # }
    /// ```
    pub fn set_age(&self, age: Duration) {
        self.server.set_age(age);
    }

    /// Evicts one key, as a full cache does. Returns whether it existed.
    ///
    /// From then on the node is a cache, with a [ledger](crate::docs::hazards#eviction) from which
    /// clients restore every lock, also one that you [`forget`](Self::forget).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(1);
    /// # let redlock = cluster.builder().build().await?;
    /// let guard = redlock.lock("order:1").await?;
    ///
    /// assert!(cluster.node(0).evict("order:1"));
    /// assert!(redlock.try_acquire("order:1").await.is_err_and(|error| error.is_contention()));
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn evict(&self, key: impl AsRef<[u8]>) -> bool {
        self.server.evict(&Key::new(key.as_ref()))
    }

    /// Evicts the ledger itself, as a cache with an `allkeys` policy can. That starts the restart
    /// delay, if the client has one.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::{AcquireError, testing::MemoryCluster};
    /// # let cluster = MemoryCluster::new(1);
    /// # use std::time::Duration;
    /// let redlock = cluster.builder().restart_delay(Duration::from_secs(10)).build().await?;
    /// drop(redlock.acquire("order:0").await?);
    ///
    /// cluster.node(0).evict_ledger();
    /// let refused = redlock.try_acquire("order:1").await;
    /// assert!(matches!(refused, Err(AcquireError::NodesTooYoung { .. })));
    /// # Ok(())
    /// # }
    /// ```
    pub fn evict_ledger(&self) {
        self.server.evict_ledger();
    }

    /// Deletes one key, as `DEL` does, without counting an eviction. Returns whether it existed.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// let guard = redlock.lock("order:1").await?;
    /// cluster.majority().iter().for_each(|node| assert!(node.forget("order:1")));
    /// assert_eq!(guard.lost().await, redquorum::Lost::Forgotten);
    /// # Ok(())
    /// # }
    /// ```
    pub fn forget(&self, key: impl AsRef<[u8]>) -> bool {
        self.server.with_store(|store, _| store.remove(&Key::new(key.as_ref())))
    }

    /// Sets a key to another client's value, with or without an expiry. Only a value that looks
    /// like a random token counts as a lock; any other is an application's data.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// let token = b"9f86d081884c7d659a2feaa0c55ad015";
    /// for node in cluster.nodes() {
    ///     node.put("order:1", token, Some(Duration::from_secs(5)));
    /// }
    /// assert!(redlock.try_acquire("order:1").await.is_err_and(|error| error.is_contention()));
    /// assert!(redlock.acquire("order:1").await.is_ok(), "after five seconds");
    /// # Ok(())
    /// # }
    /// ```
    pub fn put(&self, key: impl AsRef<[u8]>, value: &[u8], ttl: Option<Duration>) {
        self.server
            .with_store(|store, now| store.put_foreign(&Key::new(key.as_ref()), value, ttl, now));
    }

    /// The value under a key: a lock's as reports show it, and any other in quotes. `None` if there
    /// is no such key.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// cluster.node(0).put("order:1", b"another", None);
    /// assert_eq!(cluster.node(0).holder("order:1").as_deref(), Some("\"another\""));
    /// # Ok(())
    /// # }
    /// ```
    pub fn holder(&self, key: impl AsRef<[u8]>) -> Option<String> {
        let holder =
            self.server.with_store(|store, now| store.holder(&Key::new(key.as_ref()), now));
        let value = holder?.value;
        Some(if value.is_foreign() { value.whole() } else { value.to_string() })
    }

    /// The fencing counter of a key, if the node keeps one.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// let guard = redlock.lock("order:1").fenced().await?;
    /// assert_eq!(
    ///     cluster.node(0).fencing_counter("order:1"),
    ///     guard.fencing_token().map(u64::from)
    /// );
    /// # Ok(())
    /// # }
    /// ```
    pub fn fencing_counter(&self, key: impl AsRef<[u8]>) -> Option<u64> {
        let counter =
            self.server.with_store(|store, now| store.counter(&Key::new(key.as_ref()), now));
        counter.map(|counter| counter.number)
    }

    /// The remaining TTL of a key; `None` if there is no such key, or if it never expires.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// let guard = redlock.lock("order:1").ttl(Duration::from_secs(3)).without_keep_alive().await?;
    /// tokio::time::sleep(Duration::from_secs(1)).await;
    /// assert!(cluster.node(0).remaining("order:1") <= Some(Duration::from_secs(2)));
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub fn remaining(&self, key: impl AsRef<[u8]>) -> Option<Duration> {
        self.server.with_store(|store, now| store.holder(&Key::new(key.as_ref()), now))?.remaining
    }

    /// All keys of the node.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// redlock.acquire("order:1").await?.release().await?;
    /// tokio::time::sleep(Duration::from_millis(1)).await;
    /// assert!(cluster.nodes().iter().all(|node| node.keys().is_empty()), "nothing is left");
    /// # Ok(())
    /// # }
    /// ```
    pub fn keys(&self) -> Vec<Vec<u8>> {
        let keys = self.server.with_store(|store, now| store.keys(now));
        keys.iter().map(|key| key.as_bytes().to_vec()).collect()
    }

    /// The number of operations that the node has executed.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use redquorum::testing::MemoryCluster;
    /// # let cluster = MemoryCluster::new(3);
    /// # let redlock = cluster.builder().build().await?;
    /// let before = cluster.node(0).executed();
    /// let guard = redlock.acquire("order:1").await?;
    /// assert_eq!(cluster.node(0).executed() - before, 1);
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub fn executed(&self) -> u64 {
        self.server.executed()
    }
}

impl fmt::Debug for MemoryNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.server, f)
    }
}
