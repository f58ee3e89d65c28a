//! A request's dealings with its client's [`Admission`](crate::protocol::admission::Admission).
//!
//! A request needs a turn to start, and again after each backoff. One that holds some of its keys needs none, so that it
//! never makes others wait for a key while it waits for a turn itself.

use super::{Host, Part, Phase, Request};
use crate::protocol::admission::{Demand, Ticket, Turn, Use};
use crate::protocol::lease::{Event, Failure};
use crate::protocol::message::{NotSent, Reply};
use crate::protocol::quorum::NodeId;
use crate::protocol::round::Round;
use crate::protocol::time::Instant;
use crate::protocol::wait_strategy::{End, Failed};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum TurnState {
    None,
    /// The request is in the backlog, at most until this time.
    Waiting {
        ticket: Ticket,
        until: Instant,
    },
    Held {
        turn: Turn,
        used: Use,
    },
}

impl Request {
    /// The request's ticket, while it waits for a turn.
    pub fn ticket(&self) -> Option<Ticket> {
        if let TurnState::Waiting { ticket, .. } = self.turn { Some(ticket) } else { None }
    }

    /// Call this when the client's admission names the request's [ticket](Request::ticket).
    pub fn handle_turn(&mut self, host: &mut impl Host) {
        let Some(ticket) = self.ticket() else { return };
        if let Some(turn) = host.admission(|admission| admission.take(ticket)) {
            self.hold_turn(turn);
            self.handle_due_parts(host);
        }
    }

    /// Takes a turn, or enters the backlog. Returns whether the request has a turn.
    pub(super) fn ask_for_turn(&mut self, host: &mut impl Host) -> bool {
        let now = host.now();
        let demand = Demand {
            key: self.spec.target.role(0).queue().quick_hash(),
            attempts: self.spec.target.leases() as u32,
            follows_outage: self.follows_outage(),
        };
        match host.admission(|admission| admission.enter(demand, now)) {
            Ok(turn) => self.hold_turn(turn),
            Err(ticket) => {
                // A single attempt has no wait of its own, and may take as long as it would wait for the nodes.
                let is_single = self.deadline() <= self.started;
                let until =
                    if is_single { now.after(self.spec.params.timeouts.longest()) } else { self.wait_end() };
                self.turn = TurnState::Waiting { ticket, until };
            }
        }
        self.ticket().is_none()
    }

    fn hold_turn(&mut self, turn: Turn) {
        self.turn =
            TurnState::Held { turn, used: if self.follows_outage() { Use::Recovered } else { Use::Other } };
    }

    fn follows_outage(&self) -> bool {
        self.head().is_some_and(|head| head.follows_outage())
    }

    /// Ends a wait in the backlog whose time is up. During an outage or a restart delay, the request makes its last
    /// attempt without a turn, so that its error names the real cause. Returns whether it goes on.
    pub(super) fn stop_waiting_for_turn(&mut self, ticket: Ticket, host: &mut impl Host) -> bool {
        if let Some(turn) = host.admission(|admission| admission.take(ticket)) {
            self.hold_turn(turn);
            return true;
        }
        self.give_up_turn(host);
        let quorum = self.spec.params.quorum;
        let now = host.now();
        let usable = quorum.all().filter(|node| host.is_usable(*node));
        let may_vote = |node: &NodeId| host.eligibility(*node).is_some_and(|it| it.remaining(now).is_none());
        if self.follows_outage() || !quorum.is_reached_by(usable.filter(may_vote).collect()) {
            return true;
        }
        let mut round = Round::new(quorum, now);
        for node in quorum.all() {
            round.record(node, Reply::NotSent(NotSent::Backlog), now);
        }
        let last = Box::new(Failed { failure: Failure::Unavailable, round, at: now });
        self.fail(0, End { last, waited: None, holder: None }, host);
        false
    }

    /// Notes how the attempt of lease `index` ended.
    pub(super) fn note_use(&mut self, index: usize, event: Event, host: &impl Host) {
        let (TurnState::Held { used, .. }, Some(lease)) = (&mut self.turn, host.lease(index)) else { return };
        *used = match event {
            Event::Held(_) | Event::Failed(Failure::Contended) => {
                Use::Answered(host.now().since(lease.round().started()))
            }
            Event::Failed(Failure::Exhausted { .. }) => Use::Wasted,
            Event::Failed(_) if !lease.round().timed_out().is_empty() => Use::Wasted,
            _ => Use::Other,
        };
    }

    /// Returns the turn unless an attempt is in flight.
    pub(super) fn return_unneeded_turn(&mut self, host: &mut impl Host) {
        let TurnState::Held { turn, mut used } = self.turn else { return };
        if self.phase == Phase::Acquiring && self.parts.iter().any(Part::is_using_turn) {
            return;
        }
        if used == Use::Recovered && self.waiter().is_none() {
            used = Use::Other;
        }
        let now = host.now();
        self.turn = TurnState::None;
        host.admission(|admission| admission.finish(turn, used, now));
    }

    /// Leaves the backlog, or returns the turn of an attempt that is abandoned.
    pub(super) fn give_up_turn(&mut self, host: &mut impl Host) {
        match std::mem::replace(&mut self.turn, TurnState::None) {
            TurnState::None => {}
            TurnState::Waiting { ticket, .. } => {
                let now = host.now();
                host.admission(|admission| admission.leave(ticket, now));
            }
            TurnState::Held { turn, .. } => {
                let now = host.now();
                host.admission(|admission| admission.finish(turn, Use::Wasted, now));
            }
        }
    }
}

impl Part {
    fn is_using_turn(&self) -> bool {
        matches!(self, Self::Trying(contender) | Self::Waiting(contender) if contender.is_using_turn())
    }
}
