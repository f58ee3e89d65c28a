//! A client's pending cleanups, and the schedule of their retries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::message::{ConnectionId, NotSent, Operation, Reply};
use crate::protocol::lock::{Instant, NodeId};

use super::Cleanup;

/// The most cleanups pending for one node. At about 100 bytes each, an unreachable node costs a
/// client some 10 MB.
pub const MAX_CLEANUPS_PER_NODE: usize = 65_536;

/// The most retries in flight to one node: enough to clear a full queue in seconds.
pub const MAX_IN_FLIGHT: usize = 64;

/// The limit after an outage or congestion, when every client has cleanups to send. It then grows
/// by one with each reply.
const FEW_IN_FLIGHT: usize = 2;

/// The pause before a cleanup's second attempt. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The longest pause between attempts, and the interval at which an unavailable node is tried.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CleanupId(pub u64);

/// A retry of a pending cleanup, which the driver must send now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settlement {
    /// The ID to pass to [`CleanupQueue::handle_reply`].
    pub cleanup: CleanupId,
    pub node: NodeId,
    pub operation: Operation,
}

/// Counts of finished cleanups, by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Settled {
    /// Ended because a reply confirmed that the key is gone.
    pub answered: u64,
    /// Ended because the key must have expired.
    pub expired: u64,
    /// Dropped because the node's cleanup queue was full.
    pub dropped: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CleanupCounts {
    /// The number of pending cleanups.
    pub open: usize,
    /// The time until which `close` should wait for pending cleanups. By then, each node with a
    /// pending cleanup has been silent for longer than the keys that it has already set can live.
    pub worth_waiting: Instant,
    /// Until when the key of a [dropped](Settled::dropped) cleanup may exist.
    pub dropped_keys_until: Instant,
    pub settled: Settled,
}

/// A client's pending cleanups, and when each is retried.
///
/// After each `push` or `handle_*`, drain [`CleanupQueue::poll_send`], then wait for
/// [`CleanupQueue::poll_timeout`] or the next reply.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct CleanupQueue {
    cleanups: BTreeMap<CleanupId, OpenCleanup>,
    nodes: BTreeMap<NodeId, NodeCleanups>,
    next: u64,
    dropped_keys_until: Instant,
    settled: Settled,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct OpenCleanup {
    cleanup: Cleanup,
    /// When the next attempt is due; `None` while one is in flight.
    due: Option<Instant>,
    repetitions: u32,
    /// Whether old connections were found closed while the current attempt was in flight. The
    /// server may have executed that attempt before their last writes, so its reply does not prove
    /// that those writes are undone.
    forgotten: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct NodeCleanups {
    due: BTreeSet<(Instant, CleanupId)>,
    ends: BTreeSet<(Instant, CleanupId)>,
    in_flight: usize,
    /// How far the limit is below [`MAX_IN_FLIGHT`].
    throttle: usize,
    /// Set while the node rejects calls: when to try it again with a single cleanup.
    blocked_until: Option<Instant>,
    /// The server is known to have closed all of this client's connections with an ID below this
    /// one. The time is when the client found out.
    forgotten: (ConnectionId, Instant),
    /// Since when the node's address has refused connections, if it does.
    gone: Option<Instant>,
    /// When a cleanup was last added, or the node last replied or became usable.
    last_activity: Instant,
    /// The longest [`Cleanup::key_lifetime`] among the cleanups added since this node's queue was
    /// last empty.
    longest_key_lifetime: Duration,
}

impl NodeCleanups {
    fn has_room(&self) -> bool {
        self.in_flight + self.throttle < MAX_IN_FLIGHT
    }

    fn slow_down(&mut self) {
        self.throttle = MAX_IN_FLIGHT - FEW_IN_FLIGHT;
    }
}

impl CleanupQueue {
    /// Adds a cleanup, due immediately. On overflow, drops the node's cleanup whose key expires
    /// soonest.
    pub fn push(&mut self, cleanup: Cleanup, now: Instant) {
        let mut cleanup = cleanup.taken_on(now);
        let id = CleanupId(self.next);
        self.next += 1;
        let node = self.nodes.entry(cleanup.node).or_default();
        let (before, since) = node.forgotten;
        cleanup.handle_connections_closed(before, since);
        node.gone.into_iter().for_each(|since| cleanup.handle_gone(since));
        let others = if node.ends.is_empty() { Duration::ZERO } else { node.longest_key_lifetime };
        node.last_activity = now;
        node.longest_key_lifetime = others.max(cleanup.key_lifetime());
        node.due.insert((now, id));
        node.ends.insert((cleanup.ends(), id));
        let full = node.ends.len() > MAX_CLEANUPS_PER_NODE;
        let first_to_end = node.ends.first().copied();
        self.cleanups
            .insert(id, OpenCleanup { cleanup, due: Some(now), repetitions: 0, forgotten: false });
        if let (true, Some((ends, first))) = (full, first_to_end) {
            self.remove(first);
            self.settled.dropped += 1;
            self.dropped_keys_until = self.dropped_keys_until.max(ends);
        }
    }

    /// Returns the reply to a [`Settlement`] as it [counts](Cleanup::weighed).
    pub fn weighed(&self, id: CleanupId, reply: Reply, eligibility: Eligibility) -> Reply {
        self.cleanups
            .get(&id)
            .map(|entry| entry.cleanup.weighed(&reply, eligibility))
            .unwrap_or(reply)
    }

    /// Processes the [weighed](Self::weighed) reply to a [`Settlement`].
    pub fn handle_reply(
        &mut self,
        id: CleanupId,
        connection: ConnectionId,
        reply: &Reply,
        now: Instant,
    ) {
        let Some(entry) = self.cleanups.get_mut(&id) else { return };
        let Some(node) = self.nodes.get_mut(&entry.cleanup.node) else { return };

        if entry.due.is_none() {
            node.in_flight = node.in_flight.saturating_sub(1);
        }
        if reply.is_an_answer() {
            node.last_activity = now;
            node.throttle = node.throttle.saturating_sub(1);
        } else {
            node.slow_down();
        }

        let blocked = match reply {
            // The node's send backlog is full. It drains within a few round trips, but no event
            // signals that, so retry soon.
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
            left.handle_connections_closed(before, since);
        }
        if left.ends() != entry.cleanup.ends() {
            node.ends.remove(&(entry.cleanup.ends(), id));
            node.ends.insert((left.ends(), id));
        }
        entry.cleanup = left;

        let due = if blocked.is_none() && !at_once {
            let pause =
                FIRST_PAUSE.saturating_mul(1 << entry.repetitions.min(10)).min(LONGEST_PAUSE);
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

    /// The node is [congested](crate::protocol::load::delay::Load::Congested), so retries would
    /// delay its renewals.
    pub fn handle_congestion(&mut self, node: NodeId) {
        if let Some(cleanups) = self.nodes.get_mut(&node) {
            cleanups.slow_down();
        }
    }

    /// The node accepts calls again, so all its cleanups are due immediately.
    pub fn handle_usable(&mut self, node: NodeId, now: Instant) {
        let Some(cleanups) = self.nodes.get_mut(&node) else { return };
        cleanups.blocked_until = None;
        cleanups.gone = None;
        cleanups.last_activity = now;
        let waiting = std::mem::take(&mut cleanups.due);
        for (_, id) in waiting {
            cleanups.due.insert((now, id));
            if let Some(entry) = self.cleanups.get_mut(&id) {
                entry.due = Some(now);
                entry.repetitions = 0;
            }
        }
    }

    /// Handles the news that the server has closed this client's connections older than `before`.
    /// No write on them can arrive any more, so one more reply can complete each of the node's
    /// cleanups. They all become due at once.
    pub fn handle_connections_closed(&mut self, node: NodeId, before: ConnectionId, now: Instant) {
        self.nodes.entry(node).or_default().forgotten = (before, now);
        self.change_all(node, |entry| match entry.due {
            Some(_) => entry.cleanup.handle_connections_closed(before, now),
            // The server may have executed the attempt in flight before the last writes of the
            // closed connections. So mark those writes as finished only after that attempt's reply.
            None => entry.forgotten = true,
        });
        self.handle_usable(node, now);
    }

    /// Records that nothing listens at the node's address. The old server process is gone, so it
    /// can no longer execute any pending write.
    pub fn handle_gone(&mut self, node: NodeId, now: Instant) {
        let since = *self.nodes.entry(node).or_default().gone.get_or_insert(now);
        if since == now {
            self.change_all(node, |entry| entry.cleanup.handle_gone(now));
        }
    }

    /// Applies `change` to each of a node's cleanups, and reindexes their end times.
    fn change_all(&mut self, node: NodeId, mut change: impl FnMut(&mut OpenCleanup)) {
        let Some(cleanups) = self.nodes.get_mut(&node) else { return };
        for (_, id) in std::mem::take(&mut cleanups.ends) {
            if let Some(entry) = self.cleanups.get_mut(&id) {
                change(entry);
                cleanups.ends.insert((entry.cleanup.ends(), id));
            }
        }
    }

    /// The next attempt to send, if one is due.
    pub fn poll_send(&mut self, now: Instant) -> Option<Settlement> {
        self.expire(now);
        let (id, node) = self.nodes.iter_mut().find_map(|(id, node)| {
            if node.blocked_until.is_some_and(|until| now < until) || !node.has_room() {
                return None;
            }
            let (due, cleanup) = *node.due.first()?;
            (due <= now).then(|| {
                node.due.pop_first();
                node.in_flight += 1;
                // While a node rejects calls, send it only one cleanup at a time.
                node.blocked_until = node.blocked_until.map(|_| now.after(LONGEST_PAUSE));
                (cleanup, *id)
            })
        })?;
        let entry = self.cleanups.get_mut(&id)?;
        entry.due = None;
        Some(Settlement { cleanup: id, node, operation: entry.cleanup.operation() })
    }

    /// When the next attempt is due or a cleanup expires.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let moments = self.nodes.values().filter_map(|node| {
            let due = node.due.first().filter(|_| node.has_room());
            let due = due.map(|(due, _)| node.blocked_until.unwrap_or_default().max(*due));
            let ends = node.ends.first().map(|(ends, _)| *ends);
            due.into_iter().chain(ends).min()
        });
        moments.min()
    }

    /// The number of pending cleanups.
    pub fn open(&self) -> usize {
        self.cleanups.len()
    }

    /// When a pending cleanup will be given up.
    pub fn ends(&self, id: CleanupId) -> Option<Instant> {
        self.cleanups.get(&id).map(|entry| entry.cleanup.ends())
    }

    /// The number of cleanups pending for one node.
    pub fn open_on(&self, node: NodeId) -> usize {
        self.nodes.get(&node).map_or(0, |node| node.ends.len())
    }

    pub fn balance(&self) -> CleanupCounts {
        let with_cleanups = self.nodes.values().filter(|node| !node.ends.is_empty());
        let give_up_at = |node: &NodeCleanups| node.last_activity.after(node.longest_key_lifetime);
        let worth_waiting = with_cleanups.map(give_up_at).max().unwrap_or_default();
        CleanupCounts {
            open: self.open(),
            worth_waiting,
            dropped_keys_until: self.dropped_keys_until,
            settled: self.settled,
        }
    }

    fn expire(&mut self, now: Instant) {
        let over: Vec<CleanupId> = self
            .nodes
            .values()
            .flat_map(|node| {
                node.ends.iter().take_while(|(ends, _)| *ends <= now).map(|(_, id)| *id)
            })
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
