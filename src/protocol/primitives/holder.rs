//! Who holds a lock, as an observer sees it: the value on a quorum, and the record that describes
//! it.

use std::fmt;

use super::nodes_where;
use super::owner::OwnerKind;
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::lock::message::{HolderValue, Owner, Reply, Uncounted};
use crate::protocol::lock::{NodeId, NodeSet, Quorum};

/// The most bytes of metadata.
pub const MAX_METADATA: usize = 512;

/// Whether a key is held, according to the nodes' replies to an inspection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Occupancy {
    /// A majority has this value.
    Held(HolderValue),
    /// No value can have a majority.
    Vacant,
    /// Whether a value has a majority depends on nodes that did not reply.
    Unknown,
}

impl Occupancy {
    /// Evaluates the replies to an inspection, one for each node.
    pub fn of(quorum: Quorum, replies: &[Reply]) -> Self {
        let having = |value| nodes_where(replies, |reply| value_in(reply) == Some(value));
        let values = || replies.iter().filter_map(value_in);
        if let Some(value) = values().find(|value| quorum.may_hold(having(*value))) {
            return Self::Held(value.clone());
        }
        let silent = nodes_where(replies, |reply| !matches!(reply, Reply::Found(_)));
        let is_open = quorum.may_hold(silent)
            || values().any(|value| quorum.may_hold(having(value) | silent));
        if is_open { Self::Unknown } else { Self::Vacant }
    }
}

/// What an inspection proves about a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockState {
    /// A majority of the nodes has the same holder.
    Held,
    /// A majority of the nodes has no key, and is past its restart delay.
    Free,
    /// No majority shows either, so the lock may be held. Nodes are silent or may have lost data,
    /// or clients are racing for it.
    Unknown,
}

/// Evaluates the replies to an inspection. `objection` says why a node may not vote.
pub fn lock_state(
    quorum: Quorum,
    replies: &[Reply],
    objection: impl Fn(NodeId) -> Option<Uncounted>,
) -> LockState {
    // A node in its restart delay can attest a key, but not the lack of one.
    let is_independent =
        |node: &NodeId| matches!(objection(*node), None | Some(Uncounted::TooYoung { .. }));
    let having =
        |value| nodes_where(replies, |reply| value_in(reply) == Some(value)).filter(is_independent);
    let empty = nodes_where(
        replies,
        |reply| matches!(reply, Reply::Found(found) if found.holder.is_none()),
    );
    if replies.iter().filter_map(value_in).any(|value| quorum.may_hold(having(value).collect())) {
        LockState::Held
    } else if attests_absence(quorum, empty, &objection) {
        LockState::Free
    } else {
        LockState::Unknown
    }
}

/// Whether a key that all of `nodes` lack is free. A node that may not vote may have lost the key,
/// or never have got it.
pub fn attests_absence(
    quorum: Quorum,
    nodes: NodeSet,
    objection: impl Fn(NodeId) -> Option<Uncounted>,
) -> bool {
    quorum.is_reached_by(nodes.filter(|node| objection(*node).is_none()).collect())
}

impl fmt::Display for LockState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Held => "held",
            Self::Free => "free",
            Self::Unknown => "unknown",
        })
    }
}

/// Whether a writer is waiting for a read-write lock. That is so if a writer holds the gate, the
/// auxiliary lock that writers take first, while nobody holds the lock itself exclusively. `lock`
/// and `gate` are the replies to inspections of the two keys.
pub fn is_writer_waiting(quorum: Quorum, lock: &[Reply], gate: &[Reply]) -> bool {
    let is_exclusive =
        matches!(Occupancy::of(quorum, lock), Occupancy::Held(value) if !value.is_shared());
    let gate = Occupancy::of(quorum, gate);
    !is_exclusive
        && matches!(
            gate,
            Occupancy::Held(HolderValue::Owner(owner))
                if OwnerKind::of(owner) == OwnerKind::Writer
        )
}

/// The value that one node's reply to an inspection shows.
pub fn value_in(reply: &Reply) -> Option<&HolderValue> {
    let Reply::Found(found) = reply else { return None };
    found.holder.as_ref().map(|holder| &holder.value)
}

/// A holder's metadata, stored as `1 <owner> <token or -> <acquired> <metadata>`, where 1 is the
/// format's version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HolderRecord {
    pub token: Option<FencingToken>,
    /// When the holder acquired the lock, in milliseconds since 1970 on the holder's clock.
    pub acquired: u64,
    /// The text that the holder attached to the lock.
    pub metadata: String,
    /// Whether the holder is a multi-key request that has this key but still waits for another. The
    /// stored record then starts with `waiting` instead of the version number.
    pub is_waiting: bool,
}

impl HolderRecord {
    pub fn encode(&self, owner: Owner) -> Vec<u8> {
        let token = self.token.map_or_else(|| "-".to_owned(), |token| token.to_string());
        let version = if self.is_waiting { "waiting" } else { "1" };
        format!("{version} {} {token} {} {}", owner.whole(), self.acquired, self.metadata)
            .into_bytes()
    }

    /// Parses a stored record. Returns `None` if it is malformed or belongs to another owner than
    /// `owner`. Records outlive their locks, so the stored one may be an earlier holder's.
    pub fn decode(stored: &[u8], owner: Owner) -> Option<Self> {
        let mut fields = str::from_utf8(stored).ok()?.splitn(5, ' ');
        let version = fields.next()?;
        if !["1", "waiting"].contains(&version)
            || Owner::from_hex(fields.next()?.as_bytes())? != owner
        {
            return None;
        }
        let token = match fields.next()? {
            "-" => None,
            digits => Some(FencingToken::new(digits.parse().ok()?)),
        };
        Some(Self {
            token,
            acquired: fields.next()?.parse().ok()?,
            metadata: fields.next()?.to_owned(),
            is_waiting: version == "waiting",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::lock::message::MAX_RECORD;

    #[test]
    fn the_longest_holder_record_round_trips_and_matches_only_its_owner() {
        let [owner, other] = [1, 2].map(|byte| Owner::from_bytes([byte; 16]));
        let token = Some(FencingToken::new(u64::MAX));
        let record = HolderRecord {
            token,
            acquired: u64::MAX,
            metadata: " ".repeat(MAX_METADATA),
            is_waiting: true,
        };
        let stored = record.encode(owner);

        assert!(stored.len() <= MAX_RECORD);
        assert_eq!(HolderRecord::decode(&stored, owner), Some(record));
        assert_eq!(HolderRecord::decode(&stored, other), None);
        assert_eq!(HolderRecord::decode(&stored[..40], owner), None);
    }

    #[test]
    fn the_holder_record_encoding_is_stable() {
        let record =
            HolderRecord { token: None, acquired: 7, metadata: "a b".into(), is_waiting: false };
        assert_eq!(
            record.encode(Owner::from_bytes([0xAB; 16])),
            b"1 ABABABABABABABABABABABABABABABAB - 7 a b"
        );
    }
}
