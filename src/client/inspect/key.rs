//! Inspecting a lock: its key on every node, and then what is stored beside it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{join, join_all};

use crate::client::Redlock;
use crate::client::error::{NodeTroubles, QueryError};
use crate::client::report::holder::HolderInfo;
use crate::client::report::inspection::Inspection;
use crate::protocol::lock::message::{
    Auxiliary, Data, GATE_SUFFIX, HOLDER_SUFFIX, HolderValue, Key, Reply, Unknown, auxiliary_key,
};
use crate::protocol::primitives::holder::{Occupancy, is_writer_waiting, value_in};
use crate::protocol::primitives::nodes_where;
use crate::protocol::primitives::slots::{MAX_PERMITS, Semaphore};
use crate::runtime::epoch::Epoch;
use crate::runtime::query::admission::admitted;
use crate::runtime::query::broadcast::Broadcast;
use crate::runtime::query::inspect;

/// A probe names every possible slot, so it is as long as this many attempts.
const PROBE_COST: u32 = 32;

/// # Inspecting semaphores
impl Redlock {
    /// The slots of the semaphore `name` that any node has, with their numbers. Each one's
    /// [`state`](Inspection::state) says whether that permit is in use, and each reports the
    /// waiters of the whole semaphore.
    ///
    /// Nodes that cannot probe all slots at once, such as a cache or a server without scripts,
    /// are asked for each of the 256 possible slots. Dropping the future changes nothing.
    ///
    /// # Errors
    ///
    /// [`QueryError`] if too few nodes reply, the client is closed, or the name is invalid.
    pub async fn inspect_permits(
        &self,
        name: impl AsRef<[u8]>,
    ) -> Result<Vec<(usize, Inspection)>, QueryError> {
        let epoch = &*self.connected().await;
        let key = epoch.config.key(name.as_ref())?;
        if epoch.closes() || epoch.is_shut_down() {
            return Err(QueryError::Closed);
        }
        let found = admitted(epoch, PROBE_COST, || permits(epoch, &key)).await;
        found.map_err(|replies| no_quorum(epoch, &key, &replies))?
    }
}

fn no_quorum(epoch: &Epoch, key: &Key, replies: &[Reply]) -> QueryError {
    QueryError::NoQuorum { key: key.clone(), nodes: NodeTroubles::of(replies, &epoch.nodes) }
}

/// Inspects the slots of the semaphore `key` that are in use.
async fn permits(epoch: &Epoch, key: &Key) -> Result<Vec<(usize, Inspection)>, QueryError> {
    let slots = Semaphore::new(key, MAX_PERMITS)
        .into_iter()
        .flat_map(|all| all.slots().map(move |slot| all.slot(slot)));
    let slots: Arc<[Key]> = slots.collect();

    let taken = match probe_slots(epoch, key, &slots).await? {
        Some(taken) => taken,
        None => read_each_slot(epoch, key, &slots).await?,
    };

    let keys: Vec<_> = taken.iter().map(|slot| slots[*slot].clone()).collect();
    let inspected = inspections(epoch, &keys).await;
    Ok(taken.into_iter().zip(inspected).filter(|(_, slot)| !slot.is_gone()).collect())
}

fn is_quorum(epoch: &Epoch, replies: &[Reply], test: fn(&Reply) -> bool) -> bool {
    epoch.quorum.is_reached_by(nodes_where(replies, test))
}

/// The numbers of the slots that any node has, by one request. `None` if the nodes refuse that, or
/// if it could miss a slot that only a ledger still has.
async fn probe_slots(
    epoch: &Epoch,
    key: &Key,
    slots: &Arc<[Key]>,
) -> Result<Option<Vec<usize>>, QueryError> {
    if epoch.node_table.has_any_ledger() {
        return Ok(None);
    }

    let is_probed =
        |replies: &[Reply]| is_quorum(epoch, replies, |it| matches!(it, Reply::Data(_)));
    let probe = Broadcast::send(epoch, epoch.quorum.all(), key, Auxiliary::Probe(slots.clone()));
    let probed = probe.until(is_probed).await;
    if !is_probed(&probed) {
        let is_refused = probed.iter().any(|reply| {
            !matches!(
                reply,
                Reply::NotSent(_) | Reply::Data(_) | Reply::Unknown(Unknown::Timeout(_))
            )
        });
        return if is_refused { Ok(None) } else { Err(no_quorum(epoch, key, &probed)) };
    }
    // The client may have learnt of a ledger meanwhile.
    if epoch.node_table.has_any_ledger() {
        return Ok(None);
    }

    let shows = |reply: &Reply, slot: usize| {
        matches!(
            reply,
            Reply::Data(Data::Taken(taken)) if taken.get(slot) == Some(&true)
        )
    };
    let is_taken = |slot: &usize| probed.iter().any(|reply| shows(reply, *slot));
    Ok(Some((0..slots.len()).filter(is_taken).collect()))
}

/// The same, by a request for each slot. Slots are drawn at random, so none can be left out.
async fn read_each_slot(epoch: &Epoch, key: &Key, slots: &[Key]) -> Result<Vec<usize>, QueryError> {
    let each = join_all(slots.iter().map(|slot| inspect::inspect(epoch, slot))).await;
    let mut taken = Vec::new();
    for (slot, replies) in each.iter().enumerate() {
        if replies.iter().any(|reply| value_in(reply).is_some()) {
            taken.push(slot);
        } else if !is_quorum(epoch, replies, |reply| matches!(reply, Reply::Found(_))) {
            return Err(no_quorum(epoch, key, replies));
        }
    }
    Ok(taken)
}

/// Inspects a lock. One that is held takes a second round trip.
pub(crate) async fn inspection(epoch: &Epoch, key: &Key) -> Inspection {
    inspection_beside(epoch, key, inspect::inspect(epoch, &other_queue(epoch, key))).await
}

/// Inspects several locks at once. The slots of a semaphore share one reading of its queue.
pub(super) async fn inspections(epoch: &Epoch, keys: &[Key]) -> Vec<Inspection> {
    let mut readings = BTreeMap::new();
    let mut each = Vec::new();
    for key in keys {
        let queue = other_queue(epoch, key);
        let reading = readings
            .entry(queue.clone())
            .or_insert_with(|| async move { inspect::inspect(epoch, &queue).await }.shared());
        each.push(inspection_beside(epoch, key, reading.clone()));
    }
    join_all(each).await
}

/// Some of a key's waiters queue elsewhere: those of a slot with its semaphore, and others at the
/// gate.
fn other_queue(epoch: &Epoch, key: &Key) -> Key {
    match Semaphore::of_slot(key) {
        Some((queue, _)) => queue,
        None => auxiliary_key(key, &epoch.config.prefix, GATE_SUFFIX),
    }
}

/// Inspects a lock while `others` reads its [`other_queue`].
async fn inspection_beside(
    epoch: &Epoch,
    key: &Key,
    others: impl Future<Output = Vec<Reply>>,
) -> Inspection {
    let (mut replies, others) = join(inspect::inspect(epoch, key), others).await;

    let is_writer_waiting = is_writer_waiting(epoch.quorum, &replies, &others);
    let has_queue =
        replies.iter().any(|reply| matches!(reply, Reply::Found(found) if found.waiting > 0));
    for pair in replies.iter_mut().zip(others) {
        if let (Reply::Found(lock), Reply::Found(other)) = pair {
            lock.waiting = lock.waiting.saturating_add(other.waiting);
        }
    }

    let mut inspection = Inspection::new(key, replies.clone(), epoch);
    inspection.is_writer_waiting = is_writer_waiting;
    inspection.is_writer_unqueued = is_writer_waiting && !has_queue;
    match Occupancy::of(epoch.quorum, &replies) {
        Occupancy::Held(value) if value.is_shared() => {
            inspection.readers = Some(readers(epoch, key, &replies).await)
        }
        Occupancy::Held(value) => inspection.info = holder_info(epoch, key, &value, &replies).await,
        Occupancy::Vacant | Occupancy::Unknown => {}
    }
    inspection
}

/// Reads the metadata record of the holder `value` from the nodes whose `replies` show that holder.
pub(crate) async fn holder_info(
    epoch: &Epoch,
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
    let record = auxiliary_key(key, &epoch.config.prefix, HOLDER_SUFFIX);
    find(
        &Broadcast::send(epoch, nodes, &record, Auxiliary::ReadRecord)
            .until(|records| find(records).is_some())
            .await,
    )
}

async fn readers(epoch: &Epoch, key: &Key, replies: &[Reply]) -> u32 {
    let nodes = nodes_where(replies, |reply| value_in(reply).is_some_and(HolderValue::is_shared));
    let counts = Broadcast::send(epoch, nodes, key, Auxiliary::CountReaders).all().await;
    let count = |reply| if let Reply::Data(Data::Readers(count)) = reply { count } else { 0 };
    counts.into_iter().map(count).max().unwrap_or_default()
}
