//! How long a new client waits for its first connections, and whether it can then start.
//!
//! The driver takes a [`Snapshot`] of the nodes, calls [`Startup::next`], and sleeps until a node's
//! state changes or the returned time comes. This module knows neither addresses nor the wording of
//! errors.

use std::time::Duration;

use crate::protocol::lock::{Instant, NodeSet, Quorum};

/// Once a quorum is connected, `build` waits for the other nodes, so that the client starts with
/// all healthy ones. They get this long from the start, for a busy machine.
const TIME_FOR_ALL: Duration = Duration::from_millis(100);

/// They also get at least this long after the quorum. It is all that a hung node costs a client far
/// from its nodes.
const GRACE_FOR_THE_REST: Duration = Duration::from_millis(50);

/// How much longer a node gets that has already replied, to show which lists of nodes are in use.
/// It may be the only one that this client shares with a conflicting list.
const GRACE_FOR_LISTS: Duration = Duration::from_secs(1);

/// How long the last nodes get if the list looks wrong. Without them, the error could not name the
/// right address.
const GRACE_FOR_ADVICE: Duration = Duration::from_secs(2);

/// The nodes of a client at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot {
    pub quorum: Quorum,
    /// The connected nodes, without those that the client has refused as unsafe.
    pub up: NodeSet,
    /// The nodes whose first connection attempt is under way.
    pub connecting: NodeSet,
    /// Those of them that have replied, but not yet with the lists of nodes that are in use.
    pub unread: NodeSet,
    /// The nodes that have refused a login which cannot change.
    pub refused: NodeSet,
    /// The nodes whose address cannot work as written, or whose set-up is unsafe.
    pub misconfigured: NodeSet,
    /// The replicas that share their data with another listed node.
    pub replicas: NodeSet,
    /// The addresses that lead to the same server as another, and do not count.
    pub doubles: NodeSet,
    /// The nodes that may vote if they are up.
    pub eligible: NodeSet,
}

impl Snapshot {
    /// Whether too few connected nodes may vote, as after a restart, and those that are still
    /// connecting could complete a quorum.
    pub fn needs_connecting_node(&self) -> bool {
        let voters = self.up & self.eligible;
        !self.is_quorum(voters) && self.is_quorum(voters | self.connecting)
    }

    /// Whether the attempts under way could bring a majority of the addresses up. Doubles count
    /// here: a handshake shows one early, but the error names it only once it is up.
    fn depends_on_first_attempts(&self) -> bool {
        !self.connecting.is_empty() && self.quorum.is_reached_by(self.up | self.connecting)
    }

    fn is_quorum(&self, nodes: NodeSet) -> bool {
        self.quorum.is_reached_by(nodes - self.doubles)
    }

    /// Whether some nodes are unfit, and the others leave no quorum apart from those in `doubtful`.
    fn is_unfit_without(&self, doubtful: NodeSet) -> bool {
        let unfit = self.replicas | self.misconfigured;
        !unfit.is_empty() && !self.quorum.is_reached_without(unfit | doubtful)
    }

    /// Whether waiting cannot bring a quorum that is not there yet.
    fn is_hopeless(&self) -> bool {
        let is_rejected =
            !self.refused.is_empty() && !self.is_quorum(self.quorum.all() - self.refused);
        is_rejected
            || !self.quorum.is_reached_without(self.misconfigured)
            || self.up == self.quorum.all()
    }
}

/// How long a start-up waits, counted from its beginning.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// For a quorum of connections.
    pub quorum: Duration,
    /// The same while first attempts could still make a quorum. It is no shorter than `quorum`.
    pub first_attempts: Duration,
    /// For a connecting node whose vote is needed.
    pub votes: Duration,
}

/// What the driver does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    WaitUntil(Instant),
    Ready,
    /// The list cannot work, because of its replicas and misconfigured nodes.
    Unfit,
    /// No quorum has connected within this time.
    NoQuorum(Duration),
}

/// What the client waits for, and until when. The phases follow each other in this order.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Quorum,
    /// All first attempts, briefly. Without a quorum, those that time out at this moment still give
    /// their reasons.
    Rest(Instant),
    /// The nodes that have replied, until their lists are read.
    Lists(Instant),
    /// A node without which no lock could be granted.
    Votes,
    /// The nodes that could make the list unfit, or add to the advice for it.
    Advice(Instant),
}

/// The start-up of one client, or of its next node list.
#[derive(Debug)]
pub struct Startup {
    began: Instant,
    limits: Limits,
    phase: Phase,
    /// Whether the first phase found a quorum. The client then starts even if a node fails during
    /// the later ones.
    had_quorum: bool,
    /// The length of the first phase, in whole seconds.
    waited: Duration,
}

impl Startup {
    pub fn new(began: Instant, limits: Limits) -> Self {
        Self { began, limits, phase: Phase::Quorum, had_quorum: false, waited: Duration::ZERO }
    }

    /// Passes the phases that have nothing to wait for, and returns the next wait or the result.
    pub fn next(&mut self, nodes: &Snapshot, now: Instant) -> Step {
        if let Some(until) = self.deadline(nodes).filter(|until| now < *until) {
            return Step::WaitUntil(until);
        }
        self.phase = match self.phase {
            Phase::Quorum => {
                self.had_quorum = nodes.is_quorum(nodes.up);
                self.waited = Duration::from_secs(now.since(self.began).as_secs());
                Phase::Rest(now.after(GRACE_FOR_THE_REST).max(self.began.after(TIME_FOR_ALL)))
            }
            Phase::Rest(_) => Phase::Lists(now.after(GRACE_FOR_LISTS)),
            Phase::Lists(_) => Phase::Votes,
            Phase::Votes => Phase::Advice(now.after(GRACE_FOR_ADVICE)),
            Phase::Advice(_) => return self.result(nodes),
        };
        self.next(nodes, now)
    }

    /// The end of the present phase. `None` if it has nothing to wait for.
    fn deadline(&self, nodes: &Snapshot) -> Option<Instant> {
        let after = |limit| Some(self.began.after(limit));
        match self.phase {
            Phase::Quorum if nodes.is_quorum(nodes.up) || nodes.is_hopeless() => None,
            Phase::Quorum if nodes.depends_on_first_attempts() => after(self.limits.first_attempts),
            Phase::Quorum => after(self.limits.quorum),
            _ if nodes.connecting.is_empty() => None,
            Phase::Rest(until) => Some(until),
            Phase::Lists(until) if self.had_quorum && !nodes.unread.is_empty() => Some(until),
            Phase::Votes if self.had_quorum && nodes.needs_connecting_node() => {
                after(self.limits.votes)
            }
            Phase::Advice(until) if nodes.is_unfit_without(nodes.connecting) => Some(until),
            Phase::Lists(_) | Phase::Votes | Phase::Advice(_) => None,
        }
    }

    fn result(&self, nodes: &Snapshot) -> Step {
        if nodes.is_unfit_without(NodeSet::EMPTY) {
            return Step::Unfit;
        }
        // A later phase may have completed the quorum.
        let has_quorum = self.had_quorum || nodes.is_quorum(nodes.up);
        let within = self.waited.min(self.limits.first_attempts).max(self.limits.quorum);
        if has_quorum { Step::Ready } else { Step::NoQuorum(within) }
    }
}

#[cfg(test)]
mod tests;
