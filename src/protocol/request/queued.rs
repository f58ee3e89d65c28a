//! The part of a request that waits in a queue. It drives the request's [`Waiter`]: it supplies
//! owner values, sends the waiter's commands, and coordinates it with the client's other waiters.

use std::time::Duration;

use super::spec::{Role, Spec};
use super::{Host, RequestEvent};
use crate::protocol::lock::Instant;
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::lease::{Asking, Lease, Reservation, reservation_ttl};
use crate::protocol::lock::message::{Key, Operation, Owner, Position};
use crate::protocol::lock::round::Round;
use crate::protocol::nodes::rank::Ranks;
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::waiting::cohort::PollResult;
use crate::protocol::waiting::signal::Signals;
use crate::protocol::waiting::waiter::{Waiter, WaiterSettings};

/// A semaphore's waiter sometimes has to wait in the queue of a single slot. It returns to the
/// semaphore's shared queue after this long.
const SLOT_QUEUE_STAY: Duration = Duration::from_secs(2);

/// A request's waiter in one queue.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Queued {
    pub(super) waiter: Waiter,
    /// When the waiter leaves a single slot's queue to return to the semaphore's queue. `None` in
    /// any other queue.
    slot_queue_until: Option<Instant>,
    /// Whether the release of a reservation was sent and its reply is outstanding.
    is_releasing: bool,
    /// While other nodes are asked to confirm the holder: how long their replies are awaited.
    pub(super) confirming_until: Option<Instant>,
}

impl Queued {
    /// Prepares to enter the queue of `role`. `score` is the position to keep from an earlier
    /// queue.
    pub(super) fn new(
        spec: &Spec,
        role: Role<'_>,
        score: Option<u64>,
        host: &mut impl Host,
    ) -> Option<Self> {
        let mut waiter = waiter(spec, role, role.queue(), role.ranks(host)?, score, host);
        if let Role::Reader { .. } | Role::Permit(_) = role {
            waiter.wait_for_turns();
        }
        host.handle_event(RequestEvent::QueueEntered(&waiter));
        Some(Self { waiter, slot_queue_until: None, is_releasing: false, confirming_until: None })
    }

    /// Prepares to enter the queue of a single slot instead of the semaphore's queue. Plain locks
    /// wait in a slot's own queue, and their releases hand over only to waiters there. Waiters
    /// are then in order only within each slot.
    pub(super) fn for_slot(
        spec: &Spec,
        role: Role<'_>,
        slot: &Key,
        score: Option<u64>,
        host: &mut impl Host,
    ) -> Option<Self> {
        let waiter = waiter(spec, role, slot, host.ranks(slot)?, score, host);
        host.handle_event(RequestEvent::QueueEntered(&waiter));
        Some(Self {
            waiter,
            slot_queue_until: Some(host.now().after(SLOT_QUEUE_STAY)),
            is_releasing: false,
            confirming_until: None,
        })
    }

    /// Whether the waiter has spent its time in a single slot's queue, and should return to the
    /// semaphore's shared queue.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.slot_queue_until.is_some_and(|until| until <= now)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.waiter.poll_timeout().into_iter().chain(self.slot_queue_until).min()
    }

    /// Sends the waiter's commands and supplies the owners that it needs. Returns false if the host
    /// could not supply one. The waiter of a single attempt only asks, and admission has already
    /// limited its rate.
    pub(super) fn flush(
        &mut self,
        spec: &Spec,
        role: Role<'_>,
        is_single: bool,
        host: &mut impl Host,
    ) -> bool {
        loop {
            self.send(host);
            // This also runs right after standing aside, in case a node returned before the waiter
            // could be signalled.
            if self.waiter.stands_aside() && host.reaches(spec.params.quorum) {
                self.waiter.rejoin();
            }

            if !self.waiter.wants_owner() {
                return true;
            }
            let Some(owner) = host.new_owner(role.waiter_kind()) else { return false };
            if is_single || host.reaches(spec.params.quorum) {
                self.enter(owner, is_single, host);
            } else {
                self.stand_aside(owner, host);
            }
        }
    }

    fn enter(&mut self, owner: Owner, is_single: bool, host: &mut impl Host) {
        let earlier = self.waiter.owner();
        let node = self.waiter.node();
        let now = host.now();
        host.cohorts(|cohorts| cohorts.move_on(earlier, node, now));
        host.listen(owner, self.waiter.key(), node);
        let at_once = is_single
            || !self.waiter.needs_pacing()
            || host.cohorts(|cohorts| cohorts.enter(owner, node, now));
        self.waiter.supply(owner, !host.hears_wake_ups(node), at_once, now);
        if is_single {
            self.waiter.withdraw_entry();
        }
    }

    fn stand_aside(&mut self, owner: Owner, host: &mut impl Host) {
        let earlier = self.waiter.owner();
        let now = host.now();
        self.waiter.pass_on_reservation();
        self.send(host);
        self.waiter.stand_aside(owner);
        host.listen(owner, self.waiter.key(), self.waiter.node());
        host.cohorts(|cohorts| {
            cohorts.leave(earlier, now);
            cohorts.stand_aside(&self.waiter, now);
        });
        host.handle_event(RequestEvent::StoodAside(self.waiter.key()));
    }

    /// Sends the waiter's pending commands. Returns true if one of them releases the waiter's
    /// current owner and the node accepted it for sending.
    fn send(&mut self, host: &mut impl Host) -> bool {
        let mut has_left = false;
        while let Some(send) = self.waiter.poll_send() {
            let call = send.call;
            let leaves = send.leaves;
            let now = host.now();
            if let Operation::Queue { .. } = send.operation {
                host.cohorts(|cohorts| cohorts.handle_send(&send.operation, now));
            }
            let accepted = host.send(send);
            if leaves {
                has_left = accepted.is_ok();
                host.stop_listening();
            }
            self.waiter.handle_sent(call, accepted, now);
        }
        has_left
    }

    /// Updates the waiter's ranking, reply timeout and wake-up mode, which may change during a long
    /// wait.
    fn refresh(&mut self, spec: &Spec, role: Role<'_>, host: &impl Host) {
        let ranks = if self.slot_queue_until.is_some() {
            host.ranks(self.waiter.key())
        } else {
            role.ranks(host)
        };
        if let Some(ranks) = ranks {
            self.waiter.rank_anew(ranks);
        }
        self.waiter.set_reply_timeout(spec.params.timeouts.adapted(host.slowest()).reply);
        self.waiter.set_polls(!host.hears_wake_ups(self.waiter.node()));
    }

    pub(super) fn handle_reply(
        &mut self,
        answer: Answer,
        spec: &Spec,
        role: Role<'_>,
        host: &mut impl Host,
    ) {
        self.is_releasing &= answer.creates;
        if let Some(delay) = host.delay(answer.node) {
            host.cohorts(|cohorts| cohorts.handle_delay(answer.node, delay));
        }
        self.refresh(spec, role, host);
        self.waiter.handle_reply(answer.call, answer.connection, answer.reply, host.now());
    }

    pub(super) fn handle_signals(
        &mut self,
        signals: &Signals,
        spec: &Spec,
        role: Role<'_>,
        host: &impl Host,
    ) {
        self.refresh(spec, role, host);
        self.waiter.handle_signals(signals, host.now());
    }

    pub(super) fn handle_timeout(&mut self, spec: &Spec, role: Role<'_>, host: &impl Host) {
        self.refresh(spec, role, host);
        self.waiter.handle_timeout(host.now());
    }

    /// Reports a poll's result to the client's `Cohorts`, which groups the client's waiters for one
    /// key and chooses one of them to poll for all.
    pub(super) fn join_cohort(&mut self, position: &Position, dropped: bool, host: &mut impl Host) {
        host.handle_event(RequestEvent::Queued { waiter: &self.waiter, position, dropped });
        let usable = self.waiter.better().filter(|node| host.is_usable(*node)).collect();
        let result = PollResult::of(position, dropped, usable);
        let now = host.now();
        host.cohorts(|cohorts| cohorts.handle_poll(&mut self.waiter, result, now));
    }

    /// Creates the lease with which the waiter acquires the key now that its turn has come.
    /// `has_time` means that the wait leaves time for another claim.
    pub(super) fn claim(
        &mut self,
        reservation: Reservation,
        has_time: bool,
        spec: &Spec,
        role: Role<'_>,
        host: &mut impl Host,
    ) -> Option<Lease> {
        let owner = self.waiter.owner();
        let now = host.now();
        host.cohorts(|cohorts| cohorts.handle_claim(&self.waiter, now));

        let params = spec.params(role, host);
        let mut options = spec.options(role, host);
        // A later claim waits for all nodes, in case it needs the avoided ones.
        if has_time && !self.waiter.has_failed_claim() {
            options.skipped = host.avoided_nodes();
        }

        if !self.waiter.waits_for_turns() {
            options.reservation = Some(reservation);
            let key = self.waiter.key().clone();
            return Some(Lease::acquire(params, key, owner, Asking::Claim, options, host.now()));
        }

        // A reader or a semaphore's waiter queues under a different key than it locks. It has no
        // reservation on the key that it locks, so it uses a new owner value.
        let owner = host.new_owner(OwnerKind::Plain)?;
        let key = if let Role::Reader { key, .. } = role {
            key.clone()
        } else {
            self.waiter.offered_key()
        };
        let mut lease = Lease::acquire(params, key, owner, Asking::Claim, options, host.now());

        if let Role::Reader { .. } = role {
            // This reader has waited its turn in the queue, so it need not yield to waiting
            // writers.
            lease.share(None);
            self.waiter.extend_reservation();
            self.send(host);
        }
        if reservation.retries_refusals {
            lease.retry_refusals();
        }
        Some(lease)
    }

    /// Tells the waiter that its attempt to take the reserved key (lease `index`) failed. `round`
    /// has the votes.
    pub(super) fn handle_failed_claim(
        &mut self,
        index: usize,
        round: &Round,
        spec: &Spec,
        role: Role<'_>,
        host: &mut impl Host,
    ) {
        self.refresh(spec, role, host);
        let failure = self.waiter.claim_failure(round);
        let doubt =
            host.update_lease(index, Lease::surrender).flatten().unwrap_or(self.waiter.doubt());
        self.waiter.claim_failed(doubt, failure, host.now());
    }

    /// See [`Waiter::donate_turn`].
    pub(super) fn donate_turn(&mut self, host: &mut impl Host) {
        self.waiter.donate_turn(host.now());
        self.send(host);
    }

    /// Takes the waiter out of the queue. Returns whether the release of a reservation still awaits
    /// its reply.
    pub(super) fn give_up(&mut self, host: &mut impl Host) -> bool {
        let had_reservation = self.waiter.keeps_reservation();
        let owner = self.waiter.owner();
        let now = host.now();
        self.waiter.give_up();
        self.is_releasing |= self.send(host) && had_reservation;
        host.cohorts(|cohorts| cohorts.leave(owner, now));
        self.is_releasing
    }

    /// Leaves the queue. Returns the waiter's score, which restores its position in another queue.
    pub(super) fn leave(mut self, host: &mut impl Host) -> Option<u64> {
        self.give_up(host);
        host.stop_listening();
        host.handle_event(RequestEvent::QueueLeft);
        self.waiter.score()
    }
}

fn waiter(
    spec: &Spec,
    role: Role<'_>,
    key: &Key,
    ranks: Ranks,
    score: Option<u64>,
    host: &mut impl Host,
) -> Waiter {
    let slowest = host.slowest();
    let latest = host.quorum_delay().map(|delay| delay.latest);
    let round_trip = latest.max(slowest.smoothed()).unwrap_or_default();
    let settings = WaiterSettings {
        client: host.client(),
        hand_over: reservation_ttl(round_trip, spec.params(role, host).ttl),
        reply_timeout: spec.params.timeouts.adapted(slowest).reply,
        drift: spec.params.drift,
    };
    Waiter::new(key.clone(), ranks, settings, host.random()).with_score(score)
}
