//! Watches for DNS and credential changes on an open connection. Both lookups may be slow, so they
//! run separately from the probes.

use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use redis::aio::MultiplexedConnection;

use crate::node::redis::address::Address;
use crate::node::redis::connect::dns::Peer;
use crate::node::redis::handshake::Link;
use crate::node::redis::query::{command, query};
use crate::node::redis::server_error;
use crate::node::redis::settings::Settings;
use crate::protocol::nodes::reconnect::{NAME_EVERY, NameWatch};

/// How often the credentials provider is called. Cloud tokens last for 15 minutes or more.
pub(super) const CREDENTIALS_INTERVAL: Duration = Duration::from_secs(60);

/// A change that the session must apply.
pub(super) enum Change {
    NameMoved,
    /// The connection has authenticated with the credentials of this address.
    Authenticated(Box<Address>),
}

/// The changes for one connection. The stream never ends.
pub(super) fn changes<'a>(settings: &'a Settings, link: &Link) -> BoxStream<'a, Change> {
    let moved = stream::iter(link.connected.peer.clone()).then(name_moved);
    let state = (link.connected.connection.clone(), link.address.clone());
    let authenticated = stream::unfold(state, move |(connection, current)| async move {
        settings.connection.credentials.as_ref()?;
        let next = reauthenticate(&connection, settings, &current).await;
        Some((Change::Authenticated(Box::new(next.clone())), (connection, next)))
    });
    stream::select(moved, authenticated).chain(stream::pending()).boxed()
}

/// Resolves once the host name points to a different address. Failed lookups are ignored.
async fn name_moved(mut peer: Peer) -> Change {
    if peer.is_refuted_by_first_answer().await {
        return Change::NameMoved;
    }
    let mut watch = NameWatch::default();
    loop {
        tokio::time::sleep(NAME_EVERY).await;
        if peer.is_current().await.is_ok_and(|is_current| watch.handle_answer(is_current)) {
            return Change::NameMoved;
        }
    }
}

/// Resolves once the server has accepted new credentials. A failed `AUTH` leaves the connection as
/// it was.
async fn reauthenticate(
    connection: &MultiplexedConnection,
    settings: &Settings,
    current: &Address,
) -> Address {
    loop {
        tokio::time::sleep(CREDENTIALS_INTERVAL).await;
        let why = match tokio::time::timeout(CREDENTIALS_INTERVAL, settings.current_address()).await {
            Ok(Ok(next)) if next.credentials() == current.credentials() => continue,
            Ok(Ok(next)) => match query(connection, command!("AUTH", next.credentials())).await {
                Ok(Ok(_)) => return next,
                Ok(Err(error)) | Err(error) => current.redact(&server_error::describe(&error, &next)).into(),
            },
            Ok(Err(why)) => why,
            Err(_) => "the provider has not returned".into(),
        };
        tracing::warn!(node = %settings.node, address = %current.name(), %why, "credentials were not renewed");
    }
}
