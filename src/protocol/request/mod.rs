//! One request, from its first attempt to its leases or its error, for a plain lock and for each
//! primitive.
//!
//! A request acquires its keys in an order that all clients share. While it waits for a key, it
//! holds only the keys before that one, so waiting requests cannot form a cycle. A plain lock is
//! the case of one key.
//!
//! | Module | Job |
//! | --- | --- |
//! | this one | The order of the keys, renewal of the held ones, and the end of the request |
//! | `key` | One key: attempts, immediate retries, the search for a free slot, and yielding to a waiter |
//! | `split_vote` | Who tries again after simultaneous attempts have all failed |
//! | `queued` | Waiting in a queue |
//! | `admission` | Waiting for the client's permission to attempt |
//! | `restart_delay` | Adding a restart delay to a default wait |
//! | `spec` | What each primitive asks for |
//! | `host` | What the client around the request provides |

mod admission;
mod host;
mod key;
mod queued;
mod restart_delay;
mod retries;
mod spec;
mod split_vote;
#[cfg(test)]
mod tests;

pub use self::admission::AdmissionState;
pub use self::host::{Host, NodeStates, RequestEvent};
use self::key::{KeyRequest, Start};
pub use self::retries::{Retries, Retry};
pub use self::spec::{MAX_KEYS, Spec, Target};
pub use self::split_vote::MAX_SPLIT_RETRIES;
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::lease::{Event, Failure, Lease};
use crate::protocol::lock::message::Reply;
use crate::protocol::lock::renewal::{Due, Renewal};
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{Instant, Validity};
use crate::protocol::waiting::signal::Signals;
use crate::protocol::waiting::strategy::{End, Failed};
use crate::protocol::waiting::waiter::Waiter;

/// A multi-key request may acquire its first keys long before its last. Before it succeeds, it
/// extends every key whose validity is shorter than the last key's by more than the TTL divided by
/// this number. The caller thus gets nearly a whole TTL on every key. The same goes for `max_hold`.
const MAX_LAG_DIVISOR: u32 = 10;

/// Limits the parallel attempts of a multi-key request. The request starts with a budget of this
/// many attempts per key, and gains as many again for each key that it acquires. This keeps the
/// total work linear in the number of keys.
const ATTEMPTS_PER_KEY: usize = 2;

/// One request.
///
/// # Contract
///
/// After [`Request::start`] and each `handle_*` call, take [`Request::poll_outcome`]. If there is
/// none, wait for a reply, a signal, its [admission](Request::ticket) or [`Request::poll_timeout`].
/// To give up, call [`Request::abandon`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Request {
    spec: Spec,
    started: Instant,
    /// The end of the latest restart delay that [`Request::allow_for_delay`] has added to the wait.
    delay_end: Instant,
    /// The state of each key that has been asked for so far, in key order.
    parts: Vec<Part>,
    /// The number of leading keys that are held: `parts[..held]` have all been acquired.
    held: usize,
    /// The remaining budget of parallel attempts. See [`ATTEMPTS_PER_KEY`].
    budget: usize,
    phase: Phase,
    admission: AdmissionState,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// All of the request's keys are held. The host has their leases.
    Acquired,
    /// The request failed. Its keys have been released on all nodes that replied in time.
    Failed {
        /// The lease that could not be acquired.
        index: usize,
        end: End,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Part {
    /// A single attempt for this key is running, in parallel with attempts for other keys.
    Trying(KeyRequest),
    /// This is the first key that the request does not hold. It is the only one for which the
    /// request may queue or back off.
    Waiting(KeyRequest),
    Held {
        renewal: Renewal,
        extending: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Acquiring,
    /// All keys are held, and those that were acquired much earlier than the last are being
    /// extended.
    Refreshing,
    /// The request has failed, and is releasing its keys. It reports the error once they are
    /// deleted or `until` has passed, because the caller may exit the process on an error.
    Undoing {
        until: Instant,
        outcome: Box<Outcome>,
    },
    Over(Option<Box<Outcome>>),
    Acquired,
}

impl Request {
    /// Starts a request whose wait began at `started`. It asks for its `admission` unless the
    /// client has done so. One in the backlog does nothing until it is admitted or its time is up,
    /// so a client may put this call off until then.
    #[inline]
    pub fn start(
        admission: AdmissionState,
        spec: Spec,
        started: Instant,
        host: &mut impl Host,
    ) -> Self {
        let keys = spec.target.leases();
        let parts = Vec::with_capacity(keys);
        let budget = ATTEMPTS_PER_KEY * keys;
        let delay_end = Instant::default();
        let mut request = Self {
            spec,
            started,
            delay_end,
            parts,
            held: 0,
            budget,
            phase: Phase::Acquiring,
            admission,
        };

        request.allow_for_delay(host);
        if admission == AdmissionState::None {
            request.request_admission(host);
        }
        request.advance(host);
        request
    }

    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    /// Takes the result, if the request has ended.
    pub fn poll_outcome(&mut self) -> Option<Outcome> {
        match &mut self.phase {
            Phase::Acquired => {
                self.phase = Phase::Over(None);
                Some(Outcome::Acquired)
            }
            Phase::Over(outcome) => outcome.take().map(|outcome| *outcome),
            _ => None,
        }
    }

    /// Whether [`Request::poll_outcome`] would return [`Outcome::Acquired`].
    pub fn has_won(&self) -> bool {
        matches!(self.phase, Phase::Acquired)
    }

    /// Call this before [`Request::poll_outcome`] if the request has won some time ago. With too
    /// little validity left, it starts again or fails.
    pub fn recheck_validity(&mut self, host: &mut impl Host) {
        let needed = host.now().after(self.spec.params.min_validity);
        if self.has_won()
            && let Some(index) = self.guarded().find(|index| valid_until(*index, host) <= needed)
        {
            self.handle_loss(index, host);
            self.advance(host);
        }
    }

    /// When to call [`Request::handle_timeout`]. The leases have timeouts of their own.
    pub fn poll_timeout(&self, host: &impl Host) -> Option<Instant> {
        if let AdmissionState::Waiting { until, .. } = self.admission {
            return Some(until);
        }
        match self.phase {
            Phase::Acquiring => {
                (0..self.parts.len()).filter_map(|index| self.due(index, host)).min()
            }
            Phase::Undoing { until, .. } => Some(until),
            Phase::Refreshing | Phase::Over(_) | Phase::Acquired => None,
        }
    }

    /// Whether the request waits for something other than the replies to its own attempt, for
    /// example in a queue or a backoff. A closing client has to interrupt such a wait.
    pub fn is_waiting(&self) -> bool {
        let is_pausing = self.head().is_some_and(|head| !head.is_attempting());
        matches!(self.phase, Phase::Acquiring) && (is_pausing || self.ticket().is_some())
    }

    /// Whether the request has a [place](crate::protocol::waiting::places) that another caller
    /// could take over: it is in the queue for its first key, or claims from there. A held key
    /// never passes on, or callers that give up could keep it for ever.
    pub fn has_place(&self) -> bool {
        matches!(self.phase, Phase::Acquiring) && self.held == 0 && self.waiter().is_some()
    }

    /// Whether the request waits in a queue with no timeout but the end of its wait.
    pub fn is_dormant(&self) -> bool {
        self.has_place() && self.head().is_some_and(KeyRequest::is_dormant)
    }

    /// The caller's wait, and when it began.
    pub fn wait(&self) -> (Wait, Instant) {
        (self.spec.wait, self.started)
    }

    /// When the caller's wait ends. A restart delay may have postponed that.
    pub fn wait_end(&self) -> Instant {
        self.head().map_or_else(|| self.deadline(), KeyRequest::deadline)
    }

    /// Goes on for another caller, with that caller's [`Request::wait`].
    pub fn change_caller(&mut self, (wait, started): (Wait, Instant)) {
        self.spec.wait = wait;
        self.started = started;
        if let Some(Part::Waiting(head)) = self.parts.get_mut(self.held) {
            head.change_wait(wait, started);
        }
    }

    /// Whether the request already holds some of its keys while it waits for another. The gate that
    /// a writer holds while it waits for readers does not count.
    pub fn holds_early_keys(&self) -> bool {
        self.held > self.spec.target.first_guarded() && self.is_waiting()
    }

    /// The request's waiter, while the request is in a queue or claims from there.
    pub fn waiter(&self) -> Option<&Waiter> {
        self.head()?.waiter()
    }

    /// Call this after lease `index` has processed replies or a timeout, with the event that
    /// resulted, if any.
    pub fn handle_lease(&mut self, index: usize, event: Option<Event>, host: &mut impl Host) {
        self.allow_for_delay(host);
        match (event, &self.phase, self.parts.get_mut(index)) {
            (Some(event), Phase::Acquiring | Phase::Refreshing, _) => {
                self.note_use(index, event, host);
                self.handle_event(index, event, host);
            }
            (None, Phase::Acquiring, Some(Part::Trying(key) | Part::Waiting(key))) => {
                key.handle_late_votes(&self.spec, host);
            }
            _ => {}
        }
        self.advance(host);
    }

    /// Processes replies and signals for the owner that was passed to [`Host::listen`].
    pub fn handle_queue(
        &mut self,
        replies: impl IntoIterator<Item = Answer>,
        signals: Option<&Signals>,
        host: &mut impl Host,
    ) {
        self.allow_for_delay(host);
        if let Some(Part::Waiting(head)) = self.parts.get_mut(self.held) {
            head.handle_queue(replies, signals, &self.spec, host);
            self.advance(host);
        }
    }

    /// Processes the replies to [`Host::query`], one for each node.
    pub fn handle_query(&mut self, replies: &[Reply], host: &mut impl Host) {
        self.allow_for_delay(host);
        if let (Phase::Acquiring, Some(Part::Trying(head) | Part::Waiting(head))) =
            (&self.phase, self.parts.get_mut(self.held))
        {
            head.handle_query(replies, &self.spec, host);
            self.advance(host);
        }
    }

    /// Call this once [`Request::poll_timeout`] has passed.
    pub fn handle_timeout(&mut self, host: &mut impl Host) {
        self.allow_for_delay(host);
        let now = host.now();
        let ends_backoff = matches!(self.phase, Phase::Acquiring)
            && self.held == 0
            && self.head().is_some_and(|head| head.ends_backoff(&self.spec, host, now));
        let goes_on = match self.admission {
            AdmissionState::Waiting { ticket, until } => {
                until <= now && self.leave_backlog(ticket, host)
            }
            AdmissionState::None if ends_backoff => self.request_admission(host),
            AdmissionState::None | AdmissionState::Held { .. } => true,
        };
        if goes_on {
            self.handle_due_parts(host);
        } else {
            self.advance(host);
        }
    }

    fn handle_due_parts(&mut self, host: &mut impl Host) {
        let now = host.now();
        for index in 0..self.parts.len() {
            if matches!(self.phase, Phase::Acquiring)
                && self.due(index, host).is_some_and(|due| due <= now)
            {
                match &mut self.parts[index] {
                    Part::Trying(key) | Part::Waiting(key) => {
                        key.handle_timeout(&self.spec, host);
                    }
                    Part::Held { .. } => self.extend(index, host),
                }
            }
        }
        self.advance(host);
    }

    /// Drops all leases that the host still has, and leaves the queue.
    pub fn abandon(&mut self, host: &mut impl Host) {
        if let Some(Part::Waiting(head)) = self.parts.get_mut(self.held) {
            head.donate_turn(host);
        }
        self.truncate(0, host);
        self.give_up_admission(host);
        self.phase = Phase::Over(None);
    }

    /// For the model checker: erases the votes and the time of each key's last failed attempt. They
    /// decide only the error and the length of the next pause.
    pub fn erase_report(&mut self) {
        for part in &mut self.parts {
            if let Part::Trying(key) | Part::Waiting(key) = part {
                key.erase_report();
            }
        }
    }

    fn head(&self) -> Option<&KeyRequest> {
        match self.parts.get(self.held)? {
            Part::Waiting(head) => Some(head),
            Part::Trying(_) | Part::Held { .. } => None,
        }
    }

    fn deadline(&self) -> Instant {
        self.spec.wait.deadline_after(self.started, self.delay_end)
    }

    /// The next timeout of part `index`. The request renews its held keys itself, so they expire
    /// within a TTL if the caller stops driving the request.
    fn due(&self, index: usize, host: &impl Host) -> Option<Instant> {
        match &self.parts[index] {
            Part::Trying(key) | Part::Waiting(key) => key.poll_timeout(),
            Part::Held { extending: true, .. } => None,
            Part::Held { renewal, .. } => match renewal.due(host.lease(index)?) {
                Due::Extension(at) | Due::Verdict(at) => Some(at),
                // A late reply has shown that the key is lost. Return a time in the past, so that
                // an extension starts at once and reports the loss as an event.
                Due::Nothing => Some(self.started),
            },
        }
    }

    fn extend(&mut self, index: usize, host: &mut impl Host) {
        if let Part::Held { renewal, extending } = &mut self.parts[index] {
            let now = host.now();
            *extending = true;
            host.update_lease(index, |lease| renewal.extend(lease, now));
        }
    }

    fn handle_event(&mut self, index: usize, event: Event, host: &mut impl Host) {
        let Some(part) = self.parts.get_mut(index) else { return };
        match part {
            Part::Trying(key) | Part::Waiting(key) => {
                key.handle_event(event, &self.spec, host);
                if key.is_held() {
                    self.handle_held(index, host);
                }
            }
            Part::Held { renewal, extending } => {
                let random = host.random() as u32;
                let now = host.now();
                let Some(lease) = host.lease(index) else { return };
                *extending = false;
                renewal.handle_event(event, lease, random, now);
                if lease.end().is_some() {
                    self.handle_loss(index, host);
                }
            }
        }
    }

    fn handle_held(&mut self, index: usize, host: &mut impl Host) {
        let Some(Part::Trying(key) | Part::Waiting(key)) = self.parts.get(index) else { return };
        if self.spec.target.leases() == 1 {
            self.phase = Phase::Acquired;
            return;
        }
        // If a restart delay has postponed this key's wait deadline, use the later deadline for the
        // remaining keys too.
        if key.deadline() > self.deadline().max(host.now()) {
            self.spec.wait = Wait::AtMost(key.deadline().since(self.started));
        }
        let random = host.random() as u32;
        if let Some(lease) = host.lease(index) {
            let renewal = Renewal::within_request(lease, random);
            self.parts[index] = Part::Held { renewal, extending: false };
        }
    }

    fn advance(&mut self, host: &mut impl Host) {
        loop {
            let progressed = match &self.phase {
                Phase::Acquiring => self.ticket().is_none() && self.acquire(host),
                Phase::Refreshing => self.finish(host),
                Phase::Undoing { until, outcome } => {
                    let is_undone = |index| host.lease(index).is_none_or(Lease::is_undone);
                    if host.now() >= *until
                        || (self.waiter().is_none() && (0..self.parts.len()).all(is_undone))
                    {
                        self.phase = Phase::Over(Some(outcome.clone()));
                    }
                    false
                }
                Phase::Over(_) | Phase::Acquired => false,
            };
            if !progressed {
                return self.return_unneeded_pass(host);
            }
        }
    }

    /// Advances the request for the first key that is not held yet. Returns whether the state
    /// changed, so that the caller should call this again.
    fn acquire(&mut self, host: &mut impl Host) -> bool {
        let index = self.held;
        let keys = self.spec.target.leases();
        match self.parts.get(index) {
            Some(Part::Held { .. }) => {
                self.held += 1;
                self.budget += ATTEMPTS_PER_KEY;
            }
            None if index == keys => self.refresh(host),
            None => {
                if keys == 1 || !self.try_next(self.budget.max(1), host) {
                    self.request_next_key(Start::MayWait { refused: false }, host);
                }
            }
            // A try has found no waiter to yield to, some time after its quorum.
            Some(Part::Trying(head) | Part::Waiting(head)) if head.is_held() => {
                if valid_until(index, host) > host.now().after(self.spec.params.min_validity) {
                    self.handle_held(index, host);
                } else {
                    self.handle_loss(index, host);
                }
            }
            Some(Part::Trying(head) | Part::Waiting(head)) if head.has_yielded() => {
                self.truncate(index, host);
                self.request_next_key(Start::Yielded, host);
            }
            Some(Part::Trying(head) | Part::Waiting(head)) if head.is_checking_queue() => {
                return false;
            }
            Some(Part::Trying(attempt)) if attempt.has_failed() => {
                let end = attempt.end();
                if host.now() < self.deadline() && !end.last.is_final() {
                    self.truncate(index, host);
                    self.request_next_key(
                        Start::MayWait { refused: end.last.failure == Failure::Contended },
                        host,
                    );
                } else if attempt.deserves_own_attempt(host) {
                    self.truncate(index, host);
                    self.request_next_key(Start::MayWait { refused: false }, host);
                } else if self
                    .parts
                    .iter()
                    .any(|part| matches!(part, Part::Trying(other) if other.is_attempting()))
                {
                    // Wait for the other keys' attempts to end first. Their replies show on which
                    // nodes a release must be confirmed.
                    return false;
                } else {
                    self.fail(index, end, host);
                }
            }
            Some(Part::Trying(attempt))
                if !attempt.has_split_the_vote() && !attempt.is_checking_rivals() =>
            {
                return false;
            }
            Some(Part::Waiting(head)) if head.has_failed() => self.fail(index, head.end(), host),
            Some(Part::Trying(head) | Part::Waiting(head)) => {
                if !head.needs_followers() {
                    self.truncate(index + 1, host);
                } else if self.parts.len() == index + 1 {
                    self.try_next(self.budget, host);
                }
                return false;
            }
        }
        true
    }

    /// Tries up to `limit` further keys in parallel, and returns whether it tried any. It stops at
    /// the first key that is known to have waiters, so as not to overtake them.
    fn try_next(&mut self, limit: usize, host: &mut impl Host) -> bool {
        let first = self.parts.len();
        // Tries that asked for all keys at once could each win some, and all give up. So the first
        // key picks the winner.
        let end = if self.held == 0 && self.spec.is_multi_key_try(host) {
            1
        } else {
            self.spec.target.leases()
        };

        for index in (first..end).take(limit) {
            if self.spec.is_contended(self.spec.target.role(index), host) {
                break;
            }
            self.budget = self.budget.saturating_sub(1);
            let start = if index == self.held { Start::Leading } else { Start::Following };
            self.parts.push(Part::Trying(KeyRequest::start(
                index,
                start,
                self.started,
                self.delay_end,
                &self.spec,
                host,
            )));
        }
        self.parts.len() > first
    }

    /// Asks for the first key that is not held yet. A free key takes one attempt, and a held one
    /// may be waited for.
    fn request_next_key(&mut self, start: Start, host: &mut impl Host) {
        let head =
            KeyRequest::start(self.held, start, self.started, self.delay_end, &self.spec, host);
        self.parts.push(Part::Waiting(head));
    }

    /// Gives up the keys from `index` on.
    fn truncate(&mut self, index: usize, host: &mut impl Host) {
        while self.parts.len() > index {
            host.drop_lease(self.parts.len() - 1);
            if let Some(Part::Waiting(head)) = self.parts.last_mut() {
                head.leave_queue(host);
            }
            self.parts.truncate(self.parts.len() - 1);
        }
        self.held = self.held.min(index);
    }

    fn guarded(&self) -> std::ops::Range<usize> {
        self.spec.target.first_guarded()..self.parts.len()
    }

    /// Extends the keys that were acquired much earlier than the last.
    fn refresh(&mut self, host: &mut impl Host) {
        self.phase = Phase::Refreshing;
        let latest = valid_until(self.held - 1, host);
        for index in self.guarded() {
            let lags = latest.since(valid_until(index, host))
                > self.spec.params.ttl.duration() / MAX_LAG_DIVISOR;
            let has_new_limit = self.restore_max_hold(index, host);
            let is_idle = matches!(self.parts[index], Part::Held { extending: false, .. });
            if (lags || has_new_limit) && is_idle {
                self.extend(index, host);
            }
        }
    }

    /// Gives a key back the `max_hold` that it has spent on the wait for the last key, unless that
    /// is little. Otherwise the work would be cut short. Returns whether it did.
    fn restore_max_hold(&self, index: usize, host: &mut impl Host) -> bool {
        let Some(max_hold) = self.spec.max_hold else { return false };
        let (Some(own), Some(last)) = (host.lease(index), host.lease(self.held - 1)) else {
            return false;
        };
        let limit = last.limit();
        if limit.since(own.limit()) <= max_hold / MAX_LAG_DIVISOR {
            return false;
        }

        host.update_lease(index, |lease| lease.postpone_limit(limit));
        true
    }

    /// Completes a multi-key request once its final extensions have ended, if every key has enough
    /// validity left. Returns whether the phase changed.
    fn finish(&mut self, host: &mut impl Host) -> bool {
        // Do not wait for the renewal of a writer's gate. The gate only orders waiters, and
        // provides no exclusion.
        if self.parts[self.guarded()]
            .iter()
            .any(|part| matches!(part, Part::Held { extending: true, .. }))
        {
            return false;
        }
        // Each key must have the minimum validity left. If the last key has less by now, that
        // amount is enough, because its lease already checked the minimum when it was granted.
        let now = host.now();
        let needed = now.after(self.spec.params.min_validity).min(valid_until(self.held - 1, host));
        match self
            .guarded()
            .find(|index| valid_until(*index, host) < needed || valid_until(*index, host) <= now)
        {
            Some(index) => self.handle_loss(index, host),
            None => self.phase = Phase::Acquired,
        }
        true
    }

    /// A held key was lost, or has too little validity left. The request starts again if there is
    /// time.
    fn handle_loss(&mut self, index: usize, host: &mut impl Host) {
        let now = host.now();
        if now < self.deadline() {
            self.truncate(0, host);
            self.phase = Phase::Acquiring;
            self.budget = ATTEMPTS_PER_KEY * self.spec.target.leases();
        } else if let Some(lease) = host.lease(index) {
            let failure = Failure::Exhausted { remaining: valid_until(index, host).since(now) };
            let last = Box::new(Failed { failure, round: lease.round().clone(), at: now });
            self.fail(index, End::at_once(last), host);
        }
    }

    fn fail(&mut self, index: usize, mut end: End, host: &mut impl Host) {
        let now = host.now();
        if self.spec.wait != Wait::No && now >= self.deadline() && !end.last.is_final() {
            end.waited = end.waited.or(Some(now.since(self.started)));
        }
        for (index, part) in self.parts.iter_mut().enumerate() {
            host.update_lease(index, |lease| lease.abandon(now));
            if let Part::Waiting(head) = part
                && !head.has_failed()
            {
                head.leave_queue(host);
            }
        }
        let until = now.after(self.spec.params.timeouts.adapted(host.slowest()).reply);
        self.phase = Phase::Undoing { until, outcome: Box::new(Outcome::Failed { index, end }) };
    }
}

fn valid_until(index: usize, host: &impl Host) -> Instant {
    host.lease(index).and_then(Lease::validity).map(Validity::until).unwrap_or_default()
}
