//! Watches for DNS and credential changes on an open connection. Both lookups may be slow, so they
//! run separately from the probes.
//!
//! A provider can return a new password before the servers know it. So the client first tries new
//! credentials on a second connection to the same server, and sends them on the open one only if
//! they pass. Otherwise it logs a warning, and tries again a minute later.
//!
//! If the trial gets no verdict, as at `maxclients` or behind a firewall, the client sends the
//! credentials anyway. Staying with the old ones would cost its locks once those are removed. The
//! price is that a password which the server does not know yet can then end a connection that
//! cannot be replaced. So at `maxclients`, such a password usually costs a busy client its locks.
//! Give the servers a new password first.
//!
//! If a connection breaks while the server refuses the new credentials, the client reconnects with
//! the last ones that it accepted.

use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{self, BoxStream, StreamExt};
use redis::RedisResult;
use redis::aio::MultiplexedConnection;
use tokio::time::timeout;

use crate::node::redis::address::Address;
use crate::node::redis::connect::dns::{NO_SUCH_NAME, Peer};
use crate::node::redis::connect::{Connected, open_brief};
use crate::node::redis::handshake::Link;
use crate::node::redis::handshake::credentials::{MAX_FETCH_TIME, warn_not_renewed};
use crate::node::redis::query::{Response, command, query, query_unproven};
use crate::node::redis::server_error;
use crate::node::redis::settings::Settings;
use crate::protocol::lock::message::NodeFault;
use crate::protocol::nodes::reconnect::{NAME_EVERY, NameWatch};

/// How long the trial of new credentials may take, from connecting to the reply.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A change that the session must apply.
pub(super) enum Change {
    NameMoved,
    /// A regular lookup has shown whether the name still exists. The connection stays in either
    /// case.
    NameIsDeleted(bool),
    /// The connection has authenticated with the credentials of this address.
    Authenticated(Box<Address>),
}

/// The changes for one connection. The stream never ends.
pub(super) fn changes<'a>(settings: &'a Settings, link: &Link) -> BoxStream<'a, Change> {
    let Connected { connection, peer, .. } = &link.connected;
    let moved =
        stream::unfold((peer.clone(), NameWatch::default()), async |(mut peer, mut watch)| {
            Some((next_answer(peer.as_mut()?, &mut watch).await, (peer, watch)))
        });
    let peer = peer.as_ref().map_or(Vec::new(), |peer| peer.addresses.clone());
    let login = Login { connection: connection.clone(), address: link.address.clone(), peer };
    let authenticated = stream::unfold(login, move |mut login| async move {
        settings.connection.credentials.as_ref()?;
        login.follow_provider(settings).await;
        Some((Change::Authenticated(Box::new(login.address.clone())), login))
    });
    stream::select(moved, authenticated).chain(stream::pending()).boxed()
}

/// Resolves with the resolver's next answer that matters to the session. Failed lookups are
/// ignored.
async fn next_answer(peer: &mut Peer, watch: &mut NameWatch) -> Change {
    // A connection to the name's last address depends on the answer that it has done without.
    if let Some(resolver) = peer.unanswered.take() {
        let Ok(answer) = resolver.until_answered(&peer.name).boxed().await else {
            return Change::NameMoved;
        };
        if !peer.is_among(&answer) {
            resolver.keep_for_next_lookup(answer).await;
            return Change::NameMoved;
        }
    }
    loop {
        tokio::time::sleep(NAME_EVERY).await;
        match peer.is_current().await {
            Ok(is_current) if watch.handle_answer(is_current) => return Change::NameMoved,
            Ok(_) => return Change::NameIsDeleted(false),
            Err(error) if error.kind() == NO_SUCH_NAME => return Change::NameIsDeleted(true),
            Err(_) => {}
        }
    }
}

/// The login of an open connection.
struct Login {
    connection: MultiplexedConnection,
    /// The server, with the credentials that it has last accepted.
    address: Address,
    /// The IP addresses of the connection, if `address` has a host name.
    peer: Vec<SocketAddr>,
}

impl Login {
    /// Resolves once the connection has logged in with new credentials.
    async fn follow_provider(&mut self, settings: &Settings) {
        loop {
            tokio::time::sleep(settings.connection.credentials_interval).await;
            let why = match timeout(MAX_FETCH_TIME, settings.current_address()).await {
                Ok(Ok(next)) if next.credentials() == self.address.credentials() => continue,
                Ok(Ok(next)) => {
                    let next = self.address.with_credentials_of(&next);
                    match self.switch(settings, &next).await {
                        Ok(Ok(_)) => return self.address = next,
                        Ok(Err(refusal)) => {
                            self.address.redact(&server_error::describe(&refusal, &next)).into()
                        }
                        // The connection is ending, and the next one fetches the credentials again.
                        Err(_) => continue,
                    }
                }
                Ok(Err(why)) => why,
                Err(_) => "the provider has not returned".into(),
            };
            warn_not_renewed(settings, &why);
        }
    }

    /// Tries the credentials on a connection of their own first. Redis 7.4 and 8 send no reply to a
    /// failed `AUTH` while other replies are pending (redis/redis#15640), which would cost this
    /// connection.
    ///
    /// A trial that gets no verdict is passed over, since the present credentials may soon be
    /// removed.
    async fn switch(&self, settings: &Settings, next: &Address) -> RedisResult<Response> {
        if let Ok(Ok(Err(refusal))) =
            timeout(TRIAL_TIMEOUT, self.try_elsewhere(settings, next)).await
            && NodeFault::of_error(&refusal) != NodeFault::TooManyClients
        {
            return Ok(Err(refusal));
        }
        query(&self.connection, command!("AUTH", next.credentials())).await
    }

    /// Sends the very `AUTH` that this connection would send. The `redis` crate's login has
    /// fallbacks that it lacks.
    async fn try_elsewhere(&self, settings: &Settings, next: &Address) -> RedisResult<Response> {
        let anonymous = next.with_login(None, None);
        let mut trial = open_brief(&settings.connection, &anonymous, &self.peer).boxed().await?;
        let auth = query_unproven(&trial.connection, command!("AUTH", next.credentials()));
        trial.io.run(auth).await
    }
}
