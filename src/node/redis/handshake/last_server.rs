//! The server to which a node's host name has last led, and how a connection proves that it has found that server again.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use redis::{ProtocolVersion, RedisResult};

use super::{Link, config};
use crate::node::redis::address::Address;
use crate::node::redis::connect::bounds::Unread;
use crate::node::redis::connect::dns::Resolver;
use crate::node::redis::connect::fallback::{Located, locate, run_in};
use crate::node::redis::connect::{Connected, Dialer};
use crate::node::redis::failure::{Aborted, Failed};
use crate::node::redis::query::{command, query};
use crate::node::redis::settings::Settings;
use crate::node::topology::Endpoint;
use crate::protocol::lock::message::NodeFault;
use crate::protocol::nodes::last_address::{LastAddresses, Sighting};
use crate::protocol::nodes::restart::Id;

/// The server of a node's last connection, if a host name has led to it.
#[derive(Debug, Default)]
pub(super) struct LastServer {
    name: Option<Endpoint>,
    pub(super) last: LastAddresses<SocketAddr>,
}

impl LastServer {
    pub(super) fn handle_connected(&mut self, link: &Link) {
        *self = Self::default();
        // If the `redis` crate drives the connection, it has also opened it, and cannot be given an address.
        if let Some(peer) = &link.connected.peer
            && link.connected.io.is_inline()
            && let [ip] = peer.addresses[..]
        {
            self.name = link.address.endpoint();
            let run = link.negotiated.run_id.as_ref().map(|run| Id::of(run.as_bytes()));
            self.last.handle_connected(SocketAddr::new(ip, peer.port), run);
        }
    }

    /// Finds the server of `address`. Returns `None` if there is nothing to fall back to.
    pub(super) async fn locate(
        &mut self,
        resolver: &mut Resolver,
        settings: &Settings,
        address: &Address,
        unread: &Arc<Unread>,
    ) -> io::Result<Option<Located>> {
        let Some(name) = &self.name else { return Ok(None) };
        if self.last.is_empty() || self.name != address.endpoint() {
            return Ok(None);
        }
        let identify = |at| identify(at, settings, address, unread).boxed();
        locate(resolver, name, &mut self.last, settings.stall_timeout(), &identify).boxed().await.map(Some)
    }
}

async fn identify(at: SocketAddr, settings: &Settings, address: &Address, unread: &Arc<Unread>) -> Sighting {
    let mut dialer = Dialer::for_node(address.topology());
    dialer.addresses = vec![at];
    let info = address.with_protocol(ProtocolVersion::RESP2);
    match dialer.connect(&settings.connection, info, config(settings, None), unread).boxed().await {
        Ok(mut connected) => match read_run(&mut connected, address).await {
            Ok(Some(run)) => Sighting::Identified(run),
            Ok(None) | Err(_) => Sighting::Unidentified,
        },
        Err(_) if dialer.is_accepted => Sighting::Unidentified,
        Err(_) => Sighting::Unreachable,
    }
}

/// Fails unless the server is this process. It must precede the handshake, which writes to the server and records its replies.
pub(super) async fn require_run(
    connected: &mut Connected,
    address: &Address,
    run: Id,
) -> Result<(), Aborted> {
    if read_run(connected, address).await? == Some(run) {
        return Ok(());
    }
    Err(not_found("the name was not resolved, and another server has its last address"))
}

/// Ends an attempt whose name does not resolve, and whose last address is of no use.
pub(super) fn not_found(reason: &str) -> Aborted {
    Aborted::Unusable(Failed::away(reason.into()).with_fault(NodeFault::Unresolved))
}

async fn read_run(connected: &mut Connected, address: &Address) -> RedisResult<Option<Id>> {
    let reply = connected.io.run(query(&connected.connection, command!("INFO", "server"))).await??;
    Ok(run_in(&reply, address))
}
