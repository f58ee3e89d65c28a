//! Whether a node's reply counts as a vote, and how long a probe stays valid.

use std::time::Duration;

use crate::protocol::lock::message::{NodeFault, Owner, Reply, ServerMessage, Uncounted};
use crate::protocol::lock::{Instant, NodeId};

/// How often a client probes each node.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a probe stays valid, including time in which the client is suspended. It spans two
/// probe intervals, so that one late probe does not cost the node its vote.
pub const PROBE_VALIDITY: Duration = Duration::from_secs(10);

/// Whether a node's grants count towards a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Eligibility {
    /// Grants count in rounds that began at this moment or later.
    CountsFrom(Instant),
    /// Grants do not count: the node is a replica.
    Replica,
    /// Grants do not count: the node is the same server as an earlier one of the list.
    SameAs(NodeId),
    /// Grants do not count: several servers alternate behind this address.
    Several,
    /// The node is a replicated group whose primary is confirmed. See
    /// [`group`](crate::protocol::nodes::group).
    Confirmed {
        /// Grants count in rounds that began at this time or later.
        from: Instant,
        /// Extensions count in rounds that began at this time or later.
        extends_from: Instant,
    },
    /// Grants do not count: the node is a replicated group without a valid confirmation, so another
    /// server may be its primary.
    Unconfirmed,
}

impl Eligibility {
    /// A node whose grants count in every round.
    pub const COUNTS: Eligibility = Eligibility::CountsFrom(Instant::from_nanos(0));

    /// A node whose grants do not count until it has been probed.
    pub const UNSEEN: Eligibility = Eligibility::CountsFrom(Instant::FAR_FUTURE);

    /// From when grants count, or `None` if waiting alone does not make them count.
    pub fn counts_from(self) -> Option<Instant> {
        match self {
            Self::CountsFrom(from) | Self::Confirmed { from, .. } => Some(from),
            Self::Replica | Self::SameAs(_) | Self::Several | Self::Unconfirmed => None,
        }
    }

    /// The rest of the restart delay, if one is running and its end is known.
    pub fn remaining(self, now: Instant) -> Option<Duration> {
        self.counts_from()
            .filter(|from| *from > now && *from != Instant::FAR_FUTURE)
            .map(|from| from.since(now))
    }

    /// Why a grant does not count in a round that began at `started`, or `None` if it counts. The
    /// round's start is used because the node may have executed the request that early.
    pub fn objection(self, started: Instant) -> Option<Uncounted> {
        match self {
            Self::CountsFrom(from) | Self::Confirmed { from, .. } => {
                (started < from).then_some(Uncounted::TooYoung { until: from })
            }
            Self::Unconfirmed => Some(Uncounted::Unconfirmed),
            Self::Replica => Some(Uncounted::Replica),
            Self::SameAs(node) => Some(Uncounted::SameServer(node)),
            Self::Several => Some(Uncounted::SeveralServers),
        }
    }

    /// The [objection](Self::objection) to a group's primary. Until it may vote, a key there proves
    /// no holder, because a failover may have lost its release.
    pub fn objection_to_group(self, started: Instant) -> Option<Uncounted> {
        self.objection(started)
            .filter(|_| matches!(self, Self::Confirmed { .. } | Self::Unconfirmed))
    }

    /// Returns the reply as it counts in an acquire round that began at `started`: a grant from an
    /// ineligible node becomes [`Reply::Uncounted`].
    pub fn weigh(self, reply: Reply, started: Instant) -> Reply {
        match (reply, self.objection(started)) {
            (Reply::Granted | Reply::Fenced(_), Some(why)) => Reply::Uncounted(why),
            (reply, _) => reply,
        }
    }

    /// Returns the reply to a request outside any lease, such as the read of a job's record, as it
    /// counts towards a quorum. The restart delay does not apply, since it protects only locks.
    pub fn weigh_auxiliary(self, reply: Reply) -> Reply {
        match self.objection(Instant::default()) {
            None | Some(Uncounted::TooYoung { .. }) => reply,
            Some(why) => Reply::Refused(why.to_string().into()),
        }
    }

    /// The refusal that replaces an unconfirmed server's denial of a valid lock, since the true
    /// primary may have the key (rule G2). `None` for any other reply, and for the tombstone of
    /// `owner`, which proves a revocation on any server.
    pub fn discount_denial(self, reply: &Reply, owner: Owner) -> Option<Reply> {
        if self != Self::Unconfirmed || !reply.denies_ownership() || reply.revokes(owner) {
            return None;
        }
        let why = "it lacks the key, but its replicas have not confirmed it as their primary";
        Some(Reply::Refused(ServerMessage::new(NodeFault::Unconfirmed, why)))
    }

    /// Like [`Eligibility::weigh`], for an extension. The restart delay does not apply: a node that
    /// lost other keys can still attest that it has this one. Replicas and duplicates remain
    /// excluded, since each server has one vote.
    pub fn weigh_extension(self, reply: Reply, started: Instant) -> Reply {
        match self {
            Self::CountsFrom(_) => reply,
            Self::Confirmed { extends_from, .. } => {
                Self::CountsFrom(extends_from).weigh(reply, started)
            }
            Self::Replica | Self::SameAs(_) | Self::Several | Self::Unconfirmed => {
                self.weigh(reply, started)
            }
        }
    }
}
