//! The delays that a real lock needs, and the conditions under which a call ran. Anything beyond these is counted.

use std::ops::Range;
use std::time::Duration;

use super::history::{Call, Failure, Fault, Form, History, MINIMUM_HOLD, SECOND, TTL, Target, Time, ms};
use super::score::Conditions;

/// The round trips for which a lock may stay free while a call waits for it.
pub const IDLE_ROUND_TRIPS: u32 = 12;

/// The round trips for a last attempt, its retries after a split vote and its undo.
pub const LAST_ATTEMPT_ROUND_TRIPS: u32 = 24;

/// A release that crosses a waiter's claim does not wake it, so it waits out its pause. That may happen to a call twice.
pub const PAUSE_AFTER_CLAIM: Duration = ms(250);
pub const PAUSES_AFTER_CLAIMS: u32 = 2;

/// What a waiter knows may be this old.
pub const POLL_INTERVAL: Duration = ms(1_050);

/// The round trips after which a released lock is free, and a call that has ended is gone from all nodes.
pub const RELEASE_ROUND_TRIPS: u32 = 3;

/// The round trips in which a call reaches its queue. Calls that start within them have no order.
pub const ENTRY_ROUND_TRIPS: u32 = 6;

/// How often each client may overtake one waiter. A client learns of a queue from its own release, after at most three
/// grants in a row.
pub const OVERTAKES_PER_CLIENT: usize = 3;

/// The longest pause of a queue after a fault.
pub const PAUSE_AFTER_FAULT: Duration = ms(2_500);

/// No key that was left behind explains a longer wait for a free lock.
pub const STUCK_AFTER: Duration = ms(30_000);

/// The time until a lock's first renewal, which restores its key on the nodes that lack it.
pub const FIRST_RENEWAL: Duration = ms(3_400);

/// How long a round waits for a quorum, and a connection for a reply.
pub const QUORUM_TIMEOUT: Duration = ms(2_000);

/// Timers are no finer than this, however near the nodes are.
const SHORTEST_ROUND_TRIP: Duration = ms(4);

/// A longer step in the round trip makes polls time out, so that their queue moves as after a fault.
pub const REPLY_TIMEOUT: Duration = ms(200);

/// The attempts that a client may always have in flight, and how many of them a job counts as.
const MIN_ATTEMPTS: usize = 64;
const ATTEMPTS_PER_JOB: usize = 6;

pub fn overlap(one: &Range<Time>, other: &Range<Time>) -> bool {
    one.start <= other.end && other.start <= one.end
}

impl History {
    /// The longest round trip in this time, or shortly before it.
    pub fn round_trip_in(&self, span: &Range<Time>) -> Duration {
        SHORTEST_ROUND_TRIP.max(self.round_trip + self.slowdown_in(span))
    }

    fn slowdown_in(&self, span: &Range<Time>) -> Duration {
        match &self.slow_spell {
            Some((spell, extra)) if overlap(span, &(spell.start..spell.end + 5 * SECOND)) => *extra,
            _ => Duration::ZERO,
        }
    }

    /// The worst conditions in this time. A fault counts until the keys that it may have left have expired.
    pub fn conditions_in(&self, span: &Range<Time>) -> Conditions {
        let recently = span.start.saturating_sub(TTL + SECOND)..span.end;
        let faults = || self.faults.iter().filter(|fault| overlap(&fault.during, &recently));
        if faults().any(|fault| self.is_majority(fault.nodes.len())) {
            Conditions::Outage
        } else if faults().next().is_some() {
            Conditions::Minority
        } else if self.kill.as_ref().is_some_and(|kill| recently.contains(&kill.at)) {
            Conditions::Kill
        } else if self.slowdown_in(span).is_zero() {
            Conditions::Calm
        } else {
            Conditions::Slow
        }
    }

    /// Whether a fault or a timeout may have moved or paused a queue in this time.
    pub fn is_disturbed(&self, span: &Range<Time>) -> bool {
        self.round_trip_in(span) > REPLY_TIMEOUT || self.conditions_in(span) > Conditions::Slow
    }

    /// The exception to the supported conditions: the call's client was quiet before a slow spell, and needs more than
    /// [`MIN_ATTEMPTS`] in flight during it.
    pub fn is_in_sudden_burst(&self, call: &Call) -> bool {
        let Some((spell, _)) = &self.slow_spell else { return false };
        let own = || self.calls.iter().filter(|other| other.client == call.client);
        // A client takes a second to learn its usual load.
        let before_spell = spell.start.saturating_sub(2 * SECOND)..spell.start.saturating_sub(SECOND);
        let usual: usize = own().filter(|it| before_spell.contains(&it.started)).map(Call::attempts).sum();
        // A call that waits may be in a queue after its first round trip.
        let round_trip = self.round_trip_in(&call.span());
        let in_flight = |it: &Call| it.started..if it.waits() { it.started + round_trip } else { it.ended };
        let needed_at =
            |at: Time| -> usize { own().filter(|it| in_flight(it).contains(&at)).map(Call::attempts).sum() };
        let mut starts = own().map(|it| it.started).filter(|at| (call.started..=call.ended).contains(at));
        overlap(spell, &call.span()) && usual <= MIN_ATTEMPTS && starts.any(|at| needed_at(at) > MIN_ATTEMPTS)
    }

    pub fn is_majority(&self, nodes: usize) -> bool {
        2 * nodes > self.nodes
    }

    pub fn faults_for(&self, client: usize) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |fault| fault.client.is_none_or(|only| only == client))
    }

    /// The times in which this client had no majority that could vote.
    pub fn outages(&self, client: usize) -> impl Iterator<Item = Range<Time>> {
        self.faults_for(client).filter(|fault| self.is_majority(fault.nodes.len())).map(Fault::without_vote)
    }

    pub fn has_outage(&self, client: usize, span: &Range<Time>) -> bool {
        self.outages(client).any(|outage| overlap(&outage, span))
    }

    pub fn loses_data_in(&self, span: &Range<Time>) -> bool {
        self.faults.iter().any(|it| it.failure == Failure::DataLoss && overlap(&it.during, span))
    }

    /// Whether the client had begun to close by this time.
    pub fn is_closed(&self, client: usize, at: Time) -> bool {
        self.closes.iter().any(|close| close.client == client && close.at <= at)
    }

    pub fn is_killed(&self, client: usize, at: Time) -> bool {
        self.kill.as_ref().is_some_and(|kill| kill.client == client && kill.at <= at)
    }
}

impl Call {
    fn attempts(&self) -> usize {
        match self.target {
            _ if self.form == Form::Job => ATTEMPTS_PER_JOB,
            // The gate and the key.
            Target::Write(_) => 2,
            _ => self.target.names().len(),
        }
    }

    /// When a granted call kept others out.
    pub fn occupation(&self) -> Option<Range<Time>> {
        let minimum = if self.form == Form::MinimumHold { MINIMUM_HOLD } else { Duration::ZERO };
        Some(self.ended..self.hold()?.dropped.max(self.ended + minimum))
    }

    /// When the call had a use for keys.
    pub fn life(&self) -> Range<Time> {
        self.started..self.occupation().map_or(self.ended, |occupation| occupation.end)
    }
}
