//! What the grants of a node are worth, and for how long a look is valid.

use std::time::Duration;

use crate::protocol::message::{Reply, Uncounted};
use crate::protocol::quorum::NodeId;
use crate::protocol::time::Instant;

/// A client looks at each of its nodes this often.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a look is valid, on a clock that counts time in suspend. Two intervals, so that one late look costs nothing.
pub const PROBE_VALIDITY: Duration = Duration::from_secs(10);

/// What a node's grants are worth in acquire rounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Eligibility {
    /// They count in rounds that began at this moment or later.
    CountsFrom(Instant),
    /// They do not count: the node is a replica.
    Replica,
    /// They do not count: the node is the same server as an earlier one of the list.
    SameAs(NodeId),
    /// They do not count: several servers answer in turn at this address.
    Several,
}

impl Eligibility {
    /// A node without any doubt.
    pub const COUNTS: Eligibility = Eligibility::CountsFrom(Instant::from_nanos(0));

    /// A node that is to be looked at before its grants count.
    pub const UNSEEN: Eligibility = Eligibility::CountsFrom(Instant::FAR_FUTURE);

    /// How much longer the grants do not count, if only time is missing and it is known how much.
    pub fn remaining(self, now: Instant) -> Option<Duration> {
        match self {
            Self::CountsFrom(from) if from > now && from != Instant::FAR_FUTURE => Some(from.since(now)),
            _ => None,
        }
    }

    /// The standing at `now`, if the last look began at `probed` and is valid for this time. The node may have forgotten
    /// since, and a client that stood still would not know.
    pub fn as_seen(self, probed: Instant, lasts: Duration, now: Instant) -> Self {
        match self {
            Self::CountsFrom(_) if now.since(probed) > lasts => Self::UNSEEN,
            eligibility => eligibility,
        }
    }

    /// Why a grant in a round that began at `started` does not count, if it does not. The node executed it later than that,
    /// and its memory was older then.
    pub fn objection(self, started: Instant) -> Option<Uncounted> {
        match self {
            Self::CountsFrom(from) if from <= started => None,
            Self::CountsFrom(until) => Some(Uncounted::TooYoung { until }),
            Self::Replica => Some(Uncounted::Replica),
            Self::SameAs(node) => Some(Uncounted::SameServer(node)),
            Self::Several => Some(Uncounted::SeveralServers),
        }
    }

    /// The vote of an answer in an acquire round that began at `started`.
    pub fn weigh(self, reply: Reply, started: Instant) -> Reply {
        match (reply, self.objection(started)) {
            (Reply::Granted | Reply::Fenced(_), Some(why)) => Reply::Uncounted(why),
            (reply, _) => reply,
        }
    }

    /// The vote of an answer to an extension. A node that may have forgotten a lock still knows whether it has this one. But a
    /// server that answers for two nodes has one vote, and so has a replica together with its primary.
    pub fn weigh_extension(self, reply: Reply) -> Reply {
        match self {
            Self::CountsFrom(_) => reply,
            Self::Replica | Self::SameAs(_) | Self::Several => self.weigh(reply, Instant::default()),
        }
    }
}
