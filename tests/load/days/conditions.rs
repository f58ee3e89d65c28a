//! The conditions under which a call ran.

use std::ops::Range;
use std::time::Duration;

use super::history::{Call, Failure, Fault, Form, History, MINIMUM_HOLD, SECOND, TTL, Time, ms};
use super::score::Conditions;

/// Timers are no finer than this, however near the nodes are.
const SHORTEST_ROUND_TRIP: Duration = ms(4);

/// A longer step in the round trip makes polls time out, so that their queue moves as after a
/// fault.
pub const REPLY_TIMEOUT: Duration = ms(200);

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

    /// The worst conditions in this time. A fault counts until the keys that it may have left have
    /// expired.
    pub fn conditions_in(&self, span: &Range<Time>) -> Conditions {
        let recently = span.start.saturating_sub(TTL + SECOND)..span.end;
        let faults = || self.faults.iter().filter(|fault| overlap(&fault.during, &recently));
        if faults().any(|fault| self.cuts_a_client_off(fault)) {
            Conditions::CutOff
        } else if faults().any(|fault| self.is_majority(fault.nodes.len())) {
            Conditions::Outage
        } else if faults().any(|fault| matches!(fault.failure, Failure::Stalls(_))) {
            Conditions::Stalls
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

    pub fn is_majority(&self, nodes: usize) -> bool {
        2 * nodes > self.nodes
    }

    /// Whether the fault leaves one client with some nodes, but no majority.
    pub fn cuts_a_client_off(&self, fault: &Fault) -> bool {
        fault.client.is_some()
            && self.is_majority(fault.nodes.len())
            && fault.nodes.len() < self.nodes
    }

    pub fn faults_for(&self, client: usize) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |fault| fault.client.is_none_or(|only| only == client))
    }

    /// The times in which this client had no majority that could vote.
    pub fn outages(&self, client: usize) -> impl Iterator<Item = Range<Time>> {
        self.faults_for(client)
            .filter(|fault| self.is_majority(fault.nodes.len()))
            .map(Fault::without_vote)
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
