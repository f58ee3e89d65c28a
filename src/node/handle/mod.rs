//! The handle through which callers reach one node, and the inbox from which the node's task reads
//! them.
//!
//! All callers share one state: the current connection, whether the node is suspect, and
//! the number of calls in progress. So a caller knows immediately if its call cannot be sent.
//!
//! Calls pass through that task so that they outlive a cancelled caller and can be pipelined.
//! Writing to the connection directly would need a lock, and lowers throughput under load.

mod call;
mod connection;
mod cork;
mod load;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

pub(crate) use self::call::{Call, Outgoing};
use self::connection::ConnectionStatus;
pub(crate) use self::connection::State;
pub(crate) use self::cork::Cork;
use self::cork::CorkState;
use self::load::NodeLoad;
use super::silence_log::SilenceLog;
use crate::protocol::load::delay::ShortestDelay;
use crate::protocol::load::delay::stall::StallWatch;
use crate::protocol::lock::in_doubt::Cleanup;
use crate::protocol::lock::message::{ConnectionId, NotSent};
use crate::protocol::lock::{Instant, NodeId};
use crate::registry::{CleanupChannel, NodeTable, Notice, WaiterHints};
use crate::sync::{AtomicBool, mpsc, yield_now};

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

/// Creates a node's handle and the inbox for its task. `backlog` limits the node's open calls.
pub(crate) fn node(
    id: NodeId,
    address: Arc<str>,
    backlog: usize,
    cleanups: Arc<CleanupChannel>,
    waiter_hints: Arc<WaiterHints>,
    node_table: Arc<NodeTable>,
) -> (Node, Inbox) {
    let shared = Arc::new(NodeState {
        id,
        connection: ConnectionStatus::new(&address),
        address,
        load: NodeLoad::new(backlog),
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
    /// Queues a request for the node's task, preserving the order of calls. The reply goes to the
    /// request's mailbox.
    ///
    /// If the node cannot take it, nothing is written, and its cleanup goes to the janitor. Never
    /// blocks, and works from any thread.
    pub(crate) fn send(&self, request: impl Into<Box<Outgoing>>) -> Result<ConnectionId, NotSent> {
        let request = request.into();
        if request.operation.releases() {
            // Rule 2: from here on, no earlier write of this owner may be resent in a fallback
            // form.
            request.mailbox.end();
        } else if request.operation.extends() {
            request.mailbox.note_extension(request.call);
        }

        let connection = match self.accept(&request) {
            Ok(connection) => connection,
            Err(reason) => {
                self.shared.missed_lock.fetch_or(request.operation.creates(), Ordering::Relaxed);
                self.shared.add_cleanup(request.cleanup);
                return Err(reason);
            }
        };

        let call = Call { request: Some(request), connection, shared: self.shared.clone() };
        self.queue.send(call).map(|()| connection).map_err(|mut refused| {
            // The task has ended. The call must not report to its mailbox, because the caller is
            // told here.
            let request = refused.0.request.take();
            self.shared.add_cleanup(request.and_then(|request| request.cleanup));
            self.shared.load.end_call();
            NotSent::Closed
        })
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
}

impl NodeState {
    fn add_cleanup(&self, cleanup: Option<Cleanup>) {
        if let Some(cleanup) = cleanup {
            self.cleanups.send(Notice::Cleanup(cleanup));
        }
    }
}

impl Inbox {
    /// The next accepted call; `None` once all callers are gone.
    pub(crate) fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Option<Call>> {
        self.queue.poll_recv(cx)
    }

    /// The next accepted call; `None` once all callers are gone.
    pub(crate) async fn call(&mut self) -> Option<Call> {
        self.queue.recv().await
    }

    /// Whether a call waits to be taken.
    pub(crate) fn has_calls(&self) -> bool {
        !self.queue.is_empty()
    }

    #[cfg(feature = "testing")]
    pub(crate) fn id(&self) -> NodeId {
        self.shared.id
    }
}

impl Drop for Inbox {
    /// A caller may have been accepted without having queued its call yet. That call arrives within
    /// a few instructions and must be answered too, so drain until the channel is disconnected.
    fn drop(&mut self) {
        self.shut();
        loop {
            match self.queue.try_recv() {
                Ok(call) => drop(call),
                Err(mpsc::error::TryRecvError::Empty) => yield_now(),
                Err(mpsc::error::TryRecvError::Disconnected) => break,
            }
        }
        // A task that ends with its runtime has not closed its connection. In a panic, the recorder
        // may be the cause.
        if !std::thread::panicking() {
            self.shared.connection.gauges.report_up(false);
        }
    }
}
