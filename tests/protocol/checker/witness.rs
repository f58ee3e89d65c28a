//! An independent record of what happened to a client's lease, and the simulation's invariants
//! checked against it.

use redquorum::protocol::lock::lease::{End, Event, Failure, Lease, NotExtended};
use redquorum::protocol::lock::message::{CallId, Operation, Owner};
use redquorum::protocol::lock::round::Tally;
use redquorum::protocol::lock::{Instant, NodeId, NodeSet};
use redquorum::protocol::request::Request;
use redquorum::protocol::waiting::SILENT_AFTER;

use super::client::{Client, Effects};
use super::coverage::Seen;
use super::scope::{Scope, name, number_of};
use super::trace;
use crate::simulation::checks::invariants::{self, Invariant, require};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::workload::primitives::exclusive_form;

/// What happened to a client's lease, recorded apart from the lease's own state.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Witness {
    /// Until when its holder relies on the lock.
    pub acts_until: Option<Instant>,
    /// Whether the lock was reported lost, and its holder still has the guard. It may work until
    /// `acts_until`.
    pub works_after_loss: bool,
    /// The nodes whose grant of a set or claim counted.
    pub granted: NodeSet,
    /// The current round. The next three fields are the nodes that it was sent to, that have
    /// replied or were unreachable, and that confirmed the owner.
    pub round: Option<CallId>,
    pub asked: NodeSet,
    pub answered: NodeSet,
    pub confirmed: NodeSet,
    /// Whether a node still had the owner in the current round, even if it may not vote.
    pub has_seen_key: bool,
}

impl Client {
    /// Checks the invariants on a command that a lease sends.
    #[allow(clippy::too_many_arguments, reason = "all of them belong to the send")]
    pub(super) fn see_send(
        &mut self,
        scope: &Scope,
        index: usize,
        owner: Owner,
        node: NodeId,
        call: CallId,
        operation: &Operation,
        now: Instant,
        effects: &mut Effects,
    ) {
        let witness = &mut self.drivers[index].witness;
        let retired = self.released & (1 << number_of(owner)) != 0;
        let heals = operation.creates() && (call != CallId(0) || self.resumed.is_some());
        let same_round = witness.round == Some(call) && !heals;
        if witness.round != Some(call) && !operation.releases() {
            witness.round = Some(call);
            (witness.asked, witness.answered, witness.confirmed, witness.has_seen_key) =
                Default::default();
        }
        if operation.releases() {
            self.released |= 1 << number_of(owner);
            effects.demand(
                Invariant::SilentBeforeRelease,
                invariants::silent_before_release(now, witness.acts_until),
            );
            return;
        }
        let who = name(self.number.into());
        let not_after = |holds: bool| {
            require(holds, || format!("{who} sends {} after its release", operation.name()))
        };
        if operation.creates() {
            effects.demand(Invariant::OwnerIsRetired, not_after(!retired));
        } else {
            effects.demand(Invariant::NothingFollowsRelease, not_after(!retired));
        }
        let finding = invariants::extension_covers_validity(
            &exclusive_form(operation),
            now,
            witness.acts_until,
        );
        effects.demand(Invariant::ExtensionNeverShortens, finding);
        if heals {
            effects.sights.add(Seen::Healed);
            effects.demand(
                Invariant::HealsOnlyWhileValid,
                invariants::heals_only_while_valid(now, witness.acts_until),
            );
            if !scope.quorum().is_reached_by(witness.confirmed) {
                effects.sights.add(Seen::HealedUnconfirmed);
            }
            let answered = witness.answered;
            let enough = witness.has_seen_key && scope.quorum().is_reached_by(answered);
            effects.demand(
                Invariant::HealsAfterQuorum,
                require(enough, || format!("{who} heals after the replies of {answered:?}")),
            );
            return;
        }
        let asked = if same_round { witness.asked } else { NodeSet::EMPTY };
        effects.demand(Invariant::AskedOnce, invariants::asked_once(asked, node, operation));
        witness.asked.insert(node);
    }

    /// Checks after a reply that the round is decided as soon as the outstanding replies cannot
    /// change its result.
    pub(super) fn see_decision(
        &self,
        scope: &Scope,
        index: usize,
        number: CallId,
        operation: &Operation,
        effects: &mut Effects,
    ) {
        let undecided =
            |lease: &&Lease| lease.call() == number && lease.round().tally() == Tally::Pending;
        let Some(_) = self.drivers[index].lease.as_ref().filter(undecided) else { return };
        // A raise counts only where the claim was granted.
        let raises = matches!(operation, Operation::Raise { .. });
        let witness = &self.drivers[index].witness;
        let granted = if operation.creates() { witness.granted } else { witness.confirmed };
        // A waiter's claim retries the nodes that refuse it.
        let asks_again = self.requester.waiter().is_some();
        let open =
            if asks_again { scope.quorum().all() } else { scope.quorum().all() - witness.answered };
        let certain =
            scope.quorum().is_reached_by(granted) || !scope.quorum().is_reached_by(granted | open);
        effects.demand(
            Invariant::DecidedAtOnce,
            require(raises || !certain, || {
                format!("undecided with grants of {granted:?}, and {open:?} to answer")
            }),
        );
    }

    /// Checks that a request that waits for its first key does not hold the second, so that
    /// requests form no cycle.
    pub(super) fn see_wait(&self, effects: &mut Effects) {
        if !self.requester.request.as_ref().is_some_and(Request::is_waiting) {
            return;
        }
        let [first, second] =
            self.drivers.each_ref().map(|driver| driver.witness.acts_until.is_some());
        if first {
            effects.sights.add(Seen::WaitedWithKey);
        }
        effects.demand(
            Invariant::NoDeadlock,
            require(!second, || format!("{} waits, and holds the later key", self.name())),
        );
    }

    /// The holder of a lost lock drops its guard.
    pub(super) fn stop_work_after_loss(&mut self, index: usize) {
        let witness = &mut self.drivers[index].witness;
        if std::mem::take(&mut witness.works_after_loss) {
            witness.acts_until = None;
        }
    }

    /// Records the validity that the lease reports, and checks each change. A loss does not take
    /// back a deadline.
    pub(super) fn see_validity(
        &mut self,
        scope: &Scope,
        index: usize,
        now: Instant,
        effects: &mut Effects,
    ) {
        let driver = &mut self.drivers[index];
        if let (Some(lease), Some(_)) = (&mut driver.lease, driver.witness.acts_until)
            && matches!(lease.end(), Some(End::Lost | End::TakenOver))
        {
            driver.witness.works_after_loss = true;
            if scope.has(Bug::LossReleasesKeys) {
                lease.abandon(now);
            }
            return;
        }
        let told = self.drivers[index]
            .lease
            .as_ref()
            .and_then(Lease::validity)
            .map(|validity| validity.until());
        let (old, new) = (
            self.drivers[index].witness.acts_until,
            self.falsify_validity(scope, index, told, now),
        );
        self.drivers[index].witness.acts_until = new;
        if let (Some(old), Some(new)) = (old, new)
            && old != new
        {
            effects.demand(
                Invariant::ExpiredIsNotExtended,
                invariants::expired_is_not_extended(now, old),
            );
            effects.demand(
                Invariant::ExtensionNeverShortens,
                invariants::extension_never_shortens(old, new),
            );
        }
    }

    pub(super) fn happened(
        &mut self,
        scope: &Scope,
        index: usize,
        event: Event,
        now: Instant,
        effects: &mut Effects,
    ) {
        effects.record(|| format!("  {} {}", self.name(), trace::of_event(&event)));
        self.drivers[index].event = self.requester.request.as_ref().map(|_| event);
        let needed = scope.quorum().fewest();
        let sight = match event {
            Event::Held(validity) => {
                let resumed = scope.clients[usize::from(self.number)].resumes;
                let votes = if resumed {
                    self.drivers[index].witness.confirmed
                } else {
                    self.drivers[index].witness.granted
                }
                .len();
                effects.demand(
                    Invariant::OnlyGrantsCount,
                    require(votes >= needed, || format!("{} holds by {votes} grants", self.name())),
                );
                if let Some(before) = self.resumed.and_then(|parts| parts.before) {
                    effects.demand(
                        Invariant::ExpiredIsNotExtended,
                        invariants::expired_is_not_extended(now, before),
                    );
                }
                let is_gate = index < scope.target(self.number).first_guarded();
                let millis =
                    if is_gate { SILENT_AFTER } else { scope.params(self.number).ttl.duration() }
                        .as_millis() as u64;
                effects.demand(
                    Invariant::MinimumValidity,
                    invariants::minimum_validity(now, validity.until(), millis),
                );
                let lease = self.drivers[index].lease.as_ref();
                let token = lease.and_then(Lease::fencing_token).map(|token| token.as_u64());
                effects.token = token.filter(|_| !resumed);
                if lease.is_some_and(|lease| lease.call() != CallId(0)) && token.is_some() {
                    effects.sights.add(Seen::Raised);
                }
                if self.split {
                    effects.sights.add(Seen::HeldAfterSplit);
                }
                if resumed { Seen::Resumed } else { Seen::Held }
            }
            Event::Failed(failure) => self.failed(scope, index, failure, now),
            Event::Extended(_) => {
                let confirmed = self.drivers[index].witness.confirmed.len();
                let enough = confirmed >= needed;
                effects.demand(
                    Invariant::StillHeldByQuorum,
                    require(enough, || format!("{} extends by {confirmed} nodes", self.name())),
                );
                Seen::Extended
            }
            Event::NotExtended(NotExtended::Unconfirmed) => Seen::Unconfirmed,
            Event::NotExtended(NotExtended::Lost) => Seen::ExtensionLost,
            Event::NotExtended(NotExtended::Expired) => {
                // The holder has no time left, and drops its guard.
                self.drivers[index].lease.iter_mut().for_each(|lease| lease.abandon(now));
                Seen::ExtensionTooLate
            }
            Event::Released(_) => return,
        };
        effects.sights.add(sight);
    }

    fn failed(&mut self, scope: &Scope, index: usize, failure: Failure, now: Instant) -> Seen {
        let Some(lease) = &mut self.drivers[index].lease else { return Seen::Unavailable };
        let split = lease.round().majority_holder().is_none();
        if scope.clients[usize::from(self.number)].resumes {
            // An unconfirmed resume leaves the lock as it was. After any other failure, its
            // remaining keys are released.
            match failure {
                Failure::Unavailable => {
                    lease.transfer();
                    self.parts = self.resumed.take();
                }
                _ => lease.abandon(now),
            }
        }
        match failure {
            Failure::Contended if split => {
                self.split = self.tries > 0;
                Seen::SplitVote
            }
            Failure::Contended => Seen::Contended,
            Failure::Unavailable => Seen::Unavailable,
            Failure::TooYoung { .. } => Seen::TooYoung,
            Failure::Exhausted { .. } => Seen::Exhausted,
        }
    }
}
