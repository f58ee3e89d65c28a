//! Readings that follow the commands of one write, and so show what had happened to the server when
//! it executed them. A probe can be seconds late for that.
//!
//! A server that cannot evict, reports a flush and has gained no replica needs none of them.

use super::evictions::{EvictionCheck, EvictionNews};
use super::findings::{Removed, ScriptReply, needs_cover};
use super::script::{ScriptError, Step, steps};
use crate::protocol::lock::message::{Operation, Reply};

/// What to read behind a write. The results reach the judge before that write's replies count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readback {
    pub evictions: EvictionCheck,
    /// The marker, on a server that does not report a flush.
    pub marker: bool,
    /// The replicas of a primary that has gained one, and whose address has no `confirm`.
    pub replicas: bool,
}

impl Readback {
    pub fn is_needed(self) -> bool {
        self != Self::default()
    }

    /// The part that a write with these operations needs.
    pub fn behind<'a>(self, operations: impl IntoIterator<Item = &'a Operation>) -> Self {
        let mut needed = Self::default();
        if self.evictions == EvictionCheck::Ledger {
            needed.evictions = EvictionCheck::Ledger;
        }

        for operation in operations {
            if operation.creates() {
                return self;
            }
            // An extension shows by itself that its key is still there. But once others rely on the
            // ledger, it needs an entry, and a revocation needs a mark.
            if self.evictions == EvictionCheck::BirthAndCount
                && steps(operation).any(|step| step != Step::Query)
            {
                needed.evictions = EvictionCheck::Birth;
            }
            needed.replicas |= self.replicas && operation.extends();
        }
        needed
    }

    /// Whether a reply may count, if the check that has followed it was `done`.
    pub(super) fn is_met_by(
        self,
        done: EvictionCheck,
        operation: &Operation,
        reply: &Reply,
    ) -> bool {
        done.includes(self.behind([operation]).evictions) || !needs_cover(operation, reply)
    }
}

/// The results of [`Readback::evictions`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EvictionReadings {
    /// Those of any check but the ledger's. A field counts only if `check` reads it.
    Watch { check: EvictionCheck, births: Births, evicted_keys: Option<u64> },
    Ledger {
        /// `None` if the script has failed, or the write had no step for it.
        script: Option<ScriptReply>,
        /// One for each operation that has a [removal](super::removal).
        removed: Vec<Removed>,
    },
}

/// Whether a ledger has begun in this run of the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Births {
    Found,
    Absent,
    /// A client that may not read the ledger cannot keep it either, and goes by the count.
    Forbidden,
    Unknown,
}

impl Births {
    pub fn of_error(error: ScriptError<'_>) -> Self {
        if error.is_lasting() { Self::Forbidden } else { Self::Unknown }
    }
}

impl EvictionReadings {
    /// What they tell of the server.
    pub(in crate::protocol::nodes) fn news(&self) -> [Option<EvictionNews>; 2] {
        match self {
            Self::Watch { check, births, evicted_keys } => [
                (check.reads_birth() && *births == Births::Found).then_some(EvictionNews::Ledger),
                check.reads_count().then_some(EvictionNews::Count(*evicted_keys)),
            ],
            Self::Ledger { script, .. } => {
                [script.as_ref().map(|script| EvictionNews::ScriptRan(script.birth)), None]
            }
        }
    }

    /// The check other than the ledger's that has succeeded. Where the count alone is read, a
    /// hidden one starts the restart delay, and so needs no second reading.
    pub(super) fn done(&self) -> EvictionCheck {
        let Self::Watch { check, births, evicted_keys } = *self else { return EvictionCheck::None };
        let lacks_births = check.reads_birth() && births == Births::Unknown;
        let lacks_count = check == EvictionCheck::BirthAndCount && evicted_keys.is_none();
        if lacks_births || lacks_count { EvictionCheck::None } else { check }
    }
}
