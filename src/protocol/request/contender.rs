//! Acquires one of a request's keys. The key's [`Acquisition`] decides whether to attempt, queue or back off, and this
//! module carries that out.

use super::queued::Queued;
use super::spec::{Role, Spec};
use super::{Host, Observation, Retries, Retry};
use crate::protocol::answer::Answer;
use crate::protocol::lease::{Asking, Event, Failure, Lease};
use crate::protocol::message::Reply;
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::time::Instant;
use crate::protocol::wait_queue::contended_keys::MAX_DIRECT_ATTEMPTS;
use crate::protocol::wait_queue::signal::Signals;
use crate::protocol::wait_queue::waiter::{Event as WaiterEvent, Waiter};
use crate::protocol::wait_strategy::{Acquisition, Availability, End, Failed, Rules, Step, Wait};

/// The state of acquiring one lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Contender {
    index: usize,
    acquisition: Acquisition,
    activity: Activity,
    retries: Retries,
    /// Boxed, because most requests never queue.
    queued: Option<Box<Queued>>,
    /// The semaphore slots that the nodes reported as free and that have not been tried yet, the best candidate last.
    /// `None` until the nodes have been asked.
    candidates: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Activity {
    /// No attempt or query is in progress. [`Acquisition::step`] determines what happens next.
    Idle,
    Attempting,
    /// The attempt failed, but could have reached a quorum with nodes that have stopped replying. Those nodes may
    /// recover, so they are checked again at `check_at`.
    AwaitingNodes {
        failed: Box<Failed>,
        check_at: Instant,
    },
    /// The attempt found its semaphore slot taken, and the nodes are being asked which slots are free.
    Probing(Box<Failed>),
    Claiming,
    Held,
    /// The [`Host`] failed to generate an owner value. It reports that error to the caller itself.
    Stopped,
}

impl Contender {
    /// Starts acquiring lease `index`. `refused` means that an attempt for this key has just found another holder.
    pub(super) fn start(
        index: usize,
        wait: Wait,
        refused: bool,
        started: Instant,
        spec: &Spec,
        host: &mut impl Host,
    ) -> Self {
        let role = spec.target.role(index);
        let is_busy = |crowd: u32| {
            refused || spec.is_contended(role, host) || host.attempts_in_flight(role.queue()) >= crowd
        };
        let contended = match role {
            // Concurrent readers do not contend with each other; they queue only behind a writer.
            Role::Reader { .. } => false,
            // Allow at least as many concurrent attempts as the semaphore has slots. They may all be free, and queueing
            // costs far more than a direct attempt.
            Role::Permit(semaphore) => is_busy(MAX_DIRECT_ATTEMPTS.max(semaphore.slots().len() as u32)),
            Role::Lock(_) | Role::Gate(_) => is_busy(MAX_DIRECT_ATTEMPTS),
        };
        let rules =
            Rules { quorum: spec.params.quorum, wait, backoff: spec.backoff, queues: spec.queues, contended };
        let mut contender = Self {
            index,
            acquisition: Acquisition::new(rules, started),
            activity: Activity::Idle,
            retries: Retries::default(),
            queued: None,
            candidates: None,
        };
        contender.advance(spec, host);
        contender
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.activity, Activity::Held)
    }

    pub(super) fn is_attempting(&self) -> bool {
        matches!(self.activity, Activity::Attempting)
    }

    pub(super) fn is_claiming(&self) -> bool {
        matches!(self.activity, Activity::Claiming)
    }

    /// Whether an attempt or a search for a free slot is in flight.
    pub(super) fn is_using_pass(&self) -> bool {
        matches!(self.activity, Activity::Attempting | Activity::Probing(_))
    }

    /// Whether a pause between two attempts is over, by its time or because silent nodes reply again.
    pub(super) fn ends_backoff(&self, spec: &Spec, host: &impl Host, now: Instant) -> bool {
        match (&self.activity, self.acquisition.step()) {
            (Activity::Idle, Step::Sleep(until)) => until <= now,
            (Activity::AwaitingNodes { failed, check_at }, _) => {
                let mut retries = self.retries;
                *check_at <= now
                    && retries.after(&failed.round, spec.params.quorum, spec.params.timeouts, host, now)
                        == Retry::Now
            }
            _ => false,
        }
    }

    pub(super) fn follows_outage(&self) -> bool {
        self.acquisition.follows_outage()
    }

    pub(super) fn is_dormant(&self) -> bool {
        self.activity == Activity::Idle
            && self.queued.as_ref().is_some_and(|queued| queued.poll_timeout().is_none())
    }

    pub(super) fn change_wait(&mut self, wait: Wait, started: Instant) {
        self.acquisition.change_wait(wait, started);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.acquisition.step() == Step::Fail
    }

    pub(super) fn deadline(&self) -> Instant {
        self.acquisition.deadline()
    }

    pub(super) fn waiter(&self) -> Option<&Waiter> {
        self.queued.as_ref().map(|queued| &queued.waiter)
    }

    pub(super) fn erase_report(&mut self) {
        self.acquisition.erase_report();
    }

    /// Why the acquisition failed.
    pub(super) fn end(&self) -> End {
        self.acquisition.clone().into_end()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        match (&self.activity, self.acquisition.step()) {
            (Activity::AwaitingNodes { check_at, .. }, _) => Some(*check_at),
            (Activity::Idle, Step::Sleep(until)) => Some(until),
            (Activity::Idle, Step::Queue { until }) => Some(
                self.queued
                    .as_ref()
                    .and_then(|queued| queued.poll_timeout())
                    .map_or(until, |at| at.min(until)),
            ),
            _ => None,
        }
    }

    pub(super) fn handle_timeout(&mut self, spec: &Spec, host: &mut impl Host) {
        let role = spec.target.role(self.index);
        let now = host.now();
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        if let Activity::AwaitingNodes { failed, .. } = std::mem::replace(&mut self.activity, Activity::Idle)
        {
            self.handle_failed_attempt(*failed, spec, host);
        } else {
            let is_doubtful =
                |node| host.eligibility(node).is_none_or(|it| it.objection_to_group(now).is_some());
            if self.waiter().is_some_and(|waiter| is_doubtful(waiter.node())) {
                self.acquisition.handle_doubtful_holder(now);
            }
            self.acquisition.handle_timeout(now);
            if let (Some(queued), Step::Queue { .. }) = (&mut self.queued, self.acquisition.step()) {
                if queued.is_over(now) {
                    let score = self.leave_queue(host);
                    self.queued = Queued::new(spec, role, score, host).map(Box::new);
                } else {
                    queued.handle_timeout(spec, role, host);
                }
            }
        }
        self.advance(spec, host);
    }

    pub(super) fn handle_event(&mut self, event: Event, spec: &Spec, host: &mut impl Host) {
        match event {
            Event::Held(_) => {
                self.activity = Activity::Held;
                self.leave_queue(host);
            }
            Event::Failed(failure) => {
                let Some(lease) = host.lease(self.index) else { return };
                let mut failed = Failed { failure, round: lease.round().clone(), at: host.now() };
                self.activity = Activity::Idle;
                if let Some(queued) = &mut self.queued {
                    let role = spec.target.role(self.index);
                    queued.handle_failed_claim(self.index, &failed.round, spec, role, host);
                }
                if failure == Failure::Contended
                    && failed.round.discount_holders(|node| host.eligibility(node))
                {
                    failed.failure = Failure::of(&failed.round);
                }
                if self.queued.is_some() {
                    self.acquisition.handle_claim_failed(failed, host.now());
                } else {
                    self.handle_failed_attempt(failed, spec, host);
                }
                self.advance(spec, host);
            }
            // A lease that is being acquired has no other events.
            Event::Extended(_) | Event::NotExtended(_) | Event::Released(_) => {}
        }
    }

    /// Passes queue replies and signals to the waiter. Any that arrive while the waiter is claiming the key are
    /// dropped, because the claim's result makes them obsolete.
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

    pub(super) fn handle_probe(&mut self, replies: &[Reply], spec: &Spec, host: &mut impl Host) {
        let (Activity::Probing(failed), Role::Permit(semaphore)) =
            (&self.activity, spec.target.role(self.index))
        else {
            return;
        };
        let candidates = semaphore.candidates(spec.params.quorum, replies, host.random() as u32);
        if candidates.is_empty() {
            self.acquisition.handle_failure(Failed::clone(failed), host.random(), host.now());
        } else {
            self.candidates = Some(candidates);
        }
        self.activity = Activity::Idle;
        self.advance(spec, host);
    }

    /// See [`Waiter::donate_turn`].
    pub(super) fn donate_turn(&mut self, host: &mut impl Host) {
        if let Some(queued) = &mut self.queued {
            queued.donate_turn(host);
        }
    }

    /// Leaves the queue, if the contender is in one. Returns the waiter's score, which restores its position in another
    /// queue.
    pub(super) fn leave_queue(&mut self, host: &mut impl Host) -> Option<u64> {
        self.queued.take()?.leave(host)
    }

    /// Carries out the acquisition's steps until one of them has to wait.
    fn advance(&mut self, spec: &Spec, host: &mut impl Host) {
        while matches!(self.activity, Activity::Idle) {
            let step = self.acquisition.step();
            if step == Step::Fail {
                self.donate_turn(host);
            }
            // The waiter's reservation would block the key on the queue node. So a request that fails waits for the
            // node to confirm the reservation's release, just as it does for the release of a failed attempt.
            let is_releasing =
                step == Step::Fail && self.queued.as_mut().is_some_and(|queued| queued.give_up(host));
            if !is_releasing && !matches!(step, Step::Queue { .. }) {
                self.leave_queue(host);
            }
            match step {
                Step::Attempt(asking) => self.attempt(asking, spec, host),
                Step::Queue { .. } => {
                    host.drop_lease(self.index);
                    if !self.advance_queue(spec, host) {
                        return;
                    }
                }
                Step::Sleep(_) => return host.drop_lease(self.index),
                Step::CheckAvailability => {
                    let quorum = spec.params.quorum;
                    let now = host.now();
                    let connected = quorum.all().filter_map(|node| Some((node, host.eligibility(node)?)));
                    let availability = Availability::of(quorum, connected, now);
                    host.observe(Observation::Availability(availability));
                    self.acquisition.handle_availability(availability, host.random(), now);
                }
                // Keep the failed lease, so that the request can wait until its keys have been released.
                Step::Fail => return,
            }
        }
    }

    /// Starts one attempt to acquire the key, with a new owner value (rule 2).
    fn attempt(&mut self, asking: Asking, spec: &Spec, host: &mut impl Host) {
        let role = spec.target.role(self.index);
        let (key, kind) = match role {
            Role::Lock(key) | Role::Reader { key, .. } => (key.clone(), OwnerKind::Plain),
            Role::Gate(key) => (key.clone(), OwnerKind::Writer),
            Role::Permit(semaphore) => {
                let slot = self.candidates.as_mut().and_then(Vec::pop);
                (
                    semaphore.slot(slot.unwrap_or_else(|| semaphore.random_slot(host.random()))),
                    OwnerKind::Plain,
                )
            }
        };
        let Some(owner) = host.new_owner(kind) else {
            self.activity = Activity::Stopped;
            return;
        };
        let params = spec.params(role, host);
        let mut options = spec.options(role, host);
        // Only a first attempt, which leaves time for a full round from the queue.
        if self.acquisition.is_first_attempt()
            && self.acquisition.would_queue(host.now().after(params.timeouts.reply))
        {
            options.skipped = host.slow_nodes();
        }
        // The clock is read last, so that the preparation does not shorten the validity.
        let mut lease = Lease::acquire(params, key, owner, asking, options, host.now());
        if let Role::Reader { gate, .. } = role {
            lease.share(Some(gate.clone()));
        }
        self.activity = Activity::Attempting;
        host.start_lease(self.index, lease, Some(role.queue()));
    }

    /// Handles a failed attempt. It is repeated at once if it failed only on broken connections, or if another
    /// semaphore slot may be free. Otherwise the [`Acquisition`] decides how to wait.
    fn handle_failed_attempt(&mut self, failed: Failed, spec: &Spec, host: &mut impl Host) {
        let now = host.now();
        match self.retries.after(&failed.round, spec.params.quorum, spec.params.timeouts, host, now) {
            Retry::Now => return,
            Retry::CheckAt(check_at) => {
                self.activity = Activity::AwaitingNodes { failed: Box::new(failed), check_at };
                return;
            }
            Retry::No => {}
        }
        if let (Role::Permit(semaphore), Failure::Contended) = (spec.target.role(self.index), failed.failure)
        {
            match &self.candidates {
                None if self.probes(semaphore, now) => {
                    host.probe(semaphore.slots().map(|slot| semaphore.slot(slot)).collect());
                    self.activity = Activity::Probing(Box::new(failed));
                    return;
                }
                Some(candidates) if !candidates.is_empty() && !self.acquisition.is_overdue(now) => return,
                _ => {}
            }
        }
        self.candidates = None;
        self.acquisition.handle_failure(failed, host.random(), now);
    }

    /// Whether to ask the nodes which semaphore slots are free after a failed attempt. That is unnecessary if the
    /// request is going to queue. After the deadline it is done only for the first attempt, so that a very short wait
    /// is never less successful than no wait.
    fn probes(&self, semaphore: &Semaphore, now: Instant) -> bool {
        let acquisition = &self.acquisition;
        semaphore.slots().len() > 1
            && !acquisition.would_queue(now)
            && (acquisition.is_first_attempt() || !acquisition.is_overdue(now))
    }

    /// Enters the queue if necessary, and handles the waiter's next event. Returns whether there was an event.
    fn advance_queue(&mut self, spec: &Spec, host: &mut impl Host) -> bool {
        let role = spec.target.role(self.index);
        if self.queued.is_none() {
            self.queued = Queued::new(spec, role, None, host).map(Box::new);
        }
        let Some(queued) = &mut self.queued else {
            self.acquisition.handle_unable(&Reply::QueueFull, host.random(), host.now());
            return true;
        };
        if !queued.flush(role, host) {
            self.activity = Activity::Stopped;
            return false;
        }
        let has_time = host.now().after(spec.params.timeouts.reply) < self.acquisition.deadline();
        match (queued.poll_event(), role) {
            (None, _) => return false,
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
                self.acquisition.handle_queued(queued.waiter.node(), position.holder);
            }
            (Some(WaiterEvent::Unable(Reply::SlotQueuesInUse)), Role::Permit(semaphore)) => {
                let score = self.leave_queue(host);
                let slot = semaphore.random_slot(host.random());
                self.queued = Queued::for_slot(spec, role, &semaphore.slot(slot), score, host).map(Box::new);
            }
            (Some(WaiterEvent::Unable(reply)), _) => {
                host.observe(Observation::QueueUnavailable(role.queue(), &reply));
                self.acquisition.handle_unable(&reply, host.random(), host.now());
            }
        }
        true
    }
}
