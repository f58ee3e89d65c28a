//! DNS resolution, for connection attempts and for detecting that a host name has a new address.
//!
//! # Answer or failure
//!
//! The client knows only the code that `getaddrinfo` returns. A code that could mean either counts
//! as an answer. That can cost a lock, whereas the opposite mistake would send the password to the
//! address of a deleted name.
//!
//! | Code | Counts as | Remark |
//! | --- | --- | --- |
//! | `EAI_AGAIN`, `EAI_FAIL`, `EAI_MEMORY` | A failure | |
//! | `EAI_NONAME` | An answer | glibc reports only the result of its last source. If `myhostname` follows `dns`, an outage has this code too |
//! | `EAI_NODATA` | What IPv4 and IPv6 give when asked separately | A cache that has lost its upstream may still know that there is no IPv6 address. glibc then hides the failure for IPv4 |
//! | `EAI_SYSTEM`, and any other | An answer | If the last module in `nsswitch.conf` is not installed, a deleted name has this code too |

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use dns_lookup::{AddrFamily, AddrInfoHints, LookupError, LookupErrorKind, SockType, getaddrinfo};
use futures::FutureExt;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::blocking::Blocking;
use crate::node::topology::Endpoint;
use crate::protocol::nodes::reconnect::{NAME_EVERY, lookup_pause};

/// The kind of error with which a resolver answers that a name has no address. Any other error is
/// the resolver's failure. `NotFound` would not do, since the `redis` crate takes it for a refused
/// connection.
pub(crate) const NO_SUCH_NAME: io::ErrorKind = io::ErrorKind::AddrNotAvailable;

/// A connection's host name, and the IP address that it resolved to.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) name: Endpoint,
    /// The address of the connection. There are several if it is unknown which of the resolved
    /// addresses is in use.
    pub(crate) addresses: Vec<SocketAddr>,
    /// The resolver that has not answered, if the connection was made to the name's last address.
    pub(crate) unanswered: Option<Resolver>,
}

impl Peer {
    /// Returns `None` if `host` is an IP address, which cannot change.
    pub(super) fn of(host: &str, addresses: &[SocketAddr]) -> Option<Self> {
        let port = addresses.first().filter(|_| host.parse::<IpAddr>().is_err())?.port();
        Some(Self {
            name: Endpoint { host: host.into(), port },
            addresses: addresses.to_vec(),
            unanswered: None,
        })
    }

    /// Resolves the host name again, and returns whether it still has this address.
    pub(crate) async fn is_current(&self) -> io::Result<bool> {
        Ok(self.is_among(&Resolver::default().resolve(&self.name).boxed().await?))
    }

    /// Whether an answer of the resolver has this address.
    pub(crate) fn is_among(&self, addresses: &[SocketAddr]) -> bool {
        addresses.iter().any(|address| self.addresses.iter().any(|own| own.ip() == address.ip()))
    }
}

/// Resolves a host name, with at most one lookup in progress. A slow lookup may outlast the
/// connection attempt that started it, and the next attempt then waits for it. Clones share that
/// lookup, and take turns: a node's connector lends one to a connection that was made without an
/// answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resolver(Arc<Mutex<Lookups>>);

/// The lookups of one host and port.
#[derive(Debug, Default)]
struct Lookups {
    name: Option<Endpoint>,
    running: Blocking<Vec<SocketAddr>>,
    /// How many have failed in a row.
    failures: u32,
    /// An answer that serves instead of the next lookup, and when it arrived.
    kept: Option<(Vec<SocketAddr>, Instant)>,
}

impl Resolver {
    /// Whether a lookup has been started, and its result has not been read.
    pub(crate) fn is_pending(&self) -> bool {
        // The mutex is held for long only by a caller that waits for a lookup.
        self.0.try_lock().map_or(true, |lookups| lookups.running.is_pending())
    }

    /// Makes `answer` serve in place of the next lookup, so that the next connection need not wait
    /// for a slow resolver again.
    pub(crate) async fn keep_for_next_lookup(&self, answer: Vec<SocketAddr>) {
        self.0.lock().await.kept = Some((answer, Instant::now()));
    }

    /// Resolves a host name to at least one address.
    pub(crate) async fn resolve(&self, name: &Endpoint) -> io::Result<Vec<SocketAddr>> {
        let Endpoint { host, port } = name.clone();
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let mut lookups = self.0.lock().await;
        // After a failover the host is different, so discard any pending lookup of the previous
        // one.
        if lookups.name.as_ref() != Some(name) {
            *lookups = Lookups { name: Some(name.clone()), ..Lookups::default() };
        }
        if let Some((answer, arrived)) = lookups.kept.take()
            && arrived.elapsed() < NAME_EVERY
        {
            return Ok(answer);
        }
        let found = lookups.running.run("redquorum-names", move || look_up(&host, port)).await;
        lookups.failures = if found.is_err() { lookups.failures.saturating_add(1) } else { 0 };
        found
    }

    /// Repeats the lookup, with backoff, until the resolver answers. The only error is
    /// [`NO_SUCH_NAME`].
    pub(crate) async fn until_answered(&self, name: &Endpoint) -> io::Result<Vec<SocketAddr>> {
        loop {
            let failures = self.0.lock().await.failures;
            if failures > 0 && !self.is_pending() {
                tokio::time::sleep(lookup_pause(failures, rand::random())).await;
            }
            match self.resolve(name).boxed().await {
                Err(error) if error.kind() != NO_SUCH_NAME => {}
                answer => return answer,
            }
        }
    }
}

/// Asks the system's resolver, and blocks until it returns.
fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let hints = AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    let mut found = getaddrinfo(Some(host), None, Some(hints));
    // glibc also says "no address" if one family has none, and the query for the other has failed.
    // A DNS cache that has lost its upstream causes that, since it remembers "no IPv6 address" for
    // longer than the IPv4 address.
    for family in [AddrFamily::Inet, AddrFamily::Inet6] {
        if found.as_ref().is_err_and(|error| matches!(error.kind(), LookupErrorKind::NoData)) {
            found = getaddrinfo(
                Some(host),
                None,
                Some(AddrInfoHints { address: family.into(), ..hints }),
            );
        }
    }
    let found = found.map_err(classify)?;
    let mut addresses: Vec<_> = found.flatten().map(|found| found.sockaddr).collect();
    addresses.iter_mut().for_each(|address| address.set_port(port));
    if addresses.is_empty() {
        return Err(io::Error::new(NO_SUCH_NAME, "the name has no address"));
    }
    Ok(addresses)
}

/// Tells the resolver's failure from its answer. A code that may be either counts as an answer, so
/// that it cannot lead to a last address.
fn classify(error: LookupError) -> io::Error {
    match error.kind() {
        LookupErrorKind::Again | LookupErrorKind::Fail | LookupErrorKind::Memory => {
            io::Error::other(error)
        }
        // If the last module in `nsswitch.conf` is not installed, glibc reports this in place of
        // every other error.
        LookupErrorKind::System => io::Error::new(
            NO_SUCH_NAME,
            format!("failed to lookup address information: system error: {error}"),
        ),
        _ => io::Error::new(NO_SUCH_NAME, error),
    }
}
