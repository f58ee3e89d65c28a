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
    /// The trial got an error of unknown scope. A quota may be used up, or a proxy may object to the trial alone. So this
    /// is a refusal only while locks fail too.
    Inconclusive(RedisError),
}

impl Writes {
    /// Reads the reply to a [`trial`]. A forbidden key is no refusal, because an ACL may allow only the locks' names.
    pub(super) fn of_trial(response: Option<&Response>) -> Self {
        let Some(response) = response else { return Self::Unknown };
        let Err(error) = response else { return Self::Accepted };
        match NodeFault::of_error(error) {
            NodeFault::Denied(Denial::Key) => Self::Accepted,
            NodeFault::UnknownCommand | NodeFault::Denied(Denial::Command) => Self::Refused(error.clone()),
            fault if fault.stops_all_writes() => Self::Refused(error.clone()),
            _ => Self::Inconclusive(error.clone()),
        }
    }

    /// Reads the error that has ended a probe. Probes do without forbidden commands, so any error reply is a refusal.
    pub(super) fn of_failed_probe(error: &RedisError) -> Self {
        if error.code().is_some() { Self::Refused(error.clone()) } else { Self::Unknown }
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
    pub(super) fn refusal(
        &self,
        earlier: Option<ServerMessage>,
        locks_fail: bool,
        address: &Address,
    ) -> Option<ServerMessage> {
        match self {
            Self::Unknown => earlier,
            Self::Accepted => None,
            Self::Inconclusive(_) if !locks_fail => None,
            Self::Refused(error) | Self::Inconclusive(error) => Some(server_error::describe(error, address)),
        }
    }
}

/// A write that a full server refuses like a lock, and that changes nothing, because the key never exists.
pub(super) fn trial(prefix: &[u8]) -> Cmd {
    command!("SET", names::none(prefix), "", "XX")
}
