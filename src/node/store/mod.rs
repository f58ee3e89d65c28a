//! An in-memory model of one server's data and of the operations on it.
//!
//! It behaves exactly as the commands and scripts do on a real server, which `tests/lua` checks.
//! Time is an argument. The in-memory node and the simulation add connections and faults.

mod auxiliary;
mod counters;
mod ledger;
mod queue;
mod readers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::queue::{PollRequest, WaitQueue};
use crate::protocol::lock::fencing::{Carry, Counter, Fence};
use crate::protocol::lock::message::{
    ClientId, Found, Holder, HolderValue, Key, Operation, Owner, READERS, Reply,
};
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::waiting::{MAX_QUEUED_WAITERS, MAX_SKIPPED_ENTRIES};

pub use self::ledger::{Entries, Recorded};
pub use self::queue::{PollRecord, QueueRecord, WakeUp};

/// The keys of one server, the queues for them, and their fencing counters.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Store {
    entries: BTreeMap<Key, Stored>,
    queues: BTreeMap<Key, WaitQueue>,
    counters: BTreeMap<Key, Counter>,
    /// Each record's value, and its expiry time in milliseconds.
    records: BTreeMap<Key, (Arc<[u8]>, u64)>,
    ledger: ledger::Ledger,
    /// The clients that are subscribed to wake-ups, with their number of connections.
    subscribers: BTreeMap<ClientId, usize>,
    may_publish: bool,
    max_queued: u64,
    max_skipped: u64,
    wake_ups: Vec<WakeUp>,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            queues: BTreeMap::new(),
            counters: BTreeMap::new(),
            records: BTreeMap::new(),
            ledger: ledger::Ledger::default(),
            subscribers: BTreeMap::new(),
            may_publish: true,
            max_queued: MAX_QUEUED_WAITERS,
            max_skipped: MAX_SKIPPED_ENTRIES,
            wake_ups: Vec::new(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Stored {
    value: StoredValue,
    /// The expiry time in milliseconds, inclusive; `None` if the key never expires.
    expires: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum StoredValue {
    Owner(Owner),
    Foreign(Arc<[u8]>),
    Readers(readers::Members),
    OtherType,
}

impl Store {
    /// Executes one operation at `now`, the server's time.
    pub fn execute(&mut self, operation: &Operation, now: Instant) -> Reply {
        match operation {
            Operation::Set { key, owner, ttl } => self.set(key, *owner, *ttl, now),
            Operation::SetFenced { key, owner, ttl, candidate, retention } => {
                let reply = self.set(key, *owner, *ttl, now);
                let follows = self.offer_candidate(key, *candidate, *retention, now);
                match reply {
                    Reply::Granted => follows.unwrap_or_else(|| {
                        let fence = Fence::Advance { candidate: *candidate, retention: *retention };
                        self.claim_fenced(key, *owner, *ttl, fence, now)
                    }),
                    refused => refused,
                }
            }
            Operation::Claim { key, owner, ttl, fence: None } => self.claim(key, *owner, *ttl, now),
            Operation::Claim { key, owner, ttl, fence: Some(fence) } => {
                self.claim_fenced(key, *owner, *ttl, *fence, now)
            }
            Operation::Extend { key, owner, ttl, carry } => {
                self.extend(key, *owner, *ttl, *carry, now)
            }
            Operation::Raise { key, owner, carry } => self.raise(key, *owner, *carry, now),
            Operation::Release { key, owner, asks } => {
                let reply = self.release(key, *owner, now);
                let awaited = *asks && reply == Reply::Granted && self.is_awaited(key, now);
                if awaited { Reply::Awaited } else { reply }
            }
            Operation::HandOver { key, owner, client, hand_over } => {
                self.hand_over(key, (*owner, *client), *hand_over, now)
            }
            Operation::Queue {
                key,
                owner,
                client,
                polls,
                rename_from,
                yields,
                score,
                hand_over,
            } => {
                let owner = *owner;
                let client = *client;
                let hand_over = *hand_over;
                let request = PollRequest {
                    owner,
                    client,
                    relies_on_polling: *polls,
                    earlier: *rename_from,
                    yields: *yields,
                    score: *score,
                    hand_over,
                };
                match Semaphore::of_waiter(key, owner) {
                    Some(semaphore) => self.semaphore_queue(&semaphore, &request, now),
                    None => self.queue(key, &request, now),
                }
            }
            Operation::Reader { key, owner, action } => self.reader(key, *owner, action, now),
            Operation::Auxiliary { key, request } => self.auxiliary(key, request, now),
            Operation::Inspect { key } => {
                let waiting = self.waiting(key, now) as u32;
                Reply::Found(Found { holder: self.holder(key, now), waiting })
            }
        }
    }

    fn set(&mut self, key: &Key, owner: Owner, ttl: Ttl, now: Instant) -> Reply {
        match self.live(key, now) {
            // `SET … GET` returns the value, but not the remaining TTL.
            Some(entry) if entry.value == StoredValue::Owner(owner) => Reply::Granted,
            Some(entry) => Reply::Held(Holder { value: entry.holder(), remaining: None }),
            None => {
                self.insert(key, StoredValue::Owner(owner), Some(ttl.duration()), now);
                Reply::Granted
            }
        }
    }

    fn claim(&mut self, key: &Key, owner: Owner, ttl: Ttl, now: Instant) -> Reply {
        match self.live(key, now) {
            Some(entry) if entry.value == StoredValue::Owner(owner) => {
                entry.extend_ttl(ttl, now);
                Reply::Granted
            }
            Some(entry) => {
                Reply::Held(Holder { value: entry.holder(), remaining: entry.remaining(now) })
            }
            None => {
                self.insert(key, StoredValue::Owner(owner), Some(ttl.duration()), now);
                Reply::Granted
            }
        }
    }

    fn extend(
        &mut self,
        key: &Key,
        owner: Owner,
        ttl: Ttl,
        carry: Option<Carry>,
        now: Instant,
    ) -> Reply {
        match self.live(key, now) {
            Some(entry) if entry.value == StoredValue::Owner(owner) => {
                entry.extend_ttl(ttl, now);
                if let Some(carry) = carry {
                    self.carry(key, carry, now);
                }
                Reply::Granted
            }
            Some(entry) => Reply::Held(Holder { value: entry.holder(), remaining: None }),
            None => Reply::Absent,
        }
    }

    fn release(&mut self, key: &Key, owner: Owner, now: Instant) -> Reply {
        match self.live(key, now) {
            Some(entry) if entry.value == StoredValue::Owner(owner) => {
                self.entries.remove(key);
                Reply::Granted
            }
            Some(entry) => Reply::Held(Holder { value: entry.holder(), remaining: None }),
            None => Reply::Absent,
        }
    }

    /// Sets a key to another client's value, with or without an expiry.
    pub fn put_foreign(&mut self, key: &Key, value: &[u8], ttl: Option<Duration>, now: Instant) {
        // A foreign value in the format of an owner is indistinguishable from one.
        let stored = Owner::from_hex(value)
            .map_or_else(|| StoredValue::Foreign(value.into()), StoredValue::Owner);
        self.insert(key, stored, ttl, now);
    }

    /// Sets a key to data of another type.
    pub fn put_other_type(&mut self, key: &Key, now: Instant) {
        self.insert(key, StoredValue::OtherType, None, now);
    }

    /// The key's value and remaining TTL; `None` if there is no such key.
    pub fn holder(&mut self, key: &Key, now: Instant) -> Option<Holder> {
        let entry = self.live(key, now)?;
        Some(Holder { value: entry.holder(), remaining: entry.remaining(now) })
    }

    /// The keys that exist at `now`.
    pub fn keys(&mut self, now: Instant) -> Vec<Key> {
        let millis = millis(now);
        self.entries.retain(|_, entry| entry.expires.is_none_or(|expires| millis <= expires));
        self.entries.keys().cloned().collect()
    }

    /// Sets the TTL of a key, even to a shorter one, as `PEXPIRE` does.
    pub fn set_ttl(&mut self, key: &Key, ttl: Duration, now: Instant) {
        if let Some(entry) = self.live(key, now) {
            entry.expires = Some(millis(now.after(ttl)));
        }
    }

    /// Deletes one key, as an eviction does. Returns whether it existed.
    pub fn remove(&mut self, key: &Key) -> bool {
        self.entries.remove(key).is_some()
    }

    /// Deletes everything, as a restart without persistence does.
    pub fn wipe(&mut self) {
        self.entries.clear();
        self.queues.clear();
        self.counters.clear();
        self.records.clear();
        self.remove_ledger();
    }

    /// Replaces the data with that of `primary`, as replication does. Subscriptions are not
    /// replicated.
    pub fn copy_data_from(&mut self, primary: &Self) {
        self.entries.clone_from(&primary.entries);
        self.queues.clone_from(&primary.queues);
        self.counters.clone_from(&primary.counters);
        self.records.clone_from(&primary.records);
        self.ledger.clone_from(&primary.ledger);
    }

    fn insert(&mut self, key: &Key, value: StoredValue, ttl: Option<Duration>, now: Instant) {
        let expires = ttl.map(|ttl| millis(now.after(ttl)));
        self.entries.insert(key.clone(), Stored { value, expires });
    }

    /// The entry of a key that has not expired. Servers count in whole milliseconds, and a key
    /// still exists during the millisecond of its expiry.
    fn live(&mut self, key: &Key, now: Instant) -> Option<&mut Stored> {
        let expired = self.entries.get(key)?.expires.is_some_and(|expires| millis(now) > expires);
        if expired {
            self.entries.remove(key);
        }
        self.entries.get_mut(key)
    }
}

impl Stored {
    fn holder(&self) -> HolderValue {
        match &self.value {
            StoredValue::Owner(owner) => HolderValue::Owner(*owner),
            StoredValue::Foreign(value) => HolderValue::read(value),
            StoredValue::Readers(_) => HolderValue::read(READERS),
            StoredValue::OtherType => HolderValue::NotALock,
        }
    }

    fn remaining(&self, now: Instant) -> Option<Duration> {
        self.expires.map(|expires| Duration::from_millis(expires.saturating_sub(millis(now))))
    }

    /// Extends the TTL, but never shortens it. A key without a TTL (after `PERSIST`) is given one.
    fn extend_ttl(&mut self, ttl: Ttl, now: Instant) {
        let until = millis(now.after(ttl.duration()));
        self.expires = Some(self.expires.map_or(until, |expires| expires.max(until)));
    }
}

fn millis(now: Instant) -> u64 {
    now.as_nanos() / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{at, ttl};

    /// A key exists during the millisecond of its expiry, and is gone in the next.
    #[test]
    fn keys_expire_in_whole_milliseconds() {
        let key = Key::new(*b"k");
        let mine = Owner::from_bytes([1; 16]);
        let other = Owner::from_bytes([2; 16]);
        let mut store = Store::default();
        let set = |owner| Operation::Set { key: key.clone(), owner, ttl: ttl(10) };

        assert_eq!(store.execute(&set(mine), at(100)), Reply::Granted);
        assert!(matches!(store.execute(&set(other), at(110)), Reply::Held(_)));
        assert_eq!(store.execute(&set(other), at(111)), Reply::Granted);
        assert_eq!(
            store.execute(
                &Operation::Release { key: key.clone(), owner: mine, asks: false },
                at(112)
            ),
            held_by(2)
        );
        assert_eq!(store.keys(at(112)).as_slice(), std::slice::from_ref(&key));
        assert!(store.keys(at(122)).is_empty());
    }

    fn held_by(byte: u8) -> Reply {
        Reply::Held(Holder {
            value: HolderValue::Owner(Owner::from_bytes([byte; 16])),
            remaining: None,
        })
    }

    /// Rule 7: an extension can lengthen the TTL but never shortens it. The same holds for a claim
    /// by the key's owner.
    #[test]
    fn extending_never_shortens_the_ttl() {
        let key = Key::new(*b"k");
        let owner = Owner::from_bytes([1; 16]);
        let mut store = Store::default();
        store.execute(&Operation::Set { key: key.clone(), owner, ttl: ttl(1_000) }, at(0));

        store.execute(
            &Operation::Extend { key: key.clone(), owner, ttl: ttl(100), carry: None },
            at(10),
        );
        assert_eq!(store.holder(&key, at(10)).unwrap().remaining, Some(Duration::from_millis(990)));
        store.execute(
            &Operation::Claim { key: key.clone(), owner, ttl: ttl(2_000), fence: None },
            at(10),
        );
        assert_eq!(
            store.holder(&key, at(10)).unwrap().remaining,
            Some(Duration::from_millis(2_000))
        );
    }

    /// Foreign data of any kind counts as held and is never touched.
    #[test]
    fn foreign_data_counts_as_held_and_is_not_modified() {
        let key = Key::new(*b"k");
        let owner = Owner::from_bytes([1; 16]);
        let mut store = Store::default();
        store.put_foreign(&key, b"cache", None, at(0));
        let operations = [
            Operation::Set { key: key.clone(), owner, ttl: ttl(10) },
            Operation::Claim { key: key.clone(), owner, ttl: ttl(10), fence: None },
            Operation::Extend { key: key.clone(), owner, ttl: ttl(10), carry: None },
            Operation::Release { key: key.clone(), owner, asks: true },
        ];
        for operation in &operations {
            assert!(matches!(store.execute(operation, at(5)), Reply::Held(_)), "{operation:?}");
        }
        store.put_other_type(&key, at(5));
        for operation in &operations {
            let Reply::Held(holder) = store.execute(operation, at(5)) else {
                panic!("{operation:?}")
            };
            assert_eq!(holder.value, HolderValue::NotALock);
        }
        assert_eq!(store.holder(&key, at(99)).unwrap().remaining, None);
        assert!(store.remove(&key) && !store.remove(&key));
    }
}
