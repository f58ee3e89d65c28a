//! What all clones and guards of one client share. The client ends with the last of them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use smallvec::SmallVec;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::config::Config;
use crate::node::{Node, State};
use crate::protocol::acquire::Availability;
use crate::protocol::fencing;
use crate::protocol::in_doubt::Balance;
use crate::protocol::message::{Holder, HolderValue, Key, Owner};
use crate::protocol::quorum::{NodeId, Quorum};
use crate::protocol::request::NodeStates;
use crate::protocol::restart::RestartDelay;
use crate::protocol::time::Instant;
use crate::protocol::timeout::{RoundTrip, Timeouts};
use crate::protocol::wait_queue::rank::{self, QueueNodes, Ranks};
use crate::registry::{CleanupChannel, ContendedKeys, ListsInUse, NodeTable, Wakeups};
use crate::runtime::alarm::Alarm;
use crate::runtime::loss::Watched;
use crate::runtime::worst_round_trip::WorstRoundTrip;

/// The locks that guards hold, by owner.
pub(crate) type Held = Arc<Mutex<HashMap<Owner, HeldLock>>>;

/// A lock that a guard holds, or held until its validity ended.
pub(crate) struct HeldLock {
    watched: Arc<Watched>,
    /// [`Shared::id`] of its nodes.
    on: usize,
}

/// What all clones and guards of one client share, until its nodes change.
pub(crate) struct Shared {
    pub(crate) nodes: Arc<[Node]>,
    pub(crate) quorum: Quorum,
    pub(crate) config: Config,
    pub(crate) delay: Option<RestartDelay>,
    /// A lock that lives longer than the delay covers was met, and told of.
    pub(crate) restart_delay_is_short: AtomicBool,
    /// Acquires wait until nodes are old enough to vote, and the log says so.
    pub(crate) waits_for_young_nodes: AtomicBool,
    /// When the next expired guard may be logged, in nanoseconds.
    pub(crate) next_expiry_warning: AtomicU64,
    pub(crate) clock: Clock,
    pub(crate) alarm: Arc<Alarm>,
    /// No new locks are taken here: the client closes, or has other nodes for them.
    pub(crate) closing: CancellationToken,
    /// Waiting for a lock is of no use here: as `closing`, or the client's runtime has ended.
    pub(crate) no_use: CancellationToken,
    /// The client has other nodes for new locks.
    pub(crate) replaced: AtomicBool,
    /// The tasks of this client end.
    pub(crate) shutdown: CancellationToken,
    /// Leases that are being acquired or held.
    pub(crate) leases: AtomicUsize,
    /// The locks that guards of this client hold, on whatever nodes. So a client that waits for itself is told.
    pub(crate) held: Held,
    /// Until when locks may be held whose parts are on their way to another process, in nanoseconds.
    pub(crate) handed_on: AtomicU64,
    pub(crate) cleanups: Arc<CleanupChannel>,
    pub(crate) balance: watch::Receiver<Balance>,
    pub(crate) wakeups: Arc<Wakeups>,
    pub(crate) contended_keys: Arc<ContendedKeys>,
    pub(crate) node_table: Arc<NodeTable>,
    pub(crate) lists_in_use: Arc<ListsInUse>,
    pub(crate) worst_round_trip: WorstRoundTrip,
}

impl Shared {
    /// Whether the tasks of this client have ended: it was closed, or its runtime is gone.
    pub(crate) fn has_ended(&self) -> bool {
        self.nodes.iter().all(Node::has_ended)
    }

    /// Whether the client no longer sends anything: it was closed, or its runtime is gone.
    pub(crate) fn serves_no_more(&self) -> bool {
        self.shutdown.is_cancelled() || self.has_ended()
    }

    /// The round-trip estimate of the slowest node that takes requests.
    pub(crate) fn slowest(&self) -> RoundTrip {
        let usable = self.quorum.all().filter(|node| self.is_usable(*node));
        usable
            .map(|node| self.node_table.round_trip(node))
            .max_by_key(|trip| trip.timeout())
            .unwrap_or_default()
    }

    /// The timeouts of a request that has no TTL of its own.
    pub(crate) fn timeouts(&self) -> Timeouts {
        self.config.timeouts(self.config.ttl).adapted(self.slowest())
    }

    /// The nodes that may keep the queue of a key, if the client uses queues.
    pub(crate) fn ranks(&self, key: &Key) -> Option<Ranks> {
        self.config.in_queue.then(|| {
            let names: SmallVec<[_; 8]> = self.nodes.iter().map(Node::name).collect();
            rank::rank(key.as_bytes(), &names, self.lists_in_use.for_queues())
        })
    }

    /// What a lease has to know of these nodes.
    pub(crate) fn queues(&self, ranks: &Ranks) -> QueueNodes {
        ranks.queues(self.wakeups.client(), self.quorum)
    }

    /// The candidate for a fencing token: the wall clock in microseconds, as far as the nodes' clocks let it be ahead.
    pub(crate) fn candidate(&self) -> u64 {
        let wall = self.wall_micros();
        fencing::candidate(wall, self.node_table.all_times(wall, self.clock.now()))
    }

    fn wall_micros(&self) -> u64 {
        self.clock.wall_micros().saturating_add_signed(self.config.wall_clock_off)
    }

    /// Whether no node's clock is far behind this candidate.
    pub(crate) fn is_near(&self, candidate: u64) -> bool {
        fencing::is_near(candidate, self.node_table.times(self.clock.now()))
    }

    /// The highest number of a fencing counter that clocks explain.
    pub(crate) fn most_expected(&self) -> Option<u64> {
        let wall = self.wall_micros();
        fencing::most_expected(wall, self.node_table.all_times(wall, self.clock.now()), self.quorum)
    }

    /// Whether the client closes. A lock that was just acquired is then undone. If the client only has other nodes for
    /// new locks, it is held on these.
    pub(crate) fn closes(&self) -> bool {
        self.closing.is_cancelled() && !self.replaced.load(Ordering::SeqCst)
    }

    /// From now on the client has other nodes for new locks.
    pub(crate) fn replace(&self) {
        self.replaced.store(true, Ordering::SeqCst);
        self.nodes.iter().for_each(Node::replace);
        self.closing.cancel();
    }

    /// A lock left its guard without a release. Its holder may act until this moment.
    pub(crate) fn hand_on(&self, until: Instant) {
        self.handed_on.fetch_max(until.as_nanos(), Ordering::SeqCst);
    }

    /// When the last lock ends that is on its way to another process.
    pub(crate) fn handed_on_until(&self) -> Instant {
        Instant::from_nanos(self.handed_on.load(Ordering::SeqCst))
    }

    /// Whether locks on these nodes are held, being acquired, or on their way to another process. A lock that has ended is
    /// none, even if its guard still exists.
    pub(crate) fn has_locks(&self) -> bool {
        let now = self.clock.now();
        let (leases, over) = {
            let held = self.held();
            let here = held.values().filter(|lock| lock.on == self.id()).map(|lock| &lock.watched);
            let over: Vec<_> = here.filter(|watched| watched.lost_by(now).is_some()).cloned().collect();
            // Read under the lock: a lease is taken out there before it is no longer counted.
            (self.leases.load(Ordering::SeqCst), over)
        };
        // Not under the lock: this wakes those who watch.
        let ended = over.iter().filter(|watched| watched.has_ended(now)).count();
        leases > ended || now < self.handed_on_until()
    }

    /// Tells these nodes from those before and after a change.
    fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Whether a guard of this client holds the lock with this value.
    pub(crate) fn holds(&self, value: &HolderValue) -> bool {
        matches!(value, HolderValue::Owner(owner) if self.held().contains_key(owner))
    }

    fn held(&self) -> std::sync::MutexGuard<'_, HashMap<Owner, HeldLock>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note of how much longer any client's lock is held. The restart delay has to cover the longest TTL in use.
    /// No client knows the TTLs of the others, but a lock that it meets may show that the delay is too short.
    pub(crate) fn note_life(&self, key: &Key, holder: Option<&Holder>) {
        let (Some(delay), Some(remaining)) = (self.delay, holder.and_then(|holder| holder.remaining)) else {
            return;
        };
        if remaining > delay.least() && !self.restart_delay_is_short.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                safety = true,
                %key,
                ?remaining,
                delay = ?delay.least(),
                "a lock lives longer than the restart delay of this client: set restart_delay to the longest TTL that any \
                 client uses for this name, or a node that restarts may give the lock to a second holder"
            );
        }
    }

    /// Says once that acquires wait for nodes that may not vote yet, and again after a time in which enough of them voted.
    pub(crate) fn tell_of_young_nodes(&self, availability: Availability, now: Instant) {
        let waits = availability != Availability::Open;
        if !waits || self.waits_for_young_nodes.swap(waits, Ordering::Relaxed) {
            return self.waits_for_young_nodes.store(waits, Ordering::Relaxed);
        }
        let remaining = match availability {
            Availability::Surely(until) => format!("{:.1?}", until.since(now)),
            _ => "not known yet".to_owned(),
        };
        tracing::info!(%remaining, "locks wait until enough nodes may vote: after a restart that takes one restart delay");
    }

    /// Whether no lease, call or cleanup of this client is open, and none was left to its TTL. A lease may leave a call, and a
    /// call may leave a cleanup. Each is counted by the next before it is no longer counted here, so they are checked in that
    /// order.
    pub(crate) fn is_idle(&self) -> bool {
        self.owes_at_most() && !self.cleanups.were_left() && self.balance.borrow().open == 0
    }

    /// Whether no release or undo is under way or owed. Locks may be held.
    pub(crate) fn has_cleaned_up(&self) -> bool {
        self.nodes.iter().all(Node::is_idle)
            && self.cleanups.under_way() == 0
            && self.balance.borrow().open == 0
    }

    /// Whether all that is left are cleanups to nodes that have said nothing for the life of a key. They may never speak
    /// again.
    pub(crate) fn waits_in_vain(&self) -> bool {
        let Balance { open, worth_waiting, .. } = *self.balance.borrow();
        self.owes_at_most() && open > 0 && worth_waiting <= self.clock.now()
    }

    /// Whether nothing is under way, but for cleanups that the janitor has.
    fn owes_at_most(&self) -> bool {
        self.leases.load(Ordering::SeqCst) == 0
            && self.nodes.iter().all(Node::is_idle)
            && self.cleanups.under_way() == 0
    }
}

impl NodeStates for Shared {
    fn is_usable(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(Node::is_usable)
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| *node.state().borrow() == State::Suspect)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

/// One lease that the client waits for when it closes, from before its first command to after its last.
pub(crate) struct Counted {
    shared: Arc<Shared>,
    /// The owner, once the lock is held.
    owner: Option<Owner>,
}

impl Counted {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        shared.leases.fetch_add(1, Ordering::SeqCst);
        Self { shared, owner: None }
    }

    /// Notes that the lock is held, under this owner and for this term.
    pub(crate) fn hold(&mut self, owner: Owner, watched: Arc<Watched>) {
        self.owner = Some(owner);
        self.shared.held().insert(owner, HeldLock { watched, on: self.shared.id() });
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if let Some(owner) = &self.owner {
            self.shared.held().remove(owner);
        }
        self.shared.leases.fetch_sub(1, Ordering::SeqCst);
    }
}
