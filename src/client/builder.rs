//! Building a client: its nodes, its settings, and the checks of both.

use std::net::{Ipv4Addr, UdpSocket};
use std::panic::catch_unwind;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::client::Redlock;
use crate::client::address::{IntoNode, NodeAddress, collect_list};
use crate::client::connect::{connected, refuse_if_behind};
use crate::client::epochs::{Epochs, Settings};
use crate::client::error::BuildError;
use crate::client::lists::Lists;
use crate::clock::Clock;
use crate::config::{Config, Delay, InvalidRequest};
use crate::node::Address;
use crate::protocol::acquire::Wait;
use crate::protocol::validity::Drift;

/// Builds a [`Redlock`]. Only the nodes must be given; every other setting has a default.
///
/// ```no_run
/// # async fn example() -> Result<(), redquorum::BuildError> {
/// use std::time::Duration;
///
/// use redquorum::Redlock;
///
/// let redlock = Redlock::builder()
///     .nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])
///     .ttl(Duration::from_secs(5))
///     .wait(Duration::from_secs(2))
///     .build()
///     .await?;
/// # Ok(())
/// # }
/// ```
///
#[doc = include_str!("../../docs/defaults.md")]
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct RedlockBuilder {
    pub(super) nodes: Vec<Result<NodeAddress, BuildError>>,
    /// The list that is to replace them.
    next: Vec<Result<NodeAddress, BuildError>>,
    pub(super) config: Config,
    client_name: Option<String>,
    lazy: bool,
    /// `None`: the system's.
    clock: Option<Clock>,
}

impl Redlock {
    /// Connects with default settings to a list of nodes, separated by commas or white space.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), redquorum::Error> {
    /// let redlock = redquorum::Redlock::connect("redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As with [`RedlockBuilder::build`].
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future closes the connections.
    pub async fn connect(nodes: impl AsRef<str>) -> Result<Self, BuildError> {
        let nodes = NodeAddress::parse_list(nodes.as_ref())?;
        Self::builder().nodes(nodes).build().await
    }

    /// Starts building a client.
    pub fn builder() -> RedlockBuilder {
        RedlockBuilder::new()
    }
}

impl RedlockBuilder {
    pub(crate) fn new() -> Self {
        Self {
            nodes: Vec::new(),
            next: Vec::new(),
            config: Config::default(),
            client_name: None,
            lazy: false,
            clock: None,
        }
    }

    #[cfg(feature = "testing")]
    pub(crate) fn clock(mut self, clock: Clock) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Adds a node. The address is one of
    ///
    /// - `redis://[user:password@]host[:port][/db]`,
    /// - `rediss://…` for TLS (feature `tls`),
    /// - `redis+unix:///path/to/socket?db=0`,
    /// - `host:port`,
    /// - a `Client` or `ConnectionInfo` of the `redis` crate.
    ///
    /// [`RedlockBuilder::build`] reports a wrong address.
    pub fn node(mut self, node: impl IntoNode) -> Self {
        self.nodes.push(node.into_node());
        self
    }

    /// Adds nodes. All clients of a lock must use the same set. To change it, see [`next_nodes`](Self::next_nodes).
    ///
    /// ```
    /// # use redquorum::Redlock;
    /// // From a list in the environment, for example.
    /// let nodes = "redis://10.0.0.1 redis://10.0.0.2 redis://10.0.0.3";
    /// let builder = Redlock::builder().nodes(nodes.split_whitespace());
    /// ```
    pub fn nodes<N: IntoNode>(mut self, nodes: impl IntoIterator<Item = N>) -> Self {
        self.nodes.extend(nodes.into_iter().map(IntoNode::into_node));
        self
    }

    /// Adds nodes to the list that replaces the present one ([`nodes`](Self::nodes)) in a change of nodes. Default:
    /// none.
    ///
    /// A client with both lists needs a majority of each for a lock. So it never holds a lock together with a client
    /// that has only one of them. But a client with only the old list and a client with only the new one may hold the
    /// same lock. So change all clients to both lists first, and then to the new list alone.
    /// [`docs::operations`](crate::docs::operations) has the steps.
    ///
    /// If a node is in both lists, write its address in the same way in both. The client asks it once, and counts its
    /// vote in each.
    ///
    /// ```
    /// # use redquorum::Redlock;
    /// // The third node is replaced.
    /// let builder = Redlock::builder()
    ///     .nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])
    ///     .next_nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.4"]);
    /// ```
    pub fn next_nodes<N: IntoNode>(mut self, nodes: impl IntoIterator<Item = N>) -> Self {
        self.next.extend(nodes.into_iter().map(IntoNode::into_node));
        self
    }

    /// Text before every name on the servers. Default: none, as with other clients.
    ///
    /// ```
    /// # use redquorum::Redlock;
    /// // `lock("invoice:4711")` is the key `billing:invoice:4711` on the servers.
    /// let builder = Redlock::builder().prefix("billing:");
    /// ```
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.config.prefix = prefix.as_ref().into();
        self
    }

    /// The life of a lock's key, if the request sets none. Rounded down to milliseconds. Default: 10 s.
    ///
    /// By default, it is also the longest TTL of a request ([`max_ttl`](Self::max_ttl)) and the restart delay. If other
    /// clients use longer TTLs on the same nodes, set [`restart_delay`](Self::restart_delay) to the longest of all. The
    /// command line tool, for example, uses 10 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.config.ttl = ttl;
        self
    }

    /// The longest TTL that a request or an extension may ask for. Default: the client's TTL.
    ///
    /// It also sets the restart delay for all locks of the client: a node that restarts does not vote for this time.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.config.max_ttl = Some(max_ttl);
        self
    }

    /// The drift allowance: what the client subtracts from each TTL, because clocks run at different speeds. In parts
    /// per million of the TTL; the client always adds 2 ms. Default: 10 000 (1 %), which is 102 ms of a TTL of 10 s.
    /// All clients of a lock should use the same value.
    pub fn drift_ppm(mut self, parts_per_million: u32) -> Self {
        self.config.drift = Drift::parts_per_million(parts_per_million);
        self
    }

    /// The least validity that an acquired lock must have. Default: a tenth of the TTL.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use redquorum::Redlock;
    /// // The work takes 2 s, so it should not begin with less.
    /// let builder = Redlock::builder().ttl(Duration::from_secs(10)).min_validity(Duration::from_secs(2));
    /// ```
    pub fn min_validity(mut self, min_validity: Duration) -> Self {
        self.config.min_validity = Some(min_validity);
        self
    }

    /// A fixed limit on how long one round waits for replies. By default the limit follows the measured round trips.
    ///
    /// A node that does not reply in time counts as unknown. A quorum that replies earlier ends the round at once.
    pub fn reply_timeout(mut self, reply_timeout: Duration) -> Self {
        self.config.reply_timeout = Some(reply_timeout);
        self
    }

    /// A fixed limit on one attempt to connect, handshake included. By default an attempt may take 10 s as long as it makes
    /// progress.
    pub fn connect_timeout(mut self, connect_timeout: Duration) -> Self {
        self.config.connect_timeout = Some(connect_timeout);
        self
    }

    /// How long [`Redlock::acquire`] waits for a lock. Default: 30 s.
    pub fn wait(mut self, limit: Duration) -> Self {
        self.config.wait = Wait::AtMost(limit);
        self
    }

    /// Lets [`Redlock::acquire`] wait without limit.
    pub fn wait_forever(mut self) -> Self {
        self.config.wait = Wait::Unlimited;
        self
    }

    /// The pauses between two attempts of an acquire that waits without a queue. They are random, up to `least` at
    /// first, doubling up to `most`. Default: 20 ms and 250 ms.
    ///
    /// They are shorter if several clients asked at once and none got a majority. They are never longer than the
    /// remaining life of the holder's key.
    pub fn retry_delay(mut self, least: Duration, most: Duration) -> Self {
        self.config.retry = (least, most);
        self
    }

    /// Lets waiters ask again at random moments ([`retry_delay`](Self::retry_delay)) instead of waiting in a queue.
    ///
    /// Use it if the client may create no keys except those of its locks. All clients of a lock should use the same
    /// setting. If they do not, locks are still correct, but slower and less fair. See
    /// [the guide](crate::docs::guide#waiting).
    pub fn without_wait_queue(mut self) -> Self {
        self.config.in_queue = false;
        self
    }

    /// Keeps every lock of this client alive, as [`LockRequest::keep_alive`] does for one. Default: off.
    ///
    /// Set [`max_hold`](Self::max_hold) as well: without it, work that hangs holds its lock until the process ends.
    ///
    /// [`LockRequest::keep_alive`]: crate::LockRequest::keep_alive
    pub fn keep_alive(mut self) -> Self {
        self.config.keeping.alive = true;
        self
    }

    /// The longest time for which a lock is kept alive, unless its request sets another. Default: no limit, until the
    /// guard is released or dropped. This does not keep locks alive by itself: add [`keep_alive`](Self::keep_alive), here or on
    /// the request. `with_lock` always keeps its lock alive.
    pub fn max_hold(mut self, longest: Duration) -> Self {
        self.config.keeping.longest = Some(longest);
        self
    }

    /// The time for which a node does not vote after it may have forgotten a lock. It must cover the longest TTL
    /// that *anyone* uses for the names that this client locks; services with disjoint names need no agreement. This
    /// client refuses longer TTLs. Default: the client's longest TTL.
    ///
    /// A node may have forgotten a lock after a restart without durable writes, a flush, a promotion, or a change of
    /// its clock. During the delay, plus drift and 2 ms, its grants do not count when a client acquires a lock. It
    /// still confirms extensions of locks that it never lost.
    /// See [`docs::operations`](crate::docs::operations#restarts).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use redquorum::Redlock;
    /// // Another service locks the same names for up to a minute.
    /// let builder = Redlock::builder().ttl(Duration::from_secs(5)).restart_delay(Duration::from_secs(60));
    /// ```
    pub fn restart_delay(mut self, longest_ttl: Duration) -> Self {
        self.config.delay = Delay::Of(longest_ttl);
        self
    }

    /// Lets every node vote at once, even if it may have forgotten a lock.
    ///
    /// Use it only in tests, on nodes that were just started or flushed, and hold no locks. In production, one node that
    /// restarts empty could then give a lock to a second holder.
    pub fn without_restart_delay(mut self) -> Self {
        self.config.delay = Delay::Off;
        self
    }

    /// How long a node keeps the counter of a fenced lock after its last use ([`LockRequest::fenced`]). At least the
    /// longest TTL, at most a hundred years. Default: 7 days. All clients of a lock should use the same value.
    ///
    /// Tokens rise even after that, because they follow the clients' clocks.
    ///
    /// [`LockRequest::fenced`]: crate::LockRequest::fenced
    pub fn fencing_retention(mut self, retention: Duration) -> Self {
        self.config.fencing_retention = retention;
        self
    }

    /// Sets this client's wall clock off by these microseconds, for tests of fencing tokens. No part of the stable
    /// interface.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn wall_clock_off(mut self, micros: i64) -> Self {
        self.config.wall_clock_off = micros;
        self
    }

    /// The client's name in `CLIENT LIST` on the servers. Default: `redquorum-` and a random uuid. An `@` follows, and
    /// a short name for each list of nodes and for the prefix ([`Redlock::client_name`]). Servers take letters, digits and
    /// signs of ASCII, and no spaces.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = Some(name.into());
        self
    }

    /// Lets [`build`](Self::build) return without waiting for any node. The client connects in the background. Until a
    /// quorum is connected, acquires wait or fail.
    ///
    /// Use it if your service has to start even while the nodes are down.
    pub fn lazy(mut self) -> Self {
        self.lazy = true;
        self
    }

    /// Starts the client even if other clients take locks with other lists of nodes.
    ///
    /// Without it, [`build`](Self::build) fails with [`BuildError::OtherLists`] if this client could hold a lock together
    /// with all clients that run. Use it only if you know that they take other locks, or that they are about to stop.
    pub fn allow_other_lists(mut self) -> Self {
        self.config.allow_other_lists = true;
        self
    }

    /// Builds the client: checks all settings, connects, and waits until a quorum is connected.
    ///
    /// ```no_run
    /// # async fn example() {
    /// use redquorum::{BuildError, Redlock};
    ///
    /// match Redlock::builder().nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]).build().await {
    ///     Ok(redlock) => println!("{redlock:?}"),
    ///     Err(BuildError::NotConnected { trouble, .. }) => eprintln!("check the nodes: {trouble}"),
    ///     Err(error) => eprintln!("check the settings: {error}"),
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`BuildError::NotConnected`] if too few nodes answer. [`BuildError::OtherLists`] if a change of nodes has gone on
    /// without this client. [`BuildError::NoRuntime`] outside a tokio runtime, and in
    /// a runtime without timers or I/O. All other errors say which setting is wrong.
    ///
    /// If timers or I/O are missing, tokio prints the message of a panic first. With `panic = "abort"`, the process ends there.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future closes the connections.
    pub async fn build(self) -> Result<Redlock, BuildError> {
        let lists = Lists::new(collect_list("node", self.nodes)?, collect_list("next node", self.next)?)?;
        self.config.check(lists.quorum)?;
        let delay = self.config.delay()?;
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return Err(BuildError::NoRuntime) };
        if !has_drivers(lists.addresses.iter().any(Address::is_remote)) {
            return Err(BuildError::NoRuntime);
        }
        let clock = self.clock.or_else(|| lists.addresses.iter().find_map(Address::clock));
        let clock = clock.unwrap_or_else(|| Clock::system(runtime.clone()));
        let client_name = self.client_name.unwrap_or_else(|| format!("redquorum-{}", Uuid::new_v4()));
        if !client_name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(InvalidRequest::MalformedClientName { name: client_name }.into());
        }
        let settings = Settings { config: self.config, delay, clock, runtime, client_name };
        let redlock = Redlock { epochs: Arc::new(Epochs::new(settings, lists)) };
        if !self.lazy {
            connected(&redlock.shared()).await?;
            refuse_if_behind(&redlock.shared()).await?;
        }
        Ok(redlock)
    }
}

/// Whether the runtime around this has timers, and I/O if that is needed. Tokio has no call that tells it: whatever needs a
/// missing driver panics. Without this, the tasks of the client would panic instead, one for each node.
fn has_drivers(needs_io: bool) -> bool {
    let timers = || drop(tokio::time::sleep(Duration::ZERO));
    let sockets = || {
        // Without a socket there is no telling: then connecting says why.
        let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)) else { return };
        if socket.set_nonblocking(true).is_ok() {
            drop(tokio::net::UdpSocket::from_std(socket));
        }
    };
    catch_unwind(timers).is_ok() && (!needs_io || catch_unwind(sockets).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{
        BACKLOG, DEFAULT_CONNECT_TIMEOUT, DEFAULT_FENCING_RETENTION, DEFAULT_RETRY_LEAST, DEFAULT_RETRY_MOST,
        DEFAULT_TTL, DEFAULT_WAIT, KeepAlive, MAX_KEY_LENGTH,
    };
    use crate::protocol::renewal;

    /// The table of defaults has each as it is here.
    #[test]
    fn the_table_names_every_default() {
        let seconds = |duration: Duration| format!("{} s", duration.as_secs());
        let millis = |duration: Duration| format!("{} ms", duration.as_millis());
        let (ttl, wait) = (seconds(DEFAULT_TTL), seconds(DEFAULT_WAIT));
        let (least, most) = (millis(DEFAULT_RETRY_LEAST), millis(DEFAULT_RETRY_MOST));
        let rows = [
            format!("| `ttl` | {ttl} |"),
            format!("| `wait`, `wait_forever` | {wait} |"),
            format!("| `retry_delay` | random, up to {least} at first, doubling to {most} |"),
            format!("| `connect_timeout` | {} |", seconds(DEFAULT_CONNECT_TIMEOUT)),
            "| `restart_delay`, `without_restart_delay` | the longest TTL of a request".to_owned(),
            format!("its marker | | every {}", seconds(crate::protocol::restart::PROBE_INTERVAL)),
            format!("from 1 byte to {MAX_KEY_LENGTH} bytes |"),
            format!("{BACKLOG} sets at most, {} with releases", 2 * BACKLOG),
            format!(
                "{} at most, then the one that ends first",
                crate::protocol::in_doubt::MAX_CLEANUPS_PER_NODE
            ),
            format!("from 1 to {} are possible", crate::protocol::quorum::MAX_NODES),
            format!("| {} before the end of validity |", millis(crate::runtime::alarm::EARLY)),
            format!("| {} at most; one, if", crate::protocol::message::MOST_EXTENSIONS),
            format!("| {} at most, others wait |", crate::runtime::renewal::work::MOST_UNDER_WAY),
            "| `keep_alive` | only if a request asks for it |".to_owned(),
            format!("| `fencing_retention` | {} days", DEFAULT_FENCING_RETENTION.as_secs() / 86_400),
            format!("more than {} ahead", seconds(crate::protocol::fencing::MOST_AHEAD)),
            "| `max_hold` | none: until it is released |".to_owned(),
            format!("again after a {}th of the TTL", renewal::AGAIN),
        ];
        assert_eq!(Config::default().keeping, KeepAlive { alive: false, longest: None });
        assert_eq!((renewal::SHARE, renewal::JITTER), (3, 3), "a third, or up to a third earlier");
        let table = include_str!("../../docs/defaults.md");
        for row in rows {
            assert!(table.contains(&row), "{row:?} is not in docs/defaults.md");
        }
    }
}
