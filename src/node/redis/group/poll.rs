//! Asks all seeds of a group at once. Each address of a seed's name is a seed.

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};

use super::seed::{Asker, Reply, Server};
use crate::node::redis::connect::dns::Resolver;
use crate::node::redis::handshake::Failed;
use crate::node::redis::sanitize::shown;
use crate::node::topology::{Endpoint, MAX_SEEDS};

/// A seed as it is written. Its lookup may outlast a poll.
#[derive(Debug)]
pub(super) struct Name {
    pub(super) endpoint: Endpoint,
    /// Whether it is part of the node's address. Otherwise it is a replica that the client remembers.
    pub(super) is_configured: bool,
    resolver: Resolver,
}

impl Name {
    pub(super) fn new(endpoint: Endpoint, is_configured: bool) -> Self {
        Self { endpoint, is_configured, resolver: Resolver::default() }
    }
}

/// One seed of a poll.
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

/// The queries of one search. Dropping it cancels those that are left.
pub(super) struct Poll<'a> {
    asker: Asker<'a>,
    /// A name stands for its servers until it is resolved, and then leaves `None`.
    seeds: Vec<Option<Seed>>,
    /// Each has the index of its seed.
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

    /// The seeds in a fixed order, so that an unchanged outage is logged once.
    pub(super) fn finish(self) -> Vec<Seed> {
        let mut seeds: Vec<_> = self.seeds.into_iter().flatten().collect();
        seeds.sort_by_cached_key(|seed| seed.server.to_string());
        seeds
    }

    /// Waits for a lookup or a reply. Returns `false` if none is left. Cancellation loses nothing.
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

    /// Asks a server, unless another name has led to it.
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
    let lookup = name.resolver.resolve(&name.endpoint.host, name.endpoint.port);
    let mut addresses = match tokio::time::timeout(asker.timeout, lookup).await {
        Ok(addresses) => addresses.map_err(|error| Failed::refused(shown(&error.to_string())))?,
        Err(_) => return Err(Failed::away(format!("the name was not resolved within {:?}", asker.timeout))),
    };
    // Name servers rotate their records, and all clients should ask the same seeds.
    addresses.sort();
    addresses.dedup();
    addresses.truncate(MAX_SEEDS);
    Ok(Server::behind(&name.endpoint, addresses))
}

/// What every configured seed says.
pub(crate) async fn ask_all(asker: Asker<'_>) -> Vec<Seed> {
    let seeds = asker.address.topology().discovery.iter().flat_map(|discovery| &discovery.seeds);
    let mut names: Vec<_> = seeds.map(|seed| Name::new(seed.clone(), true)).collect();
    let mut poll = Poll::start(asker, names.iter_mut());
    while poll.advance().await {}
    poll.finish()
}
