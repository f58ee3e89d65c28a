//! The commands that a connection can use, as determined by the handshake.

use super::primitives;
use crate::protocol::lock::message::{NodeFault, Operation, ServerMessage};

/// The features that this server supports and this user may use. A feature that the server later
/// refuses is disabled for the rest of the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Capabilities {
    /// `SET … NX GET`: Redis 7.0 and newer, and Valkey. Enabled only if the handshake has seen it
    /// return an existing value.
    pub(crate) set_get: bool,
    /// The server's compare-and-delete command, if it has one.
    pub(crate) delete: Option<NativeDelete>,
    /// Whether all keys of a command must share a hash slot, as in cluster mode.
    pub(crate) one_slot: bool,
    /// If scripts cannot be used, the missing command or permission.
    pub(crate) no_scripts: Option<&'static str>,
    /// `SET … IFEQ`: Redis 8.12 and newer, Valkey 8.1 and newer.
    pub(crate) set_ifeq: bool,
    /// Whether the server has that command, but must never get it, not even as a test.
    pub(crate) faulty_set_ifeq: bool,
    /// Whether scripts are unable to call `TIME`.
    pub(crate) no_time: bool,
    /// Whether the scripts in `scripts/batch` can be used. They need `MGET`.
    pub(crate) batches: bool,
    /// `PEXPIRE … NX` and `PEXPIRE … GT`: Redis 7.0 and newer, and Valkey.
    pub(crate) conditional_expire: bool,
    /// Whether the server's version has `MSETEX`: Redis 8.4 and newer, Valkey 9.1 and newer. The
    /// pipeline tests the command before its first use.
    pub(crate) multi_set: bool,
    /// `CLIENT NO-TOUCH`: Redis 7.2 and newer, and Valkey.
    pub(crate) no_touch: bool,
}

impl Capabilities {
    /// Whether batching is impossible, so that each operation needs its own command.
    pub(crate) fn cannot_batch(&self) -> bool {
        self.one_slot || self.no_scripts.is_some()
    }

    /// Whether locks can be extended and released. `SET IFEQ` suffices for both: it releases by
    /// setting a TTL of 1 ms.
    pub(crate) fn can_extend_and_release(&self) -> bool {
        self.no_scripts.is_none() || self.set_ifeq
    }

    /// Returns the reason if this connection cannot perform the operation. A lock that could not be
    /// extended or released is never set.
    pub(crate) fn refuses(&self, operation: &Operation) -> Option<ServerMessage> {
        if self.no_time
            && matches!(
                operation,
                Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. }
            )
        {
            return Some(
                "scripts may not call TIME here, so a fenced lock could not be extended".into(),
            );
        }

        let missing = self.no_scripts?;
        let what = match operation {
            Operation::SetFenced { .. }
            | Operation::Claim { fence: Some(_), .. }
            | Operation::Raise { .. }
            | Operation::Extend { carry: Some(_), .. } => "a fenced lock needs scripts",
            Operation::Queue { .. } => "the wait queue needs scripts",
            Operation::Reader { .. } => "a read lock needs scripts",
            _ if operation.releases() && self.delete.is_some() => return None,
            Operation::Auxiliary { request, .. } if !operation.releases() => {
                primitives::source(request).and(Some("this request needs them"))?
            }
            Operation::Inspect { .. } => return None,
            _ => return self.refuses_all_locks(),
        };
        Some(lacks_scripts(what, missing))
    }

    /// Returns the reason if this connection sets no lock of any kind.
    pub(crate) fn refuses_all_locks(&self) -> Option<ServerMessage> {
        let missing = self.no_scripts.filter(|_| !self.set_ifeq)?;
        if self.faulty_set_ifeq {
            let why = format!(
                "scripts cannot be used here, and on Redis 8.4 to 8.10 a renewal by SET IFEQ can \
                 overwrite another key or crash the server: allow {missing}, or upgrade to \
                 Redis 8.12"
            );
            return Some(ServerMessage::new(NodeFault::Misconfigured, why));
        }
        let what = "a lock needs scripts, or SET IFEQ (Redis 8.12, Valkey 8.1) in their place, to \
                    be extended and released";
        Some(lacks_scripts(what, missing))
    }
}

fn lacks_scripts(what: &str, missing: &str) -> ServerMessage {
    format!("scripts cannot be used here, and {what}: allow {missing}").into()
}

/// The permissions needed to run scripts, as named in messages.
pub(crate) const RUN_SCRIPTS: &str = "EVALSHA and EVAL";

/// A server's built-in compare-and-delete command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NativeDelete {
    /// `DELEX key IFEQ value`: Redis 8.4 and newer.
    Delex,
    /// `DELIFEQ key value`: Valkey 9.0 and newer.
    Delifeq,
}

impl NativeDelete {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Delex => "delex",
            Self::Delifeq => "delifeq",
        }
    }
}
