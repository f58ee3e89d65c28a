//! The restart delay: detects that a node may have lost data, and decides when its grants count
//! again.
//!
//! A node that lost a key may grant a lock that another client still holds. Its grants therefore
//! count only once every lock that it may have lost has expired.
//!
//! A node's *memory age* is the time for which it has certainly lost nothing. Its grants count once
//! that age exceeds the longest TTL in use. The node layer sends the probes; this module interprets
//! them.
//!
//! | File | Decides |
//! | --- | --- |
//! | `memory` | The memory age of one node, from its probes |
//! | `adoption`, `marker_policy`, `coverage` | Whether a node without a marker is new; when a marker is replaced |
//! | `probe_counter` | Whether a node's data was rolled back |
//! | `long_locks` | The longer delay for a lock that was seen to outlast the client's own |
//! | `episode` | Which symptoms of data loss belong to one event, for the log |
//! | `identity` | Which nodes are the same server, or have a replicated marker |
//! | `client_clock` | Whether a clock jump was the node's or the client's |
//! | `loss_watch` | When held leases must be checked |
//!
//! Scripts are not replicated, so a marker without the canary script suggests a promoted replica.
//! In doubt the client waits: after `SCRIPT FLUSH`, a primary that once had replicas costs a new
//! client one restart delay.

mod adoption;
mod client_clock;
mod coverage;
mod episode;
mod identity;
mod long_locks;
mod loss_watch;
mod marker_policy;
mod memory;
mod probe_counter;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

pub use self::adoption::{Adoption, FirstUse};
pub use self::client_clock::{ClientClock, Jump, Paused};
pub use self::episode::Episode;
pub use self::identity::{Double, Identity, double};
pub use self::long_locks::LongLocks;
pub use self::loss_watch::LossWatch;
pub use self::marker_policy::{CONNECTIONS_PER_REWRITE, MarkerPolicy, marker_date};
pub use self::memory::{CLOCK_SETTLES, Memory};
pub use crate::protocol::lock::eligibility::{Eligibility, PROBE_INTERVAL, PROBE_VALIDITY};
use crate::protocol::lock::{Drift, Instant, Ttl};
use crate::protocol::nodes::ledger::{Birth, EvictionSettings};

/// How long a node must have lost no data before its grants count: delay × (1 + drift) + 2 ms.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RestartDelay {
    min_age: Duration,
    drift: Drift,
}

impl RestartDelay {
    /// `delay` is the longest TTL that any client uses for the keys that this client locks.
    pub fn new(delay: Ttl, drift: Drift) -> Self {
        Self { min_age: delay.duration().saturating_add(drift.allowance(delay)), drift }
    }

    /// The restart delay including its drift allowance.
    pub fn min_age(self) -> Duration {
        self.min_age
    }

    /// The client's allowance for clock drift.
    pub fn drift(self) -> Drift {
        self.drift
    }
}

/// The hash of an identifier that a server reported, such as its run ID. It is only compared within
/// one process.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Id(u64);

impl Id {
    pub fn of(bytes: &[u8]) -> Self {
        use std::hash::{DefaultHasher, Hasher};
        let mut hasher = DefaultHasher::new();
        hasher.write(bytes);
        Self(hasher.finish())
    }
}

/// Whether a server is a primary or a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// The server accepts writes.
    Primary,
    /// The server replicates another one, which may have newer data.
    Replica,
}

/// A key that identifies a node's data set and records since when none of the data has been lost.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Marker {
    /// A random ID, so that a recreated marker differs from the old one.
    pub id: Id,
    /// The node's time, in microseconds, since which no data was lost.
    pub since: u64,
}

/// The result of reading the marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerSeen {
    /// The client is not permitted to read or write the marker, so only the other evidence applies.
    Unread,
    /// The marker does not exist. Until a client creates one, it is unknown when the node last lost
    /// data.
    Absent,
    Found(Marker),
}

impl MarkerSeen {
    pub fn found(self) -> Option<Marker> {
        if let Self::Found(marker) = self { Some(marker) } else { None }
    }
}

/// The result of one probe. A field is `None` if the node did not report it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reading {
    /// The client's time before the probe was sent.
    pub sent: Instant,
    /// The client's time after the reply was read.
    pub received: Instant,
    /// The node's time, in microseconds.
    pub time: Option<u64>,
    /// The node's replication ID (`master_replid`).
    pub replication: Option<Id>,
    pub role: Option<Role>,
    pub marker: MarkerSeen,
    /// The server process. [`Memory`] gets it on a new connection, and on an existing one if the
    /// server may have been replaced behind a proxy.
    pub run: Option<Run>,
    /// The node's previous replication ID (`master_replid2`), which a promoted replica reports.
    pub former: Option<Id>,
    /// The stored value of the probe counter, which detects rollbacks. The node keeps one counter
    /// per run ID; this is the one for the run ID that the client saw last. See
    /// [`Memory::handle_count`].
    pub probe_count: Option<u64>,
    /// Whether the canary, a no-op script, is loaded. If so, clients have already used this server
    /// process as a primary.
    pub has_served: Option<bool>,
    /// [`Memory`] gets none of these three if the address allows evictions.
    pub eviction_settings: Option<EvictionSettings>,
    pub evicted_keys: Option<u64>,
    /// The birth of this run's ledger, if the probe has found one.
    pub ledger: Option<Birth>,
}

/// Servers count uptime from the beginning of the second in which they started, so it can be up to
/// a second too long.
pub const UPTIME_ROUNDING: Duration = Duration::from_secs(1);

/// One server process, from its start to its exit.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Run {
    pub id: Option<Id>,
    /// The uptime that the server reported.
    pub uptime: Option<Duration>,
    /// Whether the server's configuration shows that it fsyncs every write before replying.
    pub durable: bool,
}

impl Run {
    /// The latest time at which the process can have started, given that its uptime was read at
    /// `received`.
    fn latest_start(&self, received: Instant) -> Instant {
        received.before(self.uptime.unwrap_or_default().saturating_sub(UPTIME_ROUNDING))
    }
}

impl Reading {
    /// A probe to which the node reported nothing.
    pub fn nothing(sent: Instant, received: Instant) -> Self {
        Self {
            sent,
            received,
            time: None,
            replication: None,
            role: None,
            marker: MarkerSeen::Unread,
            run: None,
            former: None,
            probe_count: None,
            has_served: None,
            eviction_settings: None,
            evicted_keys: None,
            ledger: None,
        }
    }
}

/// Why a node's restart delay began.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// The node's uptime is shorter than the restart delay.
    Young,
    /// The node's marker is younger than the restart delay.
    MarkedLately,
    /// The node restarted, and may have lost writes.
    Restarted,
    /// The node's probe counter decreased, so its data was rolled back.
    WentBack,
    /// The address leads to a different server.
    Replaced,
    /// The node reports no uptime, so a restart cannot be ruled out.
    Undated,
    /// The node's role changed, or its replication IDs show a promotion.
    RoleChanged,
    /// The node's marker was deleted.
    MarkerLost,
    /// The node's marker was replaced.
    MarkerChanged,
    /// The node's clock was stepped, which makes keys expire early or late.
    ClockSet,
    /// The node has evicted a key, and its ledger is too young or missing.
    Evicted,
    /// The node has lost its ledger, or hides whether it has evicted a key before that began.
    NewLedger,
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Young => "it started recently",
            Self::MarkedLately => {
                "the ID that clients store on it is new, as on first use, or after a failover or \
                 FLUSHALL"
            }
            Self::Restarted => "it was restarted",
            Self::WentBack => "it went back to an older state",
            Self::Replaced => "another server is in its place",
            Self::Undated => "it reports no uptime in INFO",
            Self::RoleChanged => "its role or replication history changed",
            Self::MarkerLost => {
                "the ID that clients store on it is gone, as after FLUSHALL, or a failover to an \
                 empty server"
            }
            Self::MarkerChanged => {
                "the ID that clients store on it has changed, as after a failover or FLUSHALL"
            }
            Self::ClockSet => "its clock has jumped",
            Self::Evicted => "it has evicted keys",
            Self::NewLedger => {
                "the ledger that clients keep on it is new, as on first use, or after a flush or \
                 an eviction"
            }
        })
    }
}
