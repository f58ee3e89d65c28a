//! The configuration and shared state that a node's task starts with.

use std::sync::Arc;
use std::time::Duration;

use super::address::Address;
use super::sanitize;
use crate::clock::Clock;
use crate::config::ConnectionOptions;
use crate::hazard::Details;
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::lock::{NodeId, Timeouts};
use crate::protocol::nodes::restart::RestartDelay;
use crate::registry::{ListsInUse, NodeTable, Wakeups};

/// The settings of one node, and its handles to client-wide state.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) node: NodeId,
    pub(crate) clock: Clock,
    /// Whether the node's task runs on the client's thread, and not among the application's tasks.
    pub(crate) has_own_thread: bool,
    pub(crate) address: Address,
    /// The total time for DNS, connecting and the handshake, if the user has set one.
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) timeouts: Timeouts,
    pub(crate) connection: ConnectionOptions,
    /// The limit on open calls. The connection's buffer must be larger, so that sending never
    /// blocks.
    pub(crate) backlog: usize,
    /// The client's name, as `CLIENT LIST` shows it.
    pub(crate) client_name: String,
    /// The prefix of all keys and channels.
    pub(crate) prefix: Arc<[u8]>,
    /// Routes wake-up messages to this client's waiters.
    pub(crate) wakeups: Arc<Wakeups>,
    /// Whether the client uses wait queues. Otherwise it needs neither the node's name nor a
    /// wake-up channel.
    pub(crate) in_queue: bool,
    /// How long a node must have kept its data before it may vote.
    pub(crate) delay: Option<RestartDelay>,
    /// The shared state of all the client's nodes.
    pub(crate) node_table: Arc<NodeTable>,
    /// Collects the node lists that other clients have recorded, to detect mismatches.
    pub(crate) lists_in_use: Arc<ListsInUse>,
}

impl Settings {
    /// The marker's prefix, or `None` if the client needs no marker. Wait queues, the restart delay
    /// and groups each need one. A test refuses a forbidden marker, as production will.
    pub(super) fn marker_prefix(&self) -> Option<&Arc<[u8]>> {
        let topology = self.address.topology();
        (self.in_queue || self.delay.is_some() || topology.is_group() || topology.is_test)
            .then_some(&self.prefix)
    }

    /// Whether to look for several servers behind the address. A group has several on purpose, and
    /// its confirmation tells them apart.
    pub(super) fn checks_address(&self) -> bool {
        self.connection.checks_address && !self.address.topology().is_group()
    }

    /// The fields that name this node in the report of a hazard.
    pub(super) fn details(&self) -> Details<'_> {
        Details::of_node(self.node, self.address.name())
    }

    /// The timeouts for this node's measured round trip.
    pub(super) fn timeouts(&self) -> Timeouts {
        self.timeouts.adapted(self.node_table.round_trip(self.node))
    }

    /// How long a connection attempt may go without progress.
    pub(super) fn stall_timeout(&self) -> Duration {
        self.connect_timeout
            .unwrap_or_else(|| self.timeouts().close_after().min(Duration::from_secs(2)))
    }

    /// The address with fresh credentials from the credentials provider, if there is one.
    pub(super) fn current_address(
        &self,
    ) -> impl Future<Output = Result<Address, ServerMessage>> + use<> {
        let address = self.address.clone();
        let fetch =
            self.connection.credentials.as_ref().map(|provider| (provider.0)(address.name()));
        async move {
            let Some(fetch) = fetch else { return Ok(address) };
            let credentials = fetch
                .await
                .map_err(|error| sanitize::shown(&format!("no credentials: {error}")))?;
            Ok(address.with_credentials(credentials.user.as_deref(), &credentials.password))
        }
    }
}
