//! What the ledger has found beside an operation, and what that operation's reply then counts for.

use std::time::Duration;

use super::script::{Birth, Step, steps};
use crate::protocol::lock::fencing::Fence;
use crate::protocol::lock::message::{
    Auxiliary, Data, Found, Holder, HolderValue, NodeFault, Operation, Owner, ReaderAction, Reply,
    ServerMessage, Unknown,
};

/// What the script has returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScriptReply {
    pub birth: Birth,
    /// One for each step.
    pub findings: Vec<Finding>,
}

/// What the script has found in a [`Step`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The party has the key, and is recorded. For a revocation or a query: there is no entry.
    NoConflict,
    /// The party does not have the key, and no entry can restore it.
    KeyGone,
    /// The party's key was evicted, and its entry has restored it.
    Restored,
    /// The party's entry is live, but its key has another value, such as a waiter's reservation.
    Displaced,
    /// Somebody else relies on the key. A revoked entry shows as a tombstone.
    Rival(Holder),
    /// The entry is marked as revoked, and expires after this time.
    Revoked(Duration),
    /// The highest token that the ledger had before the step, and has now.
    Token { before: u64, now: u64 },
}

/// What the [removal](super::removal) of an entry has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removed {
    Nothing,
    Entry,
    RevokedEntry,
    /// The command has failed, so the entry may have stayed.
    Unknown,
}

/// Whether an eviction can explain this denial: the key is free, or a waiter has just taken it. A
/// tombstone, or another library's value, ends a lock as on any server.
pub(super) fn may_be_evicted(reply: &Reply) -> bool {
    match reply {
        Reply::Absent | Reply::NotOurs => true,
        Reply::Held(holder) | Reply::HeldWithWaiters(holder) => may_be_waiter(holder),
        _ => false,
    }
}

fn may_be_waiter(holder: &Holder) -> bool {
    matches!(holder.value, HolderValue::Owner(_)) || holder.value.is_shared()
}

/// Whether this reply counts only if the right readings have followed it. A release that may have
/// left its entry must be repeated, and a key that seems free may only have been evicted.
pub(super) fn needs_cover(operation: &Operation, reply: &Reply) -> bool {
    if operation.releases() {
        return reply.answers_release();
    }
    match steps(operation).next() {
        Some(Step::Grant { .. } | Step::Tombstone { .. } | Step::Token { .. }) => {
            reply.is_granted()
        }
        Some(Step::Extend { .. }) => reply.is_granted() || may_be_evicted(reply),
        Some(Step::Revoke(_)) => {
            matches!(reply, Reply::Data(Data::Revoked(_))) || may_be_evicted(reply)
        }
        Some(Step::Query) | None => false,
    }
}

/// The reply to an operation as it counts, given the script's finding for each of its steps.
pub fn weigh<'a>(
    operation: &Operation,
    reply: Reply,
    findings: impl IntoIterator<Item = &'a Finding>,
) -> Reply {
    steps(operation).zip(findings).fold(reply, |reply, (step, finding)| match step {
        Step::Grant { .. } | Step::Tombstone { .. } => weigh_grant(reply, finding),
        Step::Extend { party, .. } => weigh_extension(party.owner, reply, finding),
        Step::Token { .. } => weigh_token(operation, reply, finding),
        Step::Revoke(_) => weigh_revocation(reply, finding),
        Step::Query => weigh_inspection(reply, finding),
    })
}

/// A grant counts only if the script has recorded it.
fn weigh_grant(reply: Reply, finding: &Finding) -> Reply {
    if !reply.is_granted() {
        return reply;
    }
    match finding {
        Finding::NoConflict => reply,
        // The script has taken the grant back.
        Finding::Rival(rival) => Reply::Held(rival.clone()),
        _ => key_gone(),
    }
}

/// An extension counts if the script has recorded it, even one that has found its key evicted.
fn weigh_extension(owner: Owner, reply: Reply, finding: &Finding) -> Reply {
    let is_granted = reply.is_granted();
    if !is_granted && !may_be_evicted(&reply) {
        return reply;
    }
    match finding {
        Finding::NoConflict if is_granted => reply,
        // A rival's refused grant has come between the two commands.
        Finding::NoConflict => unknown("this lock's evicted key has only just been restored"),
        Finding::Restored => Reply::Granted,
        Finding::Displaced => unknown("a waiter has taken this lock's evicted key"),
        Finding::Rival(rival) if rival.value == HolderValue::tombstone_of(owner) => {
            Reply::Held(rival.clone())
        }
        // The holder may still have a quorum of other nodes, so this is no denial.
        Finding::Rival(_) if is_granted => unknown("another holder relies on this lock here"),
        _ if is_granted => key_gone(),
        // No entry speaks against the denial.
        _ => reply,
    }
}

/// A new token counts only if the ledger has recorded it, and had none as high.
fn weigh_token(operation: &Operation, reply: Reply, finding: &Finding) -> Reply {
    if !reply.is_granted() {
        return reply;
    }
    let Finding::Token { before, now } = *finding else { return key_gone() };
    if let Reply::Fenced(token) = &reply
        && is_new_token(operation)
        && (token.as_u64() <= before || token.as_u64() > now)
    {
        return unknown("the server has evicted this lock's fencing counter");
    }
    reply
}

/// The mark on an entry revokes a lock whose key was evicted.
fn weigh_revocation(reply: Reply, finding: &Finding) -> Reply {
    match finding {
        Finding::Revoked(left) if may_be_evicted(&reply) => Reply::Data(Data::Revoked(*left)),
        _ => reply,
    }
}

/// An inspection shows the ledger's holder if that one's key is gone, or a waiter has taken it.
fn weigh_inspection(reply: Reply, finding: &Finding) -> Reply {
    let (Reply::Found(found), Finding::Rival(recorded)) = (&reply, finding) else { return reply };

    // The script also reports an expired entry as one with no time left, if there are too many.
    let is_live = recorded.remaining != Some(Duration::ZERO);
    let is_evicted = match &found.holder {
        None => true,
        Some(shown) => is_live && may_be_waiter(shown) && shown.value != recorded.value,
    };
    if !is_evicted {
        return reply;
    }
    Reply::Found(Found { holder: Some(recorded.clone()), waiting: found.waiting })
}

/// The reply to a release as it counts, after the removal of its entry.
///
/// An entry stays for a while after it has expired. So it vouches for an evicted key only if the
/// lock was valid at its release.
pub fn weigh_removal(
    operation: &Operation,
    reply: Reply,
    removed: Removed,
    ends_valid_lock: bool,
) -> Reply {
    if !may_be_evicted(&reply) {
        return reply;
    }
    if let Operation::Auxiliary { request: Auxiliary::ClearTombstone(_), .. } = operation {
        return if removed == Removed::RevokedEntry { Reply::Granted } else { reply };
    }

    let Some(owner) = operation.owner().filter(|_| ends_valid_lock) else { return reply };
    // The release of a missing key has not looked for waiters.
    let asks = matches!(
        operation,
        Operation::Release { asks: true, .. }
            | Operation::Reader { action: ReaderAction::Release { asks: true }, .. }
    );
    match removed {
        Removed::Entry if asks => Reply::Awaited,
        Removed::Entry => Reply::Granted,
        Removed::RevokedEntry => {
            Reply::Held(Holder { value: HolderValue::tombstone_of(owner), remaining: None })
        }
        Removed::Nothing | Removed::Unknown => reply,
    }
}

fn key_gone() -> Reply {
    unknown("the server has just evicted this lock's key")
}

fn unknown(why: &str) -> Reply {
    Reply::Unknown(Unknown::Error(ServerMessage::new(NodeFault::Evicted, why)))
}

fn is_new_token(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::SetFenced { .. } | Operation::Claim { fence: Some(Fence::Advance { .. }), .. }
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::protocol::fixtures::ttl;
    use crate::protocol::lock::fencing::{FencingToken, Retention};
    use crate::protocol::lock::message::{Key, READERS, tombstone};

    const OWNER: Owner = Owner::from_bytes([1; 16]);

    fn key() -> Key {
        Key::new(*b"k")
    }

    #[test]
    fn a_rivals_entry_refuses_a_grant_but_denies_no_extension() {
        let rival = Finding::Rival(Holder::UNNAMED);
        let set = Operation::Set { key: key(), owner: OWNER, ttl: ttl(100) };
        let extend = Operation::Extend { key: key(), owner: OWNER, ttl: ttl(100), carry: None };

        assert_eq!(weigh(&set, Reply::Granted, [&rival]), Reply::Held(Holder::UNNAMED));
        assert!(matches!(weigh(&extend, Reply::Granted, [&rival]), Reply::Unknown(_)));
        assert_eq!(weigh(&extend, Reply::Absent, [&Finding::KeyGone]), Reply::Absent);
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
            let findings = [Finding::NoConflict, Finding::Token { before: 5, now: 7 }];
            weigh(&set, Reply::Fenced(FencingToken::new(token)), &findings).is_granted()
        };
        assert_eq!([5, 6, 7, 8].map(counts), [false, true, true, false]);
    }

    fn held(value: &[u8]) -> Reply {
        Reply::Held(Holder { value: HolderValue::read(value), remaining: None })
    }

    #[test]
    fn an_entry_outweighs_a_missing_key_or_a_waiters_but_no_other_value() {
        let extend = Operation::Extend { key: key(), owner: OWNER, ttl: ttl(100), carry: None };
        let waiter = Owner::from_bytes([2; 16]).to_hex();

        for reply in [Reply::Absent, held(&waiter), held(READERS)] {
            assert_eq!(weigh(&extend, reply.clone(), [&Finding::Restored]), Reply::Granted);
            assert_matches!(
                weigh(&extend, reply.clone(), [&Finding::Displaced]),
                Reply::Unknown(_)
            );
            let restored_by_rival = weigh(&extend, reply, [&Finding::NoConflict]);
            assert_matches!(restored_by_rival, Reply::Unknown(_));
        }
        for reply in [held(&tombstone(OWNER)), held(b"another library's")] {
            assert_eq!(weigh(&extend, reply.clone(), [&Finding::Displaced]), reply);
        }
    }

    #[test]
    fn an_inspection_shows_a_live_entry_in_place_of_a_waiter_but_of_no_other_value() {
        let holder = |value: &[u8], millis| Holder {
            value: HolderValue::read(value),
            remaining: Some(Duration::from_millis(millis)),
        };
        let found = |holder| Reply::Found(Found { holder, waiting: 1 });
        let shown = |key_has, entry: &Holder| {
            weigh(
                &Operation::Inspect { key: key() },
                found(key_has),
                [&Finding::Rival(entry.clone())],
            )
        };
        let entry = holder(&OWNER.to_hex(), 500);
        let waiter = holder(&Owner::from_bytes([2; 16]).to_hex(), 100);

        for key_has in [None, Some(waiter.clone()), Some(holder(READERS, 100))] {
            assert_eq!(shown(key_has, &entry), found(Some(entry.clone())));
        }
        for value in [&OWNER.to_hex()[..], &tombstone(OWNER), b"another library's"] {
            let key_has = Some(holder(value, 100));
            assert_eq!(shown(key_has.clone(), &entry), found(key_has));
        }
        let expired = holder(&OWNER.to_hex(), 0);
        assert_eq!(shown(Some(waiter.clone()), &expired), found(Some(waiter)));
    }

    #[test]
    fn a_removed_entry_confirms_only_the_release_of_a_valid_lock() {
        let weighed = |asks, removed, is_valid| {
            let release = Operation::Release { key: key(), owner: OWNER, asks };
            weigh_removal(&release, Reply::Absent, removed, is_valid)
        };

        assert_eq!(weighed(false, Removed::Entry, true), Reply::Granted);
        assert_eq!(weighed(true, Removed::Entry, true), Reply::Awaited);
        assert!(weighed(false, Removed::RevokedEntry, true).revokes(OWNER));
        assert_eq!(weighed(false, Removed::Entry, false), Reply::Absent);
        assert_eq!(weighed(false, Removed::Nothing, true), Reply::Absent);
    }
}
