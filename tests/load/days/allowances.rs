//! How far a real lock may fall short of an ideal one. `docs/testing.md` lists these numbers.

use std::ops::Range;
use std::time::Duration;

use super::history::{Call, History, Outcome, Patience, SECOND, TTL, Time, ms};

/// The round trips for which a lock may stay free while a call waits for it.
pub const IDLE_ROUND_TRIPS: u32 = 12;

/// A release that crosses a waiter's claim does not wake it, so it waits out its pause. That may happen to a call twice.
pub const PAUSE_AFTER_CLAIM: Duration = ms(250);
pub const PAUSES_AFTER_CLAIMS: u32 = 2;

/// A waiter whose entry a node has lost may notice that only at its next poll.
pub const POLL_INTERVAL: Duration = ms(1_050);

/// So many attempts that arrive while a split vote is being settled may defeat its retries.
pub const STREAM_OF_ATTEMPTS: usize = 3;

/// A client that suddenly needs more attempts in flight during a slow spell may hold some back.
const ATTEMPTS_IN_FLIGHT: usize = 64;

/// The round trips after which a released lock is free, and a call that has ended is gone from all nodes.
pub const RELEASE_ROUND_TRIPS: u32 = 3;

/// The round trips in which a call reaches its queue. Calls that start within them have no order.
pub const ENTRY_ROUND_TRIPS: u32 = 6;

/// How often each client may overtake one waiter. A client learns of a queue from its own release, after at most three
/// grants in a row.
pub const OVERTAKES_PER_CLIENT: usize = 3;

/// The round trips for an attempt, a poll, and a claim with its two retries.
const PERMIT_ROUND_TRIPS: u32 = 5;

/// The longest pause of a queue after a fault.
pub const PAUSE_AFTER_FAULT: Duration = ms(2_500);

/// The time until a lock's first renewal, which restores its key on the nodes that lack it.
pub const FIRST_RENEWAL: Duration = ms(3_400);

/// Timers are no finer than this, however near the nodes are.
const SHORTEST_ROUND_TRIP: Duration = ms(4);

/// A longer step in the round trip makes polls time out, so that their queue moves as after a fault.
const REPLY_TIMEOUT: Duration = ms(200);

/// A node that is this much slower than a quorum gets no new work.
const LAG: Duration = ms(400);

pub fn overlap(one: &Range<Time>, other: &Range<Time>) -> bool {
    one.start <= other.end && other.start <= one.end
}

impl History {
    /// The longest round trip in this time, or shortly before it.
    pub fn round_trip_in(&self, span: &Range<Time>) -> Duration {
        let extra = match &self.slow_spell {
            Some((spell, extra)) if overlap(span, &(spell.start..spell.end + 5 * SECOND)) => *extra,
            _ => Duration::ZERO,
        };
        SHORTEST_ROUND_TRIP.max(self.round_trip + extra)
    }

    /// Whether polls may have timed out in this time.
    pub fn has_timeouts(&self, span: &Range<Time>) -> bool {
        self.round_trip_in(span) > REPLY_TIMEOUT
    }

    /// Whether a fault may have moved or paused a queue in this time.
    pub fn is_disturbed(&self, span: &Range<Time>) -> bool {
        self.has_timeouts(span) || self.lacks_a_minority(span)
    }

    /// Whether a minority was down or in its restart delay in this time.
    fn lacks_a_minority(&self, span: &Range<Time>) -> bool {
        self.restarts.iter().any(|it| overlap(span, &(it.down.start..it.down.end + TTL + SECOND)))
    }

    /// Whether a node lost its data while the call waited.
    pub fn loses_data_during(&self, call: &Call) -> bool {
        self.restarts.iter().any(|it| it.loses_data && overlap(&it.down, &call.span()))
    }

    /// Whether a node crashed during a last attempt that may have left out a lagging one.
    pub fn may_lack_a_quorum(&self, call: &Call) -> bool {
        let round_trip = self.round_trip_in(&call.span());
        let last_attempt =
            call.ended.saturating_sub(RELEASE_ROUND_TRIPS * round_trip).max(call.started)..=call.ended;
        round_trip > LAG && self.restarts.iter().any(|it| last_attempt.contains(&it.down.start))
    }

    /// Whether clients may disagree on a slow node, and so wait in two queues until they have met. A step in latency is enough,
    /// since a waiter measures its queue's node first.
    pub fn may_have_two_queues(&self, call: &Call) -> bool {
        self.has_slow_node || self.slow_spell.as_ref().is_some_and(|(spell, _)| spell.start <= call.ended)
    }

    /// Whether a wait for a permit may have ended before it got to a free one, after it had chosen one that was taken.
    pub fn may_miss_a_permit(&self, call: &Call) -> bool {
        // The very shortest waits search like single attempts.
        let short = SHORTEST_ROUND_TRIP..=PERMIT_ROUND_TRIPS * self.round_trip_in(&call.span());
        let is_short = matches!(call.patience, Patience::Waits(limit) if short.contains(&limit));
        is_short || call.waits() && self.has_timeouts(&call.span())
    }

    /// Whether the call's client may have taken a slow spell for an overload.
    pub fn may_be_held_back(&self, call: &Call) -> bool {
        let Some((spell, _)) = &self.slow_spell else { return false };
        let round_trip = self.round_trip_in(&call.span());
        let recently = call.started.saturating_sub(RELEASE_ROUND_TRIPS * round_trip)..call.ended;
        // Earlier calls may still be in the backlog, or have returned to it after their polls timed out.
        let is_attempting = |it: &&Call| {
            recently.contains(&it.started)
                || self.has_timeouts(&recently) && overlap(&it.span(), &call.span())
        };
        let own = self.calls.iter().filter(|it| it.client == call.client).filter(is_attempting);
        // Each caller that leaves before the reply lowers the limit.
        let is_wasted = |it: &&Call| {
            let has_left = matches!(it.patience, Patience::Cancels(limit) | Patience::Waits(limit)
                if limit < round_trip && it.ended == it.started + limit);
            it.client == call.client
                && has_left
                && it.outcome != Outcome::Overloaded
                && (spell.start..=call.ended).contains(&it.ended)
        };
        let wasted = self.calls.iter().filter(is_wasted).count();
        // An attempt that times out still counts beside its repetition.
        let rounds = if self.has_timeouts(&recently) { 2 } else { 1 };
        round_trip > self.round_trip.max(SHORTEST_ROUND_TRIP)
            && rounds * own.map(Call::attempts).sum::<usize>() + wasted > ATTEMPTS_IN_FLIGHT
    }

    /// Whether the call's client had begun to close by this time.
    pub fn is_closed(&self, call: &Call, at: Time) -> bool {
        self.closes.iter().any(|close| close.client == call.client && close.at <= at)
    }

    /// When a granted call kept others out. A guard that outlives its client leaves its keys until they expire.
    pub fn occupation(&self, call: &Call) -> Option<Range<Time>> {
        let dropped = call.hold()?.dropped;
        let mut closes = self.closes.iter().filter(|close| close.client == call.client);
        let expiry =
            closes.find(|close| close.at + close.deadline <= dropped).map(|it| it.at + it.deadline + TTL);
        Some(call.ended..expiry.unwrap_or(dropped))
    }
}
