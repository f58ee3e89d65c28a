//! The ledger's script: what a client records behind each operation, and what the answer means.

use std::time::Duration;

use crate::protocol::lock::Ttl;
use crate::protocol::lock::fencing::Fence;
use crate::protocol::lock::message::{
    Auxiliary, Found, Holder, NodeFault, Operation, Owner, ReaderAction, Reply, Unknown,
};

/// The script looks for expired entries after so many steps, and deletes up to twice as many.
const STEPS_PER_PRUNING: usize = 8;
const MAX_PRUNED: usize = 1_000;

/// When the ledger of a server process began. No grant counts until it is one restart delay old:
/// by then, every holder has an entry or has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Birth {
    /// The server's time, in milliseconds.
    pub at: u64,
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

/// One step of the script, for the key of an operation. All but `Query` need `party` to have the
/// key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Records the party for `ttl`. If a rival relies on the key, takes the grant back instead.
    Grant { party: Party, ttl: Ttl },
    /// The same, but keeps the key beside a rival: the holder may rely on it until it is told.
    Extend { party: Party, ttl: Ttl },
    /// Records the key's fencing counter, and at least this number. An evicted counter begins again
    /// at the clock, which may not have passed the last token until a restart delay later.
    Token { party: Party, least: u64 },
    /// Finds who relies on the key.
    Query,
}

/// What the script has found in a [`Step`], unless there was nothing to report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The party does not have the key.
    KeyGone,
    /// Somebody else relies on the key.
    Rival(Holder),
    /// The highest token that the ledger had before the step, and has now.
    Token { before: u64, now: u64 },
}

/// What the script has returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScriptReply {
    pub birth: Birth,
    /// One for each step.
    pub findings: Vec<Option<Finding>>,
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
        Operation::Inspect { .. } | Operation::Auxiliary { request: Auxiliary::Revoke(_), .. } => {
            Some(Step::Query)
        }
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

/// The party whose entry an operation removes.
pub fn removal(operation: &Operation) -> Option<Party> {
    match *operation {
        // A waiter's failed claim is never released: its key passes to the waiter's next owner.
        Operation::Release { owner, .. }
        | Operation::HandOver { owner, .. }
        | Operation::Queue { rename_from: Some(owner), .. } => {
            Some(Party { owner, is_reader: false })
        }
        Operation::Reader { owner, action: ReaderAction::Release { .. }, .. } => {
            Some(Party { owner, is_reader: true })
        }
        _ => None,
    }
}

/// Whether this reply counts only if the right readings have followed it. A release that may have
/// left its entry must be repeated, and a key that seems free may only have been evicted.
pub(super) fn needs_cover(operation: &Operation, reply: &Reply) -> bool {
    if operation.releases() {
        return reply.answers_release();
    }
    reply.is_granted() && matches!(steps(operation).next(), Some(step) if step != Step::Query)
}

/// The reply to an operation as it counts, after the script has made this finding for it.
pub fn weigh(operation: &Operation, reply: Reply, finding: &Finding) -> Reply {
    let unknown = |why: &str| Reply::Unknown(Unknown::Error(why.into()));
    match (finding, reply) {
        (Finding::Rival(rival), Reply::Found(Found { holder: None, waiting })) => {
            Reply::Found(Found { holder: Some(rival.clone()), waiting })
        }
        (Finding::Rival(rival), Reply::Absent) if operation.owner().is_none() => {
            let left = rival.remaining.unwrap_or_default();
            Reply::Refused(
                format!(
                    "it has evicted the key, so the holder loses the lock at its next renewal. \
                     Unless the holder releases it, the ledger keeps it for another {left:.1?}"
                )
                .into(),
            )
        }
        (_, reply) if !reply.is_granted() => reply,

        (Finding::KeyGone, _) => unknown("the server has just evicted this lock's key"),
        (Finding::Rival(rival), _) if operation.creates() => Reply::Held(rival.clone()),
        // The holder may still have a quorum of other nodes, so this is no denial.
        (Finding::Rival(_), _) => unknown("another holder relies on this lock here"),
        (Finding::Token { before, now }, Reply::Fenced(token))
            if is_new_token(operation) && !(*before < token.as_u64() && token.as_u64() <= *now) =>
        {
            unknown("the server has evicted this lock's fencing counter")
        }
        (Finding::Token { .. }, reply) => reply,
    }
}

fn is_new_token(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::SetFenced { .. } | Operation::Claim { fence: Some(Fence::Advance { .. }), .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::ttl;
    use crate::protocol::lock::fencing::{FencingToken, Retention};
    use crate::protocol::lock::message::Key;

    const OWNER: Owner = Owner::from_bytes([1; 16]);

    fn key() -> Key {
        Key::new(*b"k")
    }

    #[test]
    fn a_rivals_entry_refuses_a_grant_but_denies_no_extension() {
        let rival = Finding::Rival(Holder::UNNAMED);
        let set = Operation::Set { key: key(), owner: OWNER, ttl: ttl(100) };
        let extend = Operation::Extend { key: key(), owner: OWNER, ttl: ttl(100), carry: None };

        assert_eq!(weigh(&set, Reply::Granted, &rival), Reply::Held(Holder::UNNAMED));
        assert!(matches!(weigh(&extend, Reply::Granted, &rival), Reply::Unknown(_)));
        assert_eq!(weigh(&extend, Reply::Absent, &Finding::KeyGone), Reply::Absent);
    }

    #[test]
    fn a_new_token_counts_only_if_it_is_recorded_and_above_the_earlier_ones() {
        let retention = Retention::new(Duration::from_secs(60));
        let set = Operation::SetFenced {
            key: key(),
            owner: OWNER,
            ttl: ttl(100),
            candidate: 5,
            retention,
        };
        let counts = |token| {
            let finding = Finding::Token { before: 5, now: 7 };
            weigh(&set, Reply::Fenced(FencingToken::new(token)), &finding).is_granted()
        };
        assert_eq!([5, 6, 7, 8].map(counts), [false, true, true, false]);
    }
}
