//! What a node reports on a new connection. The library's `Memory` decides from that when the
//! node's grants count.

use std::time::Duration;

use redquorum::protocol::lock::message::ConnectionId;
use redquorum::protocol::lock::{Drift, Instant, Ttl};
use redquorum::protocol::nodes::restart::{
    Eligibility, Id, Marker, MarkerSeen, Memory, Reading, RestartDelay, Role, Run,
};

use super::scope::Scope;
use crate::simulation::injection::bugs::Bug;

/// A node's current run, and whether it has lost its data.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Present {
    /// The number of earlier runs.
    pub runs: u8,
    /// The step in which this run began, if it is not the first.
    pub began: Option<u8>,
    /// The step in which the node last lost its data.
    pub forgot: Option<u8>,
}

impl Present {
    /// The state after a restart in this step, with its data if it `remembers`.
    pub fn restarted(self, step: u8, remembers: bool) -> Self {
        let forgot = if remembers { self.forgot } else { Some(step) };
        Self { runs: self.runs + 1, began: Some(step), forgot }
    }
}

/// A client's evidence of data loss on one node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LossEvidence {
    memory: Memory,
    /// The node's state at the last probe.
    seen: Present,
}

impl LossEvidence {
    /// The state after one probe before the search begins; `None` if the scope restarts no node.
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

    /// Probes the node on this new connection, which increments its probe counter. The node fsyncs
    /// every write. If it lost its marker, another client is assumed to have set a new one
    /// immediately.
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

    /// The node's vote eligibility.
    pub fn eligibility(&self, scope: &Scope) -> Eligibility {
        match scope.broken {
            Some(Bug::MemoryLossUnguarded | Bug::CountersLost | Bug::ReaderCountsRestartedNode) => {
                Eligibility::COUNTS
            }
            _ => self.memory.eligibility(),
        }
    }
}
