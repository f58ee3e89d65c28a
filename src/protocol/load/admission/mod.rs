//! Admission control: which of a client's requests may make an attempt now.
//!
//! Without it, each node would reject calls by itself, so that attempts reach a minority and must
//! be undone, and every failure would add a retry. Instead, a request needs a [`Pass`] for its
//! attempt, and sleeps in the *backlog* until it has one. It returns the pass when the attempt is
//! decided or it enters a key's queue. Extensions, releases, cleanups and the claims of queued
//! waiters need none.
//!
//! Nothing here affects safety, since a lease starts only after its pass.
//!
//! During an outage, only a fixed number of requests retry in each period, and the first success
//! wakes the rest. The traffic would otherwise grow with the number of callers.

mod limit;
pub mod shedding;
#[cfg(test)]
mod tests;
mod tickets;

use std::collections::VecDeque;
use std::time::Duration;

use self::limit::{Ended, Limit};
pub use self::limit::{MAX_ATTEMPTS, MIN_ATTEMPTS};
pub use self::tickets::Ticket;
use self::tickets::{Entry, State, Tickets};
use crate::protocol::load::delay::{Delay, SLOW_MARGIN};
use crate::protocol::lock::Instant;

/// Time is divided into periods of this length, or of a longer round trip up to a second. A pass
/// that is not returned lapses at the end of the next period, so that futures which are no longer
/// polled cannot block the client.
pub const PERIOD: Duration = Duration::from_millis(250);
const MAX_PERIOD: Duration = Duration::from_secs(1);

/// How many retries after an outage may start in one period, while no attempt reaches a quorum.
const RETRIES_PER_PERIOD: u32 = 128;

/// Once the oldest request has waited this long, the client is *overloaded* and serves the newest
/// first. Otherwise each pass would go to a request whose caller is about to give up (Maurer, "Fail
/// at Scale", 2015).
pub const OVERLOADED_AFTER: Duration = Duration::from_millis(100);

/// Even then, one pass in this many goes to the oldest request, so that none starves.
const PASSES_PER_OLDEST: u32 = 64;

/// What a request needs a pass for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Demand {
    /// A hash of its first key. The requests for one key are admitted in order.
    pub key: u64,
    /// Its cost, in attempts for one key.
    pub attempts: u32,
    /// Whether its last attempt failed because too few nodes replied or could vote.
    pub follows_outage: bool,
}

/// The permission to make an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Pass {
    period: u64,
    attempts: u32,
    /// The attempts that were in flight before it.
    load: u32,
    /// Whether it went to the newest request, ahead of older ones.
    has_overtaken: bool,
}

/// What a request did with its pass.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Use {
    /// A quorum decided its attempt.
    Served,
    /// It found that the outage is over, and entered a queue.
    Recovered,
    /// Its attempt timed out, or its caller left.
    Wasted,
    /// Anything else, which says nothing about the load.
    Other,
}

/// One client's passes and backlog. The backlog is bounded by the open requests.
///
/// # Contract
///
/// After each call, wake the requests that [`Admission::poll_admitted`] names. Call
/// [`Admission::handle_timeout`] at [`Admission::poll_timeout`].
#[derive(Clone, Debug)]
pub struct Admission {
    limit: Limit,
    period: u64,
    period_began: Instant,
    period_length: Duration,
    /// The attempts in flight that were admitted in this period, and in the one before.
    in_flight: u32,
    earlier_in_flight: u32,
    /// The passes that were returned before their replies, and until when each still counts as in
    /// flight. If they were free at once, callers that cancel could flood the nodes.
    unanswered: VecDeque<(Instant, Pass)>,
    tickets: Tickets,
    /// How many passes may still go to the newest request before the oldest gets one.
    overtakes_left: u32,
    retries_per_period: u32,
    retries_left: u32,
    to_wake: VecDeque<Ticket>,
}

impl Default for Admission {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Admission {
    /// A `fixed_limit` on the attempts in flight replaces the adaptive one.
    pub fn new(fixed_limit: Option<u32>) -> Self {
        Self {
            limit: Limit::new(fixed_limit),
            period: 0,
            period_began: Instant::default(),
            period_length: PERIOD,
            in_flight: 0,
            earlier_in_flight: 0,
            unanswered: VecDeque::new(),
            tickets: Tickets::default(),
            overtakes_left: 0,
            retries_per_period: RETRIES_PER_PERIOD,
            retries_left: RETRIES_PER_PERIOD,
            to_wake: VecDeque::new(),
        }
    }

    /// For tests with few requests: at most `limit` attempts in flight, and as many retries in a
    /// period.
    pub fn with_limit(limit: u32) -> Self {
        Self { retries_per_period: limit, retries_left: limit, ..Self::new(Some(limit)) }
    }

    /// Returns a pass, or else the ticket with which the request waits for one.
    pub fn enter(&mut self, demand: Demand, now: Instant) -> Result<Pass, Ticket> {
        self.handle_timeout(now);
        let is_deferred = demand.follows_outage && self.retries_left == 0;
        if demand.follows_outage && !is_deferred {
            self.retries_left -= 1;
        }
        if !is_deferred && self.has_room() {
            return Ok(self.pass(demand));
        }
        let state = if is_deferred { State::Deferred } else { State::Waiting { since: now } };
        Err(self.tickets.add(demand, state))
    }

    /// The ticket's pass, once it has come.
    pub fn take(&mut self, ticket: Ticket) -> Option<Pass> {
        let State::Admitted(pass) = self.tickets.get(ticket)?.state else { return None };
        self.tickets.remove(ticket);
        Some(pass)
    }

    pub fn is_admitted(&self, ticket: Ticket) -> bool {
        matches!(self.tickets.get(ticket), Some(Entry { state: State::Admitted(_), .. }))
    }

    /// Gives up a ticket, and its pass if that has come.
    pub fn leave(&mut self, ticket: Ticket, now: Instant) {
        if let Some(Entry { state: State::Admitted(pass), .. }) = self.tickets.remove(ticket) {
            self.free(pass);
            self.handle_timeout(now);
        }
    }

    /// Returns a pass. `delay` is `None` while no quorum replies.
    pub fn finish(&mut self, pass: Pass, used: Use, delay: Option<Delay>, now: Instant) {
        // The first passes of a burst began alone, but the delay is that of the whole burst.
        let in_flight = (pass.load + pass.attempts).max(self.load());
        if let Some(delay) = delay {
            let ended =
                Ended { attempts: pass.attempts, used, in_flight, has_backlog: self.backlog() > 0 };
            self.limit.handle_end(ended, delay, now);
        }
        self.period_length = delay.map_or(PERIOD, |delay| delay.latest.clamp(PERIOD, MAX_PERIOD));

        match used {
            Use::Served => self.free(pass),
            Use::Wasted => {
                if pass.has_overtaken {
                    // The newest callers leave too soon, while the oldest has shown that it waits.
                    self.overtakes_left = 0;
                }
                self.free_after(delay, pass, now);
            }
            // Entering a queue adds to the congestion too.
            Use::Recovered | Use::Other
                if delay.is_some() && self.limit.has_seen_congestion(now) =>
            {
                self.free_after(delay, pass, now)
            }
            Use::Recovered | Use::Other => self.free(pass),
        }

        if matches!(used, Use::Served | Use::Recovered) {
            while let Some(retry) = self.tickets.oldest_deferred() {
                self.tickets.set_state(retry, State::Waiting { since: now });
            }
        }
        self.handle_timeout(now);
    }

    /// Starts a new period if one is due, and admits the requests for which there is room.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.limit.handle_timeout(now);

        let passed = now.since(self.period_began);
        if passed >= self.period_length {
            let in_flight = std::mem::take(&mut self.in_flight);
            let is_next = passed < 2 * self.period_length;
            self.earlier_in_flight = if is_next { in_flight } else { 0 };
            self.period += if is_next { 1 } else { 2 };
            self.period_began = now;
            self.retries_left = self.retries_per_period;
            while self.retries_left > 0
                && let Some(retry) = self.tickets.oldest_deferred()
            {
                self.retries_left -= 1;
                self.tickets.set_state(retry, State::Waiting { since: now });
            }
        }

        while let Some(&(until, pass)) = self.unanswered.front()
            && until <= now
        {
            self.unanswered.pop_front();
            self.free(pass);
        }

        while self.has_room() {
            let has_overtaken = self.overtakes_left > 0 && self.is_overloaded(now);
            let chosen = if has_overtaken {
                self.tickets.newest_waiting()
            } else {
                self.tickets.oldest_waiting()
            };
            let next = chosen.and_then(|chosen| self.tickets.yield_to_first_for_key(chosen));
            let Some(Entry { ticket, demand, .. }) = next else { break };
            let pass = Pass { has_overtaken, ..self.pass(demand) };
            self.overtakes_left =
                if has_overtaken { self.overtakes_left - 1 } else { PASSES_PER_OLDEST - 1 };
            self.tickets.set_state(ticket, State::Admitted(pass));
            self.to_wake.push_back(ticket);
        }
    }

    /// When a pass can next become free by itself, if any request waits.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let end = self.period_began.after(self.period_length);
        let answered = self.unanswered.front().map_or(end, |(until, _)| *until);
        (self.backlog() > 0 || self.tickets.oldest_deferred().is_some())
            .then_some(end.min(answered))
    }

    /// The next ticket whose pass has come.
    pub fn poll_admitted(&mut self) -> Option<Ticket> {
        self.to_wake.pop_front()
    }

    /// The requests that wait for a pass, other than those that wait for the end of an outage.
    pub fn backlog(&self) -> usize {
        self.tickets.waiting_count()
    }

    /// Whether the nodes were congested a moment ago.
    pub fn has_seen_congestion(&self, now: Instant) -> bool {
        self.limit.has_seen_congestion(now)
    }

    /// Whether a pass that was returned before its replies still counts as in flight.
    pub fn has_unanswered_passes(&self) -> bool {
        !self.unanswered.is_empty()
    }

    /// The most attempts in flight, at present.
    pub fn limit(&self) -> u32 {
        self.limit.get()
    }

    /// See [`OVERLOADED_AFTER`].
    pub fn is_overloaded(&self, now: Instant) -> bool {
        let oldest = self.tickets.oldest_waiting().map(|oldest| oldest.state);
        matches!(oldest, Some(State::Waiting { since }) if now.since(since) >= OVERLOADED_AFTER)
    }

    fn load(&self) -> u32 {
        self.in_flight + self.earlier_in_flight
    }

    fn has_room(&self) -> bool {
        self.load() < self.limit()
    }

    fn pass(&mut self, demand: Demand) -> Pass {
        let pass = Pass {
            period: self.period,
            attempts: demand.attempts,
            load: self.load(),
            has_overtaken: false,
        };
        self.in_flight += demand.attempts;
        pass
    }

    fn free_after(&mut self, delay: Option<Delay>, pass: Pass, now: Instant) {
        let round_trip = delay.map_or(Duration::ZERO, |delay| delay.latest.min(MAX_PERIOD));
        self.unanswered.push_back((now.after(round_trip + SLOW_MARGIN), pass));
    }

    /// Ends a pass, unless it has lapsed.
    fn free(&mut self, pass: Pass) {
        if pass.period == self.period {
            self.in_flight = self.in_flight.saturating_sub(pass.attempts);
        } else if pass.period + 1 == self.period {
            self.earlier_in_flight = self.earlier_in_flight.saturating_sub(pass.attempts);
        }
    }
}
