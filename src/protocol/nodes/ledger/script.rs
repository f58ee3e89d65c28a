//! The ledger's script: what a client records behind each operation.

use std::time::Duration;

use crate::protocol::lock::Ttl;
use crate::protocol::lock::fencing::Fence;
use crate::protocol::lock::message::{Auxiliary, NodeFault, Operation, Owner, ReaderAction};

/// The script looks for expired entries after so many steps, and deletes up to twice as many.
const STEPS_PER_PRUNING: usize = 8;
const MAX_PRUNED: usize = 1_000;

/// When the ledger of a server process began. Once it is one restart delay old, every holder has
/// an entry or has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Birth {
    /// The server's time, in milliseconds.
    pub at: u64,
    /// The ledger is at least this old.
    pub age: Duration,
}

impl Birth {
    /// Both times are the server's, in milliseconds.
    pub fn new(at: u64, now: u64) -> Self {
        // The server has rounded both down.
        Self { at, age: Duration::from_millis(now.saturating_sub(at).saturating_sub(1)) }
    }
}

/// One of the holders of a key. Each reader has its own entry, so that a passing reader cannot free
/// the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Party {
    pub owner: Owner,
    pub is_reader: bool,
}

impl Party {
    pub fn exclusive(owner: Owner) -> Self {
        Self { owner, is_reader: false }
    }
}

/// One step of the script, for the key of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Records the party for `ttl`, if it has the key. If a rival relies on the key, takes the
    /// grant back instead, and restores the rival's key, so that waiters queue behind that.
    Grant { party: Party, ttl: Ttl },
    /// The same for the owner's tombstone, which is recorded as a revoked entry.
    Tombstone { owner: Owner, ttl: Ttl },
    /// Records the party for `ttl`, and restores its key from a live entry. It keeps the key beside
    /// a rival: the holder may rely on it until it is told.
    Extend { party: Party, ttl: Ttl },
    /// Records the key's fencing counter, and at least this number, if the party has the key. An
    /// evicted counter begins again at the clock, which may not have passed the last token until a
    /// restart delay later.
    Token { party: Party, least: u64 },
    /// Marks the owner's entry as revoked, since its tombstone can be evicted too. The entry then
    /// counts as a rival of its own owner.
    Revoke(Owner),
    /// Finds who relies on the key.
    Query,
}

/// A server's error for a command of the ledger.
#[derive(Clone, Copy, Debug)]
pub struct ScriptError<'a> {
    pub code: Option<&'a str>,
    /// Whether the server lacks or forbids the command, or one that the script calls.
    pub is_withheld: bool,
    pub fault: NodeFault,
}

impl ScriptError<'_> {
    /// Whether the error will not pass by itself, as a lack of memory does. A script wraps the
    /// errors of its commands, so their kind matters as well as their code.
    pub fn is_lasting(&self) -> bool {
        let is_misplaced = matches!(self.code, Some("CROSSSLOT" | "MOVED" | "WRONGTYPE"));
        is_misplaced || (self.is_withheld && !self.fault.stops_all_writes())
    }
}

/// When the scripts on one connection delete expired entries. The first one does, since a process
/// may crash after that.
#[derive(Clone, Copy, Debug)]
pub struct Pruning {
    steps: usize,
}

impl Default for Pruning {
    fn default() -> Self {
        Self { steps: STEPS_PER_PRUNING }
    }
}

impl Pruning {
    /// How many expired entries the next script may delete, if it has so many steps.
    pub fn next_limit(&mut self, steps: usize) -> usize {
        self.steps += steps;
        if steps == 0 || self.steps < STEPS_PER_PRUNING {
            return 0;
        }
        MAX_PRUNED.min(2 * std::mem::take(&mut self.steps))
    }
}

/// The script's steps behind an operation. A reservation has none, since nobody relies on it.
pub fn steps(operation: &Operation) -> impl Iterator<Item = Step> + Clone + use<> {
    let is_reader = matches!(operation, Operation::Reader { .. });
    let party = operation.owner().map(|owner| Party { owner, is_reader });
    let hold = match *operation {
        Operation::Set { ttl, .. }
        | Operation::SetFenced { ttl, .. }
        | Operation::Claim { ttl, .. }
        | Operation::Reader { action: ReaderAction::Claim { ttl, .. }, .. } => {
            party.map(|party| Step::Grant { party, ttl })
        }
        Operation::Extend { ttl, .. }
        | Operation::Reader { action: ReaderAction::Extend { ttl }, .. } => {
            party.map(|party| Step::Extend { party, ttl })
        }
        Operation::Auxiliary { request: Auxiliary::SetTombstone { owner, ttl }, .. } => {
            Some(Step::Tombstone { owner, ttl })
        }
        // Another library's lock has no entry.
        Operation::Auxiliary { request: Auxiliary::Revoke(ref value), .. } => {
            Owner::from_hex(value).map(Step::Revoke)
        }
        Operation::Inspect { .. } => Some(Step::Query),
        _ => None,
    };
    let token =
        party.zip(least_token(operation)).map(|(party, least)| Step::Token { party, least });
    hold.into_iter().chain(token)
}

/// The script cannot rely on the counter alone, which a rival may have recreated after an eviction.
fn least_token(operation: &Operation) -> Option<u64> {
    match *operation {
        Operation::SetFenced { candidate, .. }
        | Operation::Claim { fence: Some(Fence::Advance { candidate, .. }), .. } => Some(candidate),
        Operation::Raise { carry, .. }
        | Operation::Extend { carry: Some(carry), .. }
        | Operation::Claim { fence: Some(Fence::Carry(carry)), .. } => Some(carry.token.as_u64()),
        _ => None,
    }
}

/// For how long the ledger keeps a token. A client without a restart delay keeps it for the others.
pub fn token_retention(restart_delay: Option<Duration>) -> Duration {
    restart_delay.unwrap_or(Duration::from_secs(30))
}

/// The party whose entry an operation removes. The removal comes first, or a rival's refused grant
/// could restore the key in between.
pub fn removal(operation: &Operation) -> Option<Party> {
    match *operation {
        // A waiter's failed claim is never released: its key passes to the waiter's next owner.
        Operation::Release { owner, .. }
        | Operation::HandOver { owner, .. }
        | Operation::Queue { rename_from: Some(owner), .. }
        | Operation::Auxiliary { request: Auxiliary::ClearTombstone(owner), .. } => {
            Some(Party::exclusive(owner))
        }
        Operation::Reader { owner, action: ReaderAction::Release { .. }, .. } => {
            Some(Party { owner, is_reader: true })
        }
        _ => None,
    }
}
