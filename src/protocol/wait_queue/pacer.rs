//! Limits the rate at which a client's waiters enter one node's queues.
//!
//! After a failover, all of a client's waiters move to another node. If they entered at once, that node would be busy
//! for long enough to delay the extensions of held locks.
//!
//! The pacer starts requests a sixteenth of a round trip apart, which by Little's law keeps about sixteen in flight. It
//! does not count the requests in flight, because a waiter whose future is no longer polled would never report that its
//! request has ended.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use crate::protocol::message::{Key, Owner};
use crate::protocol::time::Instant;

const TARGET_IN_FLIGHT: u32 = 16;

/// After an idle period, `MAX_BURST` + 1 requests may be sent immediately, so a client with few waiters is never paced.
pub const MAX_BURST: u32 = 32;

/// After this many requests without any reply, requests are sent at the lowest rate. Either the node is stalled, or the
/// client is too busy to read replies.
const MAX_UNANSWERED: u32 = 2 * MAX_BURST;

/// The initial interval between two requests, and its bounds.
const INITIAL_INTERVAL: Duration = Duration::from_micros(60);
const MIN_INTERVAL: Duration = Duration::from_micros(20);
const MAX_INTERVAL: Duration = Duration::from_millis(10);

/// Why a waiter needs to send a request to the queue node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QueueRequest {
    /// The waiter enters the queue for the first time.
    Enter,
    /// The waiter is moving to this node, to follow another of the client's waiters for the key.
    Follow,
    /// The waiter polls, because the node may have dropped its entry.
    Poll,
}

/// Rate-limits the queue requests to one node. Keys are served round-robin, and each key's requests in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnqueuePacer {
    /// The keys with requests, in round-robin order.
    keys: VecDeque<Key>,
    requests: HashMap<Key, VecDeque<(Owner, QueueRequest)>>,
    next: Instant,
    interval: Duration,
    burst: u32,
    /// The number of requests sent since the last reply.
    unanswered: u32,
}

impl EnqueuePacer {
    /// A pacer that allows `burst` + 1 requests immediately after an idle period.
    pub fn new(burst: u32) -> Self {
        let (keys, requests) = Default::default();
        Self { keys, requests, next: Instant::default(), interval: INITIAL_INTERVAL, burst, unanswered: 0 }
    }

    /// Whether a request may be sent immediately. If so, it is counted as sent.
    pub fn enter_at_once(&mut self, now: Instant) -> bool {
        let free = self.keys.is_empty() && self.next <= now;
        if free {
            self.gone(now);
        }
        free
    }

    /// Queues a request behind the others for its key.
    pub fn push(&mut self, key: &Key, owner: Owner, request: QueueRequest) {
        let requests = self.requests.entry(key.clone()).or_default();
        if requests.is_empty() {
            self.keys.push_back(key.clone());
        }
        requests.push_back((owner, request));
    }

    /// Takes the next queued request, if the rate limit allows one now. Call [`EnqueuePacer::gone`] if it is actually
    /// sent.
    pub fn pop(&mut self, now: Instant) -> Option<(Owner, QueueRequest)> {
        if self.next > now {
            return None;
        }
        let key = self.keys.pop_front()?;
        let requests = self.requests.get_mut(&key)?;
        let request = requests.pop_front();
        if requests.is_empty() {
            self.requests.remove(&key);
        } else {
            self.keys.push_back(key);
        }
        request
    }

    /// Counts a request as sent, which postpones the time at which the next one is allowed.
    pub fn gone(&mut self, now: Instant) {
        self.unanswered = self.unanswered.saturating_add(1);
        if self.unanswered >= MAX_UNANSWERED {
            self.interval = MAX_INTERVAL;
        }
        self.next = self.next.max(now.before(self.interval * self.burst)).after(self.interval);
    }

    /// When the rate limit allows the next queued request; `None` if none is queued.
    pub fn due(&self) -> Option<Instant> {
        (!self.keys.is_empty()).then_some(self.next)
    }

    /// Adapts the interval between requests to a measured round trip. The interval grows immediately, but shrinks
    /// gradually.
    pub fn took(&mut self, took: Duration) {
        self.unanswered = 0;
        self.interval =
            (took / TARGET_IN_FLIGHT).max(self.interval / 8 * 7).clamp(MIN_INTERVAL, MAX_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::owner;

    fn at(micros: u64) -> Instant {
        Instant::default().after(Duration::from_secs(9) + Duration::from_micros(micros))
    }

    fn key(name: u8) -> Key {
        Key::new([name])
    }

    /// The number of requests released within a second, if each reply takes this long.
    fn gone(pacer: &mut EnqueuePacer, took: Duration) -> usize {
        let each = (0..1_000).map(|milli| {
            let now = at(milli * 1_000);
            pacer.took(took);
            std::iter::from_fn(|| {
                let request = pacer.pop(now)?;
                pacer.gone(now);
                Some(request)
            })
            .count()
        });
        each.sum()
    }

    /// An initial burst of requests is allowed immediately. The rest are spaced according to the node's round trip.
    #[test]
    fn the_request_rate_follows_the_nodes_reply_time() {
        for (took, least, most) in [(800, 19_000, 20_100), (8_000, 1_900, 2_100), (900_000, 100, 140)] {
            let mut pacer = EnqueuePacer::new(MAX_BURST);
            (0..30_000).for_each(|_| pacer.push(&key(b'k'), owner(1), QueueRequest::Enter));
            let gone = gone(&mut pacer, Duration::from_micros(took));
            assert!(gone >= least && gone <= most, "{gone} if each takes {took} µs");
        }
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        let free = (0..100).take_while(|_| pacer.enter_at_once(at(0))).count();
        assert_eq!(free, MAX_BURST as usize + 1);
        assert!(pacer.enter_at_once(at(60)) && !pacer.enter_at_once(at(60)));
    }

    /// On a slow client, new waiters can arrive below the rate limit while no reply is read at all. The unanswered
    /// requests must then lower the rate.
    #[test]
    fn the_request_rate_drops_without_replies() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        let entered = (0..3_000).filter(|number| pacer.enter_at_once(at(number * 100))).count();
        assert!((64..100).contains(&entered), "{entered} in 300 ms");
    }

    /// A new request is not sent ahead of requests that the rate limit holds back.
    #[test]
    fn a_new_request_does_not_overtake_delayed_ones() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        pacer.push(&key(b'k'), owner(1), QueueRequest::Follow);
        assert!(!pacer.enter_at_once(at(0)));
        assert_eq!(pacer.due(), Some(Instant::default()));
        assert_eq!(pacer.pop(at(0)), Some((owner(1), QueueRequest::Follow)));
        assert_eq!((pacer.due(), pacer.pop(at(0))), (None, None));
        assert!(pacer.enter_at_once(at(0)), "what was not sent cost no turn");
    }

    /// A key with few waiters does not wait for one with many.
    #[test]
    fn keys_are_served_round_robin() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        for (name, number) in [(b'a', 1), (b'a', 2), (b'a', 3), (b'b', 4), (b'b', 5)] {
            pacer.push(&key(name), owner(number), QueueRequest::Enter);
        }
        let order: Vec<_> = std::iter::from_fn(|| pacer.pop(at(0))).map(|(owner, _)| owner).collect();
        assert_eq!(order, [1, 4, 2, 5, 3].map(owner));
    }

    /// One slow reply lowers the request rate immediately. It takes many quick replies to restore the rate.
    #[test]
    fn one_slow_reply_lowers_the_rate_at_once() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        pacer.took(Duration::from_millis(80));
        assert_eq!(pacer.interval, Duration::from_millis(5));
        pacer.took(Duration::ZERO);
        assert!(pacer.interval > Duration::from_millis(4));
        (0..60).for_each(|_| pacer.took(Duration::ZERO));
        assert_eq!(pacer.interval, MIN_INTERVAL);
    }
}
