//! The order in which a client's crowd of waiters asks one node's queue: one after the other.
//!
//! When a node fails, all waiters of a client go to another node's queue. When it returns, all go back. If they all asked at
//! once, the node would do nothing else for some time, and extensions of held locks would come too late.
//!
//! The pace follows the node. By Little's law (number under way = rate × time of each), requests that start a sixteenth of an
//! answer's time apart keep sixteen of a client under way. A count would need to see each request's end, and a waiter whose
//! task is not polled has none.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use crate::protocol::message::{Key, Owner};
use crate::protocol::time::Instant;

/// The usual number of requests of one client under way at one node.
const UNDER_WAY: u32 = 16;

/// After a pause this many go at once, and one more. So a client with few waiters never waits.
pub const BURST: u32 = 32;

/// After this many requests without any reply, the pace drops to its minimum. Either the node is stalled, or the client is too
/// busy to read replies.
const MOST_UNANSWERED: u32 = 2 * BURST;

/// The distance between two requests while nothing is known of the node, and its bounds.
const FIRST: Duration = Duration::from_micros(60);
const LEAST: Duration = Duration::from_micros(20);
const MOST: Duration = Duration::from_millis(10);

/// The reason why a waiter asks a node's queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QueueRequest {
    /// To enter.
    Enter,
    /// To follow its group, which moves here from another node.
    Follow,
    /// To look, because its entry may be gone.
    Poll,
}

/// The requests to one node that are still to come. The keys take turns, and within a key the order is kept.
#[derive(Clone, Debug)]
pub struct EnqueuePacer {
    /// Whose turn it is next.
    keys: VecDeque<Key>,
    requests: HashMap<Key, VecDeque<(Owner, QueueRequest)>>,
    next: Instant,
    distance: Duration,
    burst: u32,
    /// Requests since the last reply.
    unanswered: u32,
}

impl EnqueuePacer {
    /// A pacer that lets this many and one more go at once after a pause.
    pub fn new(burst: u32) -> Self {
        let (keys, requests) = Default::default();
        Self { keys, requests, next: Instant::default(), distance: FIRST, burst, unanswered: 0 }
    }

    /// Whether a request may go now without waiting for a turn. If so, it counts.
    pub fn enter_at_once(&mut self, now: Instant) -> bool {
        let free = self.keys.is_empty() && self.next <= now;
        if free {
            self.gone(now);
        }
        free
    }

    /// Takes a request, behind all others for this key.
    pub fn push(&mut self, key: &Key, owner: Owner, request: QueueRequest) {
        let requests = self.requests.entry(key.clone()).or_default();
        if requests.is_empty() {
            self.keys.push_back(key.clone());
        }
        requests.push_back((owner, request));
    }

    /// The next request, if one may go now. It costs a turn only after [`EnqueuePacer::gone`].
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

    /// A request went.
    pub fn gone(&mut self, now: Instant) {
        self.unanswered = self.unanswered.saturating_add(1);
        if self.unanswered >= MOST_UNANSWERED {
            self.distance = MOST;
        }
        self.next = self.next.max(now.before(self.distance * self.burst)).after(self.distance);
    }

    /// When the next one may go, if there is one.
    pub fn due(&self) -> Option<Instant> {
        (!self.keys.is_empty()).then_some(self.next)
    }

    /// The node took this long for a request. A longer time counts at once, a shorter one gradually.
    pub fn took(&mut self, took: Duration) {
        self.unanswered = 0;
        self.distance = (took / UNDER_WAY).max(self.distance / 8 * 7).clamp(LEAST, MOST);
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

    /// How many go within a second, checked every millisecond, if each reply takes this long.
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

    /// Few go at once. The others of a crowd follow as fast as the node answers.
    #[test]
    fn a_crowd_goes_as_fast_as_the_node_answers() {
        for (took, least, most) in [(800, 19_000, 20_100), (8_000, 1_900, 2_100), (900_000, 100, 140)] {
            let mut pacer = EnqueuePacer::new(BURST);
            (0..30_000).for_each(|_| pacer.push(&key(b'k'), owner(1), QueueRequest::Enter));
            let gone = gone(&mut pacer, Duration::from_micros(took));
            assert!(gone >= least && gone <= most, "{gone} if each takes {took} µs");
        }
        let mut pacer = EnqueuePacer::new(BURST);
        let free = (0..100).take_while(|_| pacer.enter_at_once(at(0))).count();
        assert_eq!(free, BURST as usize + 1);
        assert!(pacer.enter_at_once(at(60)) && !pacer.enter_at_once(at(60)));
    }

    /// On a slow client the waiters arrive further apart than the pace, and no reply is read until all have.
    #[test]
    fn a_crowd_slows_down_without_replies() {
        let mut pacer = EnqueuePacer::new(BURST);
        let entered = (0..3_000).filter(|number| pacer.enter_at_once(at(number * 100))).count();
        assert!((64..100).contains(&entered), "{entered} in 300 ms");
    }

    /// A waiter that comes while others wait for their turn waits behind them.
    #[test]
    fn nobody_overtakes_a_crowd() {
        let mut pacer = EnqueuePacer::new(BURST);
        pacer.push(&key(b'k'), owner(1), QueueRequest::Follow);
        assert!(!pacer.enter_at_once(at(0)));
        assert_eq!(pacer.due(), Some(Instant::default()));
        assert_eq!(pacer.pop(at(0)), Some((owner(1), QueueRequest::Follow)));
        assert_eq!((pacer.due(), pacer.pop(at(0))), (None, None));
        assert!(pacer.enter_at_once(at(0)), "what was not sent cost no turn");
    }

    /// A key with few waiters does not wait for one with many.
    #[test]
    fn keys_take_turns() {
        let mut pacer = EnqueuePacer::new(BURST);
        for (name, number) in [(b'a', 1), (b'a', 2), (b'a', 3), (b'b', 4), (b'b', 5)] {
            pacer.push(&key(name), owner(number), QueueRequest::Enter);
        }
        let order: Vec<_> = std::iter::from_fn(|| pacer.pop(at(0))).map(|(owner, _)| owner).collect();
        assert_eq!(order, [1, 4, 2, 5, 3].map(owner));
    }

    /// One slow answer slows the crowd at once; it takes many quick ones to forget it.
    #[test]
    fn a_slow_answer_counts_at_once() {
        let mut pacer = EnqueuePacer::new(BURST);
        pacer.took(Duration::from_millis(80));
        assert_eq!(pacer.distance, Duration::from_millis(5));
        pacer.took(Duration::ZERO);
        assert!(pacer.distance > Duration::from_millis(4));
        (0..60).for_each(|_| pacer.took(Duration::ZERO));
        assert_eq!(pacer.distance, LEAST);
    }
}
