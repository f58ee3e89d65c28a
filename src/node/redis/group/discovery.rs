//! Searches for a group's primary, and checks that a server belongs to the seeds' cluster (rule
//! G6).
//!
//! [`crate::protocol::nodes::group::discovery`] decides what follows from the seeds' replies.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::join_all;
use redis::Value;
use redis::aio::MultiplexedConnection;
use tokio::time::Instant as TokioInstant;

use super::poll::{Name, Poll, Seed};
use super::seed::{Asker, Reply, Server};
use crate::node::redis::address::Address;
use crate::node::redis::connect::dns::Resolver;
use crate::node::redis::failure::{Aborted, Failed};
use crate::node::redis::query::{command, is_withheld, query};
use crate::node::redis::settings::Settings;
use crate::node::topology::{Discovery, Endpoint};
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::nodes::group::discovery::{Choice, SearchState, Vote, decide, straggler_wait};
use crate::protocol::nodes::group::discovery_pause;
use crate::protocol::nodes::reconnect::Failure;
use crate::protocol::nodes::restart::Id;
use crate::sync::Mutex;

/// A primary that the seeds have named.
#[derive(Clone, Debug)]
pub(crate) struct Named {
    pub(crate) choice: Choice<Server>,
    /// The server to connect to: the chosen one, or the target of its redirect.
    pub(crate) server: Server,
    /// One of the seeds that named it.
    pub(crate) seed: Server,
    /// The cluster node IDs of those seeds, one of which the primary must know. Empty if nothing
    /// can be checked.
    pub(crate) seed_ids: Vec<Id>,
}

/// Finds the primary of one group. Its state persists across connections.
#[derive(Debug)]
pub(crate) struct Locator {
    discovery: Arc<Discovery>,
    names: tokio::sync::Mutex<Vec<Name>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// A newly discovered primary, which the next connection uses without querying the seeds.
    hint: Option<Named>,
    /// The seeds' choice of primary when the client last connected.
    last: Option<Choice<Server>>,
    /// Whether a majority of the seeds has ever named the client's primary.
    is_established: bool,
    /// The IDs of the cluster nodes that the last primary knew.
    members: Vec<Id>,
    /// Seeds that timed out, and have not replied since.
    silent: Vec<Server>,
}

/// Why the seeds are asked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The client has no working primary. It also asks remembered replicas, and does not wait for
    /// silent seeds.
    Connect,
    /// Check that a working primary is still the right one. Only the configured seeds are asked.
    Recheck,
}

impl Locator {
    pub(crate) fn new(discovery: Arc<Discovery>) -> Self {
        let names = discovery.seeds.iter().map(|seed| Name::new(seed.clone(), true)).collect();
        Self { discovery, names: tokio::sync::Mutex::new(names), state: Mutex::default() }
    }

    /// Directs the next [`Locator::primary`] to this server.
    pub(crate) fn redirect_to(&self, named: Named) {
        self.state.lock().hint = Some(named);
    }

    /// Records a successful connection to the chosen primary, and the cluster nodes that it knows.
    pub(crate) fn handle_connected(&self, choice: Choice<Server>, members: Vec<Id>) {
        let mut state = self.state.lock();
        state.is_established |= choice.has_majority;
        state.last = Some(choice);
        state.members = members;
    }

    /// Whether no seed can be asked until a lookup returns.
    pub(crate) fn awaits_lookups(&self) -> bool {
        self.names.try_lock().is_ok_and(|names| names.iter().all(Name::awaits_lookup))
    }

    /// The server to connect to. `address` has the current credentials.
    pub(crate) async fn primary(
        &self,
        settings: &Settings,
        address: &Address,
    ) -> Result<Named, Failed> {
        let hint = self.state.lock().hint.take();
        match hint {
            Some(named) => Ok(named),
            None => self.search(settings, address).await,
        }
    }

    /// Keeps asking, and resolves once the seeds name a primary other than `current`.
    pub(crate) async fn successor(
        &self,
        settings: &Settings,
        address: &Address,
        current: &Server,
    ) -> Named {
        let began = TokioInstant::now();
        loop {
            tokio::time::sleep(discovery_pause(began.elapsed())).await;
            if let Ok(named) = self.search(settings, address).await
                && named.choice.primary != *current
            {
                return named;
            }
        }
    }

    /// Queries the seeds once, and returns whether to disconnect from `current` even though it
    /// works.
    pub(crate) async fn is_overruled(
        &self,
        settings: &Settings,
        address: &Address,
        current: &Server,
    ) -> bool {
        let (verdict, seeds) = self.poll(settings, address, Purpose::Recheck).await;
        let mut state = self.state.lock();
        // After a redirect, `last` is not `current`: seeds that lag behind still name the server
        // that redirected.
        let is_overruled =
            state.last.as_ref().is_some_and(|last| verdict.overrules(last, state.is_established));

        match verdict {
            SearchState::Chosen(choice) if choice.primary == *current => {
                if choice.has_majority {
                    state.is_established = true;
                    state.last = Some(choice);
                }
                return false;
            }
            SearchState::Chosen(choice) if is_overruled => state.hint = Some(named(choice, &seeds)),
            _ if is_overruled => *state = State::default(),
            _ => {}
        }
        is_overruled
    }

    async fn search(&self, settings: &Settings, address: &Address) -> Result<Named, Failed> {
        match self.poll(settings, address, Purpose::Connect).await {
            (SearchState::Chosen(choice), seeds) => Ok(named(choice, &seeds)),
            (_, seeds) => Err(self.failure(&seeds, settings, address)),
        }
    }

    /// Queries the seeds until their replies decide the verdict, or the wait for the rest times
    /// out.
    async fn poll(
        &self,
        settings: &Settings,
        address: &Address,
        purpose: Purpose,
    ) -> (SearchState<Server>, Vec<Seed>) {
        let mut names = self.names.lock().await;
        self.remember_replicas(&mut names, settings);
        let timeout = settings.stall_timeout();
        let asker =
            Asker { address, options: &settings.connection, prefix: &settings.prefix, timeout };
        let asks_replicas = purpose == Purpose::Connect && self.state.lock().last.is_some();
        let asked = names.iter_mut().filter(|name| name.is_configured || asks_replicas);
        let mut poll = Poll::start(asker, asked);

        let mut deadline = None;
        let mut is_over = false;
        let mut verdict = loop {
            let has_votes =
                self.verdict(poll.seeds(), 0, purpose, settings) != SearchState::NoVotes;
            let skips_silent = has_votes && purpose == Purpose::Connect;
            let is_awaited = |seed: &&Seed| {
                seed.result.is_none()
                    && !(skips_silent && self.state.lock().is_silent(&seed.server))
            };
            let awaited = if is_over { 0 } else { poll.seeds().filter(is_awaited).count() };
            match self.verdict(poll.seeds(), awaited, purpose, settings) {
                SearchState::Pending => {}
                verdict => break verdict,
            }

            is_over = if has_votes {
                let deadline =
                    *deadline.get_or_insert_with(|| TokioInstant::now() + straggler_wait(timeout));
                tokio::time::timeout_at(deadline, poll.advance()).await != Ok(true)
            } else {
                !poll.advance().await
            };
        };

        let mut seeds = poll.finish();
        names.iter_mut().for_each(|name| name.remember(&seeds));
        self.state.lock().update_silent(&seeds, is_over);

        if verdict == SearchState::Tied {
            let _ = tokio::time::timeout(timeout, resolve_primaries(&mut seeds)).await;
            verdict = self.verdict(seeds.iter(), 0, purpose, settings);
        }
        (verdict, seeds)
    }

    fn verdict<'a>(
        &self,
        seeds: impl Iterator<Item = &'a Seed> + Clone,
        awaited: usize,
        purpose: Purpose,
        settings: &Settings,
    ) -> SearchState<Server> {
        let state = self.state.lock();
        let configured = seeds.clone().filter(|seed| seed.is_configured).count();
        let mut votes: Vec<_> = seeds.filter_map(|seed| state.vote(seed, settings)).collect();
        if purpose == Purpose::Recheck && !state.is_established {
            // Until a majority has named the client's primary, the client itself may be in the
            // wrong cluster.
            votes.iter_mut().for_each(|vote| vote.is_foreign = false);
        }
        decide(&votes, configured, awaited, state.last.as_ref())
    }

    /// Builds the error for a failed search, which lists each seed's reply.
    fn failure(&self, seeds: &[Seed], settings: &Settings, address: &Address) -> Failed {
        let state = self.state.lock();
        let describe = |seed: &Seed| match (&seed.result, state.vote(seed, settings)) {
            (Some(Err(failed)), _) => format!("{}: {}", seed.server, failed.reason),
            (None, _) => format!("{}: no reply", seed.server),
            (_, None) => format!(
                "{}: its name was not resolved; its last IP address replied, but is not trusted to \
                 name a new primary",
                seed.server
            ),
            (_, Some(vote)) if vote.is_foreign => {
                format!("{} is not in the cluster of the last primary", seed.server)
            }
            (_, Some(vote)) => {
                let remark = if vote.is_suspect(state.last.as_ref()) {
                    ", which is out of date"
                } else {
                    ""
                };
                format!(
                    "{} names {}{remark}",
                    seed.server,
                    address.redact(&vote.primary.to_string())
                )
            }
        };
        let reasons: Vec<_> = seeds.iter().map(describe).collect();
        let kind = if self.discovery.sentinel.is_some() { "Sentinel" } else { "cluster seed" };

        let failures: Vec<_> =
            seeds.iter().filter_map(|seed| seed.result.as_ref()?.as_ref().err()).collect();
        if seeds.iter().any(|seed| state.vote(seed, settings).is_some()) {
            return Failed::away(format!(
                "the {kind}s do not agree on a primary ({})",
                reasons.join("; ")
            ));
        }

        let is_refused = failures.iter().all(|failed| failed.failure == Failure::Refused);
        // A reply without a vote has come from a last address.
        let unresolved = seeds.iter().filter_map(Seed::reply).map(|_| NodeFault::Unresolved);
        let fault =
            match failures.iter().map(|failed| failed.reason.fault()).chain(unresolved).min() {
                Some(NodeFault::NobodyListens) => NodeFault::NoSeedListens,
                Some(fault) => fault,
                None => NodeFault::Other,
            };
        Failed {
            reason: ServerMessage::new(
                fault,
                format!("no {kind} named a primary ({})", reasons.join("; ")),
            ),
            failure: if is_refused { Failure::Refused } else { Failure::Away },
        }
    }

    /// In a cluster, adds the last known replicas as extra seeds, so that discovery still works if
    /// the only configured seed fails.
    fn remember_replicas(&self, names: &mut Vec<Name>, settings: &Settings) {
        if self.discovery.sentinel.is_some() {
            return;
        }
        let replicas = settings.node_table.group(settings.node).replicas;
        let replicas: Vec<_> = replicas
            .iter()
            .filter_map(|replica| Endpoint::announced(&replica.announced, ""))
            .collect();
        names.retain(|name| name.is_configured || replicas.contains(&name.endpoint));
        for replica in replicas {
            if names.iter().all(|name| name.endpoint != replica) {
                names.push(Name::new(replica, false));
            }
        }
    }
}

impl State {
    /// Turns a seed's reply into a vote. A remembered replica must prove that it belongs to the
    /// last primary's cluster. A configured seed is trusted unless its ID shows otherwise.
    fn vote(&self, seed: &Seed, settings: &Settings) -> Option<Vote<Server>> {
        let reply = seed.reply()?;
        let is_member =
            reply.id.filter(|_| !self.members.is_empty()).map(|id| self.members.contains(&id));
        let is_foreign = if seed.is_configured {
            is_member == Some(false)
        } else {
            let history = settings.node_table.server_info(settings.node).replication;
            is_member != Some(true) && !(history.is_some() && reply.histories.contains(&history))
        };
        let vote = Vote {
            primary: reply.primary.clone(),
            epoch: reply.epoch,
            is_configured: seed.is_configured,
            is_foreign,
        };
        if seed.is_configured && seed.server.required_run.is_some() {
            return vote
                .at_last_address(self.last.as_ref(), !settings.address.topology().is_cluster());
        }
        Some(vote)
    }

    fn is_silent(&self, server: &Server) -> bool {
        self.silent.iter().any(|silent| silent.own_endpoint() == server.own_endpoint())
    }

    /// Updates the list of unresponsive seeds. Seeds are added only if `has_waited`, that is, if
    /// the search gave them their full timeout.
    fn update_silent(&mut self, seeds: &[Seed], has_waited: bool) {
        let silent = seeds
            .iter()
            .filter(|seed| seed.result.is_none() && (has_waited || self.is_silent(&seed.server)));
        self.silent = silent.map(|seed| seed.server.clone()).collect();
    }
}

impl Seed {
    pub(crate) fn reply(&self) -> Option<&Reply> {
        self.result.as_ref()?.as_ref().ok()
    }
}

fn named(choice: Choice<Server>, seeds: &[Seed]) -> Named {
    let replies = seeds.iter().filter_map(|seed| Some((&seed.server, seed.reply()?)));
    let supporters: Vec<_> = replies.filter(|(_, reply)| reply.primary == choice.primary).collect();
    let seed = supporters.first().map_or(&choice.primary, |(seed, _)| seed).clone();
    // Skip the membership check if the primary is itself a seed. A hosted cluster's proxy might
    // fail it.
    let is_seed = supporters.iter().any(|(seed, _)| seed.shares_address(&choice.primary));
    let seed_ids =
        supporters.iter().filter(|_| !is_seed).filter_map(|(_, reply)| reply.id).collect();
    Named { server: choice.primary.clone(), choice, seed, seed_ids }
}

/// Resolves the host names of the announced primaries, so that two names for one server do not
/// count as a disagreement.
pub(crate) async fn resolve_primaries(seeds: &mut [Seed]) {
    let primaries =
        seeds.iter_mut().filter_map(|seed| Some(&mut seed.result.as_mut()?.as_mut().ok()?.primary));
    let lookups =
        primaries.filter(|primary| primary.addresses.is_empty()).map(|primary| async move {
            primary.addresses =
                Resolver::default().resolve(&primary.endpoint).boxed().await.unwrap_or_default();
        });
    join_all(lookups).await;
}

/// Returns the IDs of the cluster nodes that a server knows, or none if it refuses `CLUSTER NODES`.
/// Fails if none of `seed_ids` is among them: a cluster keeps announcing a dead node's address,
/// which may since have been assigned to another cluster.
pub(crate) async fn members(
    connection: &MultiplexedConnection,
    seed_ids: &[Id],
) -> Result<Vec<Id>, Aborted> {
    let list = match query(connection, command!("CLUSTER", "NODES")).await? {
        Ok(Value::BulkString(list)) => String::from_utf8_lossy(&list).into_owned(),
        Ok(Value::VerbatimString { text, .. }) => text,
        Err(error) if !is_withheld(&error) => return Err(error.into()),
        _ => String::new(),
    };
    // A huge cluster's list is truncated to less than one line, so use only complete lines.
    let lines = list.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let members: Vec<_> =
        lines.filter_map(|line| Some(Id::of(line.split_once(' ')?.0.as_bytes()))).collect();
    if members.is_empty() || seed_ids.is_empty() || seed_ids.iter().any(|id| members.contains(id)) {
        return Ok(members);
    }
    Err(Aborted::Unusable(Failed::away("this address now belongs to another cluster".into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_silent_from_a_full_timeout_until_its_next_result() {
        let server = Server::new(Endpoint::new("a", 1).unwrap());
        let mut state = State::default();
        for (has_result, has_waited, expected) in [
            (false, false, false),
            (true, true, false),
            (false, true, true),
            (false, false, true),
            (true, false, false),
        ] {
            let result = has_result.then(|| Err(Failed::away(String::new())));
            state.update_silent(
                &[Seed { server: server.clone(), is_configured: true, result }],
                has_waited,
            );
            assert_eq!(state.is_silent(&server), expected, "{has_result} {has_waited}");
        }
    }
}
