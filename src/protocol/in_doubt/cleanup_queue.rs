//! All open cleanups of a client: which is due, and what its answer leaves of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::protocol::message::{ConnectionId, NotSent, Operation, Reply};
use crate::protocol::quorum::NodeId;
use crate::protocol::time::Instant;

use super::Cleanup;

/// Most cleanups kept for one node. At 100 bytes each, a node that is away can cost a client some 10 MB.
pub const MAX_CLEANUPS_PER_NODE: usize = 65_536;

/// Most settlements in flight to one node: enough to clear 65 536 cleanups in seconds, but few enough not to flood a node that
/// has just returned.
pub const MAX_IN_FLIGHT: usize = 64;

/// Pause before the first repetition on one node; it doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// Longest pause between two repetitions, and between two looks at a node that takes nothing.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Names one cleanup in a [`CleanupQueue`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CleanupId(pub u64);

/// A settlement to be sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settlement {
    /// The cleanup, for the answer.
    pub cleanup: CleanupId,
    /// The node.
    pub node: NodeId,
    /// What to send.
    pub operation: Operation,
}

/// How the cleanups so far ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Settled {
    /// Cleared by an answer.
    pub answered: u64,
    /// Left to the TTL: nothing settled them before the key must have expired.
    pub expired: u64,
    /// Given up because there were too many.
    pub dropped: u64,
}

/// A summary of the cleanups.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Balance {
    /// How many are open.
    pub open: usize,
    /// Until when it makes sense to wait for these. What is open then is owed to nodes that have said nothing for the life of
    /// a key.
    pub worth_waiting: Instant,
    /// How the others ended.
    pub settled: Settled,
}

/// All open cleanups of a client, and when each is to be tried again.
///
/// Drive it like everything here: `owe`, `handle_reply` and `handle_usable` in, then [`CleanupQueue::poll_send`] until it has
/// nothing, then wait until [`CleanupQueue::poll_timeout`] or the next reply.
#[derive(Clone, Debug, Default)]
pub struct CleanupQueue {
    cleanups: BTreeMap<CleanupId, OpenCleanup>,
    nodes: BTreeMap<NodeId, NodeCleanups>,
    next: u64,
    settled: Settled,
}

#[derive(Clone, Debug)]
struct OpenCleanup {
    cleanup: Cleanup,
    /// When it is due; `None` while its settlement is in flight.
    due: Option<Instant>,
    repetitions: u32,
    /// The node has forgotten connections since the settlement in flight was sent: its answer does not know that.
    forgotten: bool,
}

#[derive(Clone, Debug, Default)]
struct NodeCleanups {
    due: BTreeSet<(Instant, CleanupId)>,
    ends: BTreeSet<(Instant, CleanupId)>,
    in_flight: usize,
    /// The node takes nothing. Try again then, with one cleanup.
    blocked_until: Option<Instant>,
    /// The node has forgotten the connections before this one, and when that was known.
    forgotten: (ConnectionId, Instant),
    /// When it was first seen that no process listens there.
    gone: Option<Instant>,
    /// When the last cleanup was taken on, or the node last spoke.
    last_sign: Instant,
    /// The longest life of a key that is owed.
    longest_life: Duration,
}

impl CleanupQueue {
    /// Takes on a cleanup, to be tried at once. With no room left, the cleanup of that node which ends first is given up:
    /// its key expires soonest.
    pub fn owe(&mut self, cleanup: Cleanup, now: Instant) {
        let mut cleanup = cleanup.taken_on(now);
        let id = CleanupId(self.next);
        self.next += 1;
        let node = self.nodes.entry(cleanup.node).or_default();
        let (before, since) = node.forgotten;
        cleanup.handle_forgotten(before, since);
        node.gone.into_iter().for_each(|since| cleanup.handle_gone(since));
        let others = if node.ends.is_empty() { Duration::ZERO } else { node.longest_life };
        (node.last_sign, node.longest_life) = (now, others.max(cleanup.life()));
        node.due.insert((now, id));
        node.ends.insert((cleanup.ends(), id));
        let full = node.ends.len() > MAX_CLEANUPS_PER_NODE;
        let first_to_end = node.ends.first().map(|(_, id)| *id);
        self.cleanups.insert(id, OpenCleanup { cleanup, due: Some(now), repetitions: 0, forgotten: false });
        if let (true, Some(first)) = (full, first_to_end) {
            self.remove(first);
            self.settled.dropped += 1;
        }
    }

    /// The answer to a settlement.
    pub fn handle_reply(&mut self, id: CleanupId, connection: ConnectionId, reply: &Reply, now: Instant) {
        let Some(entry) = self.cleanups.get_mut(&id) else { return };
        let Some(node) = self.nodes.get_mut(&entry.cleanup.node) else { return };
        if entry.due.is_none() {
            node.in_flight = node.in_flight.saturating_sub(1);
        }
        if reply.is_an_answer() {
            node.last_sign = now;
        }
        let blocked = match reply {
            // A full node does not report when it has room again. That takes some round trips.
            Reply::NotSent(NotSent::Backlog) => Some(FIRST_PAUSE),
            Reply::NotSent(_) => Some(LONGEST_PAUSE),
            _ => None,
        };
        node.blocked_until = blocked.map(|pause| now.after(pause));
        let Some(mut left) = entry.cleanup.clone().after(connection, reply, now) else {
            self.remove(id);
            self.settled.answered += 1;
            return;
        };
        let at_once = std::mem::take(&mut entry.forgotten);
        if at_once {
            let (before, since) = node.forgotten;
            left.handle_forgotten(before, since);
        }
        if left.ends() != entry.cleanup.ends() {
            node.ends.remove(&(entry.cleanup.ends(), id));
            node.ends.insert((left.ends(), id));
        }
        entry.cleanup = left;
        let due = if blocked.is_none() && !at_once {
            let pause = FIRST_PAUSE.saturating_mul(1 << entry.repetitions.min(10)).min(LONGEST_PAUSE);
            entry.repetitions += 1;
            now.after(pause)
        } else {
            now
        };
        if let Some(before) = entry.due.replace(due) {
            node.due.remove(&(before, id));
        }
        node.due.insert((due, id));
    }

    /// A node takes work again: everything owed to it is due at once.
    pub fn handle_usable(&mut self, node: NodeId, now: Instant) {
        let Some(cleanups) = self.nodes.get_mut(&node) else { return };
        cleanups.blocked_until = None;
        (cleanups.gone, cleanups.last_sign) = (None, now);
        let waiting = std::mem::take(&mut cleanups.due);
        for (_, id) in waiting {
            cleanups.due.insert((now, id));
            if let Some(entry) = self.cleanups.get_mut(&id) {
                entry.due = Some(now);
                entry.repetitions = 0;
            }
        }
    }

    /// A node has forgotten this client's connections before this one: what was sent over them was executed, or never will be. So
    /// the next answer settles what was left open by them, and everything owed to the node is due at once.
    pub fn handle_forgotten(&mut self, node: NodeId, before: ConnectionId, now: Instant) {
        self.nodes.entry(node).or_default().forgotten = (before, now);
        self.change_all(node, |entry| match entry.due {
            Some(_) => entry.cleanup.handle_forgotten(before, now),
            // The answer that is on its way may be older.
            None => entry.forgotten = true,
        });
        self.handle_usable(node, now);
    }

    /// No process listens at a node's address. What the earlier one had not executed, it never will.
    pub fn handle_gone(&mut self, node: NodeId, now: Instant) {
        let since = *self.nodes.entry(node).or_default().gone.get_or_insert(now);
        if since == now {
            self.change_all(node, |entry| entry.cleanup.handle_gone(now));
        }
    }

    /// Changes every cleanup owed to a node, and so when it ends.
    fn change_all(&mut self, node: NodeId, mut change: impl FnMut(&mut OpenCleanup)) {
        let Some(cleanups) = self.nodes.get_mut(&node) else { return };
        for (_, id) in std::mem::take(&mut cleanups.ends) {
            if let Some(entry) = self.cleanups.get_mut(&id) {
                change(entry);
                cleanups.ends.insert((entry.cleanup.ends(), id));
            }
        }
    }

    /// The next settlement to send, if one is due.
    pub fn poll_send(&mut self, now: Instant) -> Option<Settlement> {
        self.expire(now);
        let (id, node) = self.nodes.iter_mut().find_map(|(id, node)| {
            if node.blocked_until.is_some_and(|until| now < until) || node.in_flight >= MAX_IN_FLIGHT {
                return None;
            }
            let (due, cleanup) = *node.due.first()?;
            (due <= now).then(|| {
                node.due.pop_first();
                node.in_flight += 1;
                // One cleanup at a time tries whether a blocked node takes work again.
                node.blocked_until = node.blocked_until.map(|_| now.after(LONGEST_PAUSE));
                (cleanup, *id)
            })
        })?;
        let entry = self.cleanups.get_mut(&id)?;
        entry.due = None;
        Some(Settlement { cleanup: id, node, operation: entry.cleanup.operation() })
    }

    /// When to poll again, if nothing happens before.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let moments = self.nodes.values().filter_map(|node| {
            let due = node.due.first().filter(|_| node.in_flight < MAX_IN_FLIGHT);
            let due = due.map(|(due, _)| node.blocked_until.unwrap_or_default().max(*due));
            let ends = node.ends.first().map(|(ends, _)| *ends);
            due.into_iter().chain(ends).min()
        });
        moments.min()
    }

    /// How many cleanups are open.
    pub fn open(&self) -> usize {
        self.cleanups.len()
    }

    /// When an open cleanup ends at the latest.
    pub fn ends(&self, id: CleanupId) -> Option<Instant> {
        self.cleanups.get(&id).map(|entry| entry.cleanup.ends())
    }

    /// How many cleanups are open on one node.
    pub fn open_on(&self, node: NodeId) -> usize {
        self.nodes.get(&node).map_or(0, |node| node.ends.len())
    }

    /// How the cleanups so far ended.
    pub fn settled(&self) -> Settled {
        self.settled
    }

    /// What is open, and how the rest ended.
    pub fn balance(&self) -> Balance {
        let owed = self.nodes.values().filter(|node| !node.ends.is_empty());
        let silent_for_a_life = |node: &NodeCleanups| node.last_sign.after(node.longest_life);
        let worth_waiting = owed.map(silent_for_a_life).max().unwrap_or_default();
        Balance { open: self.open(), worth_waiting, settled: self.settled }
    }

    fn expire(&mut self, now: Instant) {
        let over: Vec<CleanupId> = self
            .nodes
            .values()
            .flat_map(|node| node.ends.iter().take_while(|(ends, _)| *ends <= now).map(|(_, id)| *id))
            .collect();
        for id in over {
            self.remove(id);
            self.settled.expired += 1;
        }
    }

    fn remove(&mut self, id: CleanupId) {
        let Some(entry) = self.cleanups.remove(&id) else { return };
        let Some(node) = self.nodes.get_mut(&entry.cleanup.node) else { return };
        node.ends.remove(&(entry.cleanup.ends(), id));
        match entry.due {
            Some(due) => {
                node.due.remove(&(due, id));
            }
            None => node.in_flight = node.in_flight.saturating_sub(1),
        }
    }
}
