//! What a node's task is given when it starts.

use std::sync::Arc;
use std::time::Duration;

use super::address::Address;
use super::sanitize;
use crate::clock::Clock;
use crate::config::ConnectionOptions;
use crate::protocol::message::ServerMessage;
use crate::protocol::quorum::NodeId;
use crate::protocol::restart::RestartDelay;
use crate::protocol::timeout::Timeouts;
use crate::registry::{ListsInUse, NodeTable, Wakeups};

/// The settings of one node.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) node: NodeId,
    pub(crate) clock: Clock,
    pub(crate) address: Address,
    /// For resolving, connecting and the handshake together, if the user has fixed it.
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) timeouts: Timeouts,
    pub(crate) connection: ConnectionOptions,
    /// Most open calls. The connection's buffer must hold more, so that no call waits for room.
    pub(crate) backlog: usize,
    /// The client's name, as `CLIENT LIST` shows it.
    pub(crate) client_name: String,
    /// The prefix of every name on the server.
    pub(crate) prefix: Arc<[u8]>,
    /// The waiters to wake.
    pub(crate) wakeups: Arc<Wakeups>,
    /// Whether the client uses queues. If not, the node needs neither a name nor a channel.
    pub(crate) in_queue: bool,
    /// How old the node's memory must be.
    pub(crate) delay: Option<RestartDelay>,
    /// The client's nodes, this one among them.
    pub(crate) node_table: Arc<NodeTable>,
    /// The lists of nodes that clients use.
    pub(crate) lists_in_use: Arc<ListsInUse>,
}

impl Settings {
    /// The prefix of the marker, if the client needs one: to rank the nodes, to date their data, or to follow a group.
    pub(super) fn marker_prefix(&self) -> Option<&Arc<[u8]>> {
        (self.in_queue || self.delay.is_some() || self.address.topology().is_group()).then_some(&self.prefix)
    }

    /// The timeouts for this node's measured round trip.
    pub(super) fn timeouts(&self) -> Timeouts {
        self.timeouts.adapted(self.node_table.round_trip(self.node))
    }

    /// How long a connection attempt may go without progress.
    pub(super) fn stall_timeout(&self) -> Duration {
        self.connect_timeout.unwrap_or_else(|| self.timeouts().close_after().min(Duration::from_secs(2)))
    }

    /// The address with the credentials that are valid now.
    pub(super) fn current_address(&self) -> impl Future<Output = Result<Address, ServerMessage>> + use<> {
        let address = self.address.clone();
        let fetch = self.connection.credentials.as_ref().map(|provider| (provider.0)(address.name()));
        async move {
            let Some(fetch) = fetch else { return Ok(address) };
            let credentials =
                fetch.await.map_err(|error| sanitize::shown(&format!("no credentials: {error}")))?;
            Ok(address.with_credentials(credentials.user.as_deref(), &credentials.password))
        }
    }
}
