//! What a run of all seeds must see, so that no input falls out of use unnoticed.

use std::collections::BTreeSet;

use crate::simulation::checks::counters::counters;

counters! {
    /// A lock was granted right after a durable restart.
    GrantedAfterDurableRestart,
    /// A server refused to increment the probe counter.
    CounterRefused,
    /// A grant did not count, because the last probe was too old.
    ProbeExpired,
    /// A replica's grant did not count.
    ReplicaGranted,
    /// A grant did not count, because servers alternate behind the address.
    AlternationNoticed,
    /// A client was served under new rules.
    ServedUnderNewRules,
    /// A refusal advised against `confirm`, which the server does not support.
    ConfirmUnsupported,
    /// The ledger protected a lock on a server that hides its policy.
    LedgerOnHiddenPolicy,
    /// A client was served on a cache that has evicted keys, and hides their count.
    LedgerOnHiddenCount,
    /// A grant counted beside a young ledger, because the count was 0.
    CountVouched,
    /// A client was served on a cache that forbids the ledger's script.
    ServedWithoutScript,
    /// An extension found that a waiter had taken its evicted key.
    Displaced,
    /// An inspection showed a holder whose evicted key a waiter had taken.
    HolderShownBehindWaiter,
    /// An inspection found no key, and did not call the lock free.
    AbsenceDoubted,
    /// A job was refused on a server that can lose its records.
    JobRefused,
    /// A record was written back.
    RecordWrittenBack,
    /// A period started again after an operator had deleted its success.
    DeletedPeriodStarted,
}

#[derive(Debug, Default)]
pub struct Coverage(BTreeSet<usize>);

impl Coverage {
    pub fn insert(&mut self, seen: Seen) {
        self.0.insert(seen as usize);
    }

    pub fn merge(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    /// The descriptions of the events that were never seen.
    pub fn missing(&self) -> Vec<&'static str> {
        let is_missing = |(seen, _): &&(Seen, &str)| !self.0.contains(&(*seen as usize));
        ALL.iter().filter(is_missing).map(|(_, what)| what.trim()).collect()
    }
}
