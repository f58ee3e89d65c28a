//! Whether a server accepts writes. One whose memory or disk is full still replies to everything else.
//!
//! This is only reported: no vote depends on it, since such a server refuses new locks by itself, and the extensions
//! that it confirms are sound.

use redis::{Cmd, RedisError};

use crate::node::redis::address::Address;
use crate::node::redis::query::{Response, command};
use crate::node::redis::{names, server_error};
use crate::protocol::lock::message::{Denial, NodeFault, ServerMessage};

/// What the reply to a write shows of the server.
#[derive(Clone, Debug, Default)]
pub(crate) enum Writes {
    /// No trial was made, and no other command has shown a refusal.
    #[default]
    Unknown,
    /// The trial has found nothing that stops all locks.
    Accepted,
    Refused(RedisError),
}

impl Writes {
    /// Reads the reply to a [`trial`]. A forbidden key is no refusal, because an ACL may allow only the locks' names.
    pub(super) fn of_trial(response: Option<&Response>) -> Self {
        let stops_locks = |fault: NodeFault| {
            fault.stops_all_writes()
                || matches!(fault, NodeFault::UnknownCommand | NodeFault::Denied(Denial::Command))
        };
        match response {
            None => Self::Unknown,
            Some(Err(error)) if stops_locks(NodeFault::of_error(error)) => Self::Refused(error.clone()),
            Some(_) => Self::Accepted,
        }
    }

    /// Reads the error of any other command. Its success would not show that `SET` can create a key.
    pub(super) fn of_error(error: &RedisError) -> Self {
        if NodeFault::of_error(error).stops_all_writes() {
            Self::Refused(error.clone())
        } else {
            Self::Unknown
        }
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
