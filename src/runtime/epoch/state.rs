//! The state that a client's clones, guards and tasks share during one epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;

use super::hazards::Hazards;
use super::leftovers::Leftovers;
use super::logged::Logged;
use super::open_work::OpenWork;
use super::random::Random;
use super::verdicts::Verdicts;
use crate::clock::Clock;
use crate::config::Config;
use crate::node::{Address, Node, Outgoing, State};
use crate::protocol::load::admission::shedding::Traffic;
use crate::protocol::load::delay::Delay;
use crate::protocol::lock::lease::Params;
use crate::protocol::lock::message::{ConnectionId, NotSent};
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{NodeId, NodeSet, Quorum, RoundTrip, Timeouts};
use crate::protocol::nodes::restart::RestartDelay;
use crate::protocol::primitives::once::KnownRecords;
use crate::protocol::request::NodeStates;
use crate::registry::{AttemptCounts, Backlog, ListsInUse, NodeTable, WaiterHints, Wakeups};
use crate::runtime::executor::Executor;
use crate::sync::Mutex;

/// The state of one epoch. Dropping the last reference stops its tasks.
pub(crate) struct Epoch {
    pub(crate) nodes: Arc<[Node]>,
    /// The addresses with which `nodes` were started.
    pub(crate) addresses: Box<[Address]>,
    pub(crate) quorum: Quorum,
    pub(crate) config: Config,
    /// What `config` gives a request without options. To derive it takes 2 % of a free lock's time.
    pub(crate) default_params: Option<Params>,
    pub(crate) default_wait: Wait,
    pub(crate) delay: Option<RestartDelay>,
    pub(crate) hazards: Hazards,
    pub(crate) logged: Logged,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    /// Cancelled when this epoch takes no new locks, because `close` no longer serves running work,
    /// or the client has changed its nodes.
    pub(crate) closing: CancellationToken,
    /// Cancelled with `closing`, and also when the client's runtime ends.
    pub(crate) stop_waiting: CancellationToken,
    /// Cancelled with `stop_waiting`, and also when `close` begins.
    pub(crate) wake_waiters: CancellationToken,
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
    /// `None` if the client writes no records back.
    pub(crate) known_records: Option<Arc<Mutex<KnownRecords>>>,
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

    pub(crate) fn is_of_same_client(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.open_work.held, &other.open_work.held)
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
        call: Box<Outgoing>,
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

    /// Whether the client is closing, so that a lock that was just acquired must be undone. Returns
    /// false if `change_nodes` has only replaced this epoch, because such a lock may then be kept.
    pub(crate) fn closes(&self) -> bool {
        self.closing.is_cancelled() && !self.replaced.load(Ordering::SeqCst)
    }

    /// Wakes each request that waits, so that it finds out whether a closing client serves it.
    pub(crate) fn wake_requests(&self) {
        self.wake_waiters.cancel();
        self.backlog.wake_all();
    }

    /// Resolves with `stop_waiting`, and before that lets [`Epoch::wake_requests`] wake its task.
    /// To wait for both tokens at once would cost every request a second registration.
    pub(crate) async fn waits_must_end(&self) {
        self.wake_waiters.cancelled().await;
        self.stop_waiting.cancelled().await;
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

    /// The character that appends an option to the node's address.
    pub(crate) fn option_separator(&self, node: NodeId) -> char {
        self.addresses.get(node.index()).map_or('?', Address::option_separator)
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
