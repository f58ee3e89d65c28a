//! The in-memory implementation of a server's wait queues. The Lua scripts keep each one in a
//! sorted set and a hash.

mod turns;

use std::collections::{BTreeMap, VecDeque};

use super::{Store, StoredValue, millis};
use crate::protocol::lock::lease::QUEUE_TTL;
use crate::protocol::lock::message::{ClientId, GATE_SUFFIX, Holder, Key, Owner, Position, Reply};
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::waiting::SILENT_AFTER;

/// A queue entry: the waiter's owner and client ID.
type Member = (Owner, ClientId);

/// A wake-up that a hand-over published.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct WakeUp {
    /// The client whose channel it is published on.
    pub client: ClientId,
    /// The owner for which the key is reserved.
    pub owner: Owner,
    /// The lock's key.
    pub key: Key,
}

/// A client's last poll, in a [`QueueRecord`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PollRecord {
    /// The client that polled.
    pub client: ClientId,
    /// The time of the poll.
    pub at: u64,
    /// Whether the client relies on polling instead of wake-ups.
    pub relies_on_polling: bool,
    /// Its number of entries in the queue.
    pub entries: u64,
}

/// A snapshot of one key's queue. Times are in milliseconds, and expiry times are inclusive.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QueueRecord {
    /// The waiters and their scores, in order.
    pub entries: Vec<(Owner, ClientId, u64)>,
    /// The expiry of the sorted set.
    pub entries_end: u64,
    /// The last poll of each client that has entries.
    pub last_polls: Vec<PollRecord>,
    /// The clients that count as unresponsive until they poll again, and how many entries each has.
    pub suspended: Vec<(ClientId, u64)>,
    /// The waiter that last got the key from this queue, until it releases the key.
    pub last: Option<(Owner, ClientId)>,
    /// The expiry of the hash.
    pub hash_end: u64,
}

/// The queue for one key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct WaitQueue {
    scores: BTreeMap<Member, u64>,
    /// Sorted, so that each poll finds its rank by binary search. A tree would have to count.
    order: VecDeque<(u64, Member)>,
    /// The expiry time of the sorted set of waiters, in milliseconds.
    expires: u64,
    last_polls: BTreeMap<ClientId, Poll>,
    /// The waiter that last got the key from this queue, until it releases the key.
    last: Option<Member>,
    /// A semaphore's outstanding offers, by slot.
    offers: BTreeMap<u8, turns::Offer>,
    /// The expiry time of the queue's hash, in milliseconds.
    hash_expires: u64,
}

/// The last poll of a client that has entries in the queue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Poll {
    /// The time of the poll, dated ahead while its waiter yields; `None` while the client counts as
    /// unresponsive.
    at: Option<u64>,
    /// Whether the client gets no wake-ups.
    relies_on_polling: bool,
    entries: u64,
}

/// The outcome of handing over a free key.
enum Turn {
    /// The waiter that sent this poll is first in the queue, and gets the key.
    Asking,
    /// The key went to the first live waiter, or that waiter yields, or no waiter can be woken.
    Settled,
    /// Undecided, because the queue has more dead entries than one call may skip.
    Unfinished,
}

/// The arguments of a [`crate::protocol::lock::message::Operation::Queue`].
pub(super) struct PollRequest {
    pub(super) owner: Owner,
    pub(super) client: ClientId,
    pub(super) relies_on_polling: bool,
    pub(super) earlier: Option<Owner>,
    pub(super) yields: bool,
    pub(super) score: Option<u64>,
    pub(super) hand_over: Ttl,
}

impl PollRequest {
    /// The time to record for this poll. A waiter that yields dates it ahead.
    fn dated(&self, now: Instant) -> u64 {
        millis(now) + if self.yields { self.hand_over.as_millis() } else { 0 }
    }
}

impl WaitQueue {
    fn expire(&mut self, now: u64) {
        if now > self.expires {
            self.scores.clear();
            self.order.clear();
        }
        if now > self.hash_expires {
            self.last_polls.clear();
            self.offers.clear();
            self.last = None;
        }
    }

    fn rank(&self, member: Member, score: u64) -> usize {
        self.order.partition_point(|entry| *entry < (score, member))
    }

    fn insert(&mut self, member: Member, score: u64) {
        self.scores.insert(member, score);
        self.order.insert(self.rank(member, score), (score, member));
    }

    fn remove(&mut self, member: Member) -> Option<u64> {
        let score = self.scores.remove(&member)?;
        self.order.remove(self.rank(member, score));
        Some(score)
    }

    /// Records that the key is reserved for `member`, and dequeues it. Also dequeues the waiter's
    /// previous owner, which may have claimed the key while still queued.
    fn record_reservation(
        &mut self,
        member: Member,
        earlier: Option<Owner>,
        at: u64,
        relies_on_polling: bool,
    ) {
        let (_, client) = member;
        let earlier =
            earlier.filter(|earlier| *earlier != member.0).map(|earlier| (earlier, client));
        let removed = [Some(member), earlier]
            .into_iter()
            .flatten()
            .filter_map(|member| self.remove(member))
            .count();
        if let Some(poll) = self.last_polls.get_mut(&client) {
            poll.at = Some(at);
            poll.relies_on_polling = relies_on_polling;
        }
        self.leave(client, removed as u64);
        self.last = Some(member);
    }

    /// Subtracts `count` entries of a client, and forgets the client once it has none.
    fn leave(&mut self, client: ClientId, count: u64) {
        if let Some(poll) = self.last_polls.get_mut(&client) {
            poll.entries = poll.entries.saturating_sub(count);
            if poll.entries == 0 {
                self.last_polls.remove(&client);
            }
        }
    }

    /// Marks a client as unresponsive, and subtracts `count` dropped entries. Its other entries
    /// stay valid if it polls again before they are reached.
    fn suspend(&mut self, client: ClientId, count: u64) {
        if let Some(poll) = self.last_polls.get_mut(&client) {
            poll.at = None;
        }
        self.leave(client, count);
    }

    /// A client's last poll, if it counts as alive.
    fn live(&self, client: ClientId, now: u64) -> Option<Poll> {
        let silent = SILENT_AFTER.as_millis() as u64;
        self.last_polls
            .get(&client)
            .copied()
            .filter(|poll| poll.at.is_some_and(|at| now.saturating_sub(at) <= silent))
    }

    /// Whether a client's last poll is dated ahead, by no more than a waiter that yields would date
    /// it.
    fn yields(&self, client: ClientId, now: u64, hand_over: Ttl) -> bool {
        let dated = self.last_polls.get(&client).and_then(|poll| poll.at);
        dated.is_some_and(|dated| now < dated && dated <= now + hand_over.as_millis())
    }

    /// Clears the record of the last hand-over. If its recipient is not the owner that has just
    /// `released` the key, it let its reservation expire, so its client is marked as unresponsive.
    fn forget_last(&mut self, released: Option<Owner>) {
        if let Some((owner, client)) = self.last.take()
            && Some(owner) != released
        {
            self.suspend(client, 0);
        }
    }

    /// Adds or refreshes the waiter's entry, as `enter.lua` does. Returns whether the entry is new,
    /// or `None` if the queue is full.
    fn enter(&mut self, request: &PollRequest, capacity: u64, now: Instant) -> Option<bool> {
        let member = (request.owner, request.client);
        if let (None, Some(earlier)) = (self.scores.get(&member), request.earlier)
            && let Some(score) = self.remove((earlier, request.client))
        {
            self.insert(member, score);
        }
        let entered = !self.scores.contains_key(&member);
        if entered {
            if self.scores.len() as u64 >= capacity {
                return None;
            }
            let last = self.order.back().map_or(0, |(score, _)| score + 1);
            self.insert(member, request.score.unwrap_or((now.as_nanos() / 1_000).max(last)));
        }
        self.expires = millis(now.after(QUEUE_TTL));
        let entries = self.last_polls.get(&request.client).map_or(0, |poll| poll.entries)
            + u64::from(entered);
        self.last_polls.insert(
            request.client,
            Poll {
                at: Some(request.dated(now)),
                relies_on_polling: request.relies_on_polling,
                entries: entries.max(1),
            },
        );
        Some(entered)
    }

    /// An entry's position in the queue. The caller fills in the holder.
    fn position(&self, member: Member, entered: bool, was_in_use: bool, now: Instant) -> Position {
        let score = self.scores.get(&member).copied().unwrap_or_default();
        let before = self.rank(member, score) as u32;
        let ahead = self.order.range(..before as usize).next_back().map(|(_, (owner, _))| *owner);
        Position {
            before,
            ahead,
            score,
            entered,
            time: millis(now),
            holder: None,
            unfinished: false,
            was_in_use,
        }
    }

    /// Whether the queue's hash exists.
    fn is_in_use(&self) -> bool {
        !self.last_polls.is_empty() || self.last.is_some() || !self.offers.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.scores.is_empty() && !self.is_in_use()
    }
}

impl Store {
    pub(super) fn queue(&mut self, key: &Key, request: &PollRequest, now: Instant) -> Reply {
        let at = millis(now);
        let member = (request.owner, request.client);
        let mut held = self.live(key, now).map(|entry| entry.value.clone());
        let mut queue = self.queues.remove(key).unwrap_or_default();
        queue.expire(at);
        if held.is_none() {
            queue.forget_last(None);
        }
        queue.hash_expires = millis(now.after(QUEUE_TTL));
        let was_in_use = queue.is_in_use();

        let renamed =
            request.earlier.is_some_and(|earlier| held == Some(StoredValue::Owner(earlier)));
        if renamed && request.yields {
            self.entries.remove(key);
            queue.last = None;
            held = None;
        } else if renamed || held == Some(StoredValue::Owner(request.owner)) {
            queue.record_reservation(
                member,
                request.earlier,
                request.dated(now),
                request.relies_on_polling,
            );
            self.store_queue(key, queue);
            match self.live(key, now).filter(|_| !renamed) {
                Some(entry) => entry.extend_ttl(request.hand_over, now),
                None => self.reserve(key, request.owner, request.hand_over, now),
            }
            return Reply::Reserved;
        }

        let Some(entered) = queue.enter(request, self.max_queued, now) else {
            self.store_queue(key, queue);
            return Reply::QueueFull;
        };

        let mut unfinished = false;
        if held.is_none() {
            match self.reserve_for_first(key, &mut queue, request.hand_over, Some(member), now) {
                Turn::Asking => {
                    queue.record_reservation(
                        member,
                        request.earlier,
                        request.dated(now),
                        request.relies_on_polling,
                    );
                    self.store_queue(key, queue);
                    self.reserve(key, request.owner, request.hand_over, now);
                    return Reply::Reserved;
                }
                Turn::Settled => {}
                Turn::Unfinished => unfinished = true,
            }
        }

        let position = Position {
            holder: self.holder(key, now),
            unfinished,
            ..queue.position(member, entered, was_in_use, now)
        };
        self.store_queue(key, queue);
        Reply::Queued(Box::new(position))
    }

    /// Reserves the free key for the first live waiter, and wakes it. If that waiter is `asking`,
    /// the one whose poll is being executed, the caller makes the reservation instead.
    fn reserve_for_first(
        &mut self,
        key: &Key,
        queue: &mut WaitQueue,
        hand_over: Ttl,
        asking: Option<Member>,
        now: Instant,
    ) -> Turn {
        for _ in 0..self.max_skipped {
            let Some(&(_, next)) = queue.order.front() else { return Turn::Settled };
            if asking.is_some() && queue.yields(next.1, millis(now), hand_over) {
                return Turn::Settled;
            }
            if Some(next) == asking {
                return Turn::Asking;
            }

            let live = queue.live(next.1, millis(now));
            if live.is_some_and(|poll| !poll.relies_on_polling) && !self.may_publish {
                queue.expires = millis(now.after(QUEUE_TTL));
                return Turn::Settled;
            }

            queue.remove(next);
            let Some(poll) = live
                .filter(|poll| poll.relies_on_polling || self.subscribers.contains_key(&next.1))
            else {
                queue.suspend(next.1, 1);
                continue;
            };

            queue.last = Some(next);
            if !poll.relies_on_polling {
                self.wake_ups.push(WakeUp { client: next.1, owner: next.0, key: key.clone() });
            }
            queue.leave(next.1, 1);
            self.reserve(key, next.0, hand_over, now);
            return Turn::Settled;
        }
        Turn::Unfinished
    }

    /// Whether the queue's hash exists, or has an offer for this `slot`.
    pub(super) fn probe_queue(&self, key: &Key, slot: Option<u8>, now: Instant) -> Reply {
        let is_awaited =
            match (self.queues.get(key).filter(|queue| millis(now) <= queue.hash_expires), slot) {
                (Some(queue), Some(slot)) => queue.offers.contains_key(&slot),
                (Some(queue), None) => queue.is_in_use(),
                (None, _) => false,
            };
        if is_awaited { Reply::Awaited } else { Reply::Absent }
    }

    pub(super) fn leave_queue(&mut self, key: &Key, member: Member, now: Instant) -> Reply {
        let mut queue = self.queues.remove(key).unwrap_or_default();
        queue.expire(millis(now));
        if queue.remove(member).is_some() {
            queue.leave(member.1, 1);
        }
        self.store_queue(key, queue);
        Reply::Granted
    }

    pub(super) fn donate_turn(
        &mut self,
        key: &Key,
        member: Member,
        score: u64,
        now: Instant,
    ) -> Reply {
        let Some(queue) = self.queues.get_mut(key) else { return Reply::Absent };
        queue.expire(millis(now));
        let (Some(&(first, _)), Some(&(_, newest))) = (queue.order.front(), queue.order.back())
        else {
            return Reply::Absent;
        };
        if queue.scores.contains_key(&member) || first < score {
            return Reply::Absent;
        }
        queue.remove(newest);
        queue.insert(newest, score);
        Reply::Granted
    }

    pub(super) fn hand_over(
        &mut self,
        key: &Key,
        (owner, client): Member,
        hand_over: Ttl,
        now: Instant,
    ) -> Reply {
        if let Some(reply) = self.hand_over_slot(key, (owner, client), hand_over, now) {
            return reply;
        }
        if key.ends_with(GATE_SUFFIX) {
            self.wake_readers(key, (owner, client), now);
        }

        let at = millis(now);
        let held = self.holder(key, now);
        let ours =
            matches!(self.live(key, now), Some(entry) if entry.value == StoredValue::Owner(owner));
        let mut queue = self.queues.remove(key).unwrap_or_default();
        queue.expire(at);
        let waiting = !queue.scores.is_empty();
        let was_queued = queue.remove((owner, client)).is_some();
        if was_queued {
            queue.leave(client, 1);
        }

        match held {
            Some(Holder { value, .. }) if !ours => {
                self.store_queue(key, queue);
                let holder = Holder { value, remaining: None };
                return if waiting && !was_queued {
                    Reply::HeldWithWaiters(holder)
                } else {
                    Reply::Held(holder)
                };
            }
            None if !waiting => return Reply::Absent,
            _ => {}
        }

        let released = if ours { Reply::Granted } else { Reply::Absent };
        if !waiting {
            self.entries.remove(key);
            return released;
        }

        queue.forget_last(Some(owner));
        self.entries.remove(key);
        self.reserve_for_first(key, &mut queue, hand_over, None, now);
        self.store_queue(key, queue);
        let handed = self.live(key, now).is_some();
        if ours && handed { Reply::HandedOver } else { released }
    }

    /// Adds a connection that is subscribed to the client's wake-up channel.
    pub fn subscribe(&mut self, client: ClientId) {
        *self.subscribers.entry(client).or_default() += 1;
    }

    /// Removes one such connection.
    pub fn unsubscribe(&mut self, client: ClientId) {
        if let Some(count) = self.subscribers.get_mut(&client) {
            *count -= 1;
            if *count == 0 {
                self.subscribers.remove(&client);
            }
        }
    }

    /// Whether scripts may publish: an ACL can forbid it.
    pub fn set_may_publish(&mut self, may: bool) {
        self.may_publish = may;
    }

    /// The wake-ups published since the last call.
    pub fn take_wake_ups(&mut self) -> Vec<WakeUp> {
        std::mem::take(&mut self.wake_ups)
    }

    /// Whether a key's queue is in use: a client waits, or the last hand-over has not been
    /// released.
    pub fn is_awaited(&mut self, key: &Key, now: Instant) -> bool {
        self.queues.get_mut(key).is_some_and(|queue| {
            queue.expire(millis(now));
            !queue.last_polls.is_empty() || queue.last.is_some()
        })
    }

    /// The number of waiters for a key.
    pub fn waiting(&mut self, key: &Key, now: Instant) -> usize {
        self.queues.get_mut(key).map_or(0, |queue| {
            queue.expire(millis(now));
            queue.scores.len()
        })
    }

    /// The waiters for a key, in order.
    pub fn in_queue(&mut self, key: &Key, now: Instant) -> Vec<Owner> {
        self.queues.get_mut(key).map_or_else(Vec::new, |queue| {
            queue.expire(millis(now));
            queue.order.iter().map(|(_, (owner, _))| *owner).collect()
        })
    }

    /// A snapshot of a key's queue.
    pub fn queue_record(&mut self, key: &Key, now: Instant) -> QueueRecord {
        let Some(queue) = self.queues.get_mut(key) else { return QueueRecord::default() };
        queue.expire(millis(now));
        QueueRecord {
            entries: queue
                .order
                .iter()
                .map(|(score, (owner, client))| (*owner, *client, *score))
                .collect(),
            entries_end: queue.expires,
            last_polls: queue
                .last_polls
                .iter()
                .filter_map(|(client, poll)| {
                    Some(PollRecord {
                        client: *client,
                        at: poll.at?,
                        relies_on_polling: poll.relies_on_polling,
                        entries: poll.entries,
                    })
                })
                .collect(),
            suspended: queue
                .last_polls
                .iter()
                .filter(|(_, poll)| poll.at.is_none())
                .map(|(client, poll)| (*client, poll.entries))
                .collect(),
            last: queue.last,
            hash_end: queue.hash_expires,
        }
    }

    /// Expires the queue's sorted set, but not its hash.
    pub fn end_queue(&mut self, key: &Key) {
        if let Some(queue) = self.queues.get_mut(key) {
            queue.scores.clear();
            queue.order.clear();
        }
    }

    /// Overrides [`MAX_QUEUED_WAITERS`](crate::protocol::waiting::MAX_QUEUED_WAITERS), for tests.
    pub fn set_max_queued(&mut self, limit: u64) {
        self.max_queued = limit;
    }

    /// Overrides [`MAX_SKIPPED_ENTRIES`](crate::protocol::waiting::MAX_SKIPPED_ENTRIES), for tests.
    pub fn set_max_skipped(&mut self, limit: u64) {
        self.max_skipped = limit;
    }

    fn reserve(&mut self, key: &Key, owner: Owner, ttl: Ttl, now: Instant) {
        self.insert(key, StoredValue::Owner(owner), Some(ttl.duration()), now);
    }

    fn store_queue(&mut self, key: &Key, queue: WaitQueue) {
        if !queue.is_empty() {
            self.queues.insert(key.clone(), queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::fixtures::owner;
    use crate::protocol::lock::message::{HolderValue, Operation};

    const HAND_OVER: u64 = 500;

    fn at(millis: u64) -> Instant {
        Instant::default().after(Duration::from_millis(100_000 + millis))
    }

    fn client(byte: u8) -> ClientId {
        ClientId::from_bytes([byte; 16])
    }

    /// A store with clients 1 to 9 listening, and the key held by owner 99.
    fn held() -> Store {
        let mut store = Store::default();
        (1..10).for_each(|byte| store.subscribe(client(byte)));
        let ttl = Ttl::unchecked(Duration::from_secs(10));
        store.execute(&Operation::Set { key: Key::new(*b"k"), owner: owner(99), ttl }, at(0));
        store
    }

    fn plain_request(who: u8, whose: u8) -> PollRequest {
        let hand_over = Ttl::unchecked(Duration::from_millis(HAND_OVER));
        PollRequest {
            owner: owner(who),
            client: client(whose),
            relies_on_polling: false,
            earlier: None,
            yields: false,
            score: None,
            hand_over,
        }
    }

    fn queue(store: &mut Store, who: u8, whose: u8, now: Instant) -> Reply {
        store.queue(&Key::new(*b"k"), &plain_request(who, whose), now)
    }

    fn release(store: &mut Store, who: u8, whose: u8, now: Instant) -> Reply {
        let hand_over = Ttl::unchecked(Duration::from_millis(HAND_OVER));
        let key = Key::new(*b"k");
        store.execute(
            &Operation::HandOver { key, owner: owner(who), client: client(whose), hand_over },
            now,
        )
    }

    fn holder(store: &mut Store, now: Instant) -> Option<HolderValue> {
        store.holder(&Key::new(*b"k"), now).map(|holder| holder.value)
    }

    /// First come, first served: each release gives the key to the waiter that has waited longest,
    /// and wakes it.
    #[test]
    fn release_hands_the_key_to_the_longest_waiter() {
        let mut store = held();
        for (later, who) in [3, 1, 2].into_iter().enumerate() {
            let Reply::Queued(position) = queue(&mut store, who, who, at(1)) else {
                panic!("not in the queue")
            };
            assert_eq!(
                position.score,
                100_001_000 + later as u64,
                "the microsecond in which it came"
            );
        }

        assert_eq!(release(&mut store, 99, 9, at(2)), Reply::HandedOver);
        for who in [3, 1] {
            assert_eq!(holder(&mut store, at(2)), Some(HolderValue::Owner(owner(who))));
            assert_eq!(store.take_wake_ups()[0].owner, owner(who));
            assert_eq!(release(&mut store, who, who, at(2)), Reply::HandedOver);
        }
        assert_eq!(release(&mut store, 2, 2, at(3)), Reply::Granted, "no waiter left: deleted");
        assert_eq!(holder(&mut store, at(3)), None);
    }

    /// A waiter that has gone may leave its entry behind. Any other waiter's poll must then reserve
    /// the free key for that entry, so that its client passes the key on.
    #[test]
    fn any_poll_hands_a_free_key_to_the_first_waiter() {
        let mut store = held();
        queue(&mut store, 1, 1, at(9_900));

        let expired = at(10_100);
        assert!(matches!(queue(&mut store, 2, 2, expired), Reply::Queued(_)));
        assert_eq!(holder(&mut store, expired), Some(HolderValue::Owner(owner(1))));
        assert_eq!(store.take_wake_ups()[0].owner, owner(1));
    }

    /// A dead client's channel has no listener: all its entries are skipped at once.
    #[test]
    fn dead_clients_are_skipped() {
        let mut store = held();
        (10..20).for_each(|who| drop(queue(&mut store, who, 5, at(1))));
        queue(&mut store, 1, 1, at(1));
        store.unsubscribe(client(5));

        assert_eq!(release(&mut store, 99, 9, at(2)), Reply::HandedOver);
        assert_eq!(holder(&mut store, at(2)), Some(HolderValue::Owner(owner(1))));
    }

    /// If a client lets a reservation expire, its other queue entries are dropped. A poll restores
    /// an entry at its old position.
    #[test]
    fn a_client_that_lets_a_reservation_expire_loses_its_other_queue_entries() {
        let mut store = held();
        queue(&mut store, 10, 5, at(1));
        let Reply::Queued(position) = queue(&mut store, 11, 5, at(1)) else {
            panic!("not in the queue")
        };
        queue(&mut store, 1, 1, at(1));
        release(&mut store, 99, 9, at(2));
        assert_eq!(holder(&mut store, at(2)), Some(HolderValue::Owner(owner(10))));

        assert_eq!(
            queue(&mut store, 1, 1, at(2 + HAND_OVER + 1)),
            Reply::Reserved,
            "client 5 hangs"
        );
        let request = PollRequest { score: Some(position.score), ..plain_request(11, 5) };
        let Reply::Queued(back) = store.queue(&Key::new(*b"k"), &request, at(600)) else {
            panic!("not back")
        };
        assert!(back.entered && back.score == position.score);
    }

    #[test]
    fn a_client_that_polls_after_a_missed_hand_over_keeps_its_other_entries() {
        let mut store = held();
        for who in 10..15 {
            queue(&mut store, who, 5, at(1));
        }
        release(&mut store, 99, 9, at(2));
        let late = at(2 + HAND_OVER + 1);
        assert_eq!(queue(&mut store, 11, 5, late), Reply::Reserved);
        for who in 11..14 {
            assert_eq!(release(&mut store, who, 5, late), Reply::HandedOver, "by {who}");
        }
    }

    /// A silent client is skipped, and a client that polls is given the key without being woken.
    #[test]
    fn a_hand_over_skips_silent_clients_and_does_not_wake_polling_clients() {
        let mut store = held();
        queue(&mut store, 1, 1, at(0));
        let request = PollRequest { relies_on_polling: true, ..plain_request(2, 77) };
        store.queue(&Key::new(*b"k"), &request, at(3_500));

        assert_eq!(release(&mut store, 99, 9, at(3_501)), Reply::HandedOver);
        assert_eq!(holder(&mut store, at(3_501)), Some(HolderValue::Owner(owner(2))));
        assert!(store.take_wake_ups().is_empty());
    }

    /// A release that checks for waiters deletes the key and reports them. The hand-over that
    /// follows gives the key to the first waiter, or clears an unclaimed earlier hand-over.
    #[test]
    fn a_release_reports_waiters_and_the_following_hand_over_reserves_the_key() {
        let mut store = held();
        queue(&mut store, 1, 1, at(0));
        let asking = |owner| Operation::Release { key: Key::new(*b"k"), owner, asks: true };
        assert!(matches!(store.execute(&asking(owner(98)), at(1)), Reply::Held(_)));
        assert_eq!(store.execute(&asking(owner(99)), at(1)), Reply::Awaited);
        assert_eq!(holder(&mut store, at(1)), None);
        assert_eq!(release(&mut store, 99, 9, at(2)), Reply::Absent);
        assert_eq!(holder(&mut store, at(2)), Some(HolderValue::Owner(owner(1))));

        let later = at(2 + HAND_OVER + 1);
        let ttl = Ttl::unchecked(Duration::from_secs(10));
        store.execute(&Operation::Set { key: Key::new(*b"k"), owner: owner(99), ttl }, later);
        assert_eq!(
            store.execute(&asking(owner(99)), later),
            Reply::Awaited,
            "a hand-over is on the books"
        );
        assert_eq!(release(&mut store, 99, 9, later), Reply::Absent);
        assert!(!store.is_awaited(&Key::new(*b"k"), later));
    }

    /// If publishing is forbidden, a release leaves the key free, and the first waiter gets it at
    /// its next poll.
    #[test]
    fn forbidden_publish_leaves_the_key_free() {
        let mut store = held();
        store.set_may_publish(false);
        queue(&mut store, 1, 1, at(0));
        queue(&mut store, 2, 2, at(0));

        assert_eq!(release(&mut store, 99, 9, at(1)), Reply::Granted);
        assert!(matches!(
            queue(&mut store, 2, 2, at(2)),
            Reply::Queued(position) if position.before == 1 && position.holder.is_none()
        ));
        assert_eq!(queue(&mut store, 1, 1, at(2)), Reply::Reserved);
    }

    /// Replacing a waiter's owner moves its reservation and its queue position to the new owner.
    #[test]
    fn changing_the_owner_keeps_the_reservation_and_queue_position() {
        let mut store = held();
        queue(&mut store, 1, 1, at(0));
        release(&mut store, 99, 9, at(1));
        let request =
            |who, earlier| PollRequest { earlier: Some(owner(earlier)), ..plain_request(who, 1) };

        assert_eq!(store.queue(&Key::new(*b"k"), &request(2, 1), at(2)), Reply::Reserved);
        assert_eq!(release(&mut store, 1, 1, at(3)), held_by(2), "the old owner is nobody's");
        assert_eq!(release(&mut store, 2, 1, at(4)), Reply::Granted);
    }

    /// Replacing a waiter's owner removes the previous owner's entry, even if that owner claimed
    /// the key while queued.
    #[test]
    fn changing_the_owner_removes_the_old_owners_queue_entry() {
        let mut store = held();
        queue(&mut store, 1, 1, at(0));
        queue(&mut store, 2, 2, at(0));
        let key = Key::new(*b"k");
        store.remove(&key);
        let ttl = Ttl::unchecked(Duration::from_secs(10));
        store.execute(
            &Operation::Claim { key: key.clone(), owner: owner(1), ttl, fence: None },
            at(1),
        );
        let request = PollRequest { earlier: Some(owner(1)), ..plain_request(3, 1) };

        assert_eq!(store.queue(&key, &request, at(2)), Reply::Reserved);
        assert_eq!(store.in_queue(&key, at(2)), [owner(2)]);
        assert_eq!(release(&mut store, 3, 1, at(3)), Reply::HandedOver);
        assert_eq!(holder(&mut store, at(3)), Some(HolderValue::Owner(owner(2))));
    }

    fn held_by(who: u8) -> Reply {
        Reply::Held(Holder { value: HolderValue::Owner(owner(who)), remaining: None })
    }
}
