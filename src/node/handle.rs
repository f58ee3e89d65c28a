//! Admission of calls to one node, and the inbox from which its task takes them.
//!
//! All callers share the admission state: the current connection, whether the node is suspect, and the number of calls
//! in progress. From it they learn "not sent" without waiting.
//!
//! Calls pass through that task so that they outlive a cancelled caller and can be pipelined. Writing to the connection
//! directly would need a lock, and lowers throughput under load.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;

use crate::metrics;
use crate::protocol::answer::Answer;
use crate::protocol::in_doubt::Cleanup;
use crate::protocol::message::{CallId, ConnectionId, NotSent, Operation, Reply, ServerMessage, Unknown};
use crate::protocol::quorum::NodeId;
#[cfg(feature = "testing")]
use crate::protocol::restart::Eligibility;
use crate::protocol::time::Instant;
#[cfg(feature = "testing")]
use crate::protocol::timeout::RoundTrip;
use crate::protocol::wait_queue::contended_keys::as_hint;
use crate::protocol::wait_queue::rank::NodeName;
use crate::registry::{CleanupChannel, ContendedKeys, Mailbox, NodeTable, Notice};
use crate::sync::{AtomicBool, AtomicU64, AtomicUsize, Mutex, mpsc, watch, yield_now};

/// Bounds of one node's admission.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The most calls, queued or in flight, at which a write is still admitted. Other calls have twice this limit.
    pub(crate) backlog: usize,
}

/// One operation on its way to a node.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) operation: Operation,
    /// For a release: the cleanup to queue if the reply does not settle it.
    pub(crate) cleanup: Option<Cleanup>,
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

/// The callers' handle on a node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    admission: Arc<Admission>,
    queue: mpsc::UnboundedSender<Call>,
}

#[derive(Debug)]
struct Admission {
    id: NodeId,
    address: Arc<str>,
    limits: Limits,
    /// The connection that takes calls; 0 while there is none.
    connection: AtomicU64,
    suspect: AtomicBool,
    /// Whether a set or claim has ever been refused here.
    missed_lock: AtomicBool,
    /// Whether a newer epoch's connection now reports this node's metrics.
    replaced: AtomicBool,
    inside: OpenCalls,
    /// Whether the node's task must leave calls in the queue for now, and its waker for when that ends.
    corked: AtomicBool,
    uncorked: AtomicWaker,
    state: watch::Sender<State>,
    trouble: Mutex<ServerMessage>,
    node_table: Arc<NodeTable>,
    cleanups: Arc<CleanupChannel>,
    /// [`NodeName`] as bits; 0 while it is not known.
    name: AtomicU64,
    /// Whether wake-ups from this node cannot reach this client.
    deaf: AtomicBool,
    contended_keys: Arc<ContendedKeys>,
}

/// The number of calls that are queued or in flight. Every call changes it twice, so it has a cache line of its own.
#[derive(Debug)]
#[repr(align(64))]
struct OpenCalls(AtomicUsize);

/// Keeps calls in the nodes' queues until it is dropped, like `TCP_CORK`, so that they reach the pipeline together. Otherwise
/// a node's task on another thread would write them as they come, and batch sizes would depend on scheduling.
///
/// It delays the calls of all callers, so never hold it across an `await`. Only one may exist per node.
pub(crate) struct Cork<'a>(&'a [Node]);

impl<'a> Cork<'a> {
    pub(crate) fn new(nodes: &'a [Node]) -> Self {
        nodes.iter().for_each(|node| node.admission.corked.store(true, Ordering::SeqCst));
        Self(nodes)
    }
}

impl Drop for Cork<'_> {
    fn drop(&mut self) {
        for node in self.0 {
            node.admission.corked.store(false, Ordering::SeqCst);
            node.admission.uncorked.wake();
        }
    }
}

/// The task's side of the admission.
#[derive(Debug)]
pub(crate) struct Inbox {
    admission: Arc<Admission>,
    queue: mpsc::UnboundedReceiver<Call>,
    connections: u64,
    /// When the last sample of the round trip was taken.
    sampled: Instant,
}

/// An admitted call, which is answered exactly once. If its node's task drops it, the reply is "unknown".
#[derive(Debug)]
pub(crate) struct Call {
    request: Option<Outgoing>,
    /// The connection to which it was admitted. It must not be sent on any other.
    pub(crate) connection: ConnectionId,
    admission: Arc<Admission>,
}

/// Creates a node's handle and the inbox for its task.
pub(crate) fn node(
    id: NodeId,
    address: Arc<str>,
    limits: Limits,
    cleanups: Arc<CleanupChannel>,
    contended_keys: Arc<ContendedKeys>,
    node_table: Arc<NodeTable>,
) -> (Node, Inbox) {
    let trouble: ServerMessage = "connecting".into();
    metrics::node_listed(&address, true);
    let admission = Arc::new(Admission {
        id,
        address,
        limits,
        connection: AtomicU64::new(0),
        suspect: AtomicBool::new(false),
        missed_lock: AtomicBool::new(false),
        replaced: AtomicBool::new(false),
        inside: OpenCalls(AtomicUsize::new(0)),
        corked: AtomicBool::new(false),
        uncorked: AtomicWaker::new(),
        state: watch::Sender::new(State::Connecting),
        trouble: Mutex::new(trouble),
        node_table,
        cleanups,
        name: AtomicU64::new(0),
        deaf: AtomicBool::new(false),
        contended_keys,
    });
    let (sender, queue) = mpsc::unbounded_channel();
    let node = Node { admission: admission.clone(), queue: sender };
    (node, Inbox { admission, queue, connections: 0, sampled: Instant::default() })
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
        let connection = match self.admit(request.operation.creates()) {
            Ok(connection) => connection,
            Err(reason) => {
                self.admission.missed_lock.fetch_or(request.operation.creates(), Ordering::Relaxed);
                self.admission.add_cleanup(request.cleanup);
                return Err(reason);
            }
        };
        let call = Call { request: Some(request), connection, admission: self.admission.clone() };
        self.queue.send(call).map(|()| connection).map_err(|mut refused| {
            // The task has ended. The call must not report to its mailbox, because the caller is told here.
            let request = refused.0.request.take();
            self.admission.add_cleanup(request.and_then(|request| request.cleanup));
            self.admission.inside.0.fetch_sub(1, Ordering::SeqCst);
            NotSent::Closed
        })
    }

    /// Calls that cannot create a key have twice the limit, so that overload never blocks the undo of an admitted set.
    fn admit(&self, creates: bool) -> Result<ConnectionId, NotSent> {
        let admission = &*self.admission;
        let connection = admission.connection.load(Ordering::Acquire);
        if connection == 0 {
            if self.queue.is_closed() {
                return Err(NotSent::Closed);
            }
            return Err(NotSent::Down(admission.trouble()));
        }
        if admission.suspect.load(Ordering::Relaxed) {
            return Err(NotSent::Suspect);
        }
        let most = if creates { admission.limits.backlog } else { 2 * admission.limits.backlog };
        if admission.inside.0.fetch_add(1, Ordering::SeqCst) >= most {
            admission.inside.0.fetch_sub(1, Ordering::SeqCst);
            return Err(NotSent::Backlog);
        }
        Ok(ConnectionId(connection))
    }

    pub(crate) fn has_missed_lock(&self) -> bool {
        self.admission.missed_lock.load(Ordering::Relaxed)
    }

    /// The node's address, without secrets.
    pub(crate) fn address(&self) -> &Arc<str> {
        &self.admission.address
    }

    /// Whether the node's task has ended, for good.
    pub(crate) fn has_ended(&self) -> bool {
        self.queue.is_closed()
    }

    /// Whether every admitted call has been answered, and its cleanup, if any, passed to the [`CleanupChannel`].
    pub(crate) fn is_idle(&self) -> bool {
        self.admission.inside.0.load(Ordering::SeqCst) == 0
    }

    /// The node's name, which is the same for all clients; `None` before the first connection.
    pub(crate) fn name(&self) -> Option<NodeName> {
        let bits = self.admission.name.load(Ordering::Relaxed);
        (bits != 0).then(|| NodeName::from_bits(bits))
    }

    /// Whether wake-ups of this node do not reach this client.
    pub(crate) fn is_deaf(&self) -> bool {
        self.admission.deaf.load(Ordering::Relaxed)
    }

    /// Whether the node takes work now, as far as is known.
    pub(crate) fn is_usable(&self) -> bool {
        self.admission.connection.load(Ordering::Relaxed) != 0
            && !self.admission.suspect.load(Ordering::Relaxed)
    }

    /// Stops reporting this node's state in the metrics, because a newer epoch has taken over.
    pub(crate) fn replace(&self) {
        self.admission.unlist();
    }

    /// Subscribes to the connection's state.
    pub(crate) fn state(&self) -> watch::Receiver<State> {
        self.admission.state.subscribe()
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.unlist();
    }
}

impl Admission {
    fn unlist(&self) {
        if !self.replaced.swap(true, Ordering::Relaxed) {
            metrics::node_listed(&self.address, false);
        }
    }

    fn trouble(&self) -> ServerMessage {
        self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn add_cleanup(&self, cleanup: Option<Cleanup>) {
        if let Some(cleanup) = cleanup {
            self.cleanups.send(Notice::Owed(cleanup));
        }
    }

    fn set_state(&self, state: State) {
        if !self.replaced.load(Ordering::Relaxed) {
            metrics::node_up(&self.address, state == State::Up);
        }
        self.state.send_if_modified(|current| {
            let changed = *current != state;
            *current = state;
            changed
        });
    }
}

impl Inbox {
    /// Starts admitting calls to a new connection, and returns its ID. `name` identifies the node to all clients, and
    /// `deaf` means that it cannot wake this one.
    pub(crate) fn open(&mut self, name: NodeName, deaf: bool) -> ConnectionId {
        self.connections += 1;
        let admission = &*self.admission;
        admission.name.store(name.to_bits(), Ordering::Relaxed);
        admission.deaf.store(deaf, Ordering::Relaxed);
        admission.suspect.store(false, Ordering::Relaxed);
        admission.connection.store(self.connections, Ordering::Release);
        admission.set_state(State::Up);
        admission.cleanups.send(Notice::Usable(admission.id));
        ConnectionId(self.connections)
    }

    /// Updates the node's name after its marker has changed.
    pub(crate) fn rename(&mut self, name: NodeName) {
        self.admission.name.store(name.to_bits(), Ordering::Relaxed);
    }

    /// Sets the node's vote eligibility.
    #[cfg(feature = "testing")]
    pub(crate) fn set_eligibility(&mut self, eligibility: Eligibility) {
        self.admission.node_table.set_eligibility(self.admission.id, eligibility);
    }

    /// Records the round trip of a call.
    pub(crate) fn note_round_trip(&mut self, round_trip: Duration, now: Instant) {
        // One sample for each round trip, or a stall would count once for every request that it delayed.
        if now.before(round_trip) >= self.sampled {
            self.sampled = now;
            self.admission.node_table.note_round_trip(self.admission.id, round_trip);
        }
        metrics::round_trip(&self.admission.address, round_trip);
    }

    /// The node's round-trip estimate.
    #[cfg(feature = "testing")]
    pub(crate) fn round_trip(&self) -> RoundTrip {
        self.admission.node_table.round_trip(self.admission.id)
    }

    /// The connection has ended and the next one is being opened. New calls are admitted to that one, and wait in the
    /// inbox until [`Inbox::open`] or [`Inbox::close`].
    pub(crate) fn reconnect(&mut self, trouble: ServerMessage) {
        self.set_down(trouble, self.connections + 1);
    }

    /// Stops admitting calls, because of this error.
    pub(crate) fn close(&mut self, trouble: ServerMessage) {
        // If calls were admitted to a connection that never came up, no later connection gets its number.
        self.connections = self.connections.max(self.admission.connection.load(Ordering::Relaxed));
        self.set_down(trouble, 0);
    }

    fn set_down(&mut self, trouble: ServerMessage, next: u64) {
        let admission = &*self.admission;
        *admission.trouble.lock().unwrap_or_else(PoisonError::into_inner) = trouble.clone();
        admission.connection.store(next, Ordering::Release);
        admission.suspect.store(false, Ordering::Relaxed);
        admission.set_state(State::Down(trouble));
    }

    /// Marks the node as unresponsive, or as replying again.
    pub(crate) fn set_suspect(&mut self, suspect: bool) {
        let admission = &*self.admission;
        if admission.suspect.swap(suspect, Ordering::Relaxed) == suspect {
            return;
        }
        if suspect {
            tracing::warn!(node = %admission.id, address = %admission.address, "node is silent: not used until it answers");
            admission.set_state(State::Suspect);
        } else {
            tracing::info!(node = %admission.id, address = %admission.address, "node answers again");
            admission.set_state(State::Up);
            admission.cleanups.send(Notice::Usable(admission.id));
        }
    }

    /// Tells the janitor that the server has closed this client's earlier connections.
    pub(crate) fn tell_forgotten(&self) {
        let before = ConnectionId(self.connections);
        self.admission.cleanups.send(Notice::Forgotten(self.admission.id, before));
    }

    /// Tells the janitor that nothing listens at the node's address.
    pub(crate) fn tell_gone(&self) {
        self.admission.cleanups.send(Notice::Gone(self.admission.id));
    }

    /// The next admitted call; `None` once all callers are gone.
    pub(crate) fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Option<Call>> {
        self.queue.poll_recv(cx)
    }

    /// The next admitted call; `None` once all callers are gone.
    pub(crate) async fn call(&mut self) -> Option<Call> {
        self.queue.recv().await
    }

    /// Whether a [`Cork`] holds the calls back. If so, the task is woken when it is dropped.
    pub(crate) fn is_corked(&self, cx: &Context<'_>) -> bool {
        let is_corked = || self.admission.corked.load(Ordering::SeqCst);
        is_corked() && {
            self.admission.uncorked.register(cx.waker());
            is_corked()
        }
    }

    /// Whether a call waits to be taken.
    pub(crate) fn has_calls(&self) -> bool {
        !self.queue.is_empty()
    }

    /// How many calls are queued or in flight.
    pub(crate) fn open_calls(&self) -> usize {
        self.admission.inside.0.load(Ordering::Relaxed)
    }

    /// Takes no new calls, and still serves the admitted ones.
    pub(crate) fn shut(&mut self) {
        self.admission.connection.store(0, Ordering::Release);
        self.queue.close();
    }

    /// The node's number.
    #[cfg(feature = "testing")]
    pub(crate) fn id(&self) -> NodeId {
        self.admission.id
    }
}

impl Drop for Inbox {
    /// A caller may have been admitted without having queued its call yet. That call arrives within a few instructions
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

    /// Whether it may be resent in another form. Nothing that creates a key may follow its owner's release (rule 2).
    pub(crate) fn may_repeat(&self) -> bool {
        self.request().is_some_and(|request| !(request.operation.creates() && request.mailbox.is_over()))
    }

    /// Whether it sets a TTL that its lease has since replaced, by a later extension, a release or a transfer.
    pub(crate) fn is_superseded(&self) -> bool {
        self.request().is_some_and(|request| {
            !request.operation.releases() && request.mailbox.has_superseded(request.call)
        })
    }

    /// Turns a release that checks for waiters into its hand-over. Leaves any other call as it is.
    pub(crate) fn hand_over_at_once(&mut self) {
        if let Some(Outgoing { operation, cleanup: Some(cleanup), .. }) = &mut self.request
            && let Some(hand_over) = cleanup.hand_over_for(operation)
        {
            *operation = hand_over;
        }
    }

    /// The hand-over that must follow this reply, if any, as a call on the same connection. It takes over the release's
    /// cleanup, and its reply goes to no caller.
    pub(crate) fn next(&mut self, reply: &Reply, at: Instant) -> Option<Call> {
        let awaited = *reply == Reply::Awaited;
        let cleanup = self.request.as_mut().filter(|_| awaited)?.cleanup.take()?;
        let cleanup = cleanup.after(self.connection, reply, at)?;
        self.admission.inside.0.fetch_add(1, Ordering::SeqCst);
        let (operation, mailbox, call) = (cleanup.operation(), Mailbox::new(), CallId::default());
        let request = Some(Outgoing { operation, cleanup: Some(cleanup), mailbox, call });
        Some(Call { request, connection: self.connection, admission: self.admission.clone() })
    }

    /// Answers that nothing was written, because the call's connection has ended or never came up.
    pub(crate) fn refuse(self, at: Instant) {
        let trouble = self.admission.trouble();
        self.finish(Reply::NotSent(NotSent::Down(trouble)), at);
    }

    /// Answers the call.
    pub(crate) fn finish(mut self, reply: Reply, at: Instant) {
        self.answer(reply, at);
    }

    /// Answers the call in place; afterwards [`Call::request`] is `None`.
    pub(crate) fn answer(&mut self, reply: Reply, at: Instant) {
        let Some(request) = self.request.take() else { return };
        self.admission
            .add_cleanup(request.cleanup.and_then(|cleanup| cleanup.after(self.connection, &reply, at)));
        if let Operation::HandOver { key, .. } | Operation::Release { key, asks: true, .. } =
            &request.operation
        {
            self.admission.contended_keys.released(key, self.admission.id, as_hint(request.call, &reply));
        }
        let (node, connection) = (self.admission.id, self.connection);
        let eligibility = self.admission.node_table.eligibility(node, at);
        metrics::answered(&self.admission.address, request.operation.name(), &reply);
        request.mailbox.deliver(Answer {
            node,
            call: request.call,
            creates: request.operation.creates(),
            connection,
            reply,
            eligibility,
            read: at,
        });
        // Last: the call counts until its cleanup is counted elsewhere.
        self.admission.inside.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.answer(Reply::Unknown(Unknown::Closed), Instant::default());
    }
}
