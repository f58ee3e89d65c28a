//! Why a session has ended, and the three things that follow from that for the next connection.

use std::time::Duration;

use crate::node::redis::group::monitor::Leave;
use crate::node::redis::pipeline::OutOfSync;
use crate::node::redis::probe::schedule::Reconnection;
use crate::protocol::lock::message::{NodeFault, ServerMessage};

pub(in crate::node::redis) enum Ended {
    /// The connection has broken, after it was idle for this long.
    Broken(ServerMessage, Duration),
    /// The client has closed the connection, although nothing speaks against the server.
    Closed(ServerMessage),
    /// Another server has taken this one's place.
    Left(ServerMessage),
    /// The primary's replicas have kept failing to confirm it.
    Unconfirmed(ServerMessage),
    /// Confirmations have got no reply, for which the network may be at fault.
    Unanswered(ServerMessage),
    /// The server has violated the protocol.
    GivenUp(ServerMessage),
    /// The server has stopped replying.
    TimedOut(ServerMessage),
    ClientGone,
}

impl Ended {
    pub(in crate::node::redis) fn reason(&self) -> ServerMessage {
        use Ended::*;
        match self {
            Broken(why, _)
            | Closed(why)
            | Left(why)
            | Unconfirmed(why)
            | Unanswered(why)
            | GivenUp(why)
            | TimedOut(why) => why.clone(),
            ClientGone => ServerMessage::new(NodeFault::ClientClosed, "client closed"),
        }
    }

    pub(in crate::node::redis) fn idle_time(&self) -> Option<Duration> {
        if let Self::Broken(_, idle) = self { Some(*idle) } else { None }
    }

    /// Whether new calls wait for the next connection, since it will probably succeed. Otherwise
    /// they are rejected.
    pub(in crate::node::redis) fn lets_calls_wait(&self) -> bool {
        !matches!(self, Self::GivenUp(_) | Self::TimedOut(_) | Self::ClientGone)
    }

    /// Whether the client has left the server on purpose, and so must not return to its address by
    /// itself.
    pub(in crate::node::redis) fn has_left_server(&self) -> bool {
        matches!(self, Self::Left(_) | Self::Unconfirmed(_))
    }

    /// Whether the cause is in the log already.
    pub(in crate::node::redis) fn is_logged(&self) -> bool {
        matches!(self, Self::Unconfirmed(_) | Self::Unanswered(_))
    }
}

impl From<OutOfSync> for Ended {
    fn from(OutOfSync: OutOfSync) -> Self {
        Self::GivenUp("replies are out of sync with requests; reconnecting".into())
    }
}

impl From<Reconnection> for Ended {
    fn from(reconnection: Reconnection) -> Self {
        match reconnection {
            Reconnection::Elsewhere(reason) => {
                Self::Left(format!("reconnecting, since {reason}").into())
            }
            Reconnection::Anywhere(reason) => {
                Self::Closed(format!("reconnecting, since {reason}").into())
            }
        }
    }
}

impl From<Leave> for Ended {
    fn from(leave: Leave) -> Self {
        match leave {
            Leave::Replaced => Reconnection::Elsewhere("another server is the primary").into(),
            Leave::Unconfirmed(reason) => Self::Unconfirmed(reason),
            Leave::Unanswered(reason) => Self::Unanswered(reason),
        }
    }
}
