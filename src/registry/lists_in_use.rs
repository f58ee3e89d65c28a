//! This client's latest copy of each node's *record*, in which clients register the node lists that
//! they use.
//!
//! The node tasks store their readings here. The decisions are in
//! [`lists_in_use`](crate::protocol::nodes::lists_in_use).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::hazard::{Details, Hazard};
use crate::protocol::lock::{Instant, NodeId, Quorum};
use crate::protocol::nodes::lists_in_use::{Change, Compatibility, NodeLists, Record};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::nodes::restart::PROBE_VALIDITY;
use crate::sync::Mutex;

/// The records of one client's nodes.
#[derive(Debug)]
pub(crate) struct ListsInUse {
    quorum: Quorum,
    addresses: Box<[Arc<str>]>,
    /// Whether this client writes a start entry to the nodes' records. A client with
    /// `allow_other_lists` does not, so that it cannot lock out the other clients.
    announces: bool,
    /// Whether the client has tried to take a lock. A client that only inspects the nodes cannot
    /// conflict with others.
    takes_locks: AtomicBool,
    /// Set once the warning about conflicting lists has been logged. Other node tasks wait while it
    /// is being written, so that their grants cannot start the work first.
    warned: OnceLock<()>,
    /// During a change of nodes: whether clients that know only the next node list are running.
    next_in_use: AtomicBool,
    seen: Mutex<Box<[Seen]>>,
}

/// The latest readings from one node.
#[derive(Clone, Debug, Default)]
struct Seen {
    /// Whether the node has replied to anything, so that its record can be expected soon.
    has_replied: bool,
    /// The node's name, and when it was read.
    name: Option<(NodeName, Instant)>,
    record: Option<Arc<Record>>,
    /// Whether this client has written to the node's record.
    written: bool,
    /// Whether the record was read after this client began to take locks.
    reread: bool,
}

/// Each node's record, if it has been read.
pub(crate) type Records = Vec<Option<Arc<Record>>>;

impl ListsInUse {
    pub(crate) fn new(quorum: Quorum, addresses: Vec<Arc<str>>, announces: bool) -> Arc<Self> {
        let seen = vec![Seen::default(); quorum.node_count()].into_boxed_slice();
        Arc::new(Self {
            quorum,
            addresses: addresses.into(),
            announces,
            takes_locks: AtomicBool::new(false),
            warned: OnceLock::new(),
            next_in_use: AtomicBool::new(false),
            seen: Mutex::new(seen),
        })
    }

    /// The quorum with its node lists ordered for ranking queue nodes. During a change of nodes,
    /// this client has two lists and puts first the one that single-list clients use. Their
    /// releases hand over only on that list's nodes.
    pub(crate) fn for_queues(&self) -> Quorum {
        if self.next_in_use.load(Ordering::Relaxed) { self.quorum.reversed() } else { self.quorum }
    }

    /// Notes that the client is about to send a connection's first command that may take a lock.
    /// Warns once if any node shows a conflict, which a lazy client has not checked at its start.
    pub(crate) fn note_lock(&self, now: Instant) {
        self.takes_locks.store(true, Ordering::Relaxed);
        for (index, record) in self.records().iter().enumerate() {
            if let Some(record) = record {
                self.check(NodeId::new(index), record, now);
            }
        }
    }

    /// Warns once if this reading of a node's record shows a recent client with conflicting lists.
    pub(crate) fn check(&self, node: NodeId, record: &Record, now: Instant) {
        if !self.announces || self.warned.get().is_some() {
            return;
        }
        let mine = self.mine(&self.seen.lock(), now);
        if let Some(others) = record.recent_conflict(&mine) {
            self.warn(node, &mine, others);
        }
    }

    fn warn(&self, node: NodeId, mine: &NodeLists, others: &NodeLists) {
        self.warned.get_or_init(|| {
            let details = Details { node: Some(node), nodes: Some(mine), ..Details::default() };
            if mine.to_string() == others.to_string() {
                Hazard::OtherLists.report(
                    details,
                    "these addresses have led to different servers, for different clients or at \
                     different times: two clients may hold the same lock. Each address must \
                     always lead to one server of its own",
                );
            } else {
                Hazard::OtherLists.report(
                    Details { others: Some(others), ..details },
                    "clients with other lists of nodes take locks: one of them and this client \
                     may hold the same lock. Give all clients the same nodes",
                );
            }
        });
    }

    /// Stores the name and record from a probe. Warns once if conflicting clients are running.
    pub(crate) fn saw(
        &self,
        node: NodeId,
        name: Option<NodeName>,
        record: Option<Record>,
        now: Instant,
    ) {
        let mut seen = self.seen.lock();
        let Some(place) = seen.get_mut(node.index()) else { return };
        place.name = name.map(|name| (name, now));

        // Not every probe reads the record.
        let Some(record) = record.map(Arc::new) else { return };
        place.reread = self.takes_locks.load(Ordering::Relaxed);
        let before = place.record.replace(record.clone());

        if self.quorum.is_joint() {
            let mine = self.mine(&seen, now);
            let in_use = seen
                .iter()
                .flat_map(|seen| &seen.record)
                .any(|record| record.is_next_in_use(&mine));
            self.next_in_use.store(in_use, Ordering::Relaxed);
        }

        let Some(before) = before else { return };
        if self.warned.get().is_some() {
            return;
        }
        let mine = self.mine(&seen, now);
        drop(seen);
        if let Some(others) = record.running_conflict(&mine, &before) {
            self.warn(node, &mine, others);
        }
    }

    /// The update to write to the record of `node`, if any. Call it right after the record was
    /// read.
    pub(crate) fn change(&self, node: NodeId, now: Instant) -> Option<Change> {
        if !self.takes_locks.load(Ordering::Relaxed) {
            return None;
        }
        let mut seen = self.seen.lock();
        let mine = self.mine(&seen, now);
        let place = seen.get_mut(node.index())?;
        // A client with `allow_other_lists` may be short-lived, such as a health check of one node.
        // Record it only once a probe has reread the record after the client's first lock attempt.
        if !self.announces && !place.reread {
            return None;
        }
        let change = place.record.as_ref()?.change(&mine, self.announces && !place.written)?;
        place.written = true;
        Some(change)
    }

    /// The latest reading of each node's record.
    pub(crate) fn records(&self) -> Records {
        self.seen.lock().iter().map(|seen| seen.record.clone()).collect()
    }

    pub(crate) fn note_reply(&self, node: NodeId) {
        if let Some(seen) = self.seen.lock().get_mut(node.index()) {
            seen.has_replied = true;
        }
    }

    /// Whether the node has replied, but not yet with its record.
    pub(crate) fn is_awaited(&self, node: NodeId) -> bool {
        self.seen.lock().get(node.index()).is_some_and(|it| it.has_replied && it.record.is_none())
    }

    /// Decides whether this client may start. `first` is the result of `records` when the check
    /// began.
    pub(crate) fn compatibility(&self, first: &Records, now: Instant) -> Compatibility {
        let seen = self.seen.lock();
        let mine = self.mine(&seen, now);
        Compatibility::of_all(seen.iter().zip(first).filter_map(|(seen, first)| {
            Some(seen.record.as_ref()?.compatibility(&mine, first.as_ref()?))
        }))
    }

    /// The old and new node lists of a reconfiguration that may have finished before this client
    /// started.
    pub(crate) fn missed_migration(&self, now: Instant) -> Option<NodeLists> {
        let seen = self.seen.lock();
        let mine = self.mine(&seen, now);
        seen.iter().find_map(|seen| seen.record.as_ref()?.missed_migration(&mine).cloned())
    }

    /// This client's lists, for messages.
    pub(crate) fn given(&self) -> String {
        self.mine(&[], Instant::FAR_FUTURE).to_string()
    }

    /// This client's node lists: each node's address, and its marker hash if read within
    /// `PROBE_VALIDITY`.
    fn mine(&self, seen: &[Seen], now: Instant) -> NodeLists {
        NodeLists::of(self.quorum, |node| {
            let name = seen.get(node.index()).and_then(|seen| seen.name);
            let name =
                name.filter(|(_, read)| now.since(*read) <= PROBE_VALIDITY).map(|(name, _)| name);
            (name, self.addresses.get(node.index()).map(ToString::to_string).unwrap_or_default())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client waits if a node shows a possible conflict, and is rejected if one shows a certain
    /// one.
    #[test]
    fn one_node_is_enough_for_a_node_list_conflict() {
        let quorum = Quorum::of(3).unwrap();
        let lists = ListsInUse::new(quorum, ["a:1", "b:1", "c:1"].map(Arc::from).into(), true);
        let saw = |node: usize, written: Option<u64>| {
            let theirs = |kind| format!("{kind} 1@d:1,2@e:1,3@f:1");
            let start = theirs("start");
            let used = theirs("use");
            let entries = written.map(|at| [(start.as_bytes(), 1_000_000), (used.as_bytes(), at)]);
            let record = Record::read(10_000_000, entries.into_iter().flatten());
            let name = NodeName::from_bits(10 + node as u64);
            lists.saw(NodeId::new(node), Some(name), Some(record), Instant::default());
        };
        (0..3).for_each(|node| saw(node, Some(9_000_000)));
        let first = lists.records();
        let compatibility = || lists.compatibility(&first, Instant::default());
        assert_eq!(compatibility(), Compatibility::Undecided, "they may have ended");

        saw(1, None);
        saw(2, None);
        assert_eq!(compatibility(), Compatibility::Undecided, "one may still run");
        saw(0, None);
        assert_eq!(compatibility(), Compatibility::Clear);
        saw(1, Some(9_500_000));
        assert!(matches!(compatibility(), Compatibility::Conflict(_)), "{:?}", compatibility());
    }
}
