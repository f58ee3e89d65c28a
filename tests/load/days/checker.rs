//! Compares a history with an ideal, fair lock. It sees only calls and their results, and shares no code with the library.

use std::collections::BTreeMap;
use std::ops::Range;

use super::allowances::*;
use super::history::{Call, History, Outcome, Target, Time};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Invariant {
    /// Nobody acquires inside a deadline that a living guard has shown.
    Exclusion,
    /// A renewed lock is lost only where `docs/safety.md` allows it.
    Survival,
    /// A lock does not stay free while somebody waits for it. So a call that has ended holds nothing.
    NoIdleLock,
    /// A single attempt does not wait for a holder.
    SingleAttemptIsBrief,
    /// "Held" had a holder or a waiter, and no other error has a cause on an ordinary day.
    ErrorsAreTrue,
    /// A waiter is overtaken only a bounded number of times.
    Order,
}

#[derive(Debug)]
pub struct Violation {
    pub invariant: Invariant,
    /// The index of the call that was wronged.
    pub call: usize,
    pub detail: String,
}

type Finding = Result<(), String>;

/// One call, and the others that compete with it.
struct Case<'a> {
    history: &'a History,
    call: &'a Call,
    rivals: Vec<&'a Call>,
}

pub fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (index, call) in history.calls.iter().enumerate() {
        let is_rival =
            |other: &&Call| !std::ptr::eq(*other, call) && other.target.competes_with(&call.target);
        let case = Case { history, call, rivals: history.calls.iter().filter(is_rival).collect() };
        let findings = [
            (Invariant::Exclusion, case.exclusion()),
            (Invariant::Survival, case.survival()),
            (Invariant::NoIdleLock, case.no_idle_lock()),
            (Invariant::SingleAttemptIsBrief, case.single_attempt_is_brief()),
            (Invariant::ErrorsAreTrue, case.error_is_true()),
            (Invariant::Order, case.order()),
        ];
        for (invariant, finding) in findings {
            violations.extend(finding.err().map(|detail| Violation { invariant, call: index, detail }));
        }
    }
    violations
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Finding {
    if holds { Ok(()) } else { Err(otherwise()) }
}

impl Case<'_> {
    fn exclusion(&self) -> Finding {
        let granted = self.call.ended;
        let is_working = |rival: &&&Call| {
            rival.hold().is_some_and(|hold| (rival.ended..hold.dropped.min(hold.shown)).contains(&granted))
        };
        let working: Vec<_> = self.rivals.iter().filter(is_working).collect();
        require(self.call.hold().is_none() || working.len() < self.call.target.capacity(), || {
            format!("granted beside {}", working[0])
        })
    }

    fn survival(&self) -> Finding {
        let Some((lost, reason)) = self.call.hold().and_then(|hold| hold.lost.as_ref()) else {
            return Ok(());
        };
        let Self { history, call, .. } = self;
        // It may be on a bare quorum until its first renewal.
        let exposed = call.started..call.ended + FIRST_RENEWAL + 3 * history.round_trip_in(&call.span());
        let has_lost_a_key = history.restarts.iter().any(|it| it.loses_data && overlap(&it.down, &exposed));
        require(has_lost_a_key || history.is_closed(call, *lost), || format!("lost at {lost:?}: {reason}"))
    }

    fn no_idle_lock(&self) -> Finding {
        let Self { history, call, rivals } = self;
        if !call.waits() {
            return Ok(());
        }
        let mut busy = self.fully_occupied();
        // A turn that goes to a waiter which is just leaving is wasted.
        let gave_up = rivals.iter().filter(|rival| rival.waits() && rival.hold().is_none());
        let gave_up = gave_up.filter(|it| !it.target.is_taken_in_steps() || it.target == call.target);
        busy.extend(gave_up.map(|rival| rival.ended..rival.ended));
        // Each request that was ahead may hold a part of what it needs for as long as it waits.
        let mut turns_left =
            if call.target.names().len() > 1 { usize::MAX } else { self.ahead().count() + 3 };
        let mut pauses_left = PAUSES_AFTER_CLAIMS;
        let mut may_lack_an_entry = history.loses_data_during(call);
        let mut now = call.started;
        loop {
            let allowed = self.allowed_idle_time(now);
            if call.ended <= now + allowed {
                return Ok(());
            }
            let goes_on = |span: &Range<Time>| span.start <= now + allowed && span.end > now;
            let in_steps = rivals.iter().filter(|rival| rival.target.is_taken_in_steps()).map(|it| it.span());
            if let Some(end) = busy.iter().filter(|span| goes_on(span)).map(|span| span.end).max() {
                now = end;
            } else if let Some(end) = in_steps.filter(goes_on).map(|span| span.end).max()
                && turns_left > 0
            {
                turns_left -= 1;
                now = end;
            } else if pauses_left > 0 {
                pauses_left -= 1;
                now += PAUSE_AFTER_CLAIM;
            } else if may_lack_an_entry {
                may_lack_an_entry = false;
                now += POLL_INTERVAL;
            } else {
                let is_disturbed = history.is_disturbed(&(now..now + allowed));
                return Err(format!("free from {now:?} for over {allowed:?}; disturbed: {is_disturbed}"));
            }
        }
    }

    fn single_attempt_is_brief(&self) -> Finding {
        let (call, allowed) = (self.call, self.allowed_idle_time(self.call.started));
        require(call.waits() || call.ended <= call.started + 2 * allowed, || "it has waited".to_owned())
    }

    fn error_is_true(&self) -> Finding {
        let Self { history, call, rivals } = self;
        match &call.outcome {
            Outcome::Held => {}
            Outcome::NoQuorum(error) => return require(history.may_lack_a_quorum(call), || error.clone()),
            Outcome::TooSlow(error) => {
                let may_have_lost_a_key = call.target.is_taken_in_steps() && history.loses_data_during(call);
                return require(may_have_lost_a_key, || error.clone());
            }
            Outcome::Failed(error) => return Err(error.clone()),
            Outcome::Overloaded => {
                return require(history.may_be_held_back(call), || "no overload".to_owned());
            }
            Outcome::Closed => {
                return require(history.is_closed(call, call.ended), || "not closed".to_owned());
            }
            Outcome::Granted(_) | Outcome::Cancelled | Outcome::Pending => return Ok(()),
        }
        let round_trip = history.round_trip_in(&call.span());
        let since = call.started.saturating_sub(RELEASE_ROUND_TRIPS * round_trip);
        // The winner of a split vote may have started after the call had ended.
        let around = since..call.ended + RELEASE_ROUND_TRIPS * round_trip;
        let explains = |rival: &&&Call| match history.occupation(rival) {
            Some(occupation) => overlap(&(rival.started..occupation.end), &around),
            None => {
                // A single attempt that failed is no cause, unless the two each got a part of what they need.
                let took_a_part = rival.target.is_taken_in_steps() || call.target.is_taken_in_steps();
                let may_have_won = rival.waits() || rival.outcome == Outcome::Closed;
                (took_a_part || may_have_won) && overlap(&rival.span(), &around)
            }
        };
        let causes = rivals.iter().filter(explains).count();
        let is_apart = |rival: &&&Call| {
            rival.started.abs_diff(call.started) > round_trip / 4 && overlap(&rival.span(), &around)
        };
        let is_in_a_stream =
            rivals.iter().filter(is_apart).count() >= STREAM_OF_ATTEMPTS * call.target.capacity();
        let has_lost_a_permit = causes > 0 && history.may_miss_a_permit(call);
        require(causes >= call.target.capacity() || is_in_a_stream || has_lost_a_permit, || {
            format!("{causes} others held it or waited for it")
        })
    }

    fn order(&self) -> Finding {
        let Self { history, call, rivals } = self;
        if !call.waits() || history.is_disturbed(&call.span()) {
            return Ok(());
        }
        let entered = self.entered();
        let is_later = |rival: &&&Call| {
            // Readers may join those whose turn has come, and a request for several keys waits for one at a time.
            let is_comparable = call.target.names().len() == 1 || rival.target == call.target;
            let is_served_first = rival.hold().is_some() && rival.ended < call.ended;
            is_comparable
                && !matches!(rival.target, Target::Read(_))
                && is_served_first
                && rival.started > entered
        };
        let later: Vec<_> = rivals.iter().filter(is_later).collect();
        // Clients in two queues meet at the first hand-over. Those who wait in the other one by then may stay there.
        let met = later.iter().map(|rival| rival.ended).min().filter(|_| history.may_have_two_queues(call));
        let mut overtakes = BTreeMap::<usize, usize>::new();
        for rival in later {
            if rival.client == call.client || met.is_none_or(|met| rival.started > met) {
                *overtakes.entry(rival.client).or_default() += 1;
            }
        }
        let excess: usize = overtakes.values().map(|count| count.saturating_sub(OVERTAKES_PER_CLIENT)).sum();
        // A waiter that gives up may pass its turn to a later one.
        let passed_on = self.ahead().filter(|rival| rival.hold().is_none()).count();
        require(excess < passed_on + call.target.capacity(), || {
            format!("overtaken by these clients so often: {overtakes:?}, with {passed_on} turns passed on")
        })
    }

    /// When the call has surely reached its queue.
    fn entered(&self) -> Time {
        self.call.started + ENTRY_ROUND_TRIPS * self.history.round_trip_in(&self.call.span())
    }

    /// The waiters that may be ahead of the call.
    fn ahead(&self) -> impl Iterator<Item = &&Call> {
        let entering = self.call.started..self.entered();
        self.rivals.iter().filter(move |rival| rival.waits() && overlap(&rival.span(), &entering))
    }

    fn allowed_idle_time(&self, from: Time) -> Time {
        let usual = IDLE_ROUND_TRIPS * self.history.round_trip_in(&(from..from + PAUSE_AFTER_FAULT));
        usual + if self.history.is_disturbed(&(from..from + usual)) { PAUSE_AFTER_FAULT } else { Time::ZERO }
    }

    /// The times in which holders kept the call out.
    fn fully_occupied(&self) -> Vec<Range<Time>> {
        let occupations = self.rivals.iter().filter_map(|rival| self.history.occupation(rival));
        let mut changes: Vec<_> =
            occupations.flat_map(|span| [(span.start, false), (span.end, true)]).collect();
        changes.sort();
        let (mut holders, mut since, mut spans) = (0, Time::ZERO, Vec::new());
        for (at, is_end) in changes {
            if !is_end {
                // Permits are handed over one by one, so each grant is progress.
                spans.push(at..at);
                holders += 1;
                since = if holders == self.call.target.capacity() { at } else { since };
            } else {
                spans.extend((holders == self.call.target.capacity()).then_some(since..at));
                holders -= 1;
            }
        }
        spans
    }
}
