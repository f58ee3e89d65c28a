//! The effects of the injected bugs of `bugs.rs` on the wait queue. Without an injected bug, every
//! function here returns its input.

use redquorum::node::store::Store;
use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::lease::End;
use redquorum::protocol::lock::message::{
    ConnectionId, HolderValue, Operation, Owner, Reply, Unknown,
};
use redquorum::protocol::lock::{Instant, NodeId};
use redquorum::protocol::nodes::rank::Ranks;
use redquorum::protocol::nodes::restart::Eligibility;
use redquorum::protocol::waiting::signal::Signal;

use super::bugs::Bug;
use crate::simulation::engine::world::World;
use crate::simulation::workload::primitives::carries;

impl World {
    /// Alters a waiter's poll.
    pub fn falsify_poll(&self, client: usize, operation: &mut Operation) {
        let Operation::Queue { score, yields, .. } = operation else { return };
        match self.injected_bug {
            Some(Bug::HeadsNeverGiveWay) => *yields = false,
            Some(Bug::ClientsClockOrders) if score.is_none() => {
                *score = Some(self.client_now(client).as_nanos() / 1_000);
            }
            Some(Bug::NewestWaiterFirst) if score.is_none() => {
                *score = Some(u64::from(u32::MAX) - self.now / 1_000)
            }
            Some(Bug::PlaceNotGivenBack) => *score = None,
            _ => {}
        }
    }

    /// Overrides the role that the cohorts are about to give to a waiter.
    pub fn falsify_lead(&mut self, number: usize, poll: Option<Instant>) {
        let leads = match self.injected_bug {
            Some(Bug::EverybodyPolls) => Some(poll.unwrap_or(Instant::FAR_FUTURE)),
            Some(Bug::NeverWokenNorPolling | Bug::LeadersNeverPoll) => None,
            _ => return,
        };
        self.waiters[number].signals.add(Signal::Leads(leads));
    }

    /// The ranks that a request is told.
    pub fn falsify_ranks(&self, task: usize, ranks: Ranks) -> Option<Ranks> {
        let task = &self.tasks[task];
        let has_entered =
            task.acquiring.waiter.is_some_and(|waiter| self.waiters[waiter].claim.is_none());
        match self.injected_bug {
            Some(Bug::RanksAreKept) if has_entered => None,
            // With the ranking reversed, a node that replied seems to rank better than the waiter's
            // own.
            Some(Bug::HeadGivesUpItsVote) if task.handles_failed_claim => Some(
                ranks
                    .as_slice()
                    .iter()
                    .rev()
                    .fold(Ranks::default(), |reversed, node| reversed.and(*node)),
            ),
            _ => Some(ranks),
        }
    }

    /// Whether a signal does not reach its waiter.
    pub fn keeps_signal_back(&self, number: usize, signal: Signal) -> bool {
        let stands = NodeId::new(self.waiters[number].node);
        match (self.injected_bug, signal) {
            (Some(Bug::LeadersNeverPoll), Signal::Leads(Some(_))) => true,
            (Some(Bug::NobodyIsMoved), Signal::Usable(node)) => node != stands,
            (Some(Bug::TurnsAreKept), Signal::Enter(node)) => node == stands,
            _ => false,
        }
    }

    /// Whether the signal that replaces an overdue leader is dropped.
    pub fn keeps_leader(&self, signal: Signal) -> bool {
        self.injected_bug == Some(Bug::OverdueLeadersStay)
            && matches!(signal, Signal::Leads(Some(_)) | Signal::Nudged)
    }

    /// The reply that a waiter gets.
    pub fn falsify_unable(&self, mut reply: Reply) -> Reply {
        // Behind a foreign value a waiter claims every second, and those claims would lead it back
        // as well.
        if let (Some(Bug::NeverReturns), Reply::Queued(place)) = (self.injected_bug, &mut reply)
            && let Some(holder) = place
                .holder
                .as_mut()
                .filter(|holder| matches!(holder.value, HolderValue::Foreign(_)))
        {
            holder.value = HolderValue::Owner(Owner::from_bytes([0xee; 16]));
        }
        let is_unreached = matches!(reply, Reply::Unknown(Unknown::ConnectionLost(_)));
        if self.injected_bug == Some(Bug::UnreachedIsRefused) && is_unreached {
            Reply::QueueFull
        } else {
            reply
        }
    }

    /// Makes a failed claim show one holder on all nodes that did not refuse it, so that its waiter
    /// sees no reason to give way.
    pub fn falsify_failed_claim(&mut self, driver: usize) {
        if self.injected_bug != Some(Bug::HeadsNeverGiveWay) {
            return;
        }
        let (now, holder) = (self.lease_now(driver), &mut self.drivers[driver]);
        let refusal =
            holder.lease.round().votes().find_map(|vote| {
                vote.reply.filter(|reply| matches!(reply, Reply::Held(_))).cloned()
            });
        for (node, reply) in self.plan.quorums[holder.client].all().zip(refusal.into_iter().cycle())
        {
            let (call, connection, eligibility) =
                (holder.lease.call(), ConnectionId(0), Eligibility::COUNTS);
            holder.lease.handle_answer(
                Answer { node, call, connection, creates: false, reply, eligibility, read: now },
                now,
            );
        }
    }

    /// Alters the release of a lock that was acquired through a queue.
    pub fn falsify_release_in_queue(&self, driver: usize, operation: &mut Operation) {
        if let (Some(Bug::OwnQueueForgotten), Some(_), Operation::HandOver { key, owner, .. }) =
            (self.injected_bug, self.drivers[driver].waiter, &*operation)
        {
            *operation = Operation::Release { key: key.clone(), owner: *owner, asks: false };
        }
    }

    /// Alters an undo.
    pub fn falsify_undo(&self, driver: usize, operation: &mut Operation) {
        let undo = self.drivers[driver].lease.end() == Some(End::NotAcquired);
        if let (Some(Bug::UndoWithoutHandOver), true, Operation::HandOver { key, owner, .. }) =
            (self.injected_bug, undo, &*operation)
        {
            *operation = Operation::Release { key: key.clone(), owner: *owner, asks: false };
        }
    }

    /// The last owner of the same key that was released before this one came.
    pub fn retired_before(&self, owner: usize) -> Option<Owner> {
        let key = self.owners[owner].key;
        let earlier = self.owners[..owner].iter().rev();
        earlier
            .filter(|record| record.key == key && record.retired)
            .map(|record| record.owner)
            .next()
    }

    /// Called after a claim was sent. An injected bug may count grants before their replies arrive.
    pub fn falsify_claim(&mut self, driver: usize) {
        let Some(waiter) = self.drivers[driver].waiter else { return };
        let over = |world: &Self| world.waiters[waiter].claim != Some(driver);
        match self.injected_bug {
            Some(Bug::WakeUpIsGrant) => {
                for node in self.plan.quorums[self.drivers[driver].client].all() {
                    if !over(self) {
                        self.grant_falsely(driver, node);
                    }
                }
                self.drain(driver);
            }
            Some(Bug::VoteIsGrant) if !over(self) => {
                let node = NodeId::new(self.waiters[waiter].node);
                self.grant_falsely(driver, node);
                self.drain(driver);
            }
            _ => {}
        }
    }
}

/// Executes a queue operation as an injected bug would. `None` if no bug affects it.
pub fn keep_queue_falsely(
    bug: Option<Bug>,
    store: &mut Store,
    operation: &Operation,
    released: Option<Owner>,
    local: Instant,
) -> Option<Reply> {
    match (bug?, operation) {
        (Bug::HandsOverToReleased, Operation::HandOver { key, hand_over, .. }) => {
            let reply = store.execute(operation, local);
            let (Reply::HandedOver, Some(released)) = (&reply, released) else {
                return Some(reply);
            };
            store.remove(key);
            let claim = Operation::Claim {
                key: key.clone(),
                owner: released,
                ttl: *hand_over,
                fence: None,
            };
            store.execute(&claim, local);
            Some(reply)
        }
        (Bug::ReleasesWithoutHandOver, Operation::HandOver { key, owner, .. }) => {
            let release = Operation::Release { key: key.clone(), owner: *owner, asks: false };
            Some(store.execute(&release, local))
        }
        (Bug::SlotIsNotOffered, Operation::HandOver { key, owner, .. })
            if carries(store, key, *owner, local) =>
        {
            Some(store.execute(
                &Operation::Release { key: key.clone(), owner: *owner, asks: false },
                local,
            ))
        }
        (Bug::QueuesAreNotLeft, Operation::HandOver { key, owner, .. }) => {
            let own = carries(store, key, *owner, local);
            let release = Operation::Release { key: key.clone(), owner: *owner, asks: false };
            (!own).then(|| store.execute(&release, local))
        }
        _ => None,
    }
}
