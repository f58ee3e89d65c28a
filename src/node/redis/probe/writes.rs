//! Whether a server accepts writes. One whose memory or disk is full still replies to everything else.
//!
//! This is only reported: no vote depends on it, since such a server refuses new locks by itself, and the extensions
//! that it confirms are sound.

use redis::{Cmd, RedisError};

use crate::node::redis::address::Address;
use crate::node::redis::query::{Response, command};
use crate::node::redis::{names, server_error};
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::lock::obstacle::stops_all_writes;

/// What the reply to a write shows of the server.
#[derive(Clone, Debug, Default)]
pub(crate) enum Writes {
    /// Nothing was written, or the error concerns only the key or the command.
    #[default]
    Unknown,
    Accepted,
    Refused(RedisError),
}

impl Writes {
    pub(super) fn of(response: Option<&Response>) -> Self {
        match response {
            None => Self::Unknown,
            Some(Ok(_)) => Self::Accepted,
            Some(Err(error)) => Self::of_error(error),
        }
    }

    pub(super) fn of_error(error: &RedisError) -> Self {
        if error.code().is_some_and(stops_all_writes) { Self::Refused(error.clone()) } else { Self::Unknown }
    }

    /// The server's reason for refusing writes, given the `earlier` one.
    pub(super) fn refusal(&self, earlier: Option<ServerMessage>, address: &Address) -> Option<ServerMessage> {
        match self {
            Self::Unknown => earlier,
            Self::Accepted => None,
            Self::Refused(error) => Some(server_error::describe(error, address)),
        }
    }
}

/// A write that a full server refuses like a lock, and that changes nothing, because the key never exists.
pub(super) fn trial(prefix: &[u8]) -> Cmd {
    command!("SET", names::none(prefix), "", "XX")
}
