//! The status of a node's connection. The node's task changes it, and it decides whether a call is
//! accepted.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Inbox, Node, NodeState, Outgoing};
use crate::metrics;
use crate::protocol::load::delay::stall::StallWatch;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{ConnectionId, NodeFault, NotSent, ServerMessage};
use crate::protocol::nodes::rank::NodeName;
#[cfg(feature = "testing")]
use crate::protocol::nodes::restart::Eligibility;
use crate::registry::Notice;
use crate::sync::{AtomicBool, AtomicU64, Mutex, watch};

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

#[derive(Debug)]
pub(super) struct ConnectionStatus {
    /// The ID of the connection that new calls are assigned to; 0 while there is none.
    id: AtomicU64,
    suspect: AtomicBool,
    state: watch::Sender<State>,
    error: Mutex<ServerMessage>,
    /// [`NodeName`] as bits; 0 while it is not known.
    name: AtomicU64,
    needs_polling: AtomicBool,
    pub(super) gauges: metrics::NodeGauges,
}

impl ConnectionStatus {
    pub(super) fn new(address: &Arc<str>) -> Self {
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

    pub(super) fn error(&self) -> ServerMessage {
        self.error.lock().clone()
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

impl Node {
    /// Assigns the request to the current connection, if there is one and its backlog has room.
    ///
    /// A suspect node may still execute requests, so it takes the first release of whatever it may
    /// have written (rule 3).
    pub(super) fn accept(&self, request: &Outgoing) -> Result<ConnectionId, NotSent> {
        let status = &self.shared.connection;
        let id = status.id.load(Ordering::Acquire);
        if id == 0 {
            return Err(if self.has_ended() {
                NotSent::Closed
            } else {
                NotSent::Down(status.error())
            });
        }
        if request.operation.creates() && self.shared.node_table.refusal(self.shared.id).is_some() {
            return Err(NotSent::Unsafe);
        }
        if status.is_suspect() && request.cleanup.is_none() {
            return Err(NotSent::Suspect);
        }
        self.shared.load.reserve(&request.operation)?;
        Ok(ConnectionId(id))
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
        self.shared.connection.id.load(Ordering::Relaxed) != 0
            && !self.shared.connection.is_suspect()
    }

    /// Stops reporting this node's state in the metrics, because its epoch was replaced, closed or
    /// dropped.
    pub(crate) fn unlist(&self) {
        self.shared.connection.gauges.unlist();
    }

    /// Subscribes to the connection's state.
    pub(crate) fn state(&self) -> watch::Receiver<State> {
        self.shared.connection.state.subscribe()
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

    /// Records in the metrics whether the node votes. Call it regularly while connected, since a
    /// restart delay ends without an event.
    pub(crate) fn report_vote(&self, now: Instant) {
        let NodeState { id, connection, node_table, .. } = &*self.shared;
        let votes = node_table.last_verdict(*id).votes(now);
        connection.gauges.report_vote(votes && !connection.is_suspect());
    }

    /// For a node that is not probed. See
    /// [`NodeTable::note_lost_data`](crate::registry::NodeTable::note_lost_data).
    #[cfg(feature = "testing")]
    pub(crate) fn report_lost_data(&self) {
        self.shared.node_table.note_lost_data(self.shared.id);
    }

    /// Updates the node's name after its marker has changed.
    pub(crate) fn rename(&mut self, name: NodeName) {
        self.shared.connection.name.store(name.to_bits(), Ordering::Relaxed);
    }

    #[cfg(feature = "testing")]
    pub(crate) fn set_eligibility(&mut self, eligibility: Eligibility) {
        self.shared.node_table.publish(self.shared.id, eligibility.into());
    }

    /// The connection has ended and the next one is being opened. New calls are accepted to that
    /// one, and wait in the inbox until [`Inbox::open`] or [`Inbox::close`].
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
        *status.error.lock() = error.clone();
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

    /// Stops accepting calls. Those already accepted can still be received.
    pub(crate) fn shut(&mut self) {
        self.shared.connection.id.store(0, Ordering::Release);
        self.queue.close();
    }
}
