//! Acquires a lease, in Redlock's five steps. Upholds rules 1 and 2.
//!
//! 1. [`Lease::acquire`] notes the time.
//! 2. `acquire_operation` asks each node for the key.
//! 3. [`Round`] counts the grants. At a quorum, `Lease::decided` calls `acquired`.
//! 4. `fresh_validity` computes how long the lock is valid.
//! 5. After a failure, `Lease::fail` deletes the keys, in `releasing.rs`.

use super::healing::Healing;
use super::queue_duties::QueueDuties;
use super::{Asking, Event, Failure, Lease, Options, Params, Phase, Purpose};
use crate::protocol::lock::fencing::Fencing;
use crate::protocol::lock::in_doubt::Doubt;
use crate::protocol::lock::message::{CallId, Key, Operation, Owner};
use crate::protocol::lock::per_node::PerNode;
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Validity};

impl Lease {
    /// Starts an acquire. `now` must precede the first send (rule 1), and `owner` must never have
    /// been used (rule 2).
    pub fn acquire(
        params: Params,
        key: Key,
        owner: Owner,
        asking: Asking,
        options: Options,
        now: Instant,
    ) -> Self {
        // The queue node may have the key already, so an undo must reach it too (rule 3).
        let mut doubts = PerNode::<Doubt>::new(params.quorum.node_count());
        if let Some(reservation) = options.reservation
            && let Some(doubt) = doubts.get_mut(reservation.node.index())
        {
            *doubt = reservation.doubt;
        }

        // Step 1: the round notes the time. `unsent` makes `poll_send` ask every node.
        let limit = options.max_hold.map_or(Instant::FAR_FUTURE, |max_hold| now.after(max_hold));
        let mut lease = Self {
            params,
            key,
            owner,
            phase: Phase::Acquiring,
            request: Purpose::Acquire(asking),
            call: CallId(0),
            round: Round::new(params.quorum, now),
            unsent: params.quorum.all(),
            longest_ttl: params.ttl,
            doubts,
            voters: NodeSet::EMPTY,
            event: None,
            limit,
            confirmed_limit: limit,
            queue: QueueDuties::new(&options),
            healing: Healing::default(),
            skipped: options.skipped,
            was_valid_at_release: false,
            releasing: NodeSet::EMPTY,
            reader: None,
            tombstones: None,
            hold_until: Instant::default(),
            retry_budget: None,
            fencing: options
                .fence
                .map(|fence| Box::new(Fencing::new(fence, options.near, options.expected, now))),
        };

        // The previous holder's release may still be on its way to the other nodes.
        if options.reservation.is_some_and(|reservation| reservation.retries_refusals) {
            lease.retry_refusals();
        }
        lease
    }

    /// Step 2: the command that asks a node for the lock. Each form sets the key only if it is free
    /// or, for a claim, already has this owner.
    pub(super) fn acquire_operation(&self, node: NodeId, key: Key, asking: Asking) -> Operation {
        let owner = self.owner;
        let ttl = self.params.ttl;
        match &self.fencing {
            None if asking == Asking::Set || self.is_expected_free(node) => {
                Operation::Set { key, owner, ttl }
            }
            None => Operation::Claim { key, owner, ttl, fence: None },
            Some(fencing) => match fencing.plain().filter(|_| asking == Asking::Set) {
                Some((candidate, retention)) => {
                    Operation::SetFenced { key, owner, ttl, candidate, retention }
                }
                None => Operation::Claim { key, owner, ttl, fence: Some(fencing.advance()) },
            },
        }
    }

    /// Whether the key is probably free on this node, so that a plain `SET NX` is tried instead of
    /// the more expensive claim script. That is the case for a waiter's first request to each node,
    /// just after the previous holder's release. If the node refuses, the retry uses the script.
    fn is_expected_free(&self, node: NodeId) -> bool {
        self.retry_budget.is_some() && !self.doubts.get(node.index()).is_some_and(Doubt::is_written)
    }

    /// Completes an acquire that reached its quorum. The validity is checked after the deciding
    /// reply (rule 1).
    pub(super) fn acquired(&mut self, now: Instant) {
        // Step 5, if the quorum came too late: `fail` deletes the keys.
        let validity = match self.fresh_validity(now) {
            Ok(validity) => validity,
            Err(exhausted) => return self.fail(exhausted),
        };

        // The lock is held.
        self.settle_token();
        self.queue.round_trip = self.round.time_of_last_grant();
        self.phase = Phase::Held(validity);
        self.event = Some(Event::Held(validity));
    }

    /// Step 4: the validity of an acquire, counted from before its first command. Fails if too
    /// little is left at `now`.
    pub(super) fn fresh_validity(&self, now: Instant) -> Result<Validity, Failure> {
        // A fenced acquire may be in its second round, but its keys date from the first.
        let started =
            self.fencing.as_ref().map_or(self.round.started(), |fencing| fencing.started());
        let granted = Validity::new(started, self.params.ttl, self.params.drift);
        let validity = granted.until_at_most(self.limit);

        // Check the minimum validity before applying `max_hold`: a short hold does not mean that
        // the grant was slow.
        let remaining = granted.remaining(now);
        if remaining < self.params.min_validity || validity.remaining(now).is_zero() {
            return Err(Failure::Exhausted { remaining });
        }
        Ok(validity)
    }
}
