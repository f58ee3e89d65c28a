//! What follows a failed round before the request waits or gives up: a retry after a split vote or
//! a broken connection, or the search for a free slot.

use super::{Activity, KeyRequest, Start};
use crate::protocol::lock::lease::Failure;
use crate::protocol::lock::message::{Operation, Reply};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Instant, NodeSet};
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::request::spec::{Role, Spec, Target};
use crate::protocol::request::split_vote::{self, NextStep};
use crate::protocol::request::{Host, Retry};
use crate::protocol::waiting::strategy::Failed;

/// A search takes a failed attempt, a probe and another attempt.
const SEARCH_ROUND_TRIPS: u32 = 3;

impl KeyRequest {
    /// A wait that is too short for a reply ends with an attempt, unless its claim has shown a
    /// holder. Another slot may be free, and a claim neither settles a split vote nor survives a
    /// broken connection.
    pub(super) fn handle_failed_claim(&mut self, failed: Failed, spec: &Spec, host: &impl Host) {
        let is_permit = matches!(spec.target, Target::Permit(_));
        let is_held =
            !is_permit && split_vote::is_plainly_held(&failed.round, voters(&failed.round, host));
        if (spec.has_short_wait(host) || self.strategy.is_single())
            && !is_held
            && !failed.is_final()
        {
            self.strategy.end_with_attempt(host.now());
            // It had the key on the queue's node, so it is the one to try again.
            self.split_retries = u8::from(!is_permit);
        }
        self.strategy.handle_claim_failed(failed, host.now());
    }

    /// Handles a failed attempt, also again with each late vote. Without time to queue, it first
    /// settles a split vote.
    pub(super) fn handle_failed_attempt(
        &mut self,
        mut failed: Failed,
        spec: &Spec,
        host: &mut impl Host,
    ) {
        let now = host.now();
        let began = failed.round.started();
        let until = began.after(
            spec.params.timeouts.adapted(host.slowest()).of_round(Some(failed.at.since(began))),
        );
        let is_last = spec.wait.deadline(self.strategy.started()) <= until;
        let may_retry = is_last
            && self.start != Start::Following
            && self.split_retries < host.max_split_retries();
        let may_be_split = failed.failure == Failure::Contended && !failed.is_final();
        let Some(lease) = host.lease(self.index).filter(|_| may_retry && may_be_split) else {
            return self.repeat_or_wait(failed, spec, host);
        };

        failed.round = lease.round().clone();
        let ranks = spec.target.role(self.index).ranks_of_lock(host).unwrap_or_default();
        let ranked = ranks.as_slice().iter().copied().chain(spec.params.quorum.all());
        let voters = voters(&failed.round, host);
        let round_trip = host.slowest().smoothed().unwrap_or_default();
        match split_vote::judge(
            &failed.round,
            ranked,
            voters,
            now < until,
            self.has_split_the_vote(),
        ) {
            NextStep::CheckRivals(rivals) if !self.strategy.would_queue(now) => {
                let until = now.after(split_vote::time_for_undo(round_trip));
                self.activity = Activity::AwaitingUndos { failed: Box::new(failed), rivals, until };
            }
            // The key's owner may have asked for all keys at once, as waiting requests do. It has
            // then lost the first key to this request, and its undo is under way. The first retry
            // has no pause, which would keep the first key from others.
            NextStep::GiveUp
                if self.index > 0 && !self.has_split_the_vote() && spec.is_multi_key_try(host) =>
            {
                self.pause_after_split(spec, host)
            }
            NextStep::GiveUp | NextStep::CheckRivals(_) => self.repeat_or_wait(failed, spec, host),
            NextStep::AwaitVotes => {
                self.activity = Activity::AwaitingVotes { failed: Box::new(failed), until }
            }
            NextStep::TryAgain => self.pause_after_split(spec, host),
        }
    }

    pub(super) fn pause_after_split(&mut self, spec: &Spec, host: &mut impl Host) {
        let round_trip = host.slowest().smoothed().unwrap_or_default();
        let mut until =
            host.now().after(split_vote::pause(self.split_retries, round_trip, host.random()));
        self.split_retries += 1;
        if self.split_retries == host.max_split_retries() {
            // A rival that has yet to learn of a hung node keeps its keys for a reply timeout.
            let timeout = spec.params.timeouts.adapted(host.slowest()).reply;
            until = until.max(
                self.strategy
                    .started()
                    .after(timeout)
                    .after(2 * split_vote::time_for_undo(round_trip)),
            );
        }
        self.activity = Activity::PausingAfterSplit { until };
    }

    pub(super) fn check_rivals(
        &mut self,
        failed: Box<Failed>,
        rivals: NodeSet,
        spec: &Spec,
        host: &mut impl Host,
    ) {
        let Some(key) = host.lease(self.index).map(|lease| lease.key().clone()) else { return };
        host.query(rivals, Operation::Inspect { key });
        let took = failed.at.since(failed.round.started());
        let until =
            host.now().after(spec.params.timeouts.adapted(host.slowest()).of_round(Some(took)));
        self.activity = Activity::CheckingRivals { failed, until };
    }

    /// Call this when the lease has had replies, but no event.
    pub(in crate::protocol::request) fn handle_late_votes(
        &mut self,
        spec: &Spec,
        host: &mut impl Host,
    ) {
        if let Activity::AwaitingVotes { failed, .. } = &self.activity {
            let failed = Failed::clone(failed);
            self.activity = Activity::Idle;
            self.handle_failed_attempt(failed, spec, host);
            self.advance(spec, host);
        } else if let Activity::AwaitingQueueNode { .. } = self.activity {
            self.handle_grant(spec, host);
        }
    }

    /// Whether a failed attempt for a following key may have met only rivals that then failed on an
    /// earlier key.
    pub(in crate::protocol::request) fn deserves_own_attempt(&self, host: &impl Host) -> bool {
        let Some(lease) = host.lease(self.index).filter(|_| self.start == Start::Following) else {
            return false;
        };
        lease.round().is_contention()
            && !split_vote::is_plainly_held(lease.round(), voters(lease.round(), host))
    }

    /// Repeats a failed attempt at once if it failed only on broken connections, or if another
    /// semaphore slot may be free. Otherwise the strategy decides how to wait.
    pub(super) fn repeat_or_wait(&mut self, failed: Failed, spec: &Spec, host: &mut impl Host) {
        let now = host.now();
        match self.retries.after(&failed.round, spec.params.quorum, spec.params.timeouts, host, now)
        {
            Retry::Now => return,
            // A quorum that has replied needs no silent node to tell that there is a rival.
            Retry::CheckAt(check_at) if failed.failure != Failure::Contended => {
                self.activity = Activity::AwaitingNodes { failed: Box::new(failed), check_at };
                return;
            }
            Retry::CheckAt(_) | Retry::No => {}
        }

        if let (Role::Permit(semaphore), Failure::Contended) =
            (spec.target.role(self.index), failed.failure)
        {
            match &self.candidates {
                None if self.probes(semaphore, now) => {
                    host.query(spec.params.quorum.all(), semaphore.probe());
                    self.activity = Activity::Probing(Box::new(failed));
                    return;
                }
                Some(candidates) if !candidates.is_empty() && self.may_search(host) => return,
                _ => {}
            }
        }

        self.candidates = None;
        self.strategy.handle_failure(failed, host.random(), now);
    }

    pub(in crate::protocol::request) fn handle_query(
        &mut self,
        replies: &[Reply],
        spec: &Spec,
        host: &mut impl Host,
    ) {
        match (std::mem::replace(&mut self.activity, Activity::Idle), spec.target.role(self.index))
        {
            (Activity::CheckingRivals { failed, .. }, _)
                if split_vote::has_living_rival(&failed.round, replies) =>
            {
                self.repeat_or_wait(*failed, spec, host)
            }
            (Activity::CheckingRivals { .. }, _) => self.pause_after_split(spec, host),
            (Activity::AskingQueue { .. }, _) => self.handle_queue_probe(replies),
            (Activity::Probing(failed), Role::Permit(semaphore)) => {
                let candidates =
                    semaphore.candidates(spec.params.quorum, replies, host.random() as u32);
                if candidates.is_empty() {
                    self.strategy.handle_failure(*failed, host.random(), host.now());
                } else {
                    self.candidates = Some(candidates);
                }
            }
            (other, _) => {
                self.activity = other;
                self.handle_confirmation(replies, spec, host);
            }
        }

        self.advance(spec, host);
    }

    /// Whether to ask the nodes which semaphore slots are free after a failed attempt. That is
    /// unnecessary if the request is going to queue.
    fn probes(&self, semaphore: &Semaphore, now: Instant) -> bool {
        let has_time = self.strategy.is_first_attempt() || !self.strategy.is_overdue(now);
        semaphore.slots().len() > 1 && !self.strategy.would_queue(now) && has_time
    }

    /// The search for a free slot ends with the wait. A wait that is too short for a search counts
    /// as none, so that it is never less successful.
    fn may_search(&self, host: &impl Host) -> bool {
        let wait = self.deadline().since(self.strategy.started());
        let is_short = wait <= SEARCH_ROUND_TRIPS * host.slowest().smoothed().unwrap_or_default();
        is_short && self.strategy.is_first_attempt() || !self.strategy.is_overdue(host.now())
    }
}

/// The nodes whose grants would have counted in this round. A reply still counts after its
/// connection has ended.
fn voters(round: &Round, host: &impl Host) -> NodeSet {
    let may_vote = |node: &_| host.verdict(*node).is_none_or(|it| it.counts_grant(round.started()));
    round.quorum().all().filter(may_vote).collect()
}
