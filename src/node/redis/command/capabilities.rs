//! The capability record of a connection, which the handshake fills.

use super::primitives;
use crate::protocol::message::{Operation, ServerMessage};

/// What the server can do, by its version. If it refuses nevertheless, the ability is withdrawn for the rest of the
/// connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Capabilities {
    /// `SET … NX GET`: Redis 7.0 and newer, every Valkey. Used only if the server named a holder when it was tried.
    pub(crate) set_get: bool,
    /// A native compare-and-delete.
    pub(crate) delete: Option<NativeDelete>,
    /// Only keys of one slot in one command: a server in cluster mode.
    pub(crate) one_slot: bool,
    /// Scripts cannot be used, by this user or on this server, for want of this right.
    pub(crate) no_scripts: Option<&'static str>,
    /// `SET … IFEQ`: Redis 8.4 and newer, Valkey 8.1 and newer.
    pub(crate) set_ifeq: bool,
    /// Scripts may not call `TIME`.
    pub(crate) no_time: bool,
    /// This user may run the scripts that batch releases and fencing counters.
    pub(crate) batches: bool,
}

impl Capabilities {
    /// Whether each lease has its own command.
    pub(crate) fn one_by_one(&self) -> bool {
        self.one_slot || self.no_scripts.is_some()
    }

    /// Whether a lock that is set can be extended and released: a life of a millisecond is as good as a native delete.
    pub(crate) fn keeps_locks(&self) -> bool {
        self.no_scripts.is_none() || self.set_ifeq
    }

    /// Why an operation is refused before anything is sent, if it is: nothing is set that could not be extended or released.
    pub(crate) fn refuses(&self, operation: &Operation) -> Option<ServerMessage> {
        if self.no_time
            && matches!(operation, Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. })
        {
            return Some("scripts may not call TIME here, so a fenced lock could not be extended".into());
        }
        let missing = self.no_scripts?;
        let what = match operation {
            Operation::SetFenced { .. }
            | Operation::Claim { fence: Some(_), .. }
            | Operation::Raise { .. }
            | Operation::Extend { carry: Some(_), .. } => "a fenced lock needs scripts",
            Operation::Queue { .. } => "the wait queue needs scripts",
            Operation::Reader { .. } => "a read lock needs scripts",
            Operation::Auxiliary { request, .. } => {
                primitives::source(request).and(Some("this request needs them"))?
            }
            Operation::Inspect { .. } => return None,
            Operation::Release { .. } | Operation::HandOver { .. } if self.delete.is_some() => return None,
            _ if self.set_ifeq => return None,
            _ => {
                "a lock needs scripts, or SET IFEQ (Redis 8.4, Valkey 8.1) in their place, to be extended and released"
            }
        };
        Some(format!("scripts cannot be used here, and {what}: allow {missing}").into())
    }
}

/// The rights to run scripts.
pub(crate) const RUN_SCRIPTS: &str = "EVALSHA and EVAL";

/// The servers' own compare-and-delete commands.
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
