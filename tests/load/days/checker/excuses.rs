//! All that the checker lets pass although an ideal lock would do better, each with the limit that
//! it stands for.
//!
//! An [`Excuse`] waives one failed check, and the score counts it. An *allowance* is the time or
//! the number of turns that a check grants to every call. A name in quotes is a section of
//! `docs/troubleshooting.md`, or "Supported conditions" of `docs/safety.md`. Add nothing here that
//! the documentation does not state.

use std::ops::Range;
use std::time::Duration;

use self::Excuse::*;
use super::{Case, Lock};
use crate::conditions::{REPLY_TIMEOUT, overlap};
use crate::history::*;
use crate::score::{Check, Conditions};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Excuse {
    /// Until the holder has healed the nodes that lack its key, even one restart can end a lock
    /// ("A lock is lost when one node fails").
    DataLossOnBareQuorum,
    /// Without a majority, no lock is granted, and a held one survives only briefly
    /// (`docs/safety.md`).
    MajorityAway,
    /// The waiters of a client without a quorum let the others pass ("A client without a quorum").
    StoodAside,
    /// A holder cannot replace a failed node while the others have foreign keys ("A lock is lost
    /// when one node fails").
    HealingBlocked,
    /// With round trips of over half a second, a lock on a bare quorum needs a TTL of 20 s to
    /// outlive a node ("Supported conditions").
    TtlTooShort,
    /// A try can collide with a `lock_all` or a `try_write` that then fails too ("A try is refused
    /// although the lock is free").
    Collision,
    /// A burst of over 64 requests on slow nodes can be delayed or refused ("Supported
    /// conditions").
    SuddenBurst,
    /// A restart delay that outlasts the wait is reported at once (`AcquireError::NodesTooYoung`).
    HopelessWait,
    /// A job fails if it cannot reach its records (`AcquireError::PeriodUnknown`).
    RecordsUnreachable,
    /// A client that is killed or closed renews and releases nothing more ("Threads and exit").
    ClientGone,
    /// A node that is away keeps its key, and makes `close` return `false` ("Threads and exit").
    /// `inspect` cannot see it.
    NodeAway,
    /// A node that returns can reserve the key for a waiter that left while it was away
    /// (`docs/design/waiting.md`).
    StaleQueueEntry,
    /// After an unconfirmed resume, the keys belong to the parts (`ResumeError::Unconfirmed`).
    UnresumedParts,
}

/// The round trips for which a lock may stay free while a call waits for it.
pub const IDLE_ROUND_TRIPS: u32 = 12;

/// The round trips for a last attempt, its retries after a split vote and its undo.
const LAST_ATTEMPT_ROUND_TRIPS: u32 = 24;

/// A release that crosses a waiter's claim does not wake it, so it waits out its pause. That may
/// happen to a call twice.
pub const PAUSE_AFTER_CLAIM: Duration = ms(250);
pub const PAUSES_AFTER_CLAIMS: u32 = 2;

/// What a waiter knows may be this old.
pub const POLL_INTERVAL: Duration = ms(1_050);

/// The round trips after which a released lock is free, and a call that has ended is gone from all
/// nodes.
pub const RELEASE_ROUND_TRIPS: u32 = 3;

/// The round trips in which a call reaches its queue. Calls that start within them have no order.
pub const ENTRY_ROUND_TRIPS: u32 = 6;

/// How often each client may overtake one waiter. A client learns of a queue from its own release,
/// after at most three grants in a row.
pub const OVERTAKES_PER_CLIENT: usize = 3;

/// The longest pause of a queue after a fault.
const PAUSE_AFTER_FAULT: Duration = ms(2_500);

/// No key that was left behind explains a longer wait for a free lock.
pub const STUCK_AFTER: Duration = ms(30_000);

/// When a holder heals the nodes that have refused its acquire, counted from the grant.
const FIRST_HEAL: Range<Duration> = ms(100)..ms(200);

/// A longer round trip needs the long TTL.
const MAX_ROUND_TRIP: Duration = ms(500);
const LONG_TTL: Duration = ms(20_000);

/// The time until a lock's first renewal, which restores its key on the nodes that were away at the
/// grant.
const FIRST_RENEWAL: Duration = ms(3_400);

/// How long a round waits for a quorum, and a connection for a reply.
pub const QUORUM_TIMEOUT: Duration = ms(2_000);

/// The attempts that a client may always have in flight, and how many of them a job counts as.
const MIN_ATTEMPTS: usize = 64;
const ATTEMPTS_PER_JOB: usize = 6;

impl Case<'_> {
    pub(super) fn excuse(&self, check: Check) -> Option<Excuse> {
        use Check::*;
        let Self { history, call, .. } = self;
        let has_outage = |span| history.has_outage(call.client, &span);
        let lacks_quorum = matches!(call.outcome, Outcome::NoQuorum(_));
        match check {
            LostLock => self.excuse_loss(call.hold()?.lost.as_ref()?.0),
            LostParts if !history.loses_data_in(&call.life()) => None,
            LostParts if has_outage(call.life()) => Some(MajorityAway),
            LostParts if self.is_kept_off_a_node(&(call.ended..call.life().end)) => {
                Some(DataLossOnBareQuorum)
            }
            FalseRefusalOfTry | FalseRefusalOfWait | SkippedJob if self.has_collided() => {
                Some(Collision)
            }
            Overtake | OvertakeByTry if self.is_cut_off() => Some(StoodAside),
            SlowFreeLock if has_outage(call.span()) => Some(MajorityAway),
            SlowFreeLock | FalseOverload if history.is_in_sudden_burst(call) => Some(SuddenBurst),
            EarlyEnd if lacks_quorum && has_outage(self.end_of_wait()..NEVER) => Some(HopelessWait),
            EarlyEnd if lacks_quorum && call.form == Form::Job => Some(RecordsUnreachable),
            _ => None,
        }
    }

    fn is_cut_off(&self) -> bool {
        let Self { history, call, .. } = self;
        history
            .faults_for(call.client)
            .any(|it| history.cuts_a_client_off(it) && overlap(&it.during, &call.span()))
    }

    fn excuse_loss(&self, lost: Time) -> Option<Excuse> {
        let Self { history, call, .. } = self;
        let last_renewals = lost.saturating_sub(TTL / 2)..lost;
        if history.has_outage(call.client, &(call.started..lost)) {
            Some(MajorityAway)
        } else if history.loses_data_in(&(call.started..self.healed_by(lost))) {
            Some(DataLossOnBareQuorum)
        } else if self.blockades.iter().flatten().any(|blocked| overlap(blocked, &last_renewals)) {
            Some(HealingBlocked)
        } else if history.is_closed(call.client, lost) {
            Some(ClientGone)
        } else {
            let ttl = history.ttls.get(&call.client).copied().unwrap_or(TTL);
            let is_short = ttl < LONG_TTL && history.round_trip_in(&last_renewals) > MAX_ROUND_TRIP;
            (is_short && self.had_to_replace_a_node(lost)).then_some(TtlTooShort)
        }
    }

    /// Whether a fault has left one of the holder's keys on less than a quorum.
    fn had_to_replace_a_node(&self, lost: Time) -> bool {
        let Self { history, call, .. } = self;
        let leaves_too_few = |fault: &Fault| {
            let at = fault.during.start.max(call.ended);
            let is_held = |key: &&StoredKey| {
                key.client.is_none_or(|client| {
                    client == call.client && key.claimed <= at && at < key.released
                }) && (key.during.start..=key.during.end).contains(&at)
                    && call.target.names().iter().any(|name| name == key.name())
            };
            let held: Vec<_> = history.keys.iter().filter(is_held).collect();
            held.iter().any(|key| {
                let left =
                    held.iter().filter(|it| it.key == key.key && !fault.nodes.contains(&it.node));
                left.count() <= history.nodes / 2
            })
        };
        history
            .faults_for(call.client)
            .any(|it| overlap(&it.without_vote(), &(call.ended..lost)) && leaves_too_few(it))
    }

    /// When the lock must have been on all nodes.
    fn healed_by(&self, lost: Time) -> Time {
        let Self { history, call, .. } = self;
        let is_delayed = self.is_kept_off_a_node(&(call.ended + FIRST_HEAL.start..lost));
        let extension = call.ended + if is_delayed { FIRST_RENEWAL } else { FIRST_HEAL.end };
        extension + 3 * history.round_trip_in(&(call.started..extension))
    }

    /// Whether a node was away at the grant or while the holder was `healing`, or had a rival's key
    /// then.
    fn is_kept_off_a_node(&self, healing: &Range<Time>) -> bool {
        let Self { history, call, .. } = self;
        let was_away = |fault: &Fault| {
            fault.failure != Failure::DataLoss
                && overlap(&fault.during, &(call.started..healing.end))
        };
        let is_in_the_way = |key: &StoredKey| {
            let is_of_rival = key.client.is_some_and(|client| client != call.client)
                || key.released < healing.end
                || key.claimed == NEVER;
            is_of_rival
                && overlap(&key.during, healing)
                && call.target.names().iter().any(|name| name == key.name())
        };
        history.faults_for(call.client).any(was_away) || history.keys.iter().any(is_in_the_way)
    }

    /// Whether a try that failed had a key that the call needed, while the call ran. One of the two
    /// must take its lock in steps. If they need the same keys, the first picks a winner.
    fn has_collided(&self) -> bool {
        let Self { history, call, rivals, .. } = self;
        let around = self.last_moments(POLL_INTERVAL);
        rivals.iter().filter(|rival| rival.is_refused_try() && overlap(&rival.span(), &around)).any(
            |rival| {
                let has_winner = rival.target == call.target && call.target.names().len() > 1;
                let has_steps = rival.target.is_taken_in_steps() || call.target.is_taken_in_steps();
                let was_in_the_way = |key: &StoredKey| {
                    key.client.is_none_or(|client| client == rival.client)
                        && overlap(&key.during, &call.span())
                        && call.target.names().iter().any(|name| name == key.name())
                };
                has_steps && !has_winner && history.keys.iter().any(was_in_the_way)
            },
        )
    }
}

impl Lock<'_> {
    /// `sending` is when `client` should have released the key.
    pub(super) fn excuse_leftover(
        &self,
        history: &History,
        left: &StoredKey,
        client: usize,
        sending: &Range<Time>,
    ) -> Option<Excuse> {
        let was_away = |span: &Range<Time>| history.misses_requests(left.node, client, span);
        // A hung node starts the TTL of a resume only when it returns.
        let extends_parts = |fault: &Fault| {
            let has_met_it = |call: &&Call| {
                call.client == client
                    && call.has_left_parts()
                    && overlap(&call.life(), &fault.during)
            };
            fault.failure == Failure::Hang
                && fault.nodes.contains(&left.node)
                && left.released == NEVER
                && left.during.end <= fault.during.end + TTL
                && self.calls.iter().any(has_met_it)
        };
        let has_closed =
            history.closes.iter().any(|close| close.client == client && close.ended <= sending.end);
        if has_closed || history.is_killed(client, sending.end) {
            Some(ClientGone)
        } else if was_away(sending) {
            Some(NodeAway)
        } else if left.claimed == NEVER
            && left.polled.is_some_and(|polled| was_away(&(polled..sending.start)))
        {
            Some(StaleQueueEntry)
        } else {
            history.faults_for(client).any(extends_parts).then_some(UnresumedParts)
        }
    }
}

pub(super) fn of_close(history: &History, close: &Close) -> Option<Excuse> {
    if close.is_clean? {
        let has_parts =
            history.calls.iter().any(|call| call.client == close.client && call.has_left_parts());
        has_parts.then_some(UnresumedParts)
    } else {
        let span = close.at..close.ended;
        history
            .faults_for(close.client)
            .any(|fault| overlap(&fault.during, &span))
            .then_some(NodeAway)
    }
}

pub(super) fn of_inspection(history: &History, inspection: &Inspection) -> Option<Excuse> {
    let Inspection { client, during, seen: Seen::Unknown, .. } = inspection else { return None };
    if history.is_closed(*client, during.end) || history.is_killed(*client, during.end) {
        return Some(ClientGone);
    }
    history.is_disturbed(during).then_some(NodeAway)
}

/// A later caller can take the place of one that gives up ("Waiting"), with its reservation or its
/// claim in flight.
pub(super) fn may_pass_to(history: &History, call: &Call, key: &StoredKey, grace: Time) -> bool {
    // Beside a hung node, a claim stays in flight for a reply timeout. It waits longer while a
    // majority is silent.
    let lacks_quorum = || history.has_outage(call.client, &(key.claimed..call.started));
    let started_within = |timeout| call.started <= key.claimed + grace + timeout;
    call.waits()
        && (started_within(REPLY_TIMEOUT) || started_within(QUORUM_TIMEOUT) && lacks_quorum())
}

/// The allowances.
impl Case<'_> {
    /// The time on which the call's answer may rest, if its evidence may be `age` old.
    pub(super) fn last_moments(&self, age: Time) -> Range<Time> {
        let Self { history, call, .. } = self;
        let round_trip = history.round_trip_in(&call.span());
        let since =
            call.ended.saturating_sub(age + IDLE_ROUND_TRIPS * round_trip).max(call.started);
        // The winner of a split vote may have started after the call had ended.
        since.saturating_sub(RELEASE_ROUND_TRIPS * round_trip)
            ..call.ended + RELEASE_ROUND_TRIPS * round_trip
    }

    /// A request can take longer than its wait ("Waiting").
    pub(super) fn time_for_last_attempt(&self) -> Time {
        let Self { history, call, .. } = self;
        let timeouts = match history.conditions_in(&call.span()) {
            Conditions::Outage => 2 * QUORUM_TIMEOUT + SECOND,
            Conditions::CutOff if self.is_cut_off() => 2 * QUORUM_TIMEOUT + SECOND,
            // Only a silent node may have the record of a job.
            Conditions::Minority | Conditions::Stalls if call.form == Form::Job => {
                2 * QUORUM_TIMEOUT
            }
            Conditions::Minority | Conditions::Stalls | Conditions::CutOff => SECOND,
            _ => REPLY_TIMEOUT,
        };
        LAST_ATTEMPT_ROUND_TRIPS * history.round_trip_in(&call.span()) + timeouts
    }

    /// After a fault, the next waiter gets the lock late ("Waiting").
    pub(super) fn allowed_idle_time(&self, from: Time) -> Time {
        let usual =
            IDLE_ROUND_TRIPS * self.history.round_trip_in(&(from..from + PAUSE_AFTER_FAULT));
        usual
            + if self.history.is_disturbed(&(from..from + usual)) {
                PAUSE_AFTER_FAULT
            } else {
                Time::ZERO
            }
    }

    /// A turn that goes to a waiter which is just leaving is wasted (`waiter/donation.rs`).
    pub(super) fn wasted_turns(&self) -> impl Iterator<Item = Range<Time>> {
        let gave_up = self.rivals.iter().filter(|rival| rival.waits() && rival.hold().is_none());
        let gave_up =
            gave_up.filter(|it| !it.target.is_taken_in_steps() || it.target == self.call.target);
        gave_up.map(|rival| rival.ended..rival.ended)
    }

    /// Each request that was ahead may hold a part of what it needs for as long as it waits
    /// (`docs/primitives.md`).
    pub(super) fn partial_holds(&self) -> usize {
        if self.call.target.names().len() > 1 { usize::MAX } else { self.ahead().count() + 3 }
    }

    /// A later waiter can take the place of one that gives up ("Waiting").
    pub(super) fn turns_passed_on(&self) -> usize {
        self.ahead().filter(|rival| rival.hold().is_none()).count()
    }

    /// Readers may join those whose turn has come, and `lock_all` waits for one key at a time
    /// (`docs/design/mechanisms.md`).
    pub(super) fn has_no_order_with(&self, rival: &Call) -> bool {
        rival.target.is_read()
            || self.call.target.names().len() > 1 && rival.target != self.call.target
    }

    /// A client can overtake until it has noticed the waiter, which is late if the queue's node is
    /// far ("Waiting"). Otherwise it has the reply to its own release no later than its next try's
    /// quorum. With several permits, the waiter may have had its turn, and be claiming a slot that
    /// another waiting request has taken.
    pub(super) fn may_not_know_of_waiter(&self, rival: &Call, queued: Time) -> bool {
        let own = self.rivals.iter().filter(|other| other.client == rival.client);
        let mut releases = own.filter_map(|other| other.occupation()).map(|held| held.end);
        !releases.any(|at| queued < at && at <= rival.started)
            || !self.history.equidistant.contains(&rival.client)
            || self.call.target.capacity() > 1
            || self.history.conditions_in(&self.call.span()) != Conditions::Calm
    }
}

impl History {
    /// Whether the node may not have executed what the client sent in this time.
    fn misses_requests(&self, node: usize, client: usize, span: &Range<Time>) -> bool {
        self.faults_for(client).filter(|fault| fault.nodes.contains(&node)).any(|fault| {
            let mut away = fault.during.clone();
            if fault.failure == Failure::LostReplies {
                // The node executes requests until the client gives the connection up.
                away.start = away.end.min(away.start + QUORUM_TIMEOUT);
            }
            overlap(&away, span)
        })
    }

    /// Whether the call's client was quiet before a slow spell, and needs more than
    /// [`MIN_ATTEMPTS`] in flight during it.
    fn is_in_sudden_burst(&self, call: &Call) -> bool {
        let Some((spell, _)) = &self.slow_spell else { return false };
        let own = || self.calls.iter().filter(|other| other.client == call.client);
        // A client takes a second to learn its usual load.
        let before_spell =
            spell.start.saturating_sub(2 * SECOND)..spell.start.saturating_sub(SECOND);
        let usual: usize =
            own().filter(|it| before_spell.contains(&it.started)).map(Call::attempts).sum();
        // A call that waits may be in a queue after its first round trip.
        let round_trip = self.round_trip_in(&call.span());
        let in_flight =
            |it: &Call| it.started..if it.waits() { it.started + round_trip } else { it.ended };
        let needed_at = |at: Time| -> usize {
            own().filter(|it| in_flight(it).contains(&at)).map(Call::attempts).sum()
        };
        let mut starts =
            own().map(|it| it.started).filter(|at| (call.started..=call.ended).contains(at));
        overlap(spell, &call.span())
            && usual <= MIN_ATTEMPTS
            && starts.any(|at| needed_at(at) > MIN_ATTEMPTS)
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
}
