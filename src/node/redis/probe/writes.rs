//! Whether a server accepts writes. One whose memory or disk is full still replies to everything
//! else.
//!
//! This is only reported: no vote depends on it, since such a server refuses new locks by itself,
//! and the extensions that it confirms are sound.

use redis::{Cmd, RedisError};

use crate::node::redis::names;
use crate::node::redis::query::{Response, command};
use crate::protocol::lock::message::{Denial, NodeFault, Operation, Reply, ServerMessage, Unknown};

/// What the reply to a write shows of the server.
#[derive(Clone, Debug, Default)]
pub(crate) enum Writes {
    /// No trial was made, and no other command has shown a refusal.
    #[default]
    Unknown,
    /// The trial has found nothing that stops all locks.
    Accepted,
    Refused(RedisError),
    /// An error of unknown scope, which [`crate::protocol::nodes::unknown_errors`] judges.
    Inconclusive(RedisError),
}

impl Writes {
    /// Reads the reply to a [`trial`]. A forbidden key is no refusal, because an ACL may allow only
    /// the locks' names.
    pub(super) fn of_trial(response: Option<&Response>) -> Self {
        let Some(response) = response else { return Self::Unknown };
        let Err(error) = response else { return Self::Accepted };
        match NodeFault::of_error(error) {
            NodeFault::Denied(Denial::Key) => Self::Accepted,
            NodeFault::UnknownCommand | NodeFault::Denied(Denial::Command) => {
                Self::Refused(error.clone())
            }
            fault if fault.stops_all_writes() => Self::Refused(error.clone()),
            _ => Self::Inconclusive(error.clone()),
        }
    }

    /// Reads the error of any other command. Its success would not show that `SET` can create a
    /// key.
    pub(super) fn of_error(error: &RedisError) -> Self {
        if NodeFault::of_error(error).stops_all_writes() {
            Self::Refused(error.clone())
        } else {
            Self::Unknown
        }
    }
}

/// What the replies to some acquires show of the server.
#[derive(Debug, Default)]
pub(crate) struct LockReplies {
    pub(crate) has_grant: bool,
    /// The latest unknown error, unless a grant has followed it.
    pub(super) error: Option<ServerMessage>,
}

impl LockReplies {
    pub(crate) fn handle_reply(&mut self, operation: &Operation, reply: &Reply) {
        if !operation.creates() {
            return;
        }
        if reply.is_granted() {
            *self = Self { has_grant: true, error: None };
        } else if let Reply::Unknown(Unknown::Error(error)) = reply {
            // A script wraps known errors too.
            let is_known = error.fault().stops_all_writes()
                || matches!(error.fault(), NodeFault::Denied(_) | NodeFault::Evicted);
            if !is_known {
                self.error = Some(error.clone());
            }
        }
    }
}

/// A write that a full server refuses like a lock, and that changes nothing, because the key never
/// exists.
pub(super) fn trial(prefix: &[u8]) -> Cmd {
    command!("SET", names::none(prefix), "", "XX")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{owner, ttl};
    use crate::protocol::lock::message::Key;
    use crate::protocol::nodes::ledger::{Finding, weigh};

    #[test]
    fn a_grant_that_was_evicted_at_once_is_no_error_of_the_server() {
        let set = Operation::Set { key: Key::new(*b"k"), owner: owner(1), ttl: ttl(100) };
        let mut replies = LockReplies::default();

        replies.handle_reply(&set, &weigh(&set, Reply::Granted, [&Finding::KeyGone]));
        assert!(replies.error.is_none() && !replies.has_grant, "{replies:?}");

        replies.handle_reply(&set, &Reply::Unknown(Unknown::Error("upstream failure".into())));
        assert!(replies.error.is_some());
    }
}
