//! The state that a client's clones, guards and tasks share during one epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use smallvec::SmallVec;
use tokio_util::sync::CancellationToken;

use super::hazards::Hazards;
use super::leftovers::Leftovers;
use super::open_work::OpenWork;
use super::random::Random;
use super::verdicts::Verdicts;
use crate::clock::Clock;
use crate::config::Config;
use crate::hazard::{Details, Hazard};
use crate::node::{Address, Node, Outgoing, State};
use crate::protocol::load::admission::shedding::Traffic;
use crate::protocol::load::delay::Delay;
use crate::protocol::lock::fencing;
use crate::protocol::lock::lease::QueueNodes;
use crate::protocol::lock::message::{ConnectionId, Holder, HolderValue, Key, NotSent};
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum, RoundTrip, Timeouts};
use crate::protocol::nodes::rank::{self, Ranks};
use crate::protocol::nodes::restart::RestartDelay;
use crate::protocol::primitives::revocation::may_be_owner;
use crate::protocol::request::NodeStates;
use crate::protocol::waiting::avoided_nodes;
use crate::protocol::waiting::strategy::Availability;
use crate::registry::{AttemptCounts, Backlog, ListsInUse, NodeTable, WaiterHints, Wakeups};
use crate::runtime::executor::Executor;
use crate::sync::Mutex;

/// Worded as a guess, since some libraries lock with a value such as `1`.
pub(crate) const DATA_HINT: &str = "its value does not look like a lock's: if the key holds data, \
                                    give locks a prefix, or names of their own";

/// The state of one epoch. Dropping the last reference stops its tasks.
pub(crate) struct Epoch {
    pub(crate) nodes: Arc<[Node]>,
    /// The addresses with which `nodes` were started.
    pub(crate) addresses: Box<[Address]>,
    pub(crate) quorum: Quorum,
    pub(crate) config: Config,
    pub(crate) delay: Option<RestartDelay>,
    pub(crate) hazards: Hazards,
    /// Whether the warning about a lock that outlasts the restart delay has been logged.
    pub(crate) restart_delay_is_short: AtomicBool,
    /// Whether the warning about a key that seems to hold data has been logged, in any epoch.
    pub(crate) has_warned_of_data: Arc<AtomicBool>,
    /// Whether the current wait for the restart delay has been logged.
    pub(crate) waits_for_young_nodes: AtomicBool,
    /// The guards that were dropped after their expiry since the last summary of them.
    pub(crate) expired_guards: Arc<AtomicU64>,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    /// Cancelled when this epoch takes no new locks, because the client is closing or has changed
    /// its nodes.
    pub(crate) closing: CancellationToken,
    /// Cancelled with `closing`, and also when the client's runtime ends.
    pub(crate) stop_waiting: CancellationToken,
    /// Whether a newer epoch has replaced this one.
    pub(crate) replaced: AtomicBool,
    /// Stops the background tasks.
    pub(crate) shutdown: CancellationToken,
    pub(crate) open_work: OpenWork,
    /// The admission of attempts, and that of [queries](crate::runtime::query::admission).
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) query_backlog: Arc<Backlog>,
    pub(crate) wakeups: Arc<Wakeups>,
    pub(crate) waiter_hints: Arc<WaiterHints>,
    pub(crate) attempts: AttemptCounts,
    pub(crate) node_table: Arc<NodeTable>,
    pub(crate) lists_in_use: Arc<ListsInUse>,
    pub(crate) leftovers: Leftovers,
    pub(crate) verdicts: Mutex<Verdicts>,
    /// Declared last, because dropping it may wait for the tasks, which end only without the other
    /// fields.
    pub(crate) executor: Executor,
}

impl Epoch {
    /// Whether the node tasks have ended, after `close` or with their runtime, or are missing after
    /// a `fork`.
    pub(crate) fn has_ended(&self) -> bool {
        self.nodes.iter().all(Node::has_ended) || self.executor.is_elsewhere()
    }

    /// Whether the node tasks have ended or been told to.
    pub(crate) fn is_shut_down(&self) -> bool {
        self.shutdown.is_cancelled() || self.has_ended()
    }

    /// Waits until each node's first connection attempt has ended. Each attempt has its own
    /// timeout.
    pub(crate) async fn first_connections(&self) {
        for node in self.nodes.iter() {
            let _ = node.state().wait_for(|state| *state != State::Connecting).await;
        }
    }

    /// The round-trip estimate of the slowest node that takes requests.
    pub(crate) fn slowest(&self) -> RoundTrip {
        let usable = self.quorum.all().filter(|node| self.is_usable(*node));
        usable
            .map(|node| self.node_table.round_trip(node))
            .max_by_key(|trip| trip.timeout())
            .unwrap_or_default()
    }

    /// The delay of the quickest quorum that can grant a lock. Failing that, all connected nodes
    /// count, since suspect ones may only be congested.
    pub(crate) fn quorum_delay(&self) -> Option<Delay> {
        let now = self.clock.now();
        let usable: NodeSet = self.quorum.all().filter(|node| self.is_usable(*node)).collect();
        let mut nodes: NodeSet =
            usable.filter(|node| self.node_table.last_verdict(*node).votes(now)).collect();
        if !self.quorum.is_reached_by(nodes) {
            nodes = usable | self.quorum.all().filter(|node| self.is_suspect(*node)).collect();
        }
        Delay::of_quorum(self.quorum, nodes, |node| self.delay(node))
    }

    /// `None` before the node's first reply.
    pub(crate) fn delay(&self, node: NodeId) -> Option<Delay> {
        self.nodes.get(node.index())?.delay()
    }

    /// Hands a call to a node, unless that node is spared such traffic.
    pub(crate) fn send(
        &self,
        node: NodeId,
        traffic: Traffic,
        call: Outgoing,
    ) -> Result<ConnectionId, NotSent> {
        let node = self.nodes.get(node.index()).ok_or(NotSent::Closed)?;
        match node.shed(traffic, || self.quorum_delay()) {
            Some(reason) => Err(reason),
            None => node.send(call),
        }
    }

    /// The timeouts of a request that has no TTL of its own.
    pub(crate) fn timeouts(&self) -> Timeouts {
        self.config.timeouts(self.config.ttl).adapted(self.slowest())
    }

    /// The nodes that may keep the queue of a key, if the client uses queues.
    pub(crate) fn ranks(&self, key: &Key) -> Option<Ranks> {
        self.config.in_queue.then(|| {
            let names: SmallVec<[_; 8]> = self.nodes.iter().map(Node::name).collect();
            let ranks = rank::rank(key.as_bytes(), &names, self.lists_in_use.for_queues());
            match self.waiter_hints.avoidance() {
                Some(mut avoided_nodes) => {
                    ranks.avoiding(avoided_nodes.avoided(key, self.clock.now()))
                }
                None => ranks,
            }
        })
    }

    /// Finds the nodes that are distant or erratic, for [`Epoch::ranks`].
    pub(crate) fn update_avoided_nodes(&self) {
        let earlier = self.waiter_hints.avoided_nodes();
        let is_distant = |node: &NodeId| {
            self.delay(*node)
                .is_some_and(|it| it.is_distant(earlier.contains(*node), || self.quorum_delay()))
        };
        let distant = self.quorum.all().filter(|node| is_distant(node) && self.is_usable(*node));
        // An erratic node is often suspect or reconnecting. It counts meanwhile, or the clients'
        // tags would keep changing.
        let erratic = self.quorum.all().filter(|node| self.node_table.is_erratic(*node));
        let avoided = avoided_nodes::choose(distant.collect(), erratic.collect());
        self.waiter_hints.set_avoided_nodes(avoided, |node| self.nodes.get(node.index())?.name());
    }

    /// The queue nodes that a lease's release must notify.
    pub(crate) fn queues(&self, ranks: &Ranks) -> QueueNodes {
        ranks.queues(self.wakeups.client(), self.quorum)
    }

    /// The candidate for a fencing token: the wall clock in microseconds, capped by the nodes'
    /// clocks.
    pub(crate) fn candidate(&self) -> u64 {
        let wall = self.wall_micros();
        fencing::candidate(wall, self.node_table.all_times(wall, self.clock.now()))
    }

    fn wall_micros(&self) -> u64 {
        self.clock.wall_micros().saturating_add_signed(self.config.wall_clock_off)
    }

    /// Whether this candidate token is close enough to the nodes' clocks for a fenced set. See
    /// [`fencing::is_near`].
    pub(crate) fn is_near(&self, candidate: u64) -> bool {
        fencing::is_near(candidate, self.node_table.times(self.clock.now()))
    }

    pub(crate) fn max_plausible(&self) -> Option<u64> {
        let wall = self.wall_micros();
        fencing::max_plausible(wall, self.node_table.all_times(wall, self.clock.now()), self.quorum)
    }

    /// Whether the client is closing, so that a lock that was just acquired must be undone. Returns
    /// false if `change_nodes` has only replaced this epoch, because such a lock may then be kept.
    pub(crate) fn closes(&self) -> bool {
        self.closing.is_cancelled() && !self.replaced.load(Ordering::SeqCst)
    }

    /// Marks this epoch as replaced by a newer one.
    pub(crate) fn replace(&self) {
        self.replaced.store(true, Ordering::SeqCst);
        self.nodes.iter().for_each(Node::unlist);
        self.closing.cancel();
    }

    /// Ends the tasks and connections. The metrics do not show that as an outage.
    pub(crate) fn shut_down(&self) {
        // Also cancels if the recorder panics.
        let _cancel = self.shutdown.clone().drop_guard();
        self.nodes.iter().for_each(Node::unlist);
        self.hazards.clear();
    }

    /// Warns once if a value that keeps a request from its lock seems to be an application's data.
    /// A caller that skips its work, or waits for ever, never sees the error's hint.
    pub(crate) fn check_holder_value(&self, key: &Key, value: &HolderValue) {
        if !may_be_owner(value) && !self.has_warned_of_data.swap(true, Ordering::Relaxed) {
            tracing::warn!(%key, "a lock's key is taken, but {DATA_HINT}");
        }
    }

    /// Lets this client's restart delay cover a lock whose remaining TTL exceeds it. Returns
    /// whether that lock is redquorum's. It then also warns once, since it may not meet the next
    /// one.
    pub(crate) fn check_holder_ttl(&self, key: &Key, holder: Option<&Holder>) -> bool {
        let Some(holder) = holder.filter(|holder| may_be_owner(&holder.value)) else {
            return false;
        };
        let (Some(delay), Some(remaining)) = (self.delay, holder.remaining) else { return false };
        if remaining <= delay.min_age() {
            return false;
        }

        self.node_table.note_long_lock(key, remaining, delay, self.clock.now());
        // Another library's lock looks like a session's token, whose TTL is no restart delay.
        if holder.value.is_foreign() {
            return false;
        }
        if !self.restart_delay_is_short.swap(true, Ordering::Relaxed) {
            Hazard::ShortRestartDelay.report(
                Details {
                    key: Some(key),
                    remaining: Some(remaining),
                    delay: Some(delay.min_age()),
                    ..Details::default()
                },
                "a lock lives longer than the restart delay of this client: set restart_delay to \
                 the longest TTL that any client uses for this name, or a node that restarts may \
                 give the lock to a second holder",
            );
        }
        true
    }

    /// Updates the avoided nodes, and returns the quorum's delay.
    pub(crate) fn judge_nodes(&self) -> Option<Delay> {
        let now = self.clock.now();
        let latest = *self.verdicts.lock();
        // Any other clock can stand still while the nodes change.
        if latest.are_fresh(now) && matches!(self.clock, Clock::System(_)) {
            return latest.quorum_delay;
        }

        self.update_avoided_nodes();
        let quorum_delay = self.quorum_delay();
        *self.verdicts.lock() = Verdicts::new(quorum_delay, now);
        quorum_delay
    }

    /// The character that appends an option to the node's address.
    pub(crate) fn option_separator(&self, node: NodeId) -> char {
        self.addresses.get(node.index()).map_or('?', Address::option_separator)
    }

    /// Logs that acquires wait for the restart delay, once per outage.
    pub(crate) fn log_restart_delay_wait(&self, availability: Availability, now: Instant) {
        let waits = availability != Availability::Open;
        if !waits || self.waits_for_young_nodes.swap(waits, Ordering::Relaxed) {
            return self.waits_for_young_nodes.store(waits, Ordering::Relaxed);
        }
        let remaining = match availability {
            Availability::Surely(until) => {
                Some(tracing::field::display(format!("{:.1?}", until.since(now))))
            }
            _ => None,
        };
        tracing::info!(
            remaining,
            "new locks wait until any lock that the servers may have lost has expired; this is \
             normal on first use and after a server's start"
        );
    }
}

impl NodeStates for Epoch {
    fn is_usable(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(Node::is_usable)
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(|node| *node.state().borrow() == State::Suspect)
    }
}

impl Drop for Epoch {
    fn drop(&mut self) {
        self.shut_down();
    }
}

/// Counts one lease as open, from before its first command to after its last, so that `close` waits
/// for it.
pub(crate) struct Counted(Arc<Epoch>);

impl Counted {
    pub(crate) fn new(epoch: Arc<Epoch>) -> Self {
        epoch.executor.follow_caller();
        epoch.open_work.leases.fetch_add(1, Ordering::SeqCst);
        Self(epoch)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.open_work.leases.fetch_sub(1, Ordering::SeqCst);
        self.0.executor.follow_caller();
    }
}
