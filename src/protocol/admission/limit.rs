//! How many attempts a client has in flight.
//!
//! No fixed number fits. Distant nodes need thousands to fill the round trip, while in a large fleet even one for each client
//! can be too many. So the limit follows the delay, as delay-based congestion control does.

use std::time::Duration;

use super::proven_rate::ProvenRate;
use super::{Turn, Use};
use crate::protocol::delay::{Delay, congested_after, slow_after};
use crate::protocol::time::Instant;

/// Only congestion or an outage takes the limit below this, which still fills a batch of releases.
pub const MIN_ATTEMPTS: u32 = 32;
pub const MAX_ATTEMPTS: u32 = 2_048;
const INITIAL_ATTEMPTS: u32 = 512;

/// After an outage, all clients return at once and with a backlog.
const ATTEMPTS_AFTER_OUTAGE: u32 = 4;

const CONGESTION_MEMORY: Duration = Duration::from_secs(2);

/// A low limit says nothing about the nodes once no turn has ended for this long.
const IDLE_AFTER: Duration = Duration::from_secs(30);

const MAX_PAUSE: Duration = Duration::from_secs(1);

/// No rate is worth more added delay than this, which would soon cost attempts and renewals.
const HARMFUL_DELAY: Duration = Duration::from_secs(1);

/// After so many wasted turns in a row, over two round trips, the delay is more than any caller waits for.
const MAX_WASTED_TURNS: u32 = 4;

#[derive(Clone, Debug)]
pub(super) struct Limit {
    attempts: f64,
    min: u32,
    max: u32,
    /// The duration of an attempt that queues behind no other; `None` before the first.
    unloaded: Option<Duration>,
    proven: ProvenRate,
    congested_at: Option<Instant>,
    /// Since when even single attempts have met congestion.
    draining_since: Option<Instant>,
    pub(super) paused_until: Option<Instant>,
    last_turn_at: Instant,
    /// When a turn last ended that was not wasted, and how many were since.
    used_at: Instant,
    wasted_turns: u32,
}

impl Default for Limit {
    fn default() -> Self {
        Self::new(MIN_ATTEMPTS, MAX_ATTEMPTS)
    }
}

impl Limit {
    pub(super) fn new(min: u32, max: u32) -> Self {
        Self {
            attempts: INITIAL_ATTEMPTS.min(max).into(),
            min,
            max,
            unloaded: None,
            proven: ProvenRate::default(),
            congested_at: None,
            draining_since: None,
            paused_until: None,
            last_turn_at: Instant::default(),
            used_at: Instant::default(),
            wasted_turns: 0,
        }
    }

    pub(super) fn get(&self) -> u32 {
        if self.paused_until.is_some() { 0 } else { self.attempts as u32 }
    }

    pub(super) fn has_seen_congestion(&self, now: Instant) -> bool {
        self.congested_at.is_some_and(|at| now.since(at) < CONGESTION_MEMORY)
    }

    /// Takes the end of a turn, and the quorum's delay at that time.
    pub(super) fn handle_turn(
        &mut self,
        turn: Turn,
        used: Use,
        delay: Delay,
        is_overloaded: bool,
        now: Instant,
    ) {
        self.last_turn_at = now;
        if used == Use::Wasted {
            self.wasted_turns = self.wasted_turns.saturating_add(1);
        } else {
            self.wasted_turns = 0;
            self.used_at = now;
        }
        let in_flight = f64::from(turn.load + turn.attempts);
        if delay.is_congested() && self.is_harmful(delay, now) {
            self.proven.lower_to(in_flight / delay.latest.as_secs_f64() / 2.0);
        }
        let is_proven = self.proven.handle_turn(turn.attempts.into(), delay, is_overloaded, now);
        let proven_in_flight = self.proven.attempts_in(delay.latest);

        if !delay.is_congested() {
            self.draining_since = None;
            let step = self.step(turn, used, delay);
            // Between the peaks of jitter, a slow attempt says nothing.
            if step > 0.0 || !(is_proven && self.has_seen_congestion(now)) {
                self.change(turn, step, proven_in_flight.max(self.min.into()));
            }
            return;
        }
        if !self.has_seen_congestion(now) {
            // From here on, a new attempt needs the end of another. That stops a flood even within the proven rate.
            self.lower_to(in_flight);
        }
        self.congested_at = Some(now);
        if is_proven {
            self.draining_since = None;
            if self.is_used(turn) {
                self.change(turn, 0.25, 0.0);
            }
        } else {
            let fitting = in_flight * congested_after(delay.shortest).div_duration_f64(delay.latest);
            self.lower_to(proven_in_flight.max(fitting / 2.0));
            if turn.load == 0 {
                self.drain(is_overloaded, now);
            }
        }
    }

    /// Takes the end of a turn while no quorum has a delay. That is an outage, unless the client is new.
    pub(super) fn handle_turn_without_quorum(&mut self, now: Instant) {
        self.last_turn_at = now;
        if self.unloaded.is_some() {
            self.lower_to(ATTEMPTS_AFTER_OUTAGE.into());
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.paused_until.take_if(|until| *until <= now);
        if now.since(self.last_turn_at) >= IDLE_AFTER {
            self.attempts = self.attempts.max(INITIAL_ATTEMPTS.min(self.max).into());
            self.draining_since = None;
        }
    }

    fn is_harmful(&self, delay: Delay, now: Instant) -> bool {
        let is_futile = self.wasted_turns >= MAX_WASTED_TURNS && now.since(self.used_at) / 2 > delay.latest;
        is_futile || delay.latest.saturating_sub(delay.shortest) > HARMFUL_DELAY
    }

    /// A limit that is far above the load has not been tested, and must not grow.
    fn is_used(&self, turn: Turn) -> bool {
        2 * (turn.load + turn.attempts) >= self.attempts as u32
    }

    /// Without congestion: the share by which the limit changes in a round trip of such turns.
    fn step(&mut self, turn: Turn, used: Use, delay: Delay) -> f64 {
        let growth = if delay.is_slow() { 0.125 } else { 0.5 };
        if let Use::Answered(took) = used {
            let unloaded = self.unloaded.unwrap_or(took);
            // With so few in flight the delay is not the client's own, so the nodes have become more distant.
            let rise = if turn.load <= self.min { took.saturating_sub(unloaded) / 8 } else { Duration::ZERO };
            self.unloaded = Some(unloaded.min(took) + rise);
        }
        let slow = slow_after(self.unloaded.unwrap_or_default().max(delay.shortest));
        match used {
            _ if self.attempts < f64::from(self.min) => growth,
            // If all turns were wasted, no duration would ever lower the limit.
            Use::Wasted => -1.0,
            Use::Answered(took) if took / 2 > slow => -1.0,
            Use::Answered(took) if took > slow => -0.25,
            Use::Answered(_) if self.is_used(turn) => growth,
            _ => 0.0,
        }
    }

    /// Adds `step` for each of the turn's attempts, but does not lower the limit below `floor`.
    fn change(&mut self, turn: Turn, step: f64, floor: f64) {
        let attempts = self.attempts + step * f64::from(turn.attempts);
        self.attempts = attempts.max(floor.min(self.attempts)).min(self.max.into());
    }

    fn lower_to(&mut self, attempts: f64) {
        self.attempts = self.attempts.min(attempts).max(1.0);
    }

    fn drain(&mut self, is_overloaded: bool, now: Instant) {
        let draining_for = now.since(*self.draining_since.get_or_insert(now));
        // The pauses double. A client without a backlog adds little load, and is not held up.
        if is_overloaded {
            self.paused_until = Some(now.after(draining_for.min(MAX_PAUSE)));
        }
    }
}
