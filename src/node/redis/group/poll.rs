//! Queries all seeds of a group concurrently. Each IP address of a seed's host name counts as a
//! seed.

use std::future::pending;
use std::net::SocketAddr;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;

use super::seed::{Asker, Reply, Server, not_at_last_address};
use crate::node::redis::connect::dns::Resolver;
use crate::node::redis::connect::events::next_event;
use crate::node::topology::{Endpoint, MAX_SEEDS};
use crate::protocol::nodes::attempt::{self, Attempt, Past, Step, Target};
use crate::protocol::nodes::last_address::Sighting;
use crate::protocol::nodes::reconnect::{Failed, Failure};

/// A seed's host and port before DNS resolution. Its lookup may continue after the poll ends.
#[derive(Debug)]
pub(super) struct Name {
    pub(super) endpoint: Endpoint,
    /// Whether the seed is in the node's address, as opposed to being a remembered replica.
    pub(super) is_configured: bool,
    resolver: Resolver,
    /// The resolver's last answer.
    addresses: Vec<SocketAddr>,
    past: Past,
}

impl Name {
    pub(super) fn new(endpoint: Endpoint, is_configured: bool) -> Self {
        Self {
            endpoint,
            is_configured,
            resolver: Resolver::default(),
            addresses: Vec::new(),
            past: Past::default(),
        }
    }

    /// Whether this seed cannot be asked until a lookup returns.
    pub(super) fn awaits_lookup(&self) -> bool {
        self.resolver.is_pending() && self.past.last.is_empty()
    }

    /// Records which processes have replied at this name's addresses.
    pub(super) fn remember(&mut self, seeds: &[Seed]) {
        for seed in seeds {
            let Some(reply) = seed.reply() else { continue };
            for address in
                seed.server.addresses.iter().filter(|address| self.addresses.contains(address))
            {
                self.past.last.handle_connected(*address, reply.run);
            }
        }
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
    /// The servers behind a name. If it did not resolve, they are those of its last answer. One
    /// that could not be recognised there is `unknown`, and counts as a failed seed, so that the
    /// others need the same majority as before.
    Located { known: Vec<Server>, unknown: Vec<Server> },
    /// The seed has replied, or it or its lookup has failed.
    Ended(Result<Reply, Failed>),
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
            poll.add(server, name.is_configured, resolve(name, asker));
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
        let is_configured = seed.is_configured;
        match event {
            Event::Located { known, unknown } => {
                known.into_iter().for_each(|server| self.ask(server, is_configured));
                let result = || Some(Err(not_at_last_address()));
                let failed = |server| Some(Seed { server, is_configured, result: result() });
                self.seeds.extend(unknown.into_iter().map(failed));
            }
            Event::Ended(result) => self.seeds[index] = Some(Seed { result: Some(result), ..seed }),
        }
        true
    }

    /// Queries a server, unless it is already being queried under another host name.
    fn ask(&mut self, server: Server, is_configured: bool) {
        if self
            .seeds()
            .any(|seed| seed.is_configured == is_configured && seed.server.shares_address(&server))
        {
            return;
        }
        let asker = self.asker;
        let asked = server.clone();
        self.add(server, is_configured, async move {
            Event::Ended(asker.ask(&asked, is_configured).await)
        });
    }

    fn add(
        &mut self,
        server: Server,
        is_configured: bool,
        event: impl Future<Output = Event> + Send + 'a,
    ) {
        let index = self.seeds.len();
        self.seeds.push(Some(Seed { server, is_configured, result: None }));
        self.events.push(event.map(move |event| (index, event)).boxed());
    }
}

/// Finds the servers behind a seed's name. This is a connection attempt up to where it knows whom
/// it may ask.
async fn resolve(name: &mut Name, asker: Asker<'_>) -> Event {
    let Name { endpoint, is_configured, resolver, addresses, past } = name;
    let started = Instant::now();
    let mut attempt = Attempt::new(past, asker.timeout, asker.timeout, false);
    let seed = Server::new(endpoint.clone());
    let mut event = seed.found(resolver.is_pending());

    loop {
        if let Err(failed) = attempt.handle(event, started.elapsed()) {
            return Event::Ended(Err(failed));
        }

        let target = attempt.target();
        let step = match attempt.step() {
            Step::Find | Step::LookUp => pending().boxed(),
            Step::Dial if !target.requires_run_id() => {
                // Name servers rotate their records, and all clients should ask the same seeds.
                addresses.clone_from(&target.addresses);
                addresses.sort();
                addresses.dedup();
                addresses.truncate(MAX_SEEDS);
                let known = Server::behind(endpoint, addresses.clone());
                return Event::Located { known, unknown: Vec::new() };
            }
            Step::Dial => identify(&seed, target, *is_configured, asker).boxed(),
            Step::Greet => break,
        };
        event = next_event(&attempt, started, resolver, Some(endpoint), step).await;
    }

    let mut servers = Server::behind(endpoint, addresses.clone());
    for server in &mut servers {
        server.required_run =
            server.addresses.iter().find_map(|address| past.last.run_at(*address));
    }
    let (known, unknown) = servers.into_iter().partition(|server| server.required_run.is_some());
    Event::Located { known, unknown }
}

/// Asks the servers at all last addresses who they are, until one of them is known.
async fn identify(
    seed: &Server,
    target: &Target,
    is_configured: bool,
    asker: Asker<'_>,
) -> attempt::Event {
    let sight = async |address: SocketAddr| {
        let mut server = seed.clone();
        server.addresses = vec![address];
        match asker.ask(&server, is_configured).await {
            Ok(reply) => (address, reply.run.map_or(Sighting::Unidentified, Sighting::Identified)),
            Err(failed) if failed.failure == Failure::Away => (address, Sighting::Unreachable),
            Err(_) => (address, Sighting::Unidentified),
        }
    };

    let mut asked: FuturesUnordered<_> =
        target.addresses.iter().map(|address| sight(*address)).collect();
    let mut seen = Vec::new();
    while !target.is_among(&seen)
        && let Some(next) = asked.next().await
    {
        seen.push(next);
    }
    attempt::Event::Sighted(seen)
}

/// Queries every configured seed, and waits for all results.
pub(crate) async fn ask_all(asker: Asker<'_>) -> Vec<Seed> {
    let seeds = asker.address.topology().discovery.iter().flat_map(|discovery| &discovery.seeds);
    let mut names: Vec<_> = seeds.map(|seed| Name::new(seed.clone(), true)).collect();
    let mut poll = Poll::start(asker, names.iter_mut());
    while poll.advance().await {}
    poll.finish()
}
