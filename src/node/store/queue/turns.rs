//! The in-memory implementation of the queue operations for semaphores, which offer free slots to
//! waiters, and for readers, which are woken together.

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
        let remaining = Duration::from_millis(self.ends - now);
        Holder { value: HolderValue::Owner(self.owner), remaining: Some(remaining) }
    }
}

/// What a poll finds in a semaphore's slots.
enum SlotSearch {
    /// This slot has already been offered to the polling waiter.
    OwnOffer(u8),
    /// The slots that nobody has, and the offers that keep other slots from being free.
    Found { free: Vec<u8>, offers: Vec<Holder> },
}

impl WaitQueue {
    /// Withholds the slot that the request's earlier owner has failed to claim, for as long as that
    /// claim took. Other nodes may still have a holder's key there.
    fn withhold_failed_offers(&mut self, request: &PollRequest, now: u64) {
        for offer in self.offers.values_mut().filter(|offer| Some(offer.owner) == request.earlier) {
            let pause =
                now.saturating_sub(offer.began).max(MIN_PAUSE).min(request.hand_over.as_millis());
            *offer = Offer { client: None, began: now, ends: now + pause, ..*offer };
        }
    }

    /// Removes the slot's offer if it is this owner's. Returns whether it was.
    fn withdraw_offer(&mut self, slot: u8, owner: Owner) -> bool {
        let is_owners = self.offers.get(&slot).is_some_and(|offer| offer.owner == owner);
        if is_owners {
            self.offers.remove(&slot);
        }
        is_owners
    }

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

    /// Restarts the time of a recent offer, whose waiter could not use it while another owner had
    /// the slot.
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

/// The slot at which a request begins its search. The owner's last byte is random, which spreads
/// requests over the slots.
fn first_slot(owner: Owner) -> usize {
    let [.., last] = owner.to_bytes();
    last.into()
}

/// Whether a waiter can use `slot`. Clients may disagree on the number of permits, so a waiter's
/// owner has its highest slot after the two bytes of its [`OwnerKind`]. Like `offer.lua`, this
/// reads that byte from any owner.
fn accepts_slot(owner: Owner, slot: u8) -> bool {
    let [_, _, last_slot, ..] = owner.to_bytes();
    slot <= last_slot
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
            let waiters = self.in_queue(&semaphore.slot(slot), now);
            if !waiters.iter().take(MAX_ENTRIES_EXAMINED).all(is_permit_waiter) {
                return Reply::SlotQueuesInUse;
            }
        }
        let mut queue = self.queues.remove(semaphore.queue()).unwrap_or_default();
        queue.expire(millis(now));
        let reply = self.poll_slots(&mut queue, semaphore, request, now);
        self.store_queue(semaphore.queue(), queue);
        reply
    }

    /// Enters the waiter into the queue, and offers the free slots to the first waiters.
    fn poll_slots(
        &mut self,
        queue: &mut WaitQueue,
        semaphore: &Semaphore,
        request: &PollRequest,
        now: Instant,
    ) -> Reply {
        let at = millis(now);
        let member = (request.owner, request.client);
        queue.hash_expires = millis(now.after(QUEUE_TTL));
        let was_in_use = queue.is_in_use();
        queue.withhold_failed_offers(request, at);

        let (free, mut holders) = match self.search_slots(queue, semaphore, request, now) {
            SlotSearch::Found { free, offers } => (free, offers),
            SlotSearch::OwnOffer(slot) => {
                if let Some(poll) = queue.last_polls.get_mut(&request.client) {
                    poll.at = Some(at);
                    poll.relies_on_polling = request.relies_on_polling;
                }
                return Reply::Offered { slot, score: None };
            }
        };

        let Some(entered) = queue.enter(request, self.max_queued, now) else {
            return Reply::QueueFull;
        };
        let score = queue.scores.get(&member).copied();
        let mut budget = self.max_skipped;
        for slot in free {
            let key = semaphore.slot(slot);
            match self.offer(queue, (&key, slot), request.hand_over, &mut budget, Some(member), now)
            {
                Some(waiter) if waiter == member => return Reply::Offered { slot, score },
                Some(_) if holders.is_empty() => {
                    holders.extend(queue.offered(slot, at).map(|offer| offer.as_holder(at)))
                }
                _ => {}
            }
        }

        // Report the holder that ends first. Only the first waiter needs to know exactly.
        let place = queue.position(member, entered, was_in_use, now);
        let mut position = Position { ahead: None, unfinished: budget == 0, ..place };
        if !position.unfinished {
            let taken =
                semaphore.slots().filter_map(|slot| self.holder(&semaphore.slot(slot), now));
            holders.extend(taken.take(if position.before == 0 { MAX_TTLS_READ } else { 1 }));
            position.holder =
                holders.into_iter().min_by_key(|holder| holder.remaining.unwrap_or(Duration::MAX));
        }
        Reply::Queued(Box::new(position))
    }

    /// Looks for the waiter's own offer, and for free slots.
    fn search_slots(
        &mut self,
        queue: &mut WaitQueue,
        semaphore: &Semaphore,
        request: &PollRequest,
        now: Instant,
    ) -> SlotSearch {
        let at = millis(now);
        let permits = semaphore.slots().len();
        let mut free = Vec::new();
        let mut offers = Vec::new();

        for step in 0..permits {
            // A new waiter has no offer to look for, so one free slot for each waiter is enough.
            if request.score.is_none() && free.len() > queue.order.len() {
                break;
            }
            let slot = ((first_slot(request.owner) + step) % permits) as u8;
            let holder = self.holder(&semaphore.slot(slot), now);
            // The script's `MGET` misses a key of another type, so its offer is still read.
            if holder.as_ref().is_some_and(|holder| holder.value != HolderValue::NotALock) {
                continue;
            }

            match queue.offered(slot, at) {
                Some(offer)
                    if offer.owner == request.owner && offer.client == Some(request.client) =>
                {
                    return SlotSearch::OwnOffer(slot);
                }
                Some(offer) => offers.push(offer.as_holder(at)),
                None if holder.is_none() => free.push(slot),
                None => {}
            }
        }
        SlotSearch::Found { free, offers }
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
        let at = millis(now);
        while *budget > 0 {
            let mut waiters =
                queue.order.iter().take(MAX_ENTRIES_EXAMINED).map(|(_, member)| *member);
            let member @ (owner, client) = waiters.find(|(owner, _)| accepts_slot(*owner, slot))?;
            let last_poll = queue.live(client, at);
            let is_asking = Some(member) == asking;
            let needs_wake_up = last_poll.is_some_and(|poll| !poll.relies_on_polling) && !is_asking;
            if needs_wake_up && !self.may_publish {
                return None;
            }

            queue.remove(member);
            let is_silent = last_poll.is_none() && !is_asking;
            if is_silent || (needs_wake_up && !self.subscribers.contains_key(&client)) {
                queue.suspend(client, 1);
                *budget -= 1;
                continue;
            }

            if needs_wake_up {
                self.wake_ups.push(WakeUp { client, owner, key: key.clone() });
            }
            let offer =
                Offer { owner, client: Some(client), began: at, ends: at + length.as_millis() };
            queue.offers.insert(slot, offer);
            queue.leave(client, 1);
            return Some(member);
        }
        None
    }

    /// Offers a released slot to the next waiter, as `slot_hand_over.lua` does. Returns `None` if
    /// the ordinary hand-over must still run.
    pub(super) fn hand_over_slot(
        &mut self,
        key: &Key,
        (owner, client): Member,
        length: Ttl,
        now: Instant,
    ) -> Option<Reply> {
        let (name, slot) = Semaphore::of_slot(key)?;
        let mut queue = self.queues.remove(&name)?;
        queue.expire(millis(now));

        let was_queued = queue.remove((owner, client)).is_some();
        queue.leave(client, was_queued.into());
        let had_offer = queue.withdraw_offer(slot, owner);
        if !was_queued
            && !had_offer
            && let Some(semaphore) = Semaphore::of_waiter(&name, owner)
        {
            self.pass_on_unseen_offers(&mut queue, &semaphore, owner, length, now);
        }

        let reply = self.release_slot(&mut queue, (key, slot), owner, length, now);
        self.store_queue(&name, queue);
        reply
    }

    /// A waiter that leaves may have an offer for another slot, which it has not seen yet.
    fn pass_on_unseen_offers(
        &mut self,
        queue: &mut WaitQueue,
        semaphore: &Semaphore,
        owner: Owner,
        length: Ttl,
        now: Instant,
    ) {
        let offers = queue.offers.iter().filter(|(_, offer)| offer.owner == owner);
        let slots: Vec<_> = offers.map(|(slot, _)| *slot).collect();
        for slot in slots {
            queue.offers.remove(&slot);
            let mut budget = self.max_skipped;
            self.offer(queue, (&semaphore.slot(slot), slot), length, &mut budget, None, now);
        }
    }

    /// Offers the slot if it is free or the owner's. Returns as [`Self::hand_over_slot`] does.
    fn release_slot(
        &mut self,
        queue: &mut WaitQueue,
        (key, slot): (&Key, u8),
        owner: Owner,
        length: Ttl,
        now: Instant,
    ) -> Option<Reply> {
        // The waiters in the slot's own queue come first.
        if self.waiting(key, now) > 0 {
            return None;
        }

        match self.holder(key, now) {
            None => {
                self.keep_or_make_offer(queue, (key, slot), length, now);
                None
            }
            Some(holder) if holder.value == HolderValue::Owner(owner) => {
                queue.renew_offer(slot, length, millis(now));
                let is_offered = self.keep_or_make_offer(queue, (key, slot), length, now);
                (is_offered && self.remove(key)).then_some(Reply::HandedOver)
            }
            // Only a request that has not queued needs to learn that others wait.
            Some(_) if queue.order.is_empty() || is_permit_waiter(&owner) => None,
            Some(holder) => Some(Reply::HeldWithWaiters(Holder { remaining: None, ..holder })),
        }
    }

    /// Keeps the slot's offer if its waiter can still use it, and otherwise offers the slot to the
    /// next waiter. Returns whether the slot now has an offer.
    fn keep_or_make_offer(
        &mut self,
        queue: &mut WaitQueue,
        (key, slot): (&Key, u8),
        length: Ttl,
        now: Instant,
    ) -> bool {
        if queue.offered(slot, millis(now)).is_some_and(|offer| offer.client.is_some()) {
            return true;
        }

        queue.offers.remove(&slot);
        let mut budget = self.max_skipped;
        self.offer(queue, (key, slot), length, &mut budget, None, now).is_some()
    }

    /// Wakes the readers at the head of the gate's queue, as `wake_readers.lua` does. The first is
    /// left to the ordinary hand-over.
    pub(super) fn wake_readers(&mut self, gate: &Key, own @ (own_owner, _): Member, now: Instant) {
        if self
            .holder(gate, now)
            .is_some_and(|holder| holder.value != HolderValue::Owner(own_owner))
        {
            return;
        }
        let Some(queue) = self.queues.get_mut(gate).filter(|_| self.may_publish) else { return };
        queue.expire(millis(now));
        let entries = queue.order.iter().take(MAX_READERS_WOKEN).map(|(_, member)| *member);
        let readers: Vec<_> = entries
            .filter(|member| *member != own)
            .take_while(|(owner, _)| OwnerKind::of(*owner) == OwnerKind::QueuedReader)
            .filter(|(_, client)| {
                queue.live(*client, millis(now)).is_some_and(|poll| !poll.relies_on_polling)
            })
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
