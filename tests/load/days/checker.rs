//! Compares a history with an ideal, fair lock. It shares no code with the library.

mod answers;
mod keys;

use std::collections::BTreeMap;
use std::ops::Range;

use super::allowances::*;
use super::history::{Call, Form, History, Outcome, Poll, StoredKey, TTL, Time};
use super::score::{Check, Conditions};

/// The result of one check of one call.
#[derive(Debug)]
pub struct Verdict {
    pub check: Check,
    pub conditions: Conditions,
    pub failure: Option<String>,
}

struct Verdicts<'a> {
    history: &'a History,
    all: Vec<Verdict>,
}

type Finding = Result<(), String>;

/// The calls for one name, and the keys that they left on the nodes.
#[derive(Default)]
struct Lock<'a> {
    calls: Vec<&'a Call>,
    leftovers: Vec<StoredKey>,
}

/// One call, and the others that compete with it.
struct Case<'a> {
    history: &'a History,
    call: &'a Call,
    rivals: Vec<&'a Call>,
    /// See [`Lock::blockades`].
    blockades: Vec<Vec<Range<Time>>>,
}

pub fn check(history: &History) -> Vec<Verdict> {
    let mut locks = BTreeMap::<&str, Lock>::new();
    for call in &history.calls {
        call.target.names().iter().for_each(|name| locks.entry(name).or_default().calls.push(call));
    }
    for key in &history.keys {
        let lock = locks.get_mut(key.name()).unwrap_or_else(|| panic!("nobody asked for {key:?}"));
        lock.leftovers.extend(keys::leftover(history, key, &lock.calls));
    }
    let mut verdicts = Verdicts { history, all: Vec::new() };
    history.calls.iter().for_each(|call| Case::new(history, call, &locks).judge(&mut verdicts));
    locks.values().for_each(|lock| lock.check_leftovers(history, &mut verdicts));
    keys::check_closes(history, &mut verdicts);
    keys::check_inspections(history, &mut verdicts);
    verdicts.all
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Finding {
    if holds { Ok(()) } else { Err(otherwise()) }
}

impl Verdicts<'_> {
    fn add(&mut self, check: Check, span: &Range<Time>, finding: Finding) {
        self.all.push(Verdict {
            check,
            conditions: self.history.conditions_in(span),
            failure: finding.err(),
        });
    }
}

impl<'a> Case<'a> {
    fn new(history: &'a History, call: &'a Call, locks: &BTreeMap<&str, Lock<'a>>) -> Self {
        let locks = || call.target.names().iter().map(|name| &locks[name.as_str()]);
        let shares =
            |other: &Call| std::ptr::eq(other, call) || other.target.is_read() && call.target.is_read();
        let mut rivals: Vec<_> =
            locks().flat_map(|lock| &lock.calls).copied().filter(|other| !shares(other)).collect();
        rivals.sort_by_key(|rival| std::ptr::from_ref(*rival));
        rivals.dedup_by_key(|rival| std::ptr::from_ref(*rival));
        let blockades = locks().flat_map(|lock| lock.blockades(history, call.client)).collect();
        Self { history, call, rivals, blockades }
    }

    /// Applies each check that the call could fail.
    fn judge(&self, verdicts: &mut Verdicts) {
        let call = self.call;
        let mut add = |check, finding: Finding| {
            verdicts.add(check, &call.life(), finding.map_err(|detail| format!("{call}: {detail}")));
        };
        let false_refusal = match call.form {
            Form::Job | Form::MinimumHold => Check::SkippedJob,
            _ if call.waits() => Check::FalseRefusalOfWait,
            _ => Check::FalseRefusalOfTry,
        };
        add(false_refusal, self.refusal_is_true());
        add(Check::OutageCalledHeld, self.outage_is_reported());
        add(Check::FalseOutage, self.outage_is_true());
        add(Check::FalseOverload, self.is_not_overloaded());
        add(Check::UnexpectedError, self.has_no_other_error());
        add(Check::EarlyEnd, self.is_not_early());
        add(Check::LateAnswer, self.is_not_late());
        add(Check::StuckCall, self.is_not_stuck());
        if self.rivals.is_empty() && call.form == Form::Lock {
            add(Check::SlowFreeLock, self.free_lock_is_quick());
        }
        if call.waits() {
            add(Check::IdleLock, self.no_idle_lock(|from| self.allowed_idle_time(from)));
            add(Check::Overtake, self.order());
            add(Check::OvertakeByTry, self.tries_yield());
        }
        if let Some(hold) = call.hold() {
            add(Check::TwoHolders, self.exclusion());
            add(Check::LostLock, self.survival());
            add(Check::FallingToken, self.token_rises());
            if hold.resumed.is_some() {
                add(Check::FalseResume, self.resume_is_true());
                add(Check::UndecidedResume, self.resume_knows());
            }
        }
    }

    /// Nobody acquires inside a deadline that a living guard has shown.
    fn exclusion(&self) -> Finding {
        let is_working = |rival: &&&Call| rival.work().is_some_and(|work| work.contains(&self.call.ended));
        let working: Vec<_> = self.rivals.iter().filter(is_working).collect();
        require(working.len() < self.call.target.capacity(), || format!("granted beside {}", working[0]))
    }

    fn survival(&self) -> Finding {
        let Some((lost, reason)) = self.call.hold().and_then(|hold| hold.lost.as_ref()) else {
            return Ok(());
        };
        let Self { history, call, .. } = self;
        // It may be on a bare quorum until its first renewal.
        let exposed = call.started..call.ended + FIRST_RENEWAL + 3 * history.round_trip_in(&call.span());
        let has_cause = history.loses_data_in(&exposed)
            || history.has_outage(call.client, &(call.started..*lost))
            || self
                .blockades
                .iter()
                .flatten()
                .any(|blocked| overlap(blocked, &(lost.saturating_sub(TTL / 2)..*lost)))
            || history.is_closed(call.client, *lost);
        require(has_cause, || format!("lost at {lost:?}: {reason}"))
    }

    fn token_rises(&self) -> Finding {
        let token = |call: &Call| call.hold()?.token;
        let Some(own) = token(self.call) else { return Ok(()) };
        let higher =
            self.rivals.iter().find(|rival| rival.ended < self.call.ended && token(rival) >= Some(own));
        higher.map_or(Ok(()), |rival| Err(format!("after {rival}")))
    }

    fn is_not_stuck(&self) -> Finding {
        require(self.call.outcome != Outcome::Pending, || "it never ended".to_owned())?;
        self.no_idle_lock(|_| STUCK_AFTER)
    }

    /// A lock does not stay free while the call waits for it.
    fn no_idle_lock(&self, allowed_from: impl Fn(Time) -> Time) -> Finding {
        let Self { history, call, rivals, .. } = self;
        if call.ended <= call.started + allowed_from(call.started) {
            return Ok(());
        }
        let mut busy = self.fully_occupied();
        busy.extend(history.outages(call.client));
        // A turn that goes to a waiter which is just leaving is wasted.
        let gave_up = rivals.iter().filter(|rival| rival.waits() && rival.hold().is_none());
        let gave_up = gave_up.filter(|it| !it.target.is_taken_in_steps() || it.target == call.target);
        busy.extend(gave_up.map(|rival| rival.ended..rival.ended));
        // Each request that was ahead may hold a part of what it needs for as long as it waits.
        let mut turns_left =
            if call.target.names().len() > 1 { usize::MAX } else { self.ahead().count() + 3 };
        let mut pauses_left = PAUSES_AFTER_CLAIMS;
        let mut now = call.started;
        loop {
            let allowed = allowed_from(now);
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
            } else {
                return Err(format!("free from {now:?} for over {allowed:?}"));
            }
        }
    }

    /// A waiter is overtaken only a bounded number of times.
    fn order(&self) -> Finding {
        let Self { call, rivals, .. } = self;
        let entered = self.entered();
        let is_later = |rival: &&&Call| {
            // Readers may join those whose turn has come, and a request for several keys waits for one at a time.
            let is_comparable = call.target.names().len() == 1 || rival.target == call.target;
            let is_served_first = rival.hold().is_some() && rival.ended < call.ended;
            is_comparable && !rival.target.is_read() && is_served_first && rival.started > entered
        };
        let mut overtakes = BTreeMap::<usize, usize>::new();
        for rival in rivals.iter().filter(is_later) {
            *overtakes.entry(rival.client).or_default() += 1;
        }
        let excess: usize = overtakes.values().map(|count| count.saturating_sub(OVERTAKES_PER_CLIENT)).sum();
        // A waiter that gives up may pass its turn to a later one.
        let passed_on = self.ahead().filter(|rival| rival.hold().is_none()).count();
        require(excess < passed_on + call.target.capacity(), || {
            format!("overtaken by these clients so often: {overtakes:?}, with {passed_on} turns passed on")
        })
    }

    /// Single attempts yield to a waiter from the moment in which a node has queued it. [`Case::order`] begins several of the
    /// farthest client's round trips later, in which a near client can take the lock many times.
    fn tries_yield(&self) -> Finding {
        let Self { history, call, rivals, .. } = self;
        // Only then is a poll of its client surely its own.
        let is_alone = !rivals
            .iter()
            .any(|it| it.client == call.client && it.started < call.ended && call.started < it.ended);
        if !is_alone || call.target.is_taken_in_steps() || call.target.is_read() {
            return Ok(());
        }
        let later_polls = &history.polls[history.polls.partition_point(|poll| poll.at < call.started)..];
        let is_own =
            |poll: &&Poll| poll.client == call.client && poll.key.starts_with(&call.target.names()[0]);
        let Some(entry) = later_polls.iter().take_while(|poll| poll.at <= call.ended).find(is_own) else {
            return Ok(());
        };
        // A try may take a permit as long as it leaves another for the waiter.
        let leaves_none = |rival: &Call| {
            let holders = rivals.iter().filter_map(|other| other.occupation());
            holders.filter(|held| held.contains(&rival.ended)).count() >= call.target.capacity()
        };
        // A client that has released the lock since has that reply no later than its try's quorum. With several permits, the
        // waiter may have had its turn, and be claiming a slot that another waiting request has taken.
        let must_know = |rival: &Call| {
            let own = rivals.iter().filter(|other| other.client == rival.client);
            let mut releases = own.filter_map(|other| other.occupation()).map(|held| held.end);
            history.equidistant.contains(&rival.client)
                && call.target.capacity() == 1
                && history.conditions_in(&call.span()) == Conditions::Calm
                && releases.any(|at| entry.at < at && at <= rival.started)
        };
        let mut overtakes = BTreeMap::<usize, usize>::new();
        for rival in rivals.iter().filter(|rival| !rival.waits() && rival.hold().is_some()) {
            if entry.at < rival.started && rival.ended < call.ended && leaves_none(rival) {
                require(!must_know(rival), || format!("queued at {:?}, and overtaken by {rival}", entry.at))?;
                *overtakes.entry(rival.client).or_default() += 1;
            }
        }
        require(overtakes.values().all(|count| *count <= OVERTAKES_PER_CLIENT), || {
            format!("queued at {:?}, and overtaken by these clients so often: {overtakes:?}", entry.at)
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

    /// The times in which holders, or keys that they left, kept the call out.
    fn fully_occupied(&self) -> Vec<Range<Time>> {
        let occupations = self.rivals.iter().filter_map(|rival| rival.occupation());
        let occupations = occupations.chain(self.blockades.iter().flatten().cloned());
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
