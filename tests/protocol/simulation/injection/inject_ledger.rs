//! The effects of the injected bugs on the readings behind a write, and on the ledger's script.

use redquorum::node::store::Store;
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::Operation;
use redquorum::protocol::nodes::ledger::{EvictionReadings, Finding, Removed};

use super::bugs::Bug;
use crate::simulation::server_side::without_conflict;

pub fn falsify_ledger(
    bug: Option<Bug>,
    readings: &mut EvictionReadings,
    store: &mut Store,
    operation: &Operation,
    now: Instant,
) {
    let Some(bug) = bug else { return };
    if bug == Bug::OnlyProbesSeeEvictions {
        readings.evicted_keys = Some(0);
    }
    if bug == Bug::ReleaseIgnoresEntry {
        readings.removed.fill(Removed::Nothing);
    }
    for finding in readings.script.iter_mut().flat_map(|script| &mut script.findings) {
        *finding = falsify(bug, finding.clone(), store, operation, now);
    }
}

fn falsify(
    bug: Bug,
    finding: Finding,
    store: &mut Store,
    operation: &Operation,
    now: Instant,
) -> Finding {
    match (bug, &finding, operation.clone()) {
        (Bug::OnlyProbesSeeEvictions, ..) => without_conflict(&finding),
        (Bug::RenewalRestoresNothing, Finding::Restored, _) => {
            store.remove(operation.key());
            Finding::KeyGone
        }
        (Bug::RefusalRestoresNothing, Finding::Rival(_), _) if operation.creates() => {
            store.remove(operation.key());
            finding
        }
        (
            Bug::RestoresWithoutEntry,
            Finding::KeyGone,
            Operation::Extend { key, owner, ttl, .. },
        ) => {
            store.execute(&Operation::Set { key, owner, ttl }, now);
            Finding::Restored
        }
        (Bug::RestoreOverwrites, Finding::Displaced, Operation::Extend { key, owner, ttl, .. }) => {
            store.remove(&key);
            store.execute(&Operation::Set { key, owner, ttl }, now);
            Finding::Restored
        }
        _ => finding,
    }
}
