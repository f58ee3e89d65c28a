//! Acquires one of a request's keys. The key's [`WaitStrategy`] decides whether to attempt, queue
//! or back off, and this module carries that out.

mod attempt;
mod confirmation;
mod failures;
mod yielding;

use super::queued::Queued;
use super::spec::{Role, Spec};
use super::{Host, RequestEvent, Retries, Retry};
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::lease::{Asking, Event, Failure};
use crate::protocol::lock::message::{NotSent, Reply};
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::waiting::contended_keys::MAX_DIRECT_ATTEMPTS;
use crate::protocol::waiting::signal::Signals;
use crate::protocol::waiting::strategy::{Availability, End, Failed, Rules, Step, WaitStrategy};
use crate::protocol::waiting::waiter::{Event as WaiterEvent, Waiter};

/// The state of acquiring one lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct KeyRequest {
    index: usize,
    strategy: WaitStrategy,
    activity: Activity,
    retries: Retries,
    start: Start,
    /// How often it has tried again after a split vote.
    split_retries: u8,
    /// See [`WaitStrategy::plan_to_ask_again`].
    has_asked_again: bool,
    /// Whether this is a try that attempts without asking the queue, and so may overtake a waiter.
    bypasses_queue: bool,
    /// Boxed, because most requests never queue.
    queued: Option<Box<Queued>>,
    /// The semaphore slots that the nodes reported as free and that have not been tried yet, the
    /// best candidate last. `None` until the nodes have been asked.
    candidates: Option<Vec<u8>>,
}

/// How a request comes to acquire a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Start {
    /// The request may wait for this key. It was `refused` if its caller knows of a holder or of
    /// other waiters.
    MayWait { refused: bool },
    /// The request is a try that has given this key up for a possible waiter, and now asks the
    /// queue.
    Yielded,
    /// One attempt for the first key that the request lacks, beside those for the following keys.
    Leading,
    /// One attempt for a following key, which is of no use unless the request gets those before it.
    Following,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Activity {
    /// No attempt or query is in progress. [`WaitStrategy::step`] determines what happens next.
    Idle,
    Attempting,
    /// The attempt failed, but could have reached a quorum with nodes that have stopped replying.
    /// Those nodes may recover, so they are checked again at `check_at`.
    AwaitingNodes {
        failed: Box<Failed>,
        check_at: Instant,
    },
    /// The attempt may have split the vote. The votes that are missing decide who tries again,
    /// unless they take until `until`.
    AwaitingVotes {
        failed: Box<Failed>,
        until: Instant,
    },
    /// The attempt has split the vote, and is repeated for the same key at `until`.
    PausingAfterSplit {
        until: Instant,
    },
    /// The attempt has split the vote with `rivals` on better nodes. Those that are alive undo
    /// their keys by `until`.
    AwaitingUndos {
        failed: Box<Failed>,
        rivals: NodeSet,
        until: Instant,
    },
    /// Those nodes are being asked whether they have, and may take until `until` to reply.
    CheckingRivals {
        failed: Box<Failed>,
        until: Instant,
    },
    /// The attempt found its semaphore slot taken, and the nodes are being asked which slots are
    /// free.
    Probing(Box<Failed>),
    Claiming,
    /// The try has its quorum, and awaits the queue node's vote.
    AwaitingQueueNode {
        until: Instant,
    },
    /// The try has its quorum, and the queue node is being asked whether the key is a waiter's.
    AskingQueue {
        until: Instant,
    },
    /// The try has its quorum, but must give the key up and ask the queue.
    Yielded,
    Held,
    /// The [`Host`] failed to generate an owner value. It reports that error to the caller itself.
    Stopped,
}

impl KeyRequest {
    /// Starts acquiring lease `index`, for a request whose wait began at `started` and allows for a
    /// restart delay until `delay_end`.
    pub(super) fn start(
        index: usize,
        start: Start,
        started: Instant,
        delay_end: Instant,
        spec: &Spec,
        host: &mut impl Host,
    ) -> Self {
        let role = spec.target.role(index);
        let is_single = spec.wait.deadline_after(started, delay_end) <= host.now();
        let is_crowded =
            |crowd: u32| spec.contended || host.attempts_in_flight(role.queue()) >= crowd;
        let contended = match (start, role) {
            (Start::Yielded, _) => true,
            // Concurrent readers do not contend with each other; they queue only behind a writer.
            (Start::Leading | Start::Following, _) | (_, Role::Reader { .. }) => false,
            (Start::MayWait { refused }, _) if refused || host.is_contended(role.queue()) => true,
            // Only waiters must not be overtaken.
            _ if is_single => false,
            // Allow at least as many concurrent attempts as the semaphore has slots. They may all
            // be free, and queueing costs far more than a direct attempt.
            (_, Role::Permit(semaphore)) => {
                is_crowded(MAX_DIRECT_ATTEMPTS.max(semaphore.slots().len() as u32))
            }
            (_, Role::Lock(_) | Role::Gate(_)) => is_crowded(MAX_DIRECT_ATTEMPTS),
        };

        let wait =
            if let Start::MayWait { .. } | Start::Yielded = start { spec.wait } else { Wait::No };
        let Spec { backoff, queues, .. } = *spec;
        // The host answers one query at a time, and that is the leading key's.
        let may_yield = queues && start != Start::Following && !matches!(role, Role::Reader { .. });
        let rules =
            Rules { quorum: spec.params.quorum, wait, backoff, queues, contended, is_single };

        let mut request = Self {
            index,
            strategy: WaitStrategy::new(rules, started),
            start,
            split_retries: 0,
            has_asked_again: false,
            bypasses_queue: is_single && !contended && may_yield,
            activity: Activity::Idle,
            retries: Retries::default(),
            queued: None,
            candidates: None,
        };
        request.handle_delay(delay_end);
        request.advance(spec, host);
        request
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.activity, Activity::Held)
    }

    pub(super) fn has_yielded(&self) -> bool {
        matches!(self.activity, Activity::Yielded)
    }

    /// Whether it has its quorum, but may still yield to a waiter.
    pub(super) fn is_checking_queue(&self) -> bool {
        matches!(self.activity, Activity::AwaitingQueueNode { .. } | Activity::AskingQueue { .. })
    }

    pub(super) fn is_attempting(&self) -> bool {
        matches!(self.activity, Activity::Attempting)
    }

    /// Whether the request should try its following keys now. Their holder has probably released
    /// them together with this one, or has split their votes too.
    pub(super) fn needs_followers(&self) -> bool {
        match self.activity {
            Activity::Claiming => true,
            Activity::Attempting | Activity::AwaitingVotes { .. } => self.has_split_the_vote(),
            _ => false,
        }
    }

    /// Whether it has lost a split vote, unless the winner is dead.
    pub(super) fn is_checking_rivals(&self) -> bool {
        matches!(self.activity, Activity::AwaitingUndos { .. } | Activity::CheckingRivals { .. })
    }

    pub(super) fn has_split_the_vote(&self) -> bool {
        self.split_retries > 0
    }

    /// Whether an attempt or a search for a free slot is in flight, or a single attempt's poll.
    pub(super) fn is_using_pass(&self) -> bool {
        matches!(self.activity, Activity::Attempting | Activity::Probing(_))
            || self.strategy.is_single() && self.awaits_first_poll()
    }

    /// A wait does not end meanwhile, because the reply may show that the key is free.
    fn awaits_first_poll(&self) -> bool {
        matches!(self.start, Start::MayWait { refused: false } | Start::Yielded)
            && self.waiter().is_some_and(Waiter::awaits_first_poll)
    }

    /// Whether a pause between two attempts is over, by its time or because silent nodes reply
    /// again.
    pub(super) fn ends_backoff(&self, spec: &Spec, host: &impl Host, now: Instant) -> bool {
        match (&self.activity, self.strategy.step()) {
            (Activity::Idle, Step::Sleep(until)) => until <= now,
            (Activity::AwaitingNodes { failed, check_at }, _) => {
                let mut retries = self.retries;
                *check_at <= now
                    && retries.after(
                        &failed.round,
                        spec.params.quorum,
                        spec.params.timeouts,
                        host,
                        now,
                    ) == Retry::Now
            }
            _ => false,
        }
    }

    pub(super) fn follows_outage(&self) -> bool {
        self.strategy.follows_outage()
    }

    pub(super) fn is_dormant(&self) -> bool {
        self.activity == Activity::Idle
            && self.queued.as_ref().is_some_and(|queued| queued.poll_timeout().is_none())
    }

    pub(super) fn change_wait(&mut self, wait: Wait, started: Instant) {
        if started < self.strategy.started() {
            // An earlier caller takes this place to give it up, and leaves its own to a later one.
            self.start = Start::MayWait { refused: true };
        }
        self.strategy.change_wait(wait, started);
    }

    pub(super) fn handle_delay(&mut self, end: Instant) {
        self.strategy.handle_delay(end);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.strategy.step() == Step::Fail
    }

    pub(super) fn deadline(&self) -> Instant {
        self.strategy.deadline()
    }

    pub(super) fn waiter(&self) -> Option<&Waiter> {
        self.queued.as_ref().map(|queued| &queued.waiter)
    }

    pub(super) fn erase_report(&mut self) {
        self.strategy.erase_report();
    }

    /// Why the request failed.
    pub(super) fn end(&self) -> End {
        self.strategy.clone().into_end()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        match (&self.activity, self.strategy.step()) {
            (Activity::AwaitingNodes { check_at, .. }, _) => Some(*check_at),
            (
                Activity::AwaitingVotes { until, .. }
                | Activity::AwaitingUndos { until, .. }
                | Activity::CheckingRivals { until, .. }
                | Activity::PausingAfterSplit { until }
                | Activity::AwaitingQueueNode { until }
                | Activity::AskingQueue { until },
                _,
            ) => Some(*until),
            (Activity::Idle, Step::Sleep(until)) => Some(until),
            (Activity::Idle, Step::Queue { .. }) if self.awaits_first_poll() => {
                self.waiter()?.poll_timeout()
            }
            (Activity::Idle, Step::Queue { until }) => {
                let Some(queued) = &self.queued else { return Some(until) };
                let confirming_until =
                    queued.confirming_until.filter(|_| !self.strategy.is_behind_a_waiter());
                let until = until.max(confirming_until.unwrap_or_default());
                Some(queued.poll_timeout().map_or(until, |at| at.min(until)))
            }
            _ => None,
        }
    }

    pub(super) fn handle_timeout(&mut self, spec: &Spec, host: &mut impl Host) {
        if self.poll_timeout().is_none_or(|due| host.now() < due) {
            return;
        }
        match std::mem::replace(&mut self.activity, Activity::Idle) {
            Activity::AwaitingNodes { failed, .. } => self.repeat_or_wait(*failed, spec, host),
            Activity::AwaitingVotes { failed, .. } => {
                self.handle_failed_attempt(*failed, spec, host)
            }
            Activity::AwaitingUndos { failed, rivals, .. } => {
                self.check_rivals(failed, rivals, spec, host)
            }
            Activity::CheckingRivals { .. } => self.pause_after_split(spec, host),
            Activity::PausingAfterSplit { .. } => {
                let key = host.lease(self.index).map(|lease| lease.key().clone());
                self.attempt(Asking::Claim, key, spec, host)
            }
            Activity::AwaitingQueueNode { .. } => self.handle_grant(spec, host),
            Activity::AskingQueue { .. } => self.activity = Activity::Held,
            _ => self.handle_wait_timeout(spec, host),
        }
        self.advance(spec, host);
    }

    /// Handles the end of a pause or of the wait, or the waiter's timer.
    fn handle_wait_timeout(&mut self, spec: &Spec, host: &mut impl Host) {
        let role = spec.target.role(self.index);
        let now = host.now();
        if self.strategy.poll_ask_again(now) {
            self.ask_again(spec, host);
        } else if !self.awaits_first_poll() {
            let is_outage = !host.reaches(spec.params.quorum);
            // The last attempt still takes place, and names the missing nodes.
            if is_outage && now < self.deadline() {
                self.strategy.skip_retry(host.random(), now);
            }
            let is_doubtful = |node| {
                host.verdict(node)
                    .is_none_or(|it| it.for_held_keys().objection_to_group(now).is_some())
            };
            if is_outage || self.waiter().is_some_and(|waiter| is_doubtful(waiter.node())) {
                self.strategy.end_with_attempt(now);
            } else if let Some(reservation) = self.waiter().map(Waiter::hand_over) {
                self.strategy.plan_to_ask_again(reservation.duration(), now);
            }
            self.strategy.handle_timeout(now);
        }

        if let (Some(queued), Step::Queue { .. }) = (&mut self.queued, self.strategy.step()) {
            if queued.is_over(now) {
                let score = self.leave_queue(host);
                self.queued = Queued::new(spec, role, score, host).map(Box::new);
            } else {
                queued.handle_timeout(spec, role, host);
            }
        }
    }

    pub(super) fn handle_event(&mut self, event: Event, spec: &Spec, host: &mut impl Host) {
        match event {
            Event::Held(_) => {
                self.leave_queue(host);
                self.handle_grant(spec, host);
            }
            Event::Failed(failure) => {
                let Some(lease) = host.lease(self.index) else { return };
                let mut failed = Failed { failure, round: lease.round().clone(), at: host.now() };
                self.activity = Activity::Idle;
                if let Some(queued) = &mut self.queued {
                    let role = spec.target.role(self.index);
                    queued.handle_failed_claim(self.index, &failed.round, spec, role, host);
                }

                // The round may have ended before it asked all nodes whose refusal is certain.
                for node in failed.round.pending() {
                    if host.verdict(node).is_some_and(|it| it.refusal.is_some()) {
                        failed.round.record(node, Reply::NotSent(NotSent::Unsafe), failed.at);
                    }
                }
                if failure == Failure::Contended
                    && failed.round.discount_holders(|node| host.verdict(node))
                {
                    failed.failure = Failure::of(&failed.round);
                }
                // The round counts on its pending nodes, but a rival's key beside silent ones
                // proves no holder.
                let silent = failed.round.pending().filter(|node| !host.is_usable(*node)).collect();
                if failed.failure == Failure::Contended
                    && !spec.params.quorum.is_reached_without(failed.round.failed() | silent)
                {
                    failed.failure = Failure::Unavailable;
                }

                if self.queued.is_some() {
                    self.handle_failed_claim(failed, spec, host);
                } else {
                    self.handle_failed_attempt(failed, spec, host);
                }
                self.advance(spec, host);
            }
            // A lease that is being acquired has no other events.
            Event::Extended(_) | Event::NotExtended(_) | Event::Released(_) => {}
        }
    }

    /// Passes queue replies and signals to the waiter. Any that arrive while the waiter is claiming
    /// the key are dropped, because the claim's result makes them obsolete.
    pub(super) fn handle_queue(
        &mut self,
        replies: impl IntoIterator<Item = Answer>,
        signals: Option<&Signals>,
        spec: &Spec,
        host: &mut impl Host,
    ) {
        let (Some(queued), Activity::Idle) = (&mut self.queued, &self.activity) else { return };
        let role = spec.target.role(self.index);
        replies.into_iter().for_each(|reply| queued.handle_reply(reply, spec, role, host));
        if let Some(signals) = signals {
            queued.handle_signals(signals, spec, role, host);
        }
        self.advance(spec, host);
    }

    /// See [`Waiter::donate_turn`]. A single attempt has withdrawn its entry, which the node would
    /// take for its turn.
    pub(super) fn donate_turn(&mut self, host: &mut impl Host) {
        if let Some(queued) = self.queued.as_mut().filter(|_| !self.strategy.is_single()) {
            queued.donate_turn(host);
        }
    }

    /// Leaves the queue, if the request is in one. Returns the waiter's score, which restores its
    /// position in another queue.
    pub(super) fn leave_queue(&mut self, host: &mut impl Host) -> Option<u64> {
        self.queued.take()?.leave(host)
    }

    /// Carries out the strategy's steps until one of them has to wait.
    fn advance(&mut self, spec: &Spec, host: &mut impl Host) {
        while matches!(self.activity, Activity::Idle) {
            let step = self.strategy.step();
            if step == Step::Fail {
                self.donate_turn(host);
            }

            // The waiter's reservation would block the key on the queue node. So a request that
            // fails waits for the node to confirm the reservation's release, just as it does for
            // the release of a failed attempt.
            let is_releasing = step == Step::Fail
                && self.queued.as_mut().is_some_and(|queued| queued.give_up(host));
            if !is_releasing && !matches!(step, Step::Queue { .. }) {
                self.leave_queue(host);
            }

            match step {
                Step::Attempt(asking) => self.attempt(asking, None, spec, host),
                Step::Queue { .. } => {
                    host.drop_lease(self.index);
                    if !self.advance_queue(spec, host) {
                        return;
                    }
                }
                Step::Sleep(_) => return host.drop_lease(self.index),
                Step::CheckAvailability => {
                    if is_blocked_by_evictions(spec, host) {
                        self.strategy.handle_endless_delay();
                    }
                    let availability = availability(spec, host);
                    host.handle_event(RequestEvent::Availability(availability));
                    self.strategy.handle_availability(availability, host.random(), host.now());
                }
                // Keep the failed lease, so that the request can wait until its keys have been
                // released.
                Step::Fail => return,
            }
        }
    }

    /// Enters the queue if necessary, and handles the waiter's next event. Returns whether there
    /// was an event.
    fn advance_queue(&mut self, spec: &Spec, host: &mut impl Host) -> bool {
        let role = spec.target.role(self.index);
        let is_entering = self.queued.is_none();
        if is_entering {
            self.queued = Queued::new(spec, role, None, host).map(Box::new);
        }
        let Some(queued) = &mut self.queued else {
            self.strategy.handle_unable(&Reply::QueueFull, host.random(), host.now());
            return true;
        };

        if !queued.flush(spec, role, self.strategy.is_single(), host) {
            self.activity = Activity::Stopped;
            return false;
        }
        if queued.waiter.stands_aside() {
            self.strategy.handle_standing_aside();
        }

        let has_time = host.now().after(spec.params.timeouts.reply) < self.strategy.deadline();
        match (queued.waiter.poll_event(), role) {
            (None, _) => {
                // Beside the poll, so that a refusal takes one round trip. Only sending it has
                // shown which node is the queue's.
                if is_entering && self.strategy.is_single() {
                    self.confirm_holder(spec, host);
                }
                return false;
            }
            (Some(WaiterEvent::Claim(reservation)), _) => {
                match queued.claim(reservation, has_time, spec, role, host) {
                    Some(lease) => {
                        self.activity = Activity::Claiming;
                        host.start_lease(self.index, lease, None);
                    }
                    None => self.activity = Activity::Stopped,
                }
            }
            (Some(WaiterEvent::Queued { position, dropped }), _) => {
                queued.join_cohort(&position, dropped, host);
                self.strategy.handle_queued(queued.waiter.node(), position, queued.waiter.asked());
                if self.strategy.wants_confirmation(host.now()) {
                    self.confirm_holder(spec, host);
                }
            }
            (Some(WaiterEvent::Unable(Reply::SlotQueuesInUse)), Role::Permit(semaphore))
                if !self.strategy.is_single() =>
            {
                let score = self.leave_queue(host);
                let slot = semaphore.random_slot(host.random());
                self.queued =
                    Queued::for_slot(spec, role, &semaphore.slot(slot), score, host).map(Box::new);
            }
            (Some(WaiterEvent::Unable(reply)), _) => {
                host.handle_event(RequestEvent::QueueUnavailable(role.queue(), &reply));
                self.strategy.handle_unable(&reply, host.random(), host.now());
            }
        }
        true
    }
}

fn availability(spec: &Spec, host: &impl Host) -> Availability {
    let quorum = spec.params.quorum;
    let connected = quorum.all().filter_map(|node| Some((node, host.verdict(node)?)));
    Availability::of(quorum, connected, host.now())
}

/// Whether a quorum needs a node that keeps evicting keys.
fn is_blocked_by_evictions(spec: &Spec, host: &impl Host) -> bool {
    let quorum = spec.params.quorum;
    let keeps_evicting =
        |node: &NodeId| host.verdict(*node).is_some_and(|it| it.keeps_evicting(host.now()));
    let evicting: NodeSet = quorum.all().filter(keeps_evicting).collect();
    let usable: NodeSet = quorum.all().filter(|node| host.is_usable(*node)).collect();
    !evicting.is_empty() && !quorum.is_reached_by(usable - evicting)
}
