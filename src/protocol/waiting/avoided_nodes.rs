//! The nodes on which a client avoids queueing, and the keys on which other clients disagree.
//!
//! Every hand-over passes through the key's queue node, so a distant or erratic node would delay
//! all of its queues. Such a node ranks last. But that verdict is each client's own view, and if
//! clients wait in two queues, those of one queue can starve the others. So a client that avoids
//! nodes puts a tag for them into its owners. For a key on which it sees an owner with another tag
//! or none, it falls back to the plain ranking, on which all clients and releases agree.
//!
//! A queue moves 3 to 10 s after its node has turned distant, or once that node has stalled several
//! times. Until then, each hand-over waits for that node.
//!
//! A *distant* node is much slower than a quorum in every reply. An *erratic* node has quick
//! replies, but keeps stalling while a quorum does not. It ranks last only if no node is distant,
//! because clients that disagreed about the erratic one would fall back to queueing on both.
//!
//! A distant or erratic node still gets every key and still votes, so it can stand in for one that
//! fails. That traffic also shows when it has recovered.

use std::collections::HashMap;
use std::time::Duration;

use crate::protocol::lock::message::{Holder, HolderValue, Key, Owner, Reply};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::primitives::slots::Semaphore;

/// How long a key keeps the plain ranking after another client's tag was seen on it. Waiters poll
/// once a second.
const DISPUTE: Duration = Duration::from_secs(2);

/// The most disputed keys. While there are this many, every key keeps the plain ranking.
const MAX_DISPUTED_KEYS: usize = 4_096;

/// Where an owner has its tag. The primitives use the leading bytes and the last one.
const TAG: std::ops::Range<usize> = 13..15;

/// The nodes to avoid: the [distant](crate::protocol::load::delay::Delay::is_distant) ones, or else
/// the [erratic](crate::protocol::load::delay::erratic) ones.
///
/// Clients often disagree about an erratic node. If one tag covered both kinds, each such dispute
/// would bring the queues back to a distant node.
pub fn choose(distant: NodeSet, erratic: NodeSet) -> NodeSet {
    if distant.is_empty() { erratic } else { distant }
}

/// One client's avoided nodes.
#[derive(Debug, Default)]
pub struct AvoidedNodes {
    nodes: NodeSet,
    /// A hash of their names.
    tag: [u8; 2],
    /// The disputed keys, each with the end of its dispute.
    disputed: HashMap<Key, Instant>,
    /// When ended disputes are next removed.
    sweep: Instant,
}

impl AvoidedNodes {
    pub fn nodes(&self) -> NodeSet {
        self.nodes
    }

    /// Takes the result of [`choose`].
    pub fn set(&mut self, nodes: NodeSet, name: impl Fn(NodeId) -> Option<NodeName>) {
        let hash = nodes.filter_map(name).fold(0, |hash, name| hash ^ name.to_bits());
        self.nodes = nodes;
        self.tag = (hash as u16).to_be_bytes();
    }

    /// Puts the tag into the random bytes of a new owner, if any node is avoided.
    pub fn tag(&self, random: &mut [u8; 16]) {
        if !self.nodes.is_empty() {
            random[TAG].copy_from_slice(&self.tag);
        }
    }

    /// Looks for other clients' owners in a node's reply about `key`.
    pub fn handle_reply(&mut self, key: &Key, reply: &Reply, now: Instant) {
        let owners = match reply {
            Reply::Held(holder) | Reply::HeldWithWaiters(holder) => [owner(holder), None],
            Reply::Queued(position) => [position.holder.as_ref().and_then(owner), position.ahead],
            _ => return,
        };
        if self.nodes.is_empty()
            || owners.iter().flatten().all(|owner| owner.to_bytes()[TAG] == self.tag)
        {
            return;
        }
        self.remove_ended(now);
        let key = Semaphore::queue_of(key);
        if self.disputed.len() < MAX_DISPUTED_KEYS || self.disputed.contains_key(&key) {
            self.disputed.insert(key, now.after(DISPUTE));
        }
    }

    /// The nodes that rank last for this key's queue.
    pub fn avoided(&mut self, key: &Key, now: Instant) -> NodeSet {
        self.remove_ended(now);
        let is_disputed =
            self.disputed.get(&Semaphore::queue_of(key)).is_some_and(|until| now < *until);
        if is_disputed || self.disputed.len() >= MAX_DISPUTED_KEYS {
            NodeSet::EMPTY
        } else {
            self.nodes
        }
    }

    fn remove_ended(&mut self, now: Instant) {
        if now >= self.sweep {
            self.sweep = now.after(DISPUTE);
            self.disputed.retain(|_, until| now < *until);
        }
    }
}

fn owner(holder: &Holder) -> Option<Owner> {
    if let HolderValue::Owner(owner) = holder.value { Some(owner) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    fn avoiding(nodes: NodeSet) -> AvoidedNodes {
        let mut view = AvoidedNodes::default();
        view.set(nodes, |node| Some(NodeName::of(&[node.index() as u8])));
        view
    }

    fn held_by_a_client_that_avoids(nodes: NodeSet) -> Reply {
        let mut bytes = [7; 16];
        avoiding(nodes).tag(&mut bytes);
        Reply::Held(Holder { value: HolderValue::Owner(Owner::from_bytes(bytes)), remaining: None })
    }

    #[test]
    fn a_key_keeps_the_plain_ranking_while_a_client_with_another_view_uses_it() {
        let (key, other_key) = (Key::new(*b"k"), Key::new(*b"other"));
        let own = NodeSet::first(1);
        for (theirs, avoided) in
            [(own, own), (NodeSet::EMPTY, NodeSet::EMPTY), (NodeSet::first(2), NodeSet::EMPTY)]
        {
            let mut view = avoiding(own);
            view.handle_reply(&key, &held_by_a_client_that_avoids(theirs), at(0));
            assert_eq!(view.avoided(&key, at(1_999)), avoided);
            assert_eq!(view.avoided(&other_key, at(1_999)), own);
            assert_eq!(view.avoided(&key, at(2_000)), own);
        }
    }

    /// Rule 10.
    #[test]
    fn the_number_of_disputed_keys_is_bounded() {
        let mut view = avoiding(NodeSet::first(1));
        for number in 0..2 * MAX_DISPUTED_KEYS {
            view.handle_reply(
                &Key::new(number.to_le_bytes()),
                &held_by_a_client_that_avoids(NodeSet::EMPTY),
                at(0),
            );
        }
        assert_eq!(view.disputed.len(), MAX_DISPUTED_KEYS);
        assert_eq!(view.avoided(&Key::new(*b"k"), at(1)), NodeSet::EMPTY);
        assert_eq!(view.avoided(&Key::new(*b"k"), at(2_000)), NodeSet::first(1));
    }
}
