//! The in-memory implementation of the queue operations for semaphores, which offer free slots to waiters, and for
//! readers, which are woken together.

use std::time::Duration;

use super::{Member, PollRequest, WaitQueue, WakeUp};
use crate::node::store::{Store, millis};
use crate::protocol::lock::lease::QUEUE_TTL;
use crate::protocol::lock::message::{ClientId, Holder, HolderValue, Key, Owner, Position, Reply};
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::waiting::SILENT_AFTER;

/// These limits mirror those in `slot_queue.lua`, `offer.lua` and `wake_readers.lua`.
const MAX_ENTRIES_EXAMINED: usize = 16;
const MAX_TTLS_READ: usize = 32;
const MAX_READERS_WOKEN: usize = 257;

/// The minimum time, in milliseconds, before a slot is offered again after a failed claim.
const MIN_PAUSE: u64 = 10;

/// A free slot that is reserved for one waiter, as in `offer.lua`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Offer {
    owner: Owner,
    /// The client that has the offer. `None` while the slot is withheld after a failed claim.
    client: Option<ClientId>,
    /// The start and the inclusive end of the offer, in milliseconds.
    began: u64,
    ends: u64,
}

impl Offer {
    fn as_holder(self, now: u64) -> Holder {
        Holder {
            value: HolderValue::Owner(self.owner),
            remaining: Some(Duration::from_millis(self.ends - now)),
        }
    }
}

impl WaitQueue {
    /// The slot's current offer. An expired offer is removed, and its client is marked as
    /// unresponsive.
    fn offered(&mut self, slot: u8, now: u64) -> Option<Offer> {
        let offer = *self.offers.get(&slot)?;
        if offer.ends < now {
            self.offers.remove(&slot);
            self.suspend(offer.client?, 0);
        }
        (offer.ends >= now).then_some(offer)
    }

    /// Restarts the time of a recent offer, whose waiter could not use it while another owner had the slot.
    fn renew_offer(&mut self, slot: u8, length: Ttl, now: u64) {
        if let Some(offer) = self.offers.get_mut(&slot)
            && Duration::from_millis(now.saturating_sub(offer.began)) <= SILENT_AFTER
        {
            offer.ends = offer.ends.max(now + length.as_millis());
        }
    }
}

fn is_permit_waiter(owner: &Owner) -> bool {
    matches!(OwnerKind::of(*owner), OwnerKind::QueuedForPermit { .. })
}

impl Store {
    /// Polls a semaphore's queue, as `slot_queue.lua` does.
    pub(in crate::node::store) fn semaphore_queue(
        &mut self,
        semaphore: &Semaphore,
        request: &PollRequest,
        now: Instant,
    ) -> Reply {
        for slot in semaphore.slots() {
            if !self
                .in_queue(&semaphore.slot(slot), now)
                .iter()
                .take(MAX_ENTRIES_EXAMINED)
                .all(is_permit_waiter)
            {
                return Reply::SlotQueuesInUse;
            }
        }
        let mut queue = self.queues.remove(semaphore.queue()).unwrap_or_default();
        queue.expire(millis(now));
        let reply = self.poll_slots(&mut queue, semaphore, request, now);
        self.store_queue(semaphore.queue(), queue);
        reply
    }

    fn poll_slots(
        &mut self,
        queue: &mut WaitQueue,
        semaphore: &Semaphore,
        request: &PollRequest,
        now: Instant,
    ) -> Reply {
        let at = millis(now);
        let member = (request.owner, request.client);
        let permits = semaphore.slots().len();
        queue.polls_expire = millis(now.after(QUEUE_TTL));
        let was_in_use = queue.is_in_use();
        for offer in queue.offers.values_mut().filter(|offer| Some(offer.owner) == request.earlier) {
            let pause = at.saturating_sub(offer.began).max(MIN_PAUSE).min(request.hand_over.as_millis());
            *offer = Offer { client: None, began: at, ends: at + pause, ..*offer };
        }

        let mut free = Vec::new();
        let mut holders = Vec::new();
        for step in 0..permits {
            if request.score.is_none() && free.len() > queue.order.len() {
                break;
            }
            let slot = ((usize::from(request.owner.to_bytes()[15]) + step) % permits) as u8;
            if self
                .holder(&semaphore.slot(slot), now)
                .is_some_and(|holder| holder.value != HolderValue::NotALock)
            {
                continue;
            }
            match queue.offered(slot, at) {
                Some(offer) if (offer.owner, offer.client) == (request.owner, Some(request.client)) => {
                    queue
                        .last_polls
                        .entry(request.client)
                        .and_modify(|poll| (poll.at, poll.polls) = (Some(at), request.polls));
                    return Reply::Offered { slot, score: None };
                }
                Some(offer) => holders.push(offer.as_holder(at)),
                None => free.extend(self.holder(&semaphore.slot(slot), now).is_none().then_some(slot)),
            }
        }

        let Some(entered) = queue.enter(request, self.max_queued, now) else { return Reply::QueueFull };
        let score = queue.scores.get(&member).copied();
        let mut budget = self.max_skipped;
        for slot in free {
            match self.offer(
                queue,
                (&semaphore.slot(slot), slot),
                request.hand_over,
                &mut budget,
                Some(member),
                now,
            ) {
                Some(waiter) if waiter == member => return Reply::Offered { slot, score },
                Some(_) if holders.is_empty() => {
                    holders.extend(queue.offered(slot, at).map(|offer| offer.as_holder(at)))
                }
                _ => {}
            }
        }
        let mut position = Position {
            ahead: None,
            unfinished: budget == 0,
            ..queue.position(member, entered, was_in_use, now)
        };
        if !position.unfinished {
            let taken = semaphore.slots().filter_map(|slot| self.holder(&semaphore.slot(slot), now));
            holders.extend(taken.take(if position.before == 0 { MAX_TTLS_READ } else { 1 }));
            position.holder =
                holders.into_iter().min_by_key(|holder| holder.remaining.unwrap_or(Duration::MAX));
        }
        Reply::Queued(position)
    }

    /// Offers a free slot to the first live waiter that can use it, as `offer.lua` does.
    fn offer(
        &mut self,
        queue: &mut WaitQueue,
        (key, slot): (&Key, u8),
        length: Ttl,
        budget: &mut u64,
        asking: Option<Member>,
        now: Instant,
    ) -> Option<Member> {
        while *budget > 0 {
            let has_slot = |(_, (owner, _)): &&(u64, Member)| owner.to_bytes()[2] >= slot;
            let (_, member @ (owner, client)) =
                *queue.order.iter().take(MAX_ENTRIES_EXAMINED).find(has_slot)?;
            let needs_wake_up =
                queue.live(client, millis(now)).map(|poll| !poll.polls && Some(member) != asking);
            if needs_wake_up == Some(true) && !self.may_publish {
                return None;
            }
            queue.remove(member);
            if needs_wake_up.is_some_and(|needed| !needed || self.subscribers.contains_key(&client)) {
                if needs_wake_up == Some(true) {
                    self.wake_ups.push(WakeUp { client, owner, key: key.clone() });
                }
                let began = millis(now);
                let ends = millis(now) + length.as_millis();
                queue.offers.insert(slot, Offer { owner, client: Some(client), began, ends });
                queue.leave(client, 1);
                return Some(member);
            }
            queue.suspend(client, 1);
            *budget -= 1;
        }
        None
    }

    /// Offers a released slot to the next waiter, as `slot_hand_over.lua` does. Returns `None` if
    /// the ordinary hand-over must still run.
    pub(super) fn hand_over_slot(
        &mut self,
        key: &Key,
        member: Member,
        length: Ttl,
        now: Instant,
    ) -> Option<Reply> {
        let (name, slot) = Semaphore::of_slot(key)?;
        let mut queue = self.queues.remove(&name)?;
        queue.expire(millis(now));
        let was_queued = queue.remove(member).is_some();
        queue.leave(member.1, was_queued.into());
        let own: Vec<_> =
            queue.offers.iter().filter(|(_, offer)| offer.owner == member.0).map(|(slot, _)| *slot).collect();
        if own.contains(&slot) {
            queue.offers.remove(&slot);
        } else if let (false, Some(semaphore)) = (was_queued, Semaphore::of_waiter(&name, member.0)) {
            for other in own {
                queue.offers.remove(&other);
                self.offer(
                    &mut queue,
                    (&semaphore.slot(other), other),
                    length,
                    &mut { self.max_skipped },
                    None,
                    now,
                );
            }
        }
        let held = self.holder(key, now).map(|holder| holder.value == HolderValue::Owner(member.0));
        let mut is_offered = false;
        if held != Some(false) && self.waiting(key, now) == 0 {
            if held == Some(true) {
                queue.renew_offer(slot, length, millis(now));
            }
            is_offered = queue.offered(slot, millis(now)).is_some_and(|offer| offer.client.is_some());
            if !is_offered {
                queue.offers.remove(&slot);
                is_offered = self
                    .offer(&mut queue, (key, slot), length, &mut { self.max_skipped }, None, now)
                    .is_some();
            }
        }
        let others_wait = !queue.order.is_empty() && !is_permit_waiter(&member.0);
        self.store_queue(&name, queue);
        if held == Some(false) && others_wait && self.waiting(key, now) == 0 {
            return Some(Reply::HeldWithWaiters(Holder { remaining: None, ..self.holder(key, now)? }));
        }
        (is_offered && held.is_some() && self.remove(key)).then_some(Reply::HandedOver)
    }

    /// Wakes the readers at the head of the gate's queue, as `wake_readers.lua` does. The first is
    /// left to the ordinary hand-over.
    pub(super) fn wake_readers(&mut self, gate: &Key, own: Member, now: Instant) {
        if self.holder(gate, now).is_some_and(|holder| holder.value != HolderValue::Owner(own.0)) {
            return;
        }
        let Some(queue) = self.queues.get_mut(gate).filter(|_| self.may_publish) else { return };
        queue.expire(millis(now));
        let entries = queue.order.iter().take(MAX_READERS_WOKEN).map(|(_, member)| *member);
        let readers: Vec<_> = entries
            .filter(|member| *member != own)
            .take_while(|(owner, _)| OwnerKind::of(*owner) == OwnerKind::QueuedReader)
            .filter(|(_, client)| queue.live(*client, millis(now)).is_some_and(|poll| !poll.polls))
            .skip(1)
            .collect();
        for member @ (owner, client) in readers {
            if self.subscribers.contains_key(&client) {
                self.wake_ups.push(WakeUp { client, owner, key: gate.clone() });
                queue.remove(member);
                queue.leave(client, 1);
            }
        }
    }
}
