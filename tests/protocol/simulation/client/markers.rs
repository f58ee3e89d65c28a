//! Clients that come and go, and adopt, mark and re-mark nodes that lose their data.
//!
//! Invariant: no client counts a node's vote within one TTL of a loss. The faults are those that
//! `docs/safety.md` lists as detected.

use std::time::Duration;

use redquorum::protocol::lock::{Drift, Instant, NodeId, Quorum, Ttl};
use redquorum::protocol::nodes::judge::{Action, Peers, Rules};
use redquorum::protocol::nodes::restart::{
    Adoption, FirstUse, Id, Marker, MarkerSeen, Reading, RestartDelay, Run, marker_date,
};

use crate::simulation::engine::draw::Draw;
use crate::simulation::node_client::{Increment, NodeClient, Response};

const NODES: usize = 3;
const TTL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Bug {
    AdoptsBeforeAllAreProbed,
    IgnoresCanary,
    KeepsOutdatedMarker,
}

#[derive(Clone, Copy, Default)]
struct Node {
    run: u64,
    started: Instant,
    marker: Option<Marker>,
    has_canary: bool,
    /// A lock that the node has lost may be held until this time.
    unsafe_until: Instant,
}

struct Client {
    first_use: FirstUse,
    tasks: [NodeClient; NODES],
}

impl Client {
    fn new() -> Self {
        let rules = Rules::new(Some(RestartDelay::new(Ttl::unchecked(TTL), Drift::default())));
        Self {
            first_use: FirstUse::new(Quorum::of(NODES).unwrap()),
            tasks: [(); NODES].map(|()| NodeClient::new(rules)),
        }
    }
}

struct OtherNodes<'a> {
    first_use: &'a mut FirstUse,
    node: NodeId,
    can_wait: bool,
    bug: Option<Bug>,
}

impl Peers for OtherNodes<'_> {
    fn shares_server(&self) -> bool {
        false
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
    now: Instant,
    nodes: [Node; NODES],
    clients: [Client; 3],
    markers: u64,
}

impl World {
    /// Servers that have run for a day, and that no client has used.
    fn new(bug: Option<Bug>) -> Self {
        let now = Instant::default().after(Duration::from_secs(86_400));
        Self {
            bug,
            now,
            nodes: Default::default(),
            clients: [(); 3].map(|()| Client::new()),
            markers: 0,
        }
    }

    fn serve(&mut self, index: usize, action: Action) -> Response {
        let node = &mut self.nodes[index];
        let time = self.now.as_nanos() / 1_000;
        match action {
            Action::FollowUp(follow_up) => {
                node.has_canary |= follow_up.leaves_canary;
                return Response::FollowedUp { count: Increment::NotSent, ledger: None };
            }
            Action::WriteMarker { age }
                if node.marker.is_none() || self.bug != Some(Bug::KeepsOutdatedMarker) =>
            {
                self.markers += 1;
                let since = marker_date(time, age, node.marker.is_some());
                node.marker = Some(Marker { id: Id::of(&self.markers.to_le_bytes()), since });
            }
            _ => {}
        }

        let id = Some(Id::of(&node.run.to_le_bytes()));
        let uptime = Some(Duration::from_secs(self.now.since(node.started).as_secs()));
        let reading = Reading {
            time: Some(time),
            marker: node.marker.map_or(MarkerSeen::Absent, MarkerSeen::Found),
            run: Some(Run { id, uptime, durable: false }),
            replication: id,
            ..Reading::nothing(self.now, self.now)
        };
        Response::Observed(reading.into())
    }

    /// Connects to a node anew. Returns whether it votes; `None` if it votes but must not.
    fn probe(&mut self, client: usize, index: usize, can_wait: bool) -> Option<bool> {
        let (node, now, bug) = (NodeId::new(index), self.now, self.bug);
        self.clients[client].tasks[index].connect(now);
        loop {
            let Client { first_use, tasks } = &mut self.clients[client];
            let mut peers = OtherNodes { first_use, node, can_wait, bug };
            let Some(action) = tasks[index].poll(&mut peers, now) else { break };

            let response = self.serve(index, action);
            let Client { first_use, tasks } = &mut self.clients[client];
            if let Response::Observed(seen) = response {
                let has_canary = self.nodes[index].has_canary && bug != Some(Bug::IgnoresCanary);
                first_use.handle_probe(node, seen.reading.marker, has_canary);
            }
            tasks[index].handle_response(response, now);
        }

        let votes = self.clients[client].tasks[index].verdict(now).counts_grant(now);
        (!votes || self.nodes[index].unsafe_until <= now).then_some(votes)
    }

    /// Without a marker the node has had no vote, and so no lock to lose.
    fn flush(&mut self, index: usize) {
        if self.nodes[index].marker.take().is_some() {
            self.nodes[index].unsafe_until = self.now.after(TTL);
        }
    }

    fn step(&mut self, draw: &mut Draw) -> Option<()> {
        self.now = self.now.after(Duration::from_millis(draw.spread(1, 8_000)));
        let (client, index) = (draw.below(3) as usize, draw.below(NODES as u64) as usize);
        let all_marked = self.nodes.iter().all(|node| node.marker.is_some());
        match draw.below(30) {
            0..4 => self.clients[client] = Client::new(),
            4 => self.flush(index),
            5 => (0..NODES).for_each(|index| self.flush(index)),
            6 => {
                self.flush(index);
                let node = &mut self.nodes[index];
                (node.run, node.started, node.has_canary) = (node.run + 1, self.now, false);
            }
            // The scripts are flushed too, so only the other nodes' markers show the loss to a new
            // client.
            7 if all_marked => {
                self.flush(index);
                (self.nodes[index].has_canary, self.clients[client]) = (false, Client::new());
                for next in index..=index + NODES {
                    self.probe(client, next % NODES, true)?;
                }
            }
            // A server with a copy of the marker takes over. Only a client that knew the old one
            // notices.
            8 if all_marked => {
                self.probe(client, index, false)?;
                self.now = self.now.after(Duration::from_secs(1));
                let node = &mut self.nodes[index];
                (node.run, node.started, node.unsafe_until) =
                    (node.run + 1, Instant::default(), self.now.after(TTL));
                self.probe(client, index, false)?;
            }
            _ => _ = self.probe(client, index, draw.chance(700))?,
        }
        Some(())
    }
}

fn first_violation(bug: Option<Bug>) -> Option<u64> {
    (0..3_000).find(|seed| {
        let (mut world, mut draw) = (World::new(bug), Draw::new(*seed));
        (0..100).any(|_| world.step(&mut draw).is_none())
    })
}

#[test]
fn no_node_votes_within_a_ttl_of_data_loss_under_every_seed() {
    assert_eq!(first_violation(None), None);
}

#[test]
fn every_injected_marker_bug_is_caught() {
    for bug in [Bug::AdoptsBeforeAllAreProbed, Bug::IgnoresCanary, Bug::KeepsOutdatedMarker] {
        assert!(first_violation(Some(bug)).is_some(), "{bug:?}");
    }
}

#[test]
fn new_servers_vote_once_all_have_been_probed() {
    let mut world = World::new(None);
    assert_eq!(
        [0, 1, 2, 0, 1].map(|index| world.probe(0, index, true)),
        [false, false, true, true, true].map(Some)
    );
}
