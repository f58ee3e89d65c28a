//! Compares a history with an ideal, fair lock. It shares no code with the library.

mod answers;
pub mod excuses;
mod keys;

use std::collections::BTreeMap;
use std::ops::Range;

use self::excuses::*;
use super::conditions::overlap;
use super::history::{Call, Form, History, Outcome, Poll, Resumed, StoredKey, Time};
use super::score::{Check, Conditions};

/// The result of one check of one call.
#[derive(Debug)]
pub struct Verdict {
    pub check: Check,
    pub conditions: Conditions,
    pub failure: Option<String>,
    /// Why there is no failure, although an ideal lock would have done better.
    pub excuse: Option<Excuse>,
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
    check_queue_nodes(history, &mut verdicts);
    verdicts.all
}

/// Each stall of its queue's node would leave a lock idle.
fn check_queue_nodes(history: &History, verdicts: &mut Verdicts) {
    let Some(moved_by) = history.queues_moved_by else { return };
    for fault in &history.faults {
        let span = moved_by..fault.during.end;
        for poll in history.polls.iter().filter(|poll| span.contains(&poll.at)) {
            let finding =
                require(!fault.nodes.contains(&poll.node), || format!("{poll:?} in {fault:?}"));
            verdicts.add(Check::QueueOnSickNode, &span, finding, || None);
        }
    }
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Finding {
    if holds { Ok(()) } else { Err(otherwise()) }
}

impl Verdicts<'_> {
    fn add(
        &mut self,
        check: Check,
        span: &Range<Time>,
        finding: Finding,
        excuse: impl Fn() -> Option<Excuse>,
    ) {
        let excuse = if finding.is_err() { excuse() } else { None };
        let failure = if excuse.is_none() { finding.err() } else { None };
        self.all.push(Verdict {
            check,
            conditions: self.history.conditions_in(span),
            failure,
            excuse,
        });
    }
}

impl<'a> Case<'a> {
    fn new(history: &'a History, call: &'a Call, locks: &BTreeMap<&str, Lock<'a>>) -> Self {
        let locks = || call.target.names().iter().map(|name| &locks[name.as_str()]);
        let shares = |other: &Call| {
            std::ptr::eq(other, call) || other.target.is_read() && call.target.is_read()
        };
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
            let finding = finding.map_err(|detail| format!("{call}: {detail}"));
            verdicts.add(check, &call.life(), finding, || self.excuse(check));
        };
        let false_refusal = match call.form {
            Form::Job | Form::MinimumHold => Check::SkippedJob,
            _ if call.waits() => Check::FalseRefusalOfWait,
            _ => Check::FalseRefusalOfTry,
        };
        add(false_refusal, self.refusal_is_true());
        add(Check::OutageCalledHeld, self.outage_is_reported());
        add(Check::FalseOutage, self.outage_is_true());
        // No day comes near the nodes' capacity.
        add(Check::FalseOverload, require(call.outcome != Outcome::Overloaded, String::new));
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
            add(Check::LostLock, require(hold.lost.is_none(), String::new));
            add(Check::FallingToken, self.token_rises());
            if hold.resumed.is_some() {
                add(Check::LostParts, require(hold.resumed != Some(Resumed::Lost), String::new));
                add(
                    Check::FalseResume,
                    require(hold.resumed_again != Some(Resumed::Held), String::new),
                );
                // A majority that has confirmed a release can also tell that the lock is gone.
                add(
                    Check::UndecidedResume,
                    require(hold.resumed_again != Some(Resumed::Unknown), String::new),
                );
            }
        }
    }

    /// Nobody acquires inside a deadline that a living guard has shown.
    fn exclusion(&self) -> Finding {
        let is_working =
            |rival: &&&Call| rival.work().is_some_and(|work| work.contains(&self.call.ended));
        let working: Vec<_> = self.rivals.iter().filter(is_working).collect();
        require(working.len() < self.call.target.capacity(), || {
            format!("granted beside {}", working[0])
        })
    }

    fn token_rises(&self) -> Finding {
        let token = |call: &Call| call.hold()?.token;
        let Some(own) = token(self.call) else { return Ok(()) };
        let higher = self
            .rivals
            .iter()
            .find(|rival| rival.ended < self.call.ended && token(rival) >= Some(own));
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
        busy.extend(self.wasted_turns());
        let mut turns_left = self.partial_holds();
        let mut pauses_left = PAUSES_AFTER_CLAIMS;
        let mut now = call.started;
        loop {
            let allowed = allowed_from(now);
            if call.ended <= now + allowed {
                return Ok(());
            }
            let goes_on = |span: &Range<Time>| span.start <= now + allowed && span.end > now;
            let in_steps =
                rivals.iter().filter(|rival| rival.target.is_taken_in_steps()).map(|it| it.span());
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
            let is_served_first = rival.hold().is_some() && rival.ended < call.ended;
            is_served_first && rival.started > entered && !self.has_no_order_with(rival)
        };
        let mut overtakes = BTreeMap::<usize, usize>::new();
        for rival in rivals.iter().filter(is_later) {
            *overtakes.entry(rival.client).or_default() += 1;
        }
        let excess: usize =
            overtakes.values().map(|count| count.saturating_sub(OVERTAKES_PER_CLIENT)).sum();
        let passed_on = self.turns_passed_on();
        require(excess < passed_on + call.target.capacity(), || {
            format!(
                "overtaken by these clients so often: {overtakes:?}, with {passed_on} turns passed on"
            )
        })
    }

    /// Single attempts yield to a waiter from the moment in which a node has queued it.
    /// [`Case::order`] begins several of the farthest client's round trips later, in which a near
    /// client can take the lock many times.
    fn tries_yield(&self) -> Finding {
        let Self { history, call, rivals, .. } = self;
        // Only then is a poll of its client surely its own.
        let is_alone = !rivals.iter().any(|it| {
            it.client == call.client && it.started < call.ended && call.started < it.ended
        });
        if !is_alone || call.target.is_taken_in_steps() || call.target.is_read() {
            return Ok(());
        }
        let later_polls =
            &history.polls[history.polls.partition_point(|poll| poll.at < call.started)..];
        let is_own = |poll: &&Poll| {
            poll.client == call.client && poll.key.starts_with(&call.target.names()[0])
        };
        let Some(entry) = later_polls.iter().take_while(|poll| poll.at <= call.ended).find(is_own)
        else {
            return Ok(());
        };
        // A try may take a permit as long as it leaves another for the waiter.
        let leaves_none = |rival: &Call| {
            let holders = rivals.iter().filter_map(|other| other.occupation());
            holders.filter(|held| held.contains(&rival.ended)).count() >= call.target.capacity()
        };
        let mut overtakes = BTreeMap::<usize, usize>::new();
        for rival in rivals.iter().filter(|rival| !rival.waits() && rival.hold().is_some()) {
            if entry.at < rival.started && rival.ended < call.ended && leaves_none(rival) {
                let is_allowed = self.may_not_know_of_waiter(rival, entry.at);
                require(is_allowed, || {
                    format!("queued at {:?}, and overtaken by {rival}", entry.at)
                })?;
                *overtakes.entry(rival.client).or_default() += 1;
            }
        }
        require(overtakes.values().all(|count| *count <= OVERTAKES_PER_CLIENT), || {
            format!(
                "queued at {:?}, and overtaken by these clients so often: {overtakes:?}",
                entry.at
            )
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
