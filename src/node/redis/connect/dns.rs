//! DNS resolution, for connection attempts and for detecting that a host name has a new address.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use futures::FutureExt;

use super::blocking::Blocking;

/// A connection's host name, and the IP address that it resolved to.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
    /// The IP address of the connection. There are several if it is unknown which of the resolved addresses is in use.
    pub(crate) addresses: Vec<IpAddr>,
}

impl Peer {
    /// Returns `None` if `host` is an IP address, which cannot change.
    pub(super) fn of(host: &str, addresses: &[SocketAddr]) -> Option<Self> {
        let port = addresses.first().filter(|_| host.parse::<IpAddr>().is_err())?.port();
        Some(Self { host: host.into(), port, addresses: addresses.iter().map(SocketAddr::ip).collect() })
    }

    /// Resolves the host name again, and returns whether it still has this address.
    pub(crate) async fn is_current(&self) -> io::Result<bool> {
        let found = Resolver::default().resolve(&self.host, self.port).boxed().await?;
        Ok(found.iter().any(|found| self.addresses.contains(&found.ip())))
    }
}

/// Resolves a host name, with at most one lookup in progress. A slow lookup may outlast the connection attempt that
/// started it, and the next attempt then waits for it.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    lookup: Blocking<Vec<SocketAddr>>,
    /// The host and port of the last lookup.
    name: (String, u16),
    /// Whether the last lookup failed.
    pub(crate) is_unknown: bool,
}

impl Resolver {
    /// Whether a lookup has been started, and its result has not been read.
    pub(crate) fn is_pending(&self) -> bool {
        self.lookup.is_pending()
    }

    /// Resolves a host name to at least one address.
    pub(crate) async fn resolve(&mut self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.is_unknown = false;
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let host = host.to_owned();
        // After a failover the host is different, so discard any pending lookup of the previous
        // one.
        if std::mem::replace(&mut self.name, (host.clone(), port)) != self.name {
            self.lookup = Blocking::default();
        }
        let found = self
            .lookup
            .run("redquorum-names", move || Ok((host.as_str(), port).to_socket_addrs()?.collect()))
            .await;
        let found = found.and_then(|addresses: Vec<_>| match addresses.is_empty() {
            true => Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address")),
            false => Ok(addresses),
        });
        self.is_unknown = found.is_err();
        found
    }
}
