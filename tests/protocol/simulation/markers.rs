//! Clients that come and go, and adopt, mark and re-mark three nodes that lose their data.
//!
//! No client may count a node's vote within one TTL of a loss, nor one server twice. In the end,
//! every server must vote. The faults are those that `docs/safety.md` lists as detected.

use std::time::Duration;

use redquorum::protocol::lock::{Drift, Instant, NodeId, Quorum, Ttl};
use redquorum::protocol::nodes::judge::{Action, Peers, Rules};
use redquorum::protocol::nodes::restart::{
    Adoption, Double, FirstUse, Id, Identity, Marker, MarkerSeen, Reading, RestartDelay, Run,
    double, marker_date,
};

use crate::simulation::engine::draw::Draw;
use crate::simulation::engine::runner::env_number;
use crate::simulation::node_client::{Increment, NodeClient, Response};

const NODES: usize = 3;
const TTL: Duration = Duration::from_secs(10);
/// How long a client may rely on a probe that has found an unused server.
const FIRST_USE: Duration = Duration::from_secs(10);
const SEEDS: u64 = 3_000;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Bug {
    AdoptsBeforeAllAreProbed,
    IgnoresCanary,
    KeepsOutdatedMarker,
    TrustsUptimeOfProxy,
    CountsBothAddresses,
    KeepsCopiedMarker,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Violation {
    EarlyVote,
    TwoVotes,
    NoVote,
}

const BUGS: [(Bug, Violation); 6] = [
    (Bug::AdoptsBeforeAllAreProbed, Violation::EarlyVote),
    (Bug::IgnoresCanary, Violation::EarlyVote),
    (Bug::KeepsOutdatedMarker, Violation::EarlyVote),
    (Bug::TrustsUptimeOfProxy, Violation::EarlyVote),
    (Bug::CountsBothAddresses, Violation::TwoVotes),
    (Bug::KeepsCopiedMarker, Violation::NoVote),
];

#[derive(Clone, Copy, PartialEq, Debug)]
enum Setup {
    Plain,
    /// A proxy answers `INFO`, without a replication ID, and outlasts its server's restarts.
    Proxied,
    /// The last address leads to the first server.
    Aliased,
}

#[derive(Clone, Copy, Default)]
struct Server {
    run: u64,
    started: Instant,
    /// The run of the primary whose replica it was.
    former: Option<u64>,
    marker: Option<Marker>,
    has_canary: bool,
    /// A lock that the server has lost may be held until this time.
    unsafe_until: Instant,
}

struct Client {
    first_use: FirstUse,
    /// When it first found a server without any sign of use.
    found_unused: Option<Instant>,
    tasks: [NodeClient; NODES],
    identities: [Identity; NODES],
}

impl Client {
    fn new() -> Self {
        let rules = Rules::new(Some(RestartDelay::new(Ttl::unchecked(TTL), Drift::default())));
        Self {
            first_use: FirstUse::new(Quorum::of(NODES).unwrap()),
            found_unused: None,
            tasks: [(); NODES].map(|()| NodeClient::new(rules)),
            identities: Default::default(),
        }
    }

    fn shares_server(&self, index: usize) -> bool {
        let other = |node| double(&self.identities, node).map(Double::other);
        other(index).is_some() || (0..NODES).any(|node| other(node) == Some(index))
    }
}

struct OtherNodes<'a> {
    first_use: &'a mut FirstUse,
    node: NodeId,
    shares_server: bool,
    can_wait: bool,
    bug: Option<Bug>,
}

impl Peers for OtherNodes<'_> {
    fn shares_server(&self) -> bool {
        self.shares_server
    }

    fn adoption(&mut self, now: Instant) -> Adoption {
        match self.first_use.decide(self.node, self.can_wait, now) {
            Adoption::Undecided if self.bug == Some(Bug::AdoptsBeforeAllAreProbed) => {
                Adoption::Adopt
            }
            adoption => adoption,
        }
    }
}

struct World {
    bug: Option<Bug>,
    setup: Setup,
    now: Instant,
    servers: [Server; NODES],
    clients: [Client; 3],
    numbers: u64,
}

fn id(number: u64) -> Id {
    Id::of(&number.to_le_bytes())
}

impl World {
    /// Servers that have run for a day, and that no client has used.
    fn new(setup: Setup, bug: Option<Bug>) -> Self {
        Self {
            bug,
            setup,
            now: Instant::default().after(Duration::from_secs(86_400)),
            servers: std::array::from_fn(|run| Server { run: run as u64, ..Server::default() }),
            clients: [(); 3].map(|()| Client::new()),
            numbers: NODES as u64,
        }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn new_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn server_of(&self, node: usize) -> usize {
        if self.setup == Setup::Aliased { node % (NODES - 1) } else { node }
    }

    fn serve(&mut self, server: usize, action: Action) -> Response {
        let time = self.now.as_nanos() / 1_000;
        let has_marker = self.servers[server].marker.is_some();
        match action {
            Action::FollowUp(follow_up) => {
                self.servers[server].has_canary |= follow_up.leaves_canary;
                return Response::FollowedUp { count: Increment::NotSent, ledger: None };
            }
            Action::WriteMarker { age } if !(has_marker && self.has(Bug::KeepsOutdatedMarker)) => {
                let since = marker_date(time, age, has_marker);
                self.servers[server].marker = Some(Marker { id: id(self.new_number()), since });
            }
            _ => {}
        }

        let Server { run, started, former, marker, has_canary, .. } = self.servers[server];
        let uptime = Some(Duration::from_secs(self.now.since(started).as_secs()));
        let is_proxy = self.setup == Setup::Proxied && !self.has(Bug::TrustsUptimeOfProxy);
        let reading = Reading {
            time: Some(time),
            marker: marker.map_or(MarkerSeen::Absent, MarkerSeen::Found),
            run: Some(Run { id: Some(id(run)), uptime, durable: false }),
            replication: (!is_proxy).then(|| id(run)),
            former: former.map(id),
            has_served: Some(has_canary),
            ..Reading::nothing(self.now, self.now)
        };
        Response::Observed(reading.into())
    }

    /// Carries out the judge's actions that are due.
    fn drive_judge(&mut self, client: usize, index: usize, can_wait: bool) {
        let (node, server, now, bug) =
            (NodeId::new(index), self.server_of(index), self.now, self.bug);
        loop {
            let shares_server = self.clients[client].shares_server(index);
            let Client { first_use, tasks, .. } = &mut self.clients[client];
            let mut peers = OtherNodes { first_use, node, shares_server, can_wait, bug };
            let Some(action) = tasks[index].poll(&mut peers, now) else { return };

            if matches!(action, Action::WriteMarker { age } if !age.is_zero()) {
                self.excuse_loss_during_start(client, server);
            }
            let response = self.serve(server, action);
            let has_canary = self.servers[server].has_canary && !self.has(Bug::IgnoresCanary);
            let Client { first_use, found_unused, tasks, identities } = &mut self.clients[client];
            if let Response::Observed(seen) = response {
                let Reading { marker, run, replication, former, .. } = seen.reading;
                first_use.handle_probe(node, marker, has_canary);
                if marker == MarkerSeen::Absent && !has_canary {
                    found_unused.get_or_insert(now);
                }
                let (run, marker) = (run.and_then(|run| run.id), marker.found().map(|it| it.id));
                identities[index] =
                    Identity { run, marker, replication, former, ..Identity::default() };
            }
            tasks[index].handle_response(response, now);
        }
    }

    /// Another client can use a server, and the server can lose every sign of that, between a
    /// starting client's probes. The manual lists that as undetected.
    fn excuse_loss_during_start(&mut self, client: usize, server: usize) {
        let Some(found_unused) = self.clients[client].found_unused else { return };
        let server = &mut self.servers[server];
        let is_later_loss = server.unsafe_until > found_unused.after(TTL);
        if is_later_loss && !server.has_canary && self.now.since(found_unused) < FIRST_USE {
            server.unsafe_until = Instant::default();
        }
    }

    /// Connects to a node anew. Returns whether it votes.
    fn probe(&mut self, client: usize, index: usize, can_wait: bool) -> Result<bool, Violation> {
        let server = self.server_of(index);
        self.clients[client].tasks[index].connect(self.now);
        self.drive_judge(client, index, can_wait);

        let is_copy =
            matches!(double(&self.clients[client].identities, index), Some(Double::CopyOf(_)));
        if is_copy && !self.has(Bug::KeepsCopiedMarker) {
            self.servers[server].marker = None;
            self.clients[client].tasks[index].judge.handle_deleted_marker(self.now);
            self.clients[client].tasks[index].tick();
            self.drive_judge(client, index, can_wait);
        }

        let votes = self.votes(client, index);
        if votes && self.now < self.servers[server].unsafe_until {
            return Err(Violation::EarlyVote);
        }
        Ok(votes)
    }

    fn votes(&self, client: usize, index: usize) -> bool {
        let Client { tasks, identities, .. } = &self.clients[client];
        let is_double = double(identities, index).is_some() && !self.has(Bug::CountsBothAddresses);
        !is_double && tasks[index].verdict(self.now).counts_grant(self.now)
    }

    /// Connects to all nodes anew. Returns the number of votes.
    fn probe_all(&mut self, client: usize) -> Result<usize, Violation> {
        for index in 0..NODES {
            self.probe(client, index, false)?;
        }
        let votes = [0, 1, 2].map(|index| self.votes(client, index));
        if self.setup == Setup::Aliased && votes[0] && votes[2] {
            return Err(Violation::TwoVotes);
        }
        Ok(votes.into_iter().filter(|votes| *votes).count())
    }

    /// Without a marker the server has had no vote, and so no lock to lose.
    fn flush(&mut self, server: usize) {
        if self.servers[server].marker.take().is_some() {
            self.servers[server].unsafe_until = self.now.after(TTL);
        }
    }

    fn restart(&mut self, server: usize) {
        self.flush(server);
        self.servers[server].has_canary = false;
        if self.setup != Setup::Proxied {
            let (run, started) = (self.new_number(), self.now);
            self.servers[server] = Server { run, started, former: None, ..self.servers[server] };
        }
    }

    /// The scripts are flushed too, so only the other nodes' markers show the loss to a new client.
    fn flush_scripts_too(&mut self, client: usize, index: usize) -> Result<(), Violation> {
        let server = self.server_of(index);
        self.flush(server);
        self.servers[server].has_canary = false;
        self.clients[client] = Client::new();
        (index..=index + NODES)
            .try_for_each(|next| self.probe(client, next % NODES, true).map(drop))
    }

    /// A server with a copy of the marker takes over. Only a client that knew the old one notices.
    /// It replaces that marker, unless it takes the loss for the effect of a duplicate.
    fn replace(&mut self, client: usize, index: usize) -> Result<(), Violation> {
        self.probe_all(client)?;
        if self.clients[client].shares_server(index) {
            return Ok(());
        }

        self.now = self.now.after(Duration::from_secs(1));
        let (run, unsafe_until) = (self.new_number(), self.now.after(TTL));
        let started = Instant::default();
        self.servers[index] =
            Server { run, started, unsafe_until, former: None, ..self.servers[index] };
        self.probe(client, index, false).map(drop)
    }

    /// A promoted replica of the first server takes the place of the second.
    fn promote_copy(&mut self) {
        let (run, primary) = (self.new_number(), self.servers[0]);
        let (former, unsafe_until) = (Some(primary.run), self.now.after(TTL));
        self.servers[1] = Server { run, former, has_canary: false, unsafe_until, ..primary };
    }

    fn step(&mut self, draw: &mut Draw) -> Result<(), Violation> {
        self.now = self.now.after(Duration::from_millis(draw.spread(1, 8_000)));
        let (client, index) = (draw.below(3) as usize, draw.below(NODES as u64) as usize);
        let server = self.server_of(index);
        let are_marked = (0..NODES).all(|node| self.servers[self.server_of(node)].marker.is_some());
        let is_plain = are_marked && self.setup == Setup::Plain;
        match draw.below(36) {
            0..4 => self.clients[client] = Client::new(),
            4 => self.flush(server),
            5 => (0..NODES).for_each(|server| self.flush(server)),
            6 => self.restart(server),
            7 => (0..NODES).for_each(|server| self.restart(server)),
            8 if are_marked => self.flush_scripts_too(client, index)?,
            9 if is_plain => self.replace(client, index)?,
            10 if is_plain => self.promote_copy(),
            11 | 12 => _ = self.probe_all(client)?,
            _ => _ = self.probe(client, index, draw.chance(700))?,
        }
        Ok(())
    }

    /// A copied marker is found, replaced and waited for in one round each.
    fn demand_votes(&mut self) -> Result<(), Violation> {
        for _ in 0..3 {
            self.probe_all(0)?;
            self.now = self.now.after(2 * TTL);
        }
        let servers = if self.setup == Setup::Aliased { NODES - 1 } else { NODES };
        if self.probe_all(0)? == servers { Ok(()) } else { Err(Violation::NoVote) }
    }
}

fn run(seed: u64, bug: Option<Bug>) -> Result<(), Violation> {
    let mut draw = Draw::new(seed);
    let setup = draw.pick(&[Setup::Plain, Setup::Plain, Setup::Proxied, Setup::Aliased]);
    let mut world = World::new(setup, bug);
    (0..100).try_for_each(|_| world.step(&mut draw))?;
    world.demand_votes()
}

#[test]
fn each_server_votes_once_and_not_soon_after_a_loss_under_every_seed() {
    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    for seed in first..first + SEEDS {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn every_injected_marker_bug_is_caught() {
    for (bug, violation) in BUGS {
        assert!((0..SEEDS).any(|seed| run(seed, Some(bug)) == Err(violation)), "{bug:?}");
    }
}

#[test]
fn a_server_that_is_reached_long_after_the_others_is_not_taken_for_unused() {
    let mut world = World::new(Setup::Plain, None);
    assert_eq!([0, 2].map(|index| world.probe(0, index, true)), [Ok(false); 2]);

    world.now = world.now.after(FIRST_USE);
    world.probe_all(1).unwrap();
    world.flush(1);
    world.servers[1].has_canary = false;

    assert_eq!(world.probe(0, 1, true), Ok(false));
}

#[test]
fn new_servers_vote_once_all_have_been_probed() {
    let mut world = World::new(Setup::Plain, None);
    assert_eq!(
        [0, 1, 2, 0, 1].map(|index| world.probe(0, index, true)),
        [false, false, true, true, true].map(Ok)
    );
}
