//! Queries all seeds of a group concurrently. Each IP address of a seed's host name counts as a
//! seed.

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};

use super::seed::{Asker, Reply, Server};
use crate::node::redis::connect::dns::Resolver;
use crate::node::redis::failure::Failed;
use crate::node::redis::sanitize::shown;
use crate::node::topology::{Endpoint, MAX_SEEDS};
use crate::protocol::lock::message::{NodeFault, ServerMessage};

/// A seed's host and port before DNS resolution. Its lookup may continue after the poll ends.
#[derive(Debug)]
pub(super) struct Name {
    pub(super) endpoint: Endpoint,
    /// Whether the seed is in the node's address, as opposed to being a remembered replica.
    pub(super) is_configured: bool,
    resolver: Resolver,
}

impl Name {
    pub(super) fn new(endpoint: Endpoint, is_configured: bool) -> Self {
        Self { endpoint, is_configured, resolver: Resolver::default() }
    }
}

/// A seed, and its reply in the current poll.
pub(crate) struct Seed {
    pub(crate) server: Server,
    pub(super) is_configured: bool,
    /// `None` until it has replied or failed.
    pub(crate) result: Option<Result<Reply, Failed>>,
}

enum Event {
    Resolved(Result<Vec<Server>, Failed>),
    Replied(Result<Reply, Failed>),
}

/// One round of queries to the seeds. Dropping it cancels the outstanding ones.
pub(super) struct Poll<'a> {
    asker: Asker<'a>,
    /// An unresolved host name has one placeholder entry, which becomes `None` when the entries for
    /// its servers are added.
    seeds: Vec<Option<Seed>>,
    /// Pending lookups and queries, each tagged with its index in `seeds`.
    events: FuturesUnordered<BoxFuture<'a, (usize, Event)>>,
}

impl<'a> Poll<'a> {
    pub(super) fn start(asker: Asker<'a>, names: impl Iterator<Item = &'a mut Name>) -> Self {
        let mut poll = Self { asker, seeds: Vec::new(), events: FuturesUnordered::new() };
        for name in names {
            let server = Server::new(name.endpoint.clone());
            poll.add(server, name.is_configured, resolve(name, asker).map(Event::Resolved));
        }
        poll
    }

    pub(super) fn seeds(&self) -> impl Iterator<Item = &Seed> + Clone {
        self.seeds.iter().flatten()
    }

    /// Returns the seeds sorted by address, so that an unchanged outage produces the same message
    /// and is logged once.
    pub(super) fn finish(self) -> Vec<Seed> {
        let mut seeds: Vec<_> = self.seeds.into_iter().flatten().collect();
        seeds.sort_by_key(|seed| seed.server.to_string());
        seeds
    }

    /// Waits for the next lookup or reply. Returns `false` if none is outstanding. Cancellation
    /// safe.
    pub(super) async fn advance(&mut self) -> bool {
        let Some((index, event)) = self.events.next().await else { return false };
        let Some(seed) = self.seeds[index].take() else { return true };
        let result = match event {
            Event::Resolved(Ok(servers)) => {
                servers.into_iter().for_each(|server| self.ask(server, seed.is_configured));
                return true;
            }
            Event::Resolved(Err(failed)) => Err(failed),
            Event::Replied(result) => result,
        };
        self.seeds[index] = Some(Seed { result: Some(result), ..seed });
        true
    }

    /// Queries a server, unless it is already being queried under another host name.
    fn ask(&mut self, server: Server, is_configured: bool) {
        if self.seeds().any(|seed| seed.is_configured == is_configured && seed.server.shares_address(&server))
        {
            return;
        }
        let asker = self.asker;
        let asked = server.clone();
        self.add(
            server,
            is_configured,
            async move { Event::Replied(asker.ask(&asked, is_configured).await) },
        );
    }

    fn add(&mut self, server: Server, is_configured: bool, event: impl Future<Output = Event> + Send + 'a) {
        let index = self.seeds.len();
        self.seeds.push(Some(Seed { server, is_configured, result: None }));
        self.events.push(event.map(move |event| (index, event)).boxed());
    }
}

async fn resolve(name: &mut Name, asker: Asker<'_>) -> Result<Vec<Server>, Failed> {
    let lookup = name.resolver.resolve(&name.endpoint.host, name.endpoint.port).boxed();
    let mut addresses = match tokio::time::timeout(asker.timeout, lookup).await {
        Ok(addresses) => addresses.map_err(|error| {
            Failed::refused(ServerMessage::new(NodeFault::Unresolved, shown(&error.to_string())))
        })?,
        Err(_) => return Err(Failed::away(format!("the name was not resolved within {:?}", asker.timeout))),
    };
    // Name servers rotate their records, and all clients should ask the same seeds.
    addresses.sort();
    addresses.dedup();
    addresses.truncate(MAX_SEEDS);
    Ok(Server::behind(&name.endpoint, addresses))
}

/// Queries every configured seed, and waits for all results.
pub(crate) async fn ask_all(asker: Asker<'_>) -> Vec<Seed> {
    let seeds = asker.address.topology().discovery.iter().flat_map(|discovery| &discovery.seeds);
    let mut names: Vec<_> = seeds.map(|seed| Name::new(seed.clone(), true)).collect();
    let mut poll = Poll::start(asker, names.iter_mut());
    while poll.advance().await {}
    poll.finish()
}
