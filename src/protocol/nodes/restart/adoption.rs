//! Decides whether a node without a marker is new, and may vote at once, or may have lost its data.

use std::time::Duration;

use super::MarkerSeen;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};

/// Nodes without a marker can be treated as never used (*adopted*) only within this time after the
/// first one was. A node that connects later may have been used and restarted in the meantime.
const ADOPTION_WINDOW: Duration = Duration::from_secs(1);

/// How long a probe shows that its node is unused. If the last node is reached later, another
/// client may have used them all in between. A shorter time would delay a first use over slow
/// links.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(10);

/// Which creation time to store in the new marker of a node that has none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Adoption {
    /// No client has used any of the nodes, so the marker gets the server's start time.
    Adopt,
    /// The nodes may have been used, so this node may have lost data. The marker gets the current
    /// time.
    Renew,
    /// Too few nodes have been probed to decide.
    Undecided,
}

impl Adoption {
    /// How far to backdate the new marker on a server with this uptime. `None` if the marker must
    /// not be written yet.
    pub fn age(self, uptime: Duration) -> Option<Duration> {
        match self {
            Self::Adopt => Some(uptime),
            Self::Renew => Some(Duration::ZERO),
            Self::Undecided => None,
        }
    }
}

/// Decides whether the configured nodes are all new, or have been used for locks before. It
/// collects the evidence from this client's probes.
#[derive(Clone, Copy, Debug)]
pub struct FirstUse {
    quorum: Quorum,
    probed: NodeSet,
    adopted: NodeSet,
    /// When a node without a marker first needed a decision.
    first_asked_at: Option<Instant>,
    first_adopted_at: Option<Instant>,
    was_used: bool,
}

impl FirstUse {
    pub fn new(quorum: Quorum) -> Self {
        Self {
            quorum,
            probed: NodeSet::EMPTY,
            adopted: NodeSet::EMPTY,
            first_asked_at: None,
            first_adopted_at: None,
            was_used: false,
        }
    }

    /// Records a probe. A marker shows that a client has used the node. So does the canary, a no-op
    /// script that stays loaded after a flush.
    pub fn handle_probe(&mut self, node: NodeId, marker: MarkerSeen, has_canary: bool) {
        if marker != MarkerSeen::Unread {
            self.probed.insert(node);
        }
        self.was_used |=
            (has_canary || matches!(marker, MarkerSeen::Found(_))) && !self.adopted.contains(node);
    }

    /// Decides whether a node without a marker is new, which determines the timestamp of its new
    /// marker.
    ///
    /// A node counts as new only once, and only after all nodes were probed, since a marker on any
    /// of them would show that the nodes have been used. If `can_wait` is false, the decision is
    /// made as soon as a quorum was probed, and the node is then not treated as new.
    pub fn decide(&mut self, node: NodeId, can_wait: bool, now: Instant) -> Adoption {
        let first_asked_at = *self.first_asked_at.get_or_insert(now);
        let is_late =
            self.first_adopted_at.is_some_and(|first| now.since(first) >= ADOPTION_WINDOW);
        if self.was_used || self.adopted.contains(node) || is_late {
            return Adoption::Renew;
        }
        if self.probed != self.quorum.all() {
            let is_enough = !can_wait && self.quorum.is_reached_by(self.probed);
            return if is_enough { Adoption::Renew } else { Adoption::Undecided };
        }
        if now.since(first_asked_at) >= EVIDENCE_LIFETIME {
            return Adoption::Renew;
        }
        self.adopted.insert(node);
        self.first_adopted_at.get_or_insert(now);
        Adoption::Adopt
    }
}
