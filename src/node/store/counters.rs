//! The in-memory implementation of a server's fencing counters.

use super::{Store, StoredValue, millis};
use crate::protocol::lock::fencing::{Carry, Counter, Fence, FencingToken, Retention};
use crate::protocol::lock::message::{Holder, Key, Owner, Reply};
use crate::protocol::lock::{Instant, Ttl};

impl Store {
    /// A claim that atomically advances the counter, or raises it to an existing token.
    pub(super) fn claim_fenced(
        &mut self,
        key: &Key,
        owner: Owner,
        ttl: Ttl,
        fence: Fence,
        now: Instant,
    ) -> Reply {
        let stored = self.counter(key, now);
        let Some(claimed) = Counter::claimed(stored, fence, micros(now)) else {
            return Reply::CounterExhausted;
        };
        if let held @ Reply::Held(_) = self.claim(key, owner, ttl, now) {
            return held;
        }
        self.counters.insert(key.clone(), claimed);
        Reply::Fenced(FencingToken::new(claimed.number))
    }

    /// Models the `ZADD` that a scriptless fenced acquire sends after its `SET`, whether or not
    /// that was granted. Returns the reply for a granted set, or `None` if the claim script must
    /// follow.
    pub fn offer_candidate(
        &mut self,
        key: &Key,
        candidate: u64,
        retention: Retention,
        now: Instant,
    ) -> Option<Reply> {
        let (met, taken) =
            Counter::after_fenced_set(self.counter(key, now), candidate, retention, micros(now));
        self.counters.insert(key.clone(), met);
        taken.then_some(Reply::Fenced(FencingToken::new(candidate)))
    }

    /// Raises the counter if the key has this owner.
    pub(super) fn raise(&mut self, key: &Key, owner: Owner, carry: Carry, now: Instant) -> Reply {
        match self.live(key, now) {
            Some(entry) if entry.value == StoredValue::Owner(owner) => {
                self.carry(key, carry, now);
                Reply::Granted
            }
            Some(entry) => Reply::Held(Holder { value: entry.holder(), remaining: None }),
            None => Reply::Absent,
        }
    }

    pub(super) fn carry(&mut self, key: &Key, carry: Carry, now: Instant) {
        let stored = self.counter(key, now);
        if let Some(carried) = Counter::claimed(stored, Fence::Carry(carry), micros(now)) {
            self.counters.insert(key.clone(), carried);
        }
    }

    /// The fencing counter of a key at `now`, if there is one.
    pub fn counter(&mut self, key: &Key, now: Instant) -> Option<Counter> {
        let expired = self.counters.get(key)?.expires < millis(now);
        if expired {
            self.counters.remove(key);
        }
        self.counters.get(key).copied()
    }

    /// Overwrites a counter, as an administrator might.
    pub fn put_counter(&mut self, key: &Key, counter: Counter) {
        self.counters.insert(key.clone(), counter);
    }

    /// Deletes a counter, as an eviction does. Returns whether it existed.
    pub fn remove_counter(&mut self, key: &Key) -> bool {
        self.counters.remove(key).is_some()
    }
}

/// The server's `TIME`, in microseconds.
fn micros(now: Instant) -> u64 {
    now.as_nanos() / 1_000
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::lock::message::Operation;

    const TTL: Duration = Duration::from_secs(10);

    fn at(millis: u64) -> Instant {
        Instant::from_nanos(1_000_000_000_000_000).after(Duration::from_millis(millis))
    }

    fn claim(store: &mut Store, who: u8, candidate: u64, now: Instant) -> Reply {
        let retention = Retention::new(Duration::from_secs(3_600));
        let fence = Some(Fence::Advance { candidate, retention });
        let key = Key::new(*b"k");
        let owner = Owner::from_bytes([who; 16]);
        let ttl = Ttl::unchecked(TTL);
        store.execute(&Operation::Claim { key, owner, ttl, fence }, now)
    }

    /// A counter outlives its lock, and rises with each claim.
    #[test]
    fn fencing_counters_increase_with_each_owner() {
        let mut store = Store::default();
        let key = Key::new(*b"k");
        assert_eq!(claim(&mut store, 1, 100, at(0)), Reply::Fenced(FencingToken::new(100)));
        assert_eq!(claim(&mut store, 1, 90, at(1)), Reply::Fenced(FencingToken::new(101)));
        assert!(
            matches!(claim(&mut store, 2, 900, at(1)), Reply::Held(_)),
            "a refusal leaves it alone"
        );
        store.execute(
            &Operation::Release {
                key: key.clone(),
                owner: Owner::from_bytes([1; 16]),
                asks: false,
            },
            at(2),
        );

        assert_eq!(claim(&mut store, 2, 50, at(2)), Reply::Fenced(FencingToken::new(102)));
    }

    /// A counter expires after its retention, and not before.
    #[test]
    fn fencing_counters_expire() {
        let mut store = Store::default();
        let key = Key::new(*b"k");
        claim(&mut store, 1, 100, at(0));
        let ttl = Retention::new(Duration::from_secs(3_600)).given_millis();
        assert!(store.counter(&key, at(ttl)).is_some());
        assert_eq!(store.counter(&key, at(ttl + 1)), None);
    }

    /// A raise changes the counter only if the key has this owner.
    #[test]
    fn only_the_lock_owner_can_raise_the_counter() {
        let mut store = Store::default();
        let key = Key::new(*b"k");
        claim(&mut store, 1, 100, at(0));
        let raise = |who, token| Operation::Raise {
            key: key.clone(),
            owner: Owner::from_bytes([who; 16]),
            carry: Carry { token: FencingToken::new(token), retention: Retention::new(TTL) },
        };

        assert!(matches!(store.execute(&raise(2, 500), at(1)), Reply::Held(_)));
        assert_eq!(store.counter(&key, at(1)).map(|counter| counter.number), Some(100));
        assert_eq!(store.execute(&raise(1, 500), at(1)), Reply::Granted);
        assert_eq!(store.counter(&key, at(1)).map(|counter| counter.number), Some(500));
        assert_eq!(store.execute(&raise(1, 400), at(1)), Reply::Granted);
        assert_eq!(
            store.counter(&key, at(1)).map(|counter| counter.number),
            Some(500),
            "never lowered"
        );
        store.remove(&key);
        assert_eq!(store.execute(&raise(1, 600), at(1)), Reply::Absent);
    }
}
