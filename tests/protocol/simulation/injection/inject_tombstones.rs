//! The effects of the injected bugs on what a lost lock writes and deletes.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::message::{Auxiliary, Operation, ReaderAction, Reply};
use redquorum::protocol::lock::{Instant, Ttl};

use super::bugs::Bug;

/// Executes a call for a tombstone, or for a reader that joins again.
pub fn execute(bug: Option<Bug>, store: &mut Store, operation: &Operation, now: Instant) -> Reply {
    let Some(bug) = bug else { return store.execute(operation, now) };
    let key = operation.key().clone();
    match (bug, operation) {
        (Bug::RejoinIsNotRenewed, &Operation::Reader { owner, .. })
            if store.reader_ttl(&key, owner, now).is_some() =>
        {
            Reply::Granted
        }
        (Bug::RejoinIsLong, &Operation::Reader { owner, .. }) => {
            let ttl = Ttl::unchecked(Duration::from_secs(30));
            let action = ReaderAction::Claim { ttl, gate: None };
            store.execute(&Operation::Reader { key, owner, action }, now)
        }
        (Bug::TombstoneIsNotCleared, _) if operation.releases() => Reply::Granted,
        (_, Operation::Auxiliary { request: Auxiliary::SetTombstone { owner, ttl }, .. }) => {
            let (owner, ttl) = (*owner, *ttl);
            match bug {
                Bug::NoTombstone => Reply::Granted,
                Bug::RefusalIsFinal => {
                    store.execute(operation, now);
                    Reply::Granted
                }
                Bug::TombstoneEndsEarly => {
                    let ttl = Ttl::unchecked(ttl.duration() * 9 / 10);
                    let request = Auxiliary::SetTombstone { owner, ttl };
                    store.execute(&Operation::Auxiliary { key, request }, now)
                }
                Bug::TombstoneIsOwnKey => store.execute(&Operation::Set { key, owner, ttl }, now),
                Bug::TombstoneOverwrites => {
                    store.remove(&key);
                    store.execute(operation, now)
                }
                _ => store.execute(operation, now),
            }
        }
        _ => store.execute(operation, now),
    }
}
