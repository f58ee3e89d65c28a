//! The handle through which callers reach one node, and the inbox from which the node's task reads them.
//!
//! All callers share one state: the current connection, whether the node is suspect, and
//! the number of calls in progress. So a caller knows immediately if its call cannot be sent.
//!
//! Calls pass through that task so that they outlive a cancelled caller and can be pipelined. Writing to the connection
//! directly would need a lock, and lowers throughput under load.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;

use super::silence_log::SilenceLog;
use crate::metrics;
use crate::protocol::load::admission::shedding::{InFlight, Traffic, poll_cost, poll_window_after};
use crate::protocol::load::delay::stall::{StallCheck, StallWatch};
use crate::protocol::load::delay::{Delay, ShortestDelay};
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::in_doubt::Cleanup;
use crate::protocol::lock::message::{
    CallId, ConnectionId, NodeFault, NotSent, Operation, Reply, ServerMessage, Unknown,
};
use crate::protocol::lock::{Instant, NodeId, RoundTrip, Ttl};
use crate::protocol::nodes::rank::NodeName;
#[cfg(feature = "testing")]
use crate::protocol::nodes::restart::Eligibility;
use crate::registry::{CleanupChannel, Mailbox, NodeTable, Notice, WaiterHints};
use crate::sync::{AtomicBool, AtomicU64, AtomicUsize, Mutex, mpsc, watch, yield_now};

/// Bounds on one node's calls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The number of queued or in-flight calls at which calls that may create a key are rejected.
    /// Other calls are rejected at twice this number.
    pub(crate) backlog: usize,
}

/// One operation on its way to a node.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) operation: Operation,
    /// For a lease's call: its [TTL on a node without scripts](crate::protocol::lock::lease::Lease::overwrite_ttl).
    pub(crate) overwrite_ttl: Option<Ttl>,
    /// For a release: the cleanup to queue if the reply leaves open whether the key was deleted. It is boxed because
    /// it would double the size of every call, and a call is moved about ten times.
    pub(crate) cleanup: Option<Box<Cleanup>>,
    /// Where the reply goes.
    pub(crate) mailbox: Arc<Mailbox>,
    /// The caller's ID for the call, which the reply carries back.
    pub(crate) call: CallId,
}

/// The state of a node's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The first attempt to connect is under way.
    Connecting,
    /// Not connected, because of this error.
    Down(ServerMessage),
    /// Connected and in use.
    Up,
    /// Connected, but replies are overdue.
    Suspect,
}

impl State {
    /// Why the node is down, if it is.
    pub(crate) fn fault(&self) -> Option<NodeFault> {
        if let Self::Down(why) = self { Some(why.fault()) } else { None }
    }
}

/// The callers' handle on a node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    shared: Arc<NodeState>,
    queue: mpsc::UnboundedSender<Call>,
}

/// What a node's callers and its task share.
#[derive(Debug)]
struct NodeState {
    id: NodeId,
    address: Arc<str>,
    connection: ConnectionStatus,
    load: NodeLoad,
    cork: CorkState,
    /// Whether a set or claim was ever refused here, so that the node may lack a held lock's key.
    missed_lock: AtomicBool,
    node_table: Arc<NodeTable>,
    cleanups: Arc<CleanupChannel>,
    waiter_hints: Arc<WaiterHints>,
}

#[derive(Debug)]
struct ConnectionStatus {
    /// The ID of the connection that new calls are assigned to; 0 while there is none.
    id: AtomicU64,
    suspect: AtomicBool,
    state: watch::Sender<State>,
    error: Mutex<ServerMessage>,
    /// [`NodeName`] as bits; 0 while it is not known.
    name: AtomicU64,
    needs_polling: AtomicBool,
    gauges: metrics::NodeGauges,
}

impl ConnectionStatus {
    fn new(address: &Arc<str>) -> Self {
        Self {
            id: AtomicU64::new(0),
            suspect: AtomicBool::new(false),
            state: watch::Sender::new(State::Connecting),
            error: Mutex::new("connecting".into()),
            name: AtomicU64::new(0),
            needs_polling: AtomicBool::new(false),
            gauges: metrics::NodeGauges::new(address),
        }
    }

    fn is_suspect(&self) -> bool {
        self.suspect.load(Ordering::Relaxed)
    }

    fn error(&self) -> ServerMessage {
        self.error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_state(&self, state: State) {
        self.gauges.report_up(state == State::Up);
        self.state.send_if_modified(|current| {
            let changed = *current != state;
            *current = state;
            changed
        });
    }
}

#[derive(Debug)]
struct NodeLoad {
    limits: Limits,
    open_calls: OpenCalls,
    /// See [`InFlight`].
    open_polls: AtomicUsize,
    poll_window: AtomicUsize,
    latest_round_trip: Sample,
    shortest_round_trip: Sample,
}

impl NodeLoad {
    fn new(limits: Limits) -> Self {
        Self {
            limits,
            open_calls: OpenCalls(AtomicUsize::new(0)),
            open_polls: AtomicUsize::new(0),
            poll_window: AtomicUsize::new(usize::MAX),
            latest_round_trip: Sample(AtomicU64::new(u64::MAX)),
            shortest_round_trip: Sample(AtomicU64::new(u64::MAX)),
        }
    }

    /// Reserves a place in the backlog. Calls that cannot create a key have twice the limit, so that overload never blocks the
    /// release of an accepted set.
    fn reserve(&self, operation: &Operation) -> Result<(), NotSent> {
        let limit = if operation.creates() { self.limits.backlog } else { 2 * self.limits.backlog };
        if self.begin_call() >= limit {
            self.end_call();
            return Err(NotSent::Backlog);
        }
        if let cost @ 1.. = poll_cost(operation) {
            self.open_polls.fetch_add(cost, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Counts a call regardless of the limit. Returns how many were open before.
    fn begin_call(&self) -> usize {
        self.open_calls.0.fetch_add(1, Ordering::SeqCst)
    }

    fn end_call(&self) {
        self.open_calls.0.fetch_sub(1, Ordering::SeqCst);
    }

    /// Frees the operation's share of the poll window, if it has one.
    fn end_poll(&self, operation: &Operation) {
        if let cost @ 1.. = poll_cost(operation) {
            self.open_polls.fetch_sub(cost, Ordering::Relaxed);
        }
    }
}

#[derive(Debug, Default)]
struct CorkState {
    is_corked: AtomicBool,
    /// Wakes the node's task when the [`Cork`] is dropped.
    uncorked: AtomicWaker,
}

/// The number of calls that are queued or in flight. Every call changes it twice, so it has a cache line of its own.
#[derive(Debug)]
#[repr(align(64))]
struct OpenCalls(AtomicUsize);

/// A duration that only the node's task writes, in microseconds; `u64::MAX` before the first.
#[derive(Debug)]
struct Sample(AtomicU64);

impl Sample {
    fn get(&self) -> Option<Duration> {
        let micros = self.0.load(Ordering::Relaxed);
        (micros != u64::MAX).then(|| Duration::from_micros(micros))
    }

    fn set(&self, duration: Duration) {
        self.0.store(duration.as_micros() as u64, Ordering::Relaxed);
    }
}

/// Keeps calls in the nodes' queues until it is dropped, like `TCP_CORK`, so that they reach the pipeline together. Otherwise
/// a node's task on another thread would write them as they come, and batch sizes would depend on scheduling.
///
/// It delays the calls of all callers, so never hold it across an `await`. Only one may exist per node.
pub(crate) struct Cork<'a>(&'a [Node]);

impl<'a> Cork<'a> {
    pub(crate) fn new(nodes: &'a [Node]) -> Self {
        nodes.iter().for_each(|node| node.shared.cork.is_corked.store(true, Ordering::SeqCst));
        Self(nodes)
    }
}

impl Drop for Cork<'_> {
    fn drop(&mut self) {
        for node in self.0 {
            node.shared.cork.is_corked.store(false, Ordering::SeqCst);
            node.shared.cork.uncorked.wake();
        }
    }
}

/// The receiving end of a [`Node`], owned by the node's task.
#[derive(Debug)]
pub(crate) struct Inbox {
    shared: Arc<NodeState>,
    queue: mpsc::UnboundedReceiver<Call>,
    connections: u64,
    /// When the round-trip time was last sampled.
    sampled: Instant,
    shortest: ShortestDelay,
    stall_watch: StallWatch,
    silence_log: SilenceLog,
}

/// An accepted call, which gets exactly one reply. Dropping it replies [`Reply::Unknown`].
#[derive(Debug)]
pub(crate) struct Call {
    request: Option<Outgoing>,
    /// The connection to which it was accepted. It must not be sent on any other.
    pub(crate) connection: ConnectionId,
    shared: Arc<NodeState>,
}

/// Creates a node's handle and the inbox for its task.
pub(crate) fn node(
    id: NodeId,
    address: Arc<str>,
    limits: Limits,
    cleanups: Arc<CleanupChannel>,
    waiter_hints: Arc<WaiterHints>,
    node_table: Arc<NodeTable>,
) -> (Node, Inbox) {
    let shared = Arc::new(NodeState {
        id,
        connection: ConnectionStatus::new(&address),
        address,
        load: NodeLoad::new(limits),
        cork: CorkState::default(),
        missed_lock: AtomicBool::new(false),
        node_table,
        cleanups,
        waiter_hints,
    });
    let (sender, queue) = mpsc::unbounded_channel();
    let inbox = Inbox {
        shared: shared.clone(),
        queue,
        connections: 0,
        sampled: Instant::default(),
        shortest: ShortestDelay::default(),
        stall_watch: StallWatch::default(),
        silence_log: SilenceLog::default(),
    };
    (Node { shared, queue: sender }, inbox)
}

impl Node {
    /// Queues a request for the node's task, preserving the order of calls. The reply goes to the request's mailbox.
    ///
    /// If the node cannot take it, nothing is written, and its cleanup goes to the janitor. Never blocks, and works
    /// from any thread.
    pub(crate) fn send(&self, request: Outgoing) -> Result<ConnectionId, NotSent> {
        if request.operation.releases() {
            // Rule 2: from here on, no earlier write of this owner may be resent in a fallback form.
            request.mailbox.end();
        } else if request.operation.extends() {
            request.mailbox.note_extension(request.call);
        }
        let connection = match self.accept(&request) {
            Ok(connection) => connection,
            Err(reason) => {
                self.shared.missed_lock.fetch_or(request.operation.creates(), Ordering::Relaxed);
                self.shared.add_cleanup(request.cleanup.map(|cleanup| *cleanup));
                return Err(reason);
            }
        };
        let call = Call { request: Some(request), connection, shared: self.shared.clone() };
        self.queue.send(call).map(|()| connection).map_err(|mut refused| {
            // The task has ended. The call must not report to its mailbox, because the caller is told here.
            let request = refused.0.request.take();
            self.shared.add_cleanup(request.and_then(|request| Some(*request.cleanup?)));
            self.shared.load.end_call();
            NotSent::Closed
        })
    }

    /// See [`InFlight::shed`]. An unusable node has its own reason to refuse a call.
    pub(crate) fn shed(&self, traffic: Traffic, quorum: impl FnOnce() -> Option<Delay>) -> Option<NotSent> {
        let NodeLoad { open_calls, open_polls, poll_window, .. } = &self.shared.load;
        let in_flight = InFlight {
            calls: open_calls.0.load(Ordering::Relaxed),
            polls: open_polls.load(Ordering::Relaxed),
            poll_window: poll_window.load(Ordering::Relaxed),
        };
        in_flight.shed(traffic, self.delay()?, quorum).filter(|_| self.is_usable())
    }

    /// Assigns the request to the current connection, if there is one and its backlog has room.
    ///
    /// A suspect node may still execute requests, so it takes the first release of whatever it may have written (rule 3).
    fn accept(&self, request: &Outgoing) -> Result<ConnectionId, NotSent> {
        let status = &self.shared.connection;
        let id = status.id.load(Ordering::Acquire);
        if id == 0 {
            return Err(if self.has_ended() { NotSent::Closed } else { NotSent::Down(status.error()) });
        }
        if status.is_suspect() && request.cleanup.is_none() {
            return Err(NotSent::Suspect);
        }
        self.shared.load.reserve(&request.operation)?;
        Ok(ConnectionId(id))
    }

    pub(crate) fn has_missed_lock(&self) -> bool {
        self.shared.missed_lock.load(Ordering::Relaxed)
    }

    /// The node's address, without secrets.
    pub(crate) fn address(&self) -> &Arc<str> {
        &self.shared.address
    }

    /// Whether the node's task has stopped accepting calls permanently.
    pub(crate) fn has_ended(&self) -> bool {
        self.queue.is_closed()
    }

    /// Whether every accepted call has been answered, and its cleanup, if any, passed to the [`CleanupChannel`].
    pub(crate) fn is_idle(&self) -> bool {
        self.shared.load.open_calls.0.load(Ordering::SeqCst) == 0
    }

    /// Unlike the smoothed round trip, this shows at once that calls are piling up. `None` before the first reply.
    pub(crate) fn delay(&self) -> Option<Delay> {
        let NodeLoad { latest_round_trip, shortest_round_trip, .. } = &self.shared.load;
        Some(Delay { latest: latest_round_trip.get()?, shortest: shortest_round_trip.get()? })
    }

    /// The node's name, which is the same for all clients; `None` before the first connection.
    pub(crate) fn name(&self) -> Option<NodeName> {
        let bits = self.shared.connection.name.load(Ordering::Relaxed);
        (bits != 0).then(|| NodeName::from_bits(bits))
    }

    /// Whether wake-ups from this node cannot reach this client, so that its waiters must poll.
    pub(crate) fn needs_polling(&self) -> bool {
        self.shared.connection.needs_polling.load(Ordering::Relaxed)
    }

    /// Whether the node has a connection and is not suspect.
    pub(crate) fn is_usable(&self) -> bool {
        self.shared.connection.id.load(Ordering::Relaxed) != 0 && !self.shared.connection.is_suspect()
    }

    /// Stops reporting this node's state in the metrics, because its epoch was replaced, closed or dropped.
    pub(crate) fn unlist(&self) {
        self.shared.connection.gauges.unlist();
    }

    /// Subscribes to the connection's state.
    pub(crate) fn state(&self) -> watch::Receiver<State> {
        self.shared.connection.state.subscribe()
    }
}

impl NodeState {
    fn add_cleanup(&self, cleanup: Option<Cleanup>) {
        if let Some(cleanup) = cleanup {
            self.cleanups.send(Notice::Cleanup(cleanup));
        }
    }
}

impl Inbox {
    /// Starts accepting calls to a new connection, and returns its ID. `name` identifies the node
    /// to all clients. `needs_polling` means that the connection receives no wake-ups.
    pub(crate) fn open(&mut self, name: NodeName, needs_polling: bool) -> ConnectionId {
        self.connections += 1;
        self.stall_watch = StallWatch::default();
        // The handshake has measured the distance, which the ranking needs before the first call.
        if let Some(round_trip) = self.round_trip().smoothed().filter(|_| self.connections == 1) {
            self.note_delay(round_trip, Instant::default());
        }
        let status = &self.shared.connection;
        status.name.store(name.to_bits(), Ordering::Relaxed);
        status.needs_polling.store(needs_polling, Ordering::Relaxed);
        status.suspect.store(false, Ordering::Relaxed);
        status.id.store(self.connections, Ordering::Release);
        status.set_state(State::Up);
        self.shared.cleanups.send(Notice::Usable(self.shared.id));
        ConnectionId(self.connections)
    }

    /// Records in the metrics whether the node votes. Call it regularly while connected, since a restart delay ends without
    /// an event.
    pub(crate) fn report_vote(&self, now: Instant) {
        let NodeState { id, connection, node_table, .. } = &*self.shared;
        connection.gauges.report_vote(!connection.is_suspect() && node_table.votes(*id, now));
    }

    /// Updates the node's name after its marker has changed.
    pub(crate) fn rename(&mut self, name: NodeName) {
        self.shared.connection.name.store(name.to_bits(), Ordering::Relaxed);
    }

    #[cfg(feature = "testing")]
    pub(crate) fn set_eligibility(&mut self, eligibility: Eligibility) {
        self.shared.node_table.set_eligibility(self.shared.id, eligibility);
    }

    /// Records a call's round-trip time in the node's estimate and in the metrics.
    pub(crate) fn note_round_trip(&mut self, round_trip: Duration, now: Instant) {
        // Take at most one sample per round trip. Otherwise a stall would count once for every
        // request that it delayed.
        if now.before(round_trip) >= self.sampled {
            self.sampled = now;
            self.shared.node_table.note_round_trip(self.shared.id, round_trip);
        }
        self.note_delay(round_trip, now);
        metrics::round_trip(&self.shared.address, round_trip);
    }

    /// Records how long a call took as a sign of load, but not for the timeouts.
    pub(crate) fn note_delay(&mut self, took: Duration, now: Instant) {
        let NodeLoad { latest_round_trip, shortest_round_trip, poll_window: window, .. } = &self.shared.load;
        let delay = Delay { latest: took, shortest: self.shortest.handle_reply(took, now) };
        latest_round_trip.set(delay.latest);
        shortest_round_trip.set(delay.shortest);
        window.store(poll_window_after(window.load(Ordering::Relaxed), delay), Ordering::Relaxed);
        self.stall_watch.handle_reply(now);
    }

    /// Records a stall if the oldest unanswered call, which was `sent` then, shows one. Returns when to check again.
    pub(crate) fn check_for_stall(&mut self, sent: Instant, now: Instant) -> Option<Instant> {
        let NodeState { id, node_table, load, .. } = &*self.shared;
        let latest = load.latest_round_trip.get()?;
        loop {
            match self.stall_watch.handle_silence(sent, latest, node_table.quorum_round_trip(), now) {
                StallCheck::RepeatAt(due) => return Some(due),
                StallCheck::Stall => node_table.note_stall(*id, now),
                StallCheck::FullyCounted => return None,
            }
        }
    }

    /// The node's round-trip estimate.
    pub(crate) fn round_trip(&self) -> RoundTrip {
        self.shared.node_table.round_trip(self.shared.id)
    }

    /// The connection has ended and the next one is being opened. New calls are accepted to that one, and wait in the
    /// inbox until [`Inbox::open`] or [`Inbox::close`].
    pub(crate) fn reconnect(&mut self, error: ServerMessage) {
        self.set_down(error, self.connections + 1);
    }

    /// Stops accepting calls. Callers are given `error` as the reason.
    pub(crate) fn close(&mut self, error: ServerMessage) {
        // If calls were accepted to a connection that never came up, its ID must not be reused.
        self.connections = self.connections.max(self.shared.connection.id.load(Ordering::Relaxed));
        self.set_down(error, 0);
    }

    fn set_down(&mut self, error: ServerMessage, next: u64) {
        let status = &self.shared.connection;
        *status.error.lock().unwrap_or_else(PoisonError::into_inner) = error.clone();
        status.id.store(next, Ordering::Release);
        status.suspect.store(false, Ordering::Relaxed);
        status.set_state(State::Down(error));
    }

    /// Marks the node as unresponsive.
    pub(crate) fn set_suspect(&mut self, now: Instant) {
        let shared = &*self.shared;
        if !shared.connection.suspect.swap(true, Ordering::Relaxed) {
            self.silence_log.began(shared.id, &shared.address, now);
            shared.connection.set_state(State::Suspect);
        }
    }

    /// Marks the node as replying again.
    pub(crate) fn clear_suspect(&mut self) {
        let shared = &*self.shared;
        if shared.connection.suspect.swap(false, Ordering::Relaxed) {
            self.silence_log.ended(shared.id, &shared.address);
            shared.connection.set_state(State::Up);
            shared.cleanups.send(Notice::Usable(shared.id));
        }
    }

    /// Tells the janitor that the server has closed this client's earlier connections.
    pub(crate) fn report_old_connections_closed(&self) {
        let before = ConnectionId(self.connections);
        self.shared.cleanups.send(Notice::Forgotten(self.shared.id, before));
    }

    /// Tells the janitor that nothing listens at the node's address.
    pub(crate) fn report_nobody_listens(&self) {
        self.shared.cleanups.send(Notice::Gone(self.shared.id));
    }

    /// The next accepted call; `None` once all callers are gone.
    pub(crate) fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Option<Call>> {
        self.queue.poll_recv(cx)
    }

    /// The next accepted call; `None` once all callers are gone.
    pub(crate) async fn call(&mut self) -> Option<Call> {
        self.queue.recv().await
    }

    /// Whether a [`Cork`] holds the calls back. If so, the task is woken when it is dropped.
    pub(crate) fn is_corked(&self, cx: &Context<'_>) -> bool {
        let is_corked = || self.shared.cork.is_corked.load(Ordering::SeqCst);
        is_corked() && {
            self.shared.cork.uncorked.register(cx.waker());
            is_corked()
        }
    }

    /// Whether a call waits to be taken.
    pub(crate) fn has_calls(&self) -> bool {
        !self.queue.is_empty()
    }

    /// How many calls are queued or in flight.
    pub(crate) fn open_calls(&self) -> usize {
        self.shared.load.open_calls.0.load(Ordering::Relaxed)
    }

    /// Stops accepting calls. Those already accepted can still be received.
    pub(crate) fn shut(&mut self) {
        self.shared.connection.id.store(0, Ordering::Release);
        self.queue.close();
    }

    #[cfg(feature = "testing")]
    pub(crate) fn id(&self) -> NodeId {
        self.shared.id
    }
}

impl Drop for Inbox {
    /// A caller may have been accepted without having queued its call yet. That call arrives within a few instructions
    /// and must be answered too, so drain until the channel is disconnected.
    fn drop(&mut self) {
        self.shut();
        loop {
            match self.queue.try_recv() {
                Ok(call) => drop(call),
                Err(mpsc::error::TryRecvError::Empty) => yield_now(),
                Err(mpsc::error::TryRecvError::Disconnected) => break,
            }
        }
        // A task that ends with its runtime has not closed its connection. In a panic, the recorder may be the cause.
        if !std::thread::panicking() {
            self.shared.connection.gauges.report_up(false);
        }
    }
}

impl Call {
    /// The request; `None` once it has been answered.
    pub(crate) fn request(&self) -> Option<&Outgoing> {
        self.request.as_ref()
    }

    pub(crate) fn operation(&self) -> Option<&Operation> {
        self.request().map(|request| &request.operation)
    }

    /// Whether the call may be resent as a fallback command. A write that creates a key must not be
    /// sent after its owner's release (rule 2).
    pub(crate) fn may_repeat(&self) -> bool {
        self.request().is_some_and(|request| !(request.operation.creates() && request.mailbox.is_over()))
    }

    /// Whether a later extension, release or transfer of the lease has made this call's TTL
    /// obsolete.
    pub(crate) fn is_superseded(&self) -> bool {
        self.request().is_some_and(|request| {
            !request.operation.releases() && request.mailbox.has_superseded(request.call)
        })
    }

    /// Prepares the operation for a command that overwrites the key's TTL.
    pub(crate) fn use_overwrite_ttl(&mut self) {
        if let Some(Outgoing { operation, overwrite_ttl: Some(ttl), .. }) = &mut self.request {
            operation.raise_ttl(*ttl);
        }
    }

    /// Turns a release that checks for waiters into its hand-over. Leaves any other call as it is.
    pub(crate) fn hand_over_at_once(&mut self) {
        if let Some(Outgoing { operation, cleanup: Some(cleanup), .. }) = &mut self.request
            && let Some(hand_over) = cleanup.hand_over_for(operation)
        {
            *operation = hand_over;
        }
    }

    /// If a release found waiters, returns the hand-over call that must follow on the same
    /// connection. That call inherits the release's cleanup, and its reply is discarded.
    pub(crate) fn next(&mut self, reply: &Reply, at: Instant) -> Option<Call> {
        let awaited = *reply == Reply::Awaited;
        let cleanup = self.request.as_mut().filter(|_| awaited)?.cleanup.take()?;
        let cleanup = cleanup.after(self.connection, reply, at)?;
        self.shared.load.begin_call();
        let request = Some(Outgoing {
            operation: cleanup.operation(),
            overwrite_ttl: None,
            cleanup: Some(Box::new(cleanup)),
            mailbox: Mailbox::new(),
            call: CallId::default(),
        });
        Some(Call { request, connection: self.connection, shared: self.shared.clone() })
    }

    /// Replies [`NotSent::Down`], because the call's connection has ended or never came up.
    pub(crate) fn refuse(self, at: Instant) {
        let error = self.shared.connection.error();
        self.finish(Reply::NotSent(NotSent::Down(error)), at);
    }

    /// Delivers the reply to the caller, and queues the cleanup if one is still needed.
    pub(crate) fn finish(mut self, reply: Reply, at: Instant) {
        self.answer(reply, at);
    }

    /// Like [`Call::finish`], but by reference. Afterwards [`Call::request`] is `None`.
    pub(crate) fn answer(&mut self, reply: Reply, at: Instant) {
        let Some(request) = self.request.take() else { return };
        self.shared.load.end_poll(&request.operation);
        self.shared
            .add_cleanup(request.cleanup.and_then(|cleanup| cleanup.after(self.connection, &reply, at)));
        let node = self.shared.id;
        self.shared.waiter_hints.handle_reply(node, request.call, &request.operation, &reply, at);
        let eligibility = self.shared.node_table.eligibility(node, at);
        metrics::answered(&self.shared.address, request.operation.name(), &reply);
        request.mailbox.deliver(Answer {
            node,
            call: request.call,
            creates: request.operation.creates(),
            connection: self.connection,
            reply,
            eligibility,
            read: at,
        });
        // Decrement last, so that the node does not appear idle before the cleanup is queued.
        self.shared.load.end_call();
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.answer(Reply::Unknown(Unknown::Closed), Instant::default());
    }
}
