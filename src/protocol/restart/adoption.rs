//! Whether a node without a marker is new, and may vote at once, or may have lost its data.

use std::time::Duration;

use super::MarkerSeen;
use crate::protocol::quorum::{NodeId, NodeSet, Quorum};
use crate::protocol::time::Instant;

/// After a client was the first on its nodes, nodes that connect within this time count as new as well, because all were
/// asked at the same time. A node that connects later may have been away, and may have forgotten.
const ADOPTING: Duration = Duration::from_secs(1);

/// How a node without a marker is to be marked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Adoption {
    /// No client has met any of these nodes before: its memory is as old as the server.
    Adopt,
    /// The other nodes were met before, so this one may have lost its marker and more: its memory begins now.
    Renew,
    /// Too few nodes have been asked to tell.
    Undecided,
}

impl Adoption {
    /// The age that the new marker gives to the data of a server with this uptime; `None` if none may be set yet.
    pub fn age(self, uptime: Duration) -> Option<Duration> {
        match self {
            Self::Adopt => Some(uptime),
            Self::Renew => Some(Duration::ZERO),
            Self::Undecided => None,
        }
    }
}

/// One client's evidence of whether any client has used its nodes before.
#[derive(Clone, Copy, Debug)]
pub struct FirstUse {
    quorum: Quorum,
    probed: NodeSet,
    adopted: NodeSet,
    /// When the first node was adopted.
    since: Option<Instant>,
    was_used: bool,
}

impl FirstUse {
    /// No node has been probed yet.
    pub fn new(quorum: Quorum) -> Self {
        Self { quorum, probed: NodeSet::EMPTY, adopted: NodeSet::EMPTY, since: None, was_used: false }
    }

    /// A node was probed. The canary outlives a flush, and shows that there was a marker.
    pub fn handle_probe(&mut self, node: NodeId, marker: MarkerSeen, has_canary: bool) {
        if marker != MarkerSeen::Unread {
            self.probed.insert(node);
        }
        self.was_used |=
            (has_canary || matches!(marker, MarkerSeen::Found(_))) && !self.adopted.contains(node);
    }

    /// How to mark a node. It is adopted only once, and only after all nodes were probed: any of them may have a marker, which
    /// shows that the others lost theirs. Unless the caller `can_wait` for the rest, a quorum gets new markers.
    pub fn decide(&mut self, node: NodeId, can_wait: bool, now: Instant) -> Adoption {
        let is_late = self.since.is_some_and(|since| now.since(since) >= ADOPTING);
        if self.was_used || self.adopted.contains(node) || is_late {
            return Adoption::Renew;
        }
        if self.probed != self.quorum.all() {
            let is_enough = !can_wait && self.quorum.is_reached_by(self.probed);
            return if is_enough { Adoption::Renew } else { Adoption::Undecided };
        }
        self.adopted.insert(node);
        self.since.get_or_insert(now);
        Adoption::Adopt
    }
}
