//! What a node tells of itself on a new connection, and what its client makes of that: the shipped `Memory` decides
//! from when on the node's grants count.

use std::time::Duration;

use redquorum::protocol::message::ConnectionId;
use redquorum::protocol::restart::{
    Eligibility, Id, Marker, MarkerSeen, Memory, Reading, RestartDelay, Role, Run,
};
use redquorum::protocol::time::Instant;
use redquorum::protocol::validity::{Drift, Ttl};

use super::scope::Scope;
use crate::simulation::bugs::Bug;

/// A node's present run, and what it remembers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Present {
    /// How many runs there were before.
    pub runs: u8,
    /// The step in which this one began, if it is not the first.
    pub began: Option<u8>,
    /// The step in which the node lost its memory.
    pub forgot: Option<u8>,
}

impl Present {
    /// After a restart in this step.
    pub fn restarted(self, step: u8, remembers: bool) -> Self {
        let forgot = if remembers { self.forgot } else { Some(step) };
        Self { runs: self.runs + 1, began: Some(step), forgot }
    }
}

/// What a client knows of a node's memory.
#[derive(Clone, Copy, Debug)]
pub struct Known {
    memory: Memory,
    /// What the node was at the last look.
    seen: Present,
}

impl Known {
    /// From before the search, if any node is restarted in it.
    pub fn new(scope: &Scope) -> Option<Self> {
        let longest = match scope.broken {
            Some(Bug::RestartDelayTooShort) => Ttl::unchecked(Duration::from_millis(1)),
            _ => scope.ttl(),
        };
        let memory = Memory::new(Some(RestartDelay::new(longest, Drift::default())));
        let mut known = Self { memory, seen: Present::default() };
        known.probe(scope, Present::default(), ConnectionId(1), 0);
        (scope.restarts + scope.wipes > 0).then_some(known)
    }

    /// The client looks at the node on this new connection. Each look raises a count there. The node writes to disk
    /// before it answers. If its marker was gone, another client has set a new one at once.
    pub fn probe(&mut self, scope: &Scope, node: Present, connection: ConnectionId, step: u8) {
        let (origin, now) = (Instant::default(), scope.moment(step));
        let moment = |step: Option<u8>| step.map_or(origin, |step| scope.moment(step));
        let micros = |moment: Instant| moment.as_nanos() / 1_000;
        let remembers = self.seen.forgot == node.forgot;
        let marker = Marker {
            id: Id::of(&[node.forgot.map_or(0, |step| step + 1)]),
            since: micros(moment(node.forgot)),
        };
        let run = Run {
            id: Some(Id::of(&[node.runs])),
            uptime: Some(now.since(moment(node.began))),
            durable: true,
        };
        self.memory.handle_reading(&Reading {
            time: Some(micros(now)),
            role: Some(Role::Primary),
            marker: MarkerSeen::Found(marker),
            run: Some(run),
            probe_count: Some(if remembers { connection.0 - 1 } else { 0 }),
            ..Reading::nothing(now, now)
        });
        self.memory.handle_count(connection.0, now);
        self.seen = node;
    }

    /// What the node's grants are worth.
    pub fn eligibility(&self, scope: &Scope) -> Eligibility {
        match scope.broken {
            Some(Bug::MemoryLossUnguarded | Bug::CountersLost) => Eligibility::COUNTS,
            _ => self.memory.eligibility(),
        }
    }
}
