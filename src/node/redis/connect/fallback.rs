//! Races the lookup of a host name against the name's last addresses.
//!
//! [`crate::protocol::nodes::last_address`] decides which of those may be used. The caller says how to identify a server.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use redis::Value;

use super::dns::{NO_SUCH_NAME, Resolver};
use crate::node::redis::address::Address;
use crate::node::redis::probe::info::Info;
use crate::node::topology::Endpoint;
use crate::protocol::nodes::last_address::{LastAddresses, Sighting, lookup_wait};
use crate::protocol::nodes::restart::Id;

/// Asks the server at an address for its run ID, over a connection that serves nothing else.
pub(crate) type Identify<'a> = dyn Fn(SocketAddr) -> BoxFuture<'a, Sighting> + Sync + 'a;

/// Where a host is.
pub(crate) enum Located {
    Resolved(Vec<SocketAddr>),
    /// The resolver has not answered, but the same process is still at this address. Each further connection must check that
    /// again.
    Remembered(SocketAddr, Id),
}

/// What the last addresses have shown together.
enum Checked {
    Same(SocketAddr, Id),
    Unreachable,
    Unusable,
}

/// Resolves a host name, or else finds a known server at its last address. An error is always the lookup's, since what a
/// stranger says or does must not count. The caller enforces `timeout`.
pub(crate) async fn locate(
    resolver: &mut Resolver,
    Endpoint { host, port }: &Endpoint,
    last: &mut LastAddresses<SocketAddr>,
    timeout: Duration,
    identify: &Identify<'_>,
) -> io::Result<Located> {
    // A lookup from an earlier attempt has had its time.
    let mut wait = if resolver.is_pending() { Duration::ZERO } else { lookup_wait(timeout) };
    let mut may_fall_back = !last.is_empty();
    let answer = loop {
        if !may_fall_back {
            break resolver.resolve(host, *port).boxed().await;
        }
        let lookup_error = match tokio::time::timeout(wait, resolver.resolve(host, *port).boxed()).await {
            Ok(Err(error)) if error.kind() != NO_SUCH_NAME => Some(error),
            Ok(answer) => break answer,
            Err(_still_running) => None,
        };
        // The lookups go on meanwhile, or a silent last address would delay a failover.
        let checked = tokio::select! {
            biased;
            answer = resolver.until_answered(host, *port).boxed() => break answer,
            checked = check(last, identify).boxed() => checked,
        };
        match (checked, lookup_error) {
            (Checked::Same(address, run), _) => {
                resolver.is_unknown = false;
                return Ok(Located::Remembered(address, run));
            }
            (_, Some(error)) => {
                resolver.is_unknown = true;
                return Err(error);
            }
            (Checked::Unreachable, None) => wait = lookup_wait(timeout),
            (Checked::Unusable, None) => may_fall_back = false,
        }
    };
    match &answer {
        Ok(addresses) => last.handle_answer(addresses),
        Err(error) if error.kind() == NO_SUCH_NAME => last.handle_answer(&[]),
        Err(_) => {}
    }
    answer.map(Located::Resolved)
}

/// Identifies the servers at all last addresses, until one of them is the same as before.
async fn check(last: &mut LastAddresses<SocketAddr>, identify: &Identify<'_>) -> Checked {
    let mut sightings: FuturesUnordered<_> =
        last.addresses().map(|address| identify(address).map(move |sighting| (address, sighting))).collect();
    let mut checked = Checked::Unreachable;
    while let Some((address, sighting)) = sightings.next().await {
        if last.handle_sighting(address, sighting)
            && let Sighting::Identified(run) = sighting
        {
            return Checked::Same(address, run);
        }
        if sighting != Sighting::Unreachable {
            checked = Checked::Unusable;
        }
    }
    checked
}

/// The run ID in a reply to `INFO server`. It is masked like that of a probe, with which it is compared.
pub(crate) fn run_in(reply: &Value, address: &Address) -> Option<Id> {
    let mut info = Info::default();
    info.read(reply);
    info.redact(address);
    info.run_id.map(|run| Id::of(run.as_bytes()))
}
