//! Inspecting a lock: its key on every node, and then what is stored beside it.

use futures::future::join;

use crate::client::holder::HolderInfo;
use crate::client::report::Inspection;
use crate::protocol::message::{
    Auxiliary, Data, GATE_SUFFIX, HOLDER_SUFFIX, HolderValue, Key, Reply, auxiliary_key,
};
use crate::protocol::primitives::holder::{Occupancy, value_in};
use crate::protocol::primitives::nodes_where;
use crate::runtime::broadcast::Broadcast;
use crate::runtime::inspect;
use crate::runtime::shared::Shared;

/// Inspects a lock. One that is held takes a second round trip.
pub(super) async fn inspection(shared: &Shared, key: &Key) -> Inspection {
    let gate = auxiliary_key(key, &shared.config.prefix, GATE_SUFFIX);
    let (mut replies, gate) = join(inspect::inspect(shared, key), inspect::inspect(shared, &gate)).await;
    for pair in replies.iter_mut().zip(gate) {
        if let (Reply::Found(lock), Reply::Found(gate)) = pair {
            lock.waiting = lock.waiting.saturating_add(gate.waiting);
        }
    }
    let mut inspection = Inspection::new(key, replies.clone(), &shared.nodes, shared.quorum);
    match Occupancy::of(shared.quorum, &replies) {
        Occupancy::Held(value) if value.is_shared() => {
            inspection.readers = Some(readers(shared, key, &replies).await)
        }
        Occupancy::Held(value) => inspection.info = holder_info(shared, key, &value, &replies).await,
        Occupancy::Vacant | Occupancy::Unknown => {}
    }
    inspection
}

/// Reads the metadata record of the holder `value` from the nodes whose `replies` show that holder.
pub(super) async fn holder_info(
    shared: &Shared,
    key: &Key,
    value: &HolderValue,
    replies: &[Reply],
) -> Option<HolderInfo> {
    let find = |records: &[Reply]| {
        records.iter().find_map(|reply| match reply {
            Reply::Data(Data::Record(stored)) => HolderInfo::decode(stored, value),
            _ => None,
        })
    };
    let nodes = nodes_where(replies, |reply| value_in(reply) == Some(value));
    let record = auxiliary_key(key, &shared.config.prefix, HOLDER_SUFFIX);
    find(
        &Broadcast::send(shared, nodes, &record, Auxiliary::ReadRecord)
            .until(|records| find(records).is_some())
            .await,
    )
}

async fn readers(shared: &Shared, key: &Key, replies: &[Reply]) -> u32 {
    let nodes = nodes_where(replies, |reply| value_in(reply).is_some_and(HolderValue::is_shared));
    let counts = Broadcast::send(shared, nodes, key, Auxiliary::CountReaders).all().await;
    let count = |reply| if let Reply::Data(Data::Readers(count)) = reply { count } else { 0 };
    counts.into_iter().map(count).max().unwrap_or_default()
}
