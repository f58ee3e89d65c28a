//! The findings that can give a lock two holders, or that cost its fault tolerance for good.
//!
//! This file knows their names, and how they reach the log and the metrics. It does not know how
//! they are found, and no vote depends on it. `docs/hazards.md` has each one's harm and cure.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::metrics;
use crate::protocol::lock::NodeId;
use crate::sync::Mutex;

/// A copy of the gauge `redquorum_lasting_hazards`, for the CLI, which has no recorder.
static LASTING_COUNTS: Mutex<BTreeMap<&str, i64>> = Mutex::new(BTreeMap::new());

macro_rules! hazards {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// A kind of hazard. Public for the CLI.
        #[doc(hidden)]
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Hazard {
            $($(#[$doc])* $variant,)*
        }

        impl Hazard {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The stable name in logs and metrics. It is that of `doctor`'s check, if there is
            /// one.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

hazards! {
    /// The server can evict keys, and the ledger cannot keep the locks there.
    Eviction = "eviction",
    /// The server can evict keys, and its address has `eviction=allow`, so an evicted lock gets a
    /// second holder.
    EvictionAllowed = "eviction-allowed",
    /// The server can evict keys, and has shards, among which the prefix does not choose one.
    NoHashTag = "no-hash-tag",
    /// A group has more replicas than its `confirm` provides for.
    TooManyReplicas = "too-many-replicas",
    /// A client without a restart delay uses `confirm`.
    NoRestartDelay = "no-restart-delay",
    /// Another client's lock outlasts this client's restart delay.
    ShortRestartDelay = "short-restart-delay",
    /// The server is older than Redis 6.2.
    OldVersion = "old-version",
    /// The server's certificate is not verified.
    InsecureTls = "insecure-tls",
    /// The address has `mode=test`.
    TestMode = "test-mode",
    /// Other clients take locks on other servers.
    OtherLists = "other-lists",
    /// Such a client was just active, and this one waits to see whether it still is.
    RecentOtherLists = "recent-other-lists",
    /// The last client of these nodes was about to change to others.
    MissedNodeChange = "missed-node-change",
    /// No majority of a group's seeds has named its primary.
    SeedFailed = "seed-failed",
    /// The server refuses writes for lack of memory.
    MemoryFull = "memory-full",
    /// The server refuses writes because of its disk.
    WriteStopped = "write-stopped",
    /// A connection goes on with earlier credentials.
    StaleCredentials = "stale-credentials",
    /// The client goes on with the earlier contents of a TLS file.
    StaleTlsFile = "stale-tls-file",
}

/// The fields of a hazard's log line. Those that are `None` are left out.
#[derive(Default)]
pub(crate) struct Details<'a> {
    pub(crate) node: Option<NodeId>,
    pub(crate) address: Option<&'a str>,
    pub(crate) primary: Option<&'a dyn Display>,
    pub(crate) replicas: Option<usize>,
    pub(crate) confirm: Option<u8>,
    pub(crate) policy: Option<&'a str>,
    /// This client's node lists.
    pub(crate) nodes: Option<&'a dyn Display>,
    /// The node lists of other clients.
    pub(crate) others: Option<&'a dyn Display>,
    pub(crate) key: Option<&'a dyn Display>,
    pub(crate) remaining: Option<Duration>,
    pub(crate) delay: Option<Duration>,
    pub(crate) why: Option<&'a str>,
}

impl<'a> Details<'a> {
    pub(crate) fn of_node(node: NodeId, address: &'a str) -> Self {
        Self { node: Some(node), address: Some(address), ..Self::default() }
    }
}

impl Hazard {
    /// Logs and counts the hazard. Each caller keeps itself from repeating a report.
    pub(crate) fn report(self, details: Details<'_>, message: &str) {
        let hazard = self.name();
        metrics::hazard_reports(hazard, 1);

        // This is only a suspicion, which ends in an error or in nothing.
        if self == Self::RecentOtherLists {
            tracing::info!(safety = true, %hazard, "{message}");
            return;
        }

        tracing::warn!(
            safety = true,
            node = details.node.map(display),
            address = details.address.map(display),
            primary = details.primary.map(display),
            replicas = details.replicas,
            confirm = details.confirm,
            policy = details.policy.map(display),
            nodes = details.nodes.map(display),
            others = details.others.map(display),
            key = details.key.map(display),
            remaining = details.remaining.map(debug),
            delay = details.delay.map(debug),
            why = details.why.map(display),
            %hazard,
            "{message}"
        );
    }

    /// Exports the counters at zero. A counter that first appears at 1 shows no increase.
    pub(crate) fn register_all() {
        Self::ALL.iter().for_each(|hazard| metrics::hazard_reports(hazard.name(), 0));
    }

    /// How often each lasting hazard is present now, by its name, over all clients of the process.
    /// A client withdraws its hazards when it closes.
    pub fn lasting_counts() -> BTreeMap<&'static str, i64> {
        LASTING_COUNTS.lock().clone()
    }

    fn change_lasting_count(self, change: i8) {
        *LASTING_COUNTS.lock().entry(self.name()).or_default() += i64::from(change);
        metrics::lasting_hazards(self.name(), change);
    }
}

/// A hazard that lasts until somebody corrects the set-up. While it is present, it counts in the
/// gauge that the shipped alert watches. Dropping it withdraws that count.
#[derive(Debug)]
pub(crate) struct Lasting {
    hazard: Hazard,
    is_present: AtomicBool,
}

impl Lasting {
    pub(crate) fn absent(hazard: Hazard) -> Self {
        hazard.change_lasting_count(0);
        Self { hazard, is_present: AtomicBool::new(false) }
    }

    /// Marks the hazard as present, and reports it unless it already was.
    pub(crate) fn raise(&self, details: Details<'_>, message: &str) {
        if !self.set_present(true) {
            self.hazard.report(details, message);
        }
    }

    pub(crate) fn clear(&self) {
        self.set_present(false);
    }

    /// Updates the gauge without a report. Returns whether the hazard was present before.
    pub(crate) fn set_present(&self, is_present: bool) -> bool {
        let was_present = self.is_present.swap(is_present, Ordering::Relaxed);
        if is_present != was_present {
            self.hazard.change_lasting_count(if is_present { 1 } else { -1 });
        }
        was_present
    }
}

impl Drop for Lasting {
    fn drop(&mut self) {
        self.clear();
    }
}
