//! Limits the rate at which a client's waiters enter one node's queues.
//!
//! After a failover, all of a client's waiters move to another node. If they entered at once, that
//! node would be busy for long enough to delay the extensions of held locks.
//!
//! The pacer starts requests a sixteenth of a round trip apart, which by Little's law keeps about
//! sixteen in flight. It does not count the requests in flight, because a waiter whose future is no
//! longer polled would never report that its request has ended.
//!
//! Requests on their way to a distant node do not burden it. So more may be in flight, as long as
//! the delay shows that no more than sixteen wait at the node.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use crate::protocol::load::admission::shedding::poll_size;
use crate::protocol::load::delay::{Delay, Load};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Key, Owner};

const MIN_IN_FLIGHT: u32 = 16;
const MAX_IN_FLIGHT: u32 = 1_024;

/// After an idle period, `MAX_BURST` + 1 requests may be sent immediately, so a client with few
/// waiters is never paced.
pub const MAX_BURST: u32 = 32;

/// After this many requests without any reply, each is followed by a pause. Either the node is
/// stalled, or the client is too busy to read replies.
const MAX_UNANSWERED: u32 = 2 * MAX_BURST;
const UNANSWERED_PAUSE: Duration = Duration::from_millis(10);

/// The initial interval between two requests, and its bounds.
const INITIAL_INTERVAL: Duration = Duration::from_micros(60);
const MIN_INTERVAL: Duration = Duration::from_micros(20);
const MAX_INTERVAL: Duration = Duration::from_millis(50);

/// The weight of the present interval against that of a reply. So the gain is 1/8 for a plain
/// request: its reply shortens the interval by at most that share.
const INTERVAL_INERTIA: u32 = 7;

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

/// Rate-limits the queue requests to one node. Keys are served round-robin, and each key's requests
/// in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnqueuePacer {
    /// The keys with requests, in round-robin order.
    keys: VecDeque<Key>,
    requests: HashMap<Key, VecDeque<(Owner, QueueRequest)>>,
    next: Instant,
    interval: Duration,
    /// The number of requests to start in each round trip.
    in_flight: u32,
    burst: u32,
    /// The number of requests sent since the last reply.
    unanswered: u32,
    paused_until: Instant,
    /// How many requests the latest one counted as. A semaphore's is larger, as it names all slots.
    weight: u32,
}

impl EnqueuePacer {
    /// A pacer that allows `burst` + 1 requests immediately after an idle period.
    pub fn new(burst: u32) -> Self {
        let (keys, requests) = Default::default();
        Self {
            keys,
            requests,
            next: Instant::default(),
            interval: INITIAL_INTERVAL,
            in_flight: MIN_IN_FLIGHT,
            burst,
            unanswered: 0,
            paused_until: Instant::default(),
            weight: 1,
        }
    }

    /// Whether a request may be sent immediately. If so, it is counted as sent.
    pub fn enter_at_once(&mut self, owner: Owner, now: Instant) -> bool {
        let free = self.keys.is_empty() && self.allowed_from() <= now;
        if free {
            self.handle_sent(owner, now);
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

    /// Takes the next queued request, if the rate limit allows one now. Call
    /// [`EnqueuePacer::handle_sent`] if it is actually sent.
    pub fn pop(&mut self, now: Instant) -> Option<(Owner, QueueRequest)> {
        if self.allowed_from() > now {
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
    pub fn handle_sent(&mut self, owner: Owner, now: Instant) {
        // Even the largest request may be sent once in each round trip.
        self.weight = (poll_size(owner) as u32).min(MIN_IN_FLIGHT);
        let growth = self.in_flight - MIN_IN_FLIGHT;
        self.unanswered = self.unanswered.saturating_add(self.weight);
        if self.unanswered >= MAX_UNANSWERED + growth {
            self.paused_until = now.after(UNANSWERED_PAUSE * self.weight);
        }
        let credit = self.interval * (self.burst + growth / 2);
        self.next = self.next.max(now.before(credit)).after(self.interval * self.weight);
    }

    /// When the rate limit allows the next queued request; `None` if none is queued.
    pub fn due(&self) -> Option<Instant> {
        (!self.keys.is_empty()).then_some(self.allowed_from())
    }

    fn allowed_from(&self) -> Instant {
        self.next.max(self.paused_until)
    }

    /// Adapts the rate to the node's delay at a reply. The number of requests in flight at most
    /// doubles in a round trip, and only while some are held back. Their interval grows at once,
    /// but shrinks gradually.
    pub fn handle_delay(&mut self, delay: Delay) {
        // Short of congestion, the delay may be jitter, so as many large requests may wait as small
        // ones.
        let at_node = if delay.load() >= Load::Congested {
            MIN_IN_FLIGHT
        } else {
            MIN_IN_FLIGHT * self.weight
        };
        let fitting = (f64::from(at_node) / delay.share_that_waits()) as u32;
        if !self.keys.is_empty() {
            self.in_flight += self.weight;
        }
        self.in_flight = self.in_flight.min(fitting).clamp(MIN_IN_FLIGHT, MAX_IN_FLIGHT);
        self.unanswered = 0;
        self.paused_until = Instant::default();
        let shrunk = self.interval / (INTERVAL_INERTIA + self.weight) * INTERVAL_INERTIA;
        self.interval = (delay.latest / self.in_flight)
            .max(shrunk)
            .clamp(MIN_INTERVAL / self.weight, MAX_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{ms, owner};
    use crate::protocol::primitives::owner::OwnerKind;

    fn at(micros: u64) -> Instant {
        Instant::default().after(Duration::from_secs(9) + Duration::from_micros(micros))
    }

    fn key(name: u8) -> Key {
        Key::new([name])
    }

    fn near(latest: Duration) -> Delay {
        Delay { latest, shortest: Duration::ZERO }
    }

    /// The number of requests released within a second, if each reply takes this long.
    fn sent(pacer: &mut EnqueuePacer, took: Duration) -> usize {
        let each = (0..1_000).map(|milli| {
            let now = at(milli * 1_000);
            pacer.handle_delay(near(took));
            std::iter::from_fn(|| {
                let request = pacer.pop(now)?;
                pacer.handle_sent(request.0, now);
                Some(request)
            })
            .count()
        });
        each.sum()
    }

    /// An initial burst of requests is allowed immediately. The rest are spaced according to the
    /// node's round trip.
    #[test]
    fn the_request_rate_follows_the_nodes_reply_time() {
        for (took, least, most) in
            [(800, 19_000, 20_100), (8_000, 1_900, 2_100), (320_000, 50, 90), (2_000_000, 20, 60)]
        {
            let mut pacer = EnqueuePacer::new(MAX_BURST);
            (0..30_000).for_each(|_| pacer.push(&key(b'k'), owner(1), QueueRequest::Enter));
            let sent = sent(&mut pacer, Duration::from_micros(took));
            assert!(sent >= least && sent <= most, "{sent} if each takes {took} µs");
        }
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        let free = (0..100).take_while(|_| pacer.enter_at_once(owner(1), at(0))).count();
        assert_eq!(free, MAX_BURST as usize + 1);
        assert!(pacer.enter_at_once(owner(1), at(60)) && !pacer.enter_at_once(owner(1), at(60)));
    }

    /// On a slow client, new waiters can arrive below the rate limit while no reply is read at all.
    /// The unanswered requests must then lower the rate.
    #[test]
    fn the_request_rate_drops_without_replies() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        let entered =
            (0..3_000).filter(|number| pacer.enter_at_once(owner(1), at(number * 100))).count();
        assert!((64..100).contains(&entered), "{entered} in 300 ms");
    }

    /// Each is about 20 KB, and renewals wait behind them.
    #[test]
    fn few_requests_for_a_large_semaphore_are_sent_before_the_first_reply() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        let waiter = OwnerKind::QueuedForPermit { last_slot: 255 }.owner([1; 16]);
        let entered =
            (0..3_000).filter(|number| pacer.enter_at_once(waiter, at(number * 100))).count();
        assert_eq!(entered, 5, "in 300 ms");
    }

    #[test]
    fn more_requests_are_in_flight_only_if_needed_and_the_delay_is_distance() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        let after_replies = |pacer: &mut EnqueuePacer, latest| {
            (0..100)
                .for_each(|_| pacer.handle_delay(Delay { latest: ms(latest), shortest: ms(100) }));
            pacer.in_flight
        };
        assert_eq!(after_replies(&mut pacer, 100), 16);
        pacer.push(&key(b'k'), owner(1), QueueRequest::Enter);
        assert_eq!(
            [100, 200, 2_000].map(|latest| after_replies(&mut pacer, latest)),
            [116, 32, 16]
        );
    }

    /// A new request is not sent ahead of requests that the rate limit holds back.
    #[test]
    fn a_new_request_does_not_overtake_delayed_ones() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        pacer.push(&key(b'k'), owner(1), QueueRequest::Follow);
        assert!(!pacer.enter_at_once(owner(1), at(0)));
        assert_eq!(pacer.due(), Some(Instant::default()));
        assert_eq!(pacer.pop(at(0)), Some((owner(1), QueueRequest::Follow)));
        assert_eq!((pacer.due(), pacer.pop(at(0))), (None, None));
        assert!(pacer.enter_at_once(owner(1), at(0)), "what was not sent cost no turn");
    }

    /// A key with few waiters does not wait for one with many.
    #[test]
    fn keys_are_served_round_robin() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        for (name, number) in [(b'a', 1), (b'a', 2), (b'a', 3), (b'b', 4), (b'b', 5)] {
            pacer.push(&key(name), owner(number), QueueRequest::Enter);
        }
        let order: Vec<_> =
            std::iter::from_fn(|| pacer.pop(at(0))).map(|(owner, _)| owner).collect();
        assert_eq!(order, [1, 4, 2, 5, 3].map(owner));
    }

    /// One slow reply lowers the request rate immediately. It takes many quick replies to restore
    /// the rate.
    #[test]
    fn one_slow_reply_lowers_the_rate_at_once() {
        let mut pacer = EnqueuePacer::new(MAX_BURST);
        pacer.handle_delay(near(Duration::from_millis(80)));
        assert_eq!(pacer.interval, Duration::from_millis(5));
        pacer.handle_delay(near(Duration::ZERO));
        assert!(pacer.interval > Duration::from_millis(4));
        (0..60).for_each(|_| pacer.handle_delay(near(Duration::ZERO)));
        assert_eq!(pacer.interval, MIN_INTERVAL);
    }
}
