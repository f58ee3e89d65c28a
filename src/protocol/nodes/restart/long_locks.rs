//! Lengthens the restart delay for a lock that was seen to outlast it.
//!
//! The delay follows from the client's own TTL, but another client may use a longer one. A holder's
//! remaining TTL is the only evidence of that.

use std::collections::HashMap;
use std::time::Duration;

use super::{Eligibility, RestartDelay};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::Key;

/// The most locks remembered, about half a megabyte.
const MAX_LOCKS: usize = 4_096;

/// The locks of other clients that outlast this client's restart delay.
#[derive(Clone, Debug, Default)]
pub struct LongLocks {
    locks: HashMap<Key, LongLock>,
    matters_until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct LongLock {
    first_seen: Instant,
    /// By how much its TTL may exceed the restart delay.
    excess: Duration,
    /// A restart delay that ends later than this began after the lock had run out.
    last_delay_end: Instant,
}

impl LongLock {
    fn matters_until(&self) -> Instant {
        self.last_delay_end.after(self.excess)
    }
}

impl LongLocks {
    /// Records that a node has shown `key` with this remaining TTL.
    pub fn handle_holder(
        &mut self,
        key: &Key,
        remaining: Duration,
        delay: RestartDelay,
        now: Instant,
    ) {
        if remaining <= delay.min_age() {
            return;
        }
        if self.locks.len() >= MAX_LOCKS {
            self.locks.retain(|_, lock| now < lock.matters_until());
        }
        if self.locks.len() >= MAX_LOCKS && !self.locks.contains_key(key) {
            return;
        }

        // A holder renews when two thirds of its TTL are left.
        let ttl = remaining.saturating_add(remaining / 2);
        let mut lock = LongLock {
            first_seen: now,
            excess: ttl.saturating_sub(delay.min_age()),
            last_delay_end: now.after(ttl).after(delay.min_age()),
        };
        if let Some(known) = self.locks.get(key).filter(|known| now < known.matters_until()) {
            lock.first_seen = known.first_seen;
            lock.excess = lock.excess.max(known.excess);
        }
        self.matters_until = self.matters_until.max(lock.matters_until());
        self.locks.insert(key.clone(), lock);
    }

    /// Forgets a lock that this client has acquired, and that its earlier holder has thus lost.
    pub fn handle_acquired(&mut self, key: &Key) {
        self.locks.remove(key);
    }

    /// From this time on, [`LongLocks::apply`] changes nothing.
    pub fn matters_until(&self) -> Instant {
        self.matters_until
    }

    /// A node's eligibility for grants of `key`.
    pub fn apply(&self, key: &Key, eligibility: Eligibility) -> Eligibility {
        let Some(lock) = self.locks.get(key) else { return eligibility };
        let lengthened = |end: Instant| {
            let may_have_lost_it = lock.first_seen < end && end <= lock.last_delay_end;
            if may_have_lost_it { end.after(lock.excess) } else { end }
        };
        match eligibility {
            Eligibility::CountsFrom(from) => Eligibility::CountsFrom(lengthened(from)),
            Eligibility::Confirmed { from, extends_from } => {
                Eligibility::Confirmed { from: lengthened(from), extends_from }
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;
    use crate::protocol::lock::{Drift, Ttl};

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    /// A client with a delay of 10 s, which has seen `long` with 40 s left at 100 s.
    fn after_meeting() -> (LongLocks, Duration) {
        let ttl = Ttl::new(seconds(10), Drift::default(), seconds(10)).unwrap();
        let delay = RestartDelay::new(ttl, Drift::default());
        let mut locks = LongLocks::default();
        locks.handle_holder(&Key::new(*b"long"), seconds(40), delay, at(100_000));
        locks.handle_holder(&Key::new(*b"short"), seconds(10), delay, at(100_000));
        (locks, delay.min_age())
    }

    fn counts_from(locks: &LongLocks, key: &str, delay_end: Instant) -> Instant {
        locks
            .apply(&Key::new(key.as_bytes()), Eligibility::CountsFrom(delay_end))
            .counts_from()
            .unwrap()
    }

    #[test]
    fn a_delay_covers_the_whole_ttl_of_a_lock_that_was_seen() {
        let (locks, delay) = after_meeting();
        let end = at(105_000).after(delay);

        assert_eq!(counts_from(&locks, "long", end), at(165_000));
        assert_eq!(counts_from(&locks, "short", end), end);
        assert!(locks.matters_until() >= at(165_000));
    }

    #[test]
    fn a_delay_before_the_lock_or_after_its_end_stays_as_it_is() {
        let (locks, delay) = after_meeting();
        for end in [at(99_000), at(161_000).after(delay)] {
            assert_eq!(counts_from(&locks, "long", end), end);
        }
    }

    #[test]
    fn a_lock_is_forgotten_once_this_client_has_it() {
        let (mut locks, _) = after_meeting();
        locks.handle_acquired(&Key::new(*b"long"));
        assert_eq!(counts_from(&locks, "long", at(115_000)), at(115_000));
    }
}
