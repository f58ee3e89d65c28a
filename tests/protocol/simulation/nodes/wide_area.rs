//! One client with default timeouts on slow and uneven links, whose round trips change without
//! warning.
//!
//! Invariant: if a majority replies within a tenth of the TTL, a free lock is granted and a renewed
//! lock is not lost.

use std::collections::BTreeMap;
use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::lease::{
    Asking, Event, Failure, Lease, NotExtended, Options, Params,
};
use redquorum::protocol::lock::message::{ConnectionId, Key, NotSent, Operation, Owner};
use redquorum::protocol::lock::renewal::{Due, Renewal};
use redquorum::protocol::lock::{Drift, Instant, Quorum, RoundTrip, Timeouts, Ttl};
use redquorum::protocol::nodes::restart::Eligibility;

use crate::simulation::engine::draw::Draw;

const SEEDS: u64 = 2_000;

#[derive(Clone, Copy)]
enum Link {
    /// With this round trip at most, in nanoseconds, and up to 30 % less.
    Up(u64),
    Hung,
    Down,
}

struct Node {
    link: Link,
    store: Store,
    estimate: RoundTrip,
    last_reply: Instant,
}

struct Network {
    draw: Draw,
    params: Params,
    nodes: Vec<Node>,
    now: Instant,
    /// By arrival, and in the order of sending.
    replies: BTreeMap<(Instant, u64), Answer>,
    sent: u64,
}

impl Network {
    fn new(seed: u64, timeouts: fn(Duration) -> Timeouts) -> Self {
        let mut draw = Draw::new(seed);
        let (nodes, ttl) = (draw.pick(&[3, 5, 7]), Duration::from_millis(draw.spread(50, 45_000)));
        let params = Params {
            quorum: Quorum::of(nodes).unwrap(),
            ttl: Ttl::unchecked(ttl),
            drift: Drift::default(),
            min_validity: ttl / 10,
            timeouts: timeouts(ttl),
        };
        let now = Instant::from_nanos(1 << 50);
        let node = |_| Node {
            link: Link::Down,
            store: Store::default(),
            estimate: RoundTrip::default(),
            last_reply: now,
        };
        Self {
            draw,
            params,
            nodes: (0..nodes).map(node).collect(),
            now,
            replies: BTreeMap::new(),
            sent: 0,
        }
    }

    /// Draws new round trips. The first nodes, a majority, get up to a tenth of the TTL; the others
    /// have no such bound.
    fn reroute(&mut self) {
        let (tenth, majority) =
            (self.params.ttl.duration().as_nanos() as u64 / 10, self.nodes.len() / 2 + 1);
        for (index, node) in self.nodes.iter_mut().enumerate() {
            let (near, far) =
                (self.draw.spread(100_000, tenth), self.draw.spread(100_000, 20 * tenth));
            let links = [Link::Up(near), Link::Up(tenth), Link::Up(far), Link::Hung, Link::Down];
            node.link = self.draw.pick(if index < majority { &links[..2] } else { &links });
        }
    }

    /// Measures each link once.
    fn shake_hands(&mut self) {
        for node in &mut self.nodes {
            if let Link::Up(trip) = node.link {
                node.estimate = node.estimate.with_sample(Duration::from_nanos(trip));
            }
        }
    }

    fn occupy(&mut self, node: usize) {
        let set = Operation::Set {
            key: Key::new(*b"k"),
            owner: Owner::from_bytes([2; 16]),
            ttl: self.params.ttl,
        };
        self.nodes[node].store.execute(&set, self.now);
    }

    fn acquire(&mut self) -> (Event, Lease) {
        let slowest =
            self.nodes.iter().map(|node| node.estimate).max_by_key(|trip| trip.timeout()).unwrap();
        let (params, owner) = (self.params.adapted(slowest), Owner::from_bytes([1; 16]));
        let mut lease = Lease::acquire(
            params,
            Key::new(*b"k"),
            owner,
            Asking::Set,
            Options::default(),
            self.now,
        );
        (self.run(&mut lease), lease)
    }

    /// Drives the lease until its next event.
    fn run(&mut self, lease: &mut Lease) -> Event {
        let connection = ConnectionId(1);
        loop {
            while let Some(send) = lease.poll_send() {
                let node = &mut self.nodes[send.node.index()];
                let admitted = if let Link::Down = node.link {
                    Err(NotSent::Down("down".into()))
                } else {
                    Ok(connection)
                };
                lease.handle_sent(send.node, send.call, admitted, self.now);
                let Link::Up(trip) = node.link else { continue };
                let trip = Duration::from_nanos(self.draw.between(trip * 7 / 10, trip));
                node.last_reply = node.last_reply.max(self.now.after(trip));
                let (reply, read) =
                    (node.store.execute(&send.operation, self.now), node.last_reply);
                let (creates, eligibility) = (send.operation.creates(), Eligibility::COUNTS);
                self.sent += 1;
                self.replies.insert(
                    (read, self.sent),
                    Answer {
                        node: send.node,
                        call: send.call,
                        connection,
                        creates,
                        reply,
                        eligibility,
                        read,
                    },
                );
            }
            if let Some(event) = lease.poll_event() {
                return event;
            }
            let deadline = lease.poll_timeout().expect("an open round");
            let reply = self
                .replies
                .first_entry()
                .filter(|next| next.key().0 <= deadline)
                .map(|next| next.remove());
            self.now = self.now.max(reply.as_ref().map_or(deadline, |reply| reply.read));
            match reply {
                Some(reply) => lease.handle_answer(reply, self.now),
                None => lease.handle_timeout(self.now),
            }
        }
    }
}

fn hold_a_lock(seed: u64, timeouts: fn(Duration) -> Timeouts) -> Result<(), &'static str> {
    let mut network = Network::new(seed, timeouts);
    network.reroute();
    network.shake_hands();
    // Either the measurements are out of date, or a leftover key splits the vote.
    if network.draw.chance(500) {
        network.reroute()
    } else {
        network.occupy(network.nodes.len() - 1)
    }
    let (Event::Held(_), mut lease) = network.acquire() else { return Err("refused") };
    let mut renewal = Renewal::new(&lease, network.params.ttl, 0);
    for _ in 0..40 {
        if network.draw.chance(200) {
            network.reroute();
        }
        let Due::Extension(due) = renewal.due(&lease) else { return Err("lost") };
        network.now = network.now.max(due);
        renewal.extend(&mut lease, network.now);
        let (random, event) = (network.draw.below(1 << 32) as u32, network.run(&mut lease));
        if !matches!(event, Event::Extended(_) | Event::NotExtended(NotExtended::Unconfirmed)) {
            return Err("lost");
        }
        renewal.handle_event(event, &lease, random, network.now);
    }
    Ok(())
}

#[test]
fn locks_are_acquired_and_renewed_over_slow_links() {
    for seed in 0..SEEDS {
        assert_eq!(hold_a_lock(seed, Timeouts::for_ttl), Ok(()), "seed {seed}");
    }
}

/// The injected bug: timeouts that depend on the TTL alone.
#[test]
fn fixed_timeouts_fail_on_slow_links() {
    for violation in ["refused", "lost"] {
        assert!(
            (0..SEEDS)
                .any(|seed| hold_a_lock(seed, |ttl| Timeouts::fixed(ttl / 50)) == Err(violation))
        );
    }
}

/// After a split vote on a fast network, a hung minority costs the shortest reply timeout.
#[test]
fn a_hung_minority_costs_one_reply_timeout() {
    for seed in 0..100 {
        let mut network = Network::new(seed, Timeouts::for_ttl);
        network.nodes.iter_mut().for_each(|node| node.link = Link::Up(1_000_000));
        network.shake_hands();
        let (majority, began) = (network.nodes.len() / 2 + 1, network.now);
        network.nodes[majority..].iter_mut().for_each(|node| node.link = Link::Hung);
        network.occupy(0);

        assert_eq!(network.acquire().0, Event::Failed(Failure::Contended));
        assert_eq!(network.now.since(began), network.params.timeouts.reply, "seed {seed}");
    }
}
