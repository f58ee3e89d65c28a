//! Follow-ups to a release: repeating an unconfirmed one, and clearing the tombstones of a revocation.

use super::driver::Driver;
use crate::protocol::lock::NodeSet;
use crate::protocol::lock::message::{Auxiliary, Key, Owner, Reply};
use crate::protocol::lock::release::is_repetition_confirmed;
use crate::runtime::epoch::Shared;
use crate::runtime::query::broadcast::Broadcast;

/// Sends a release to these nodes once more. Returns whether it is confirmed now.
pub(crate) async fn repeat(shared: &Shared, driver: &Driver, nodes: NodeSet, was_valid: bool) -> bool {
    let round = driver.round();
    let now = shared.clock.now();
    let eligibility = |node| shared.node_table.eligibility(node, now);
    let is_confirmed =
        |replies: &[Reply]| is_repetition_confirmed(&round, replies, was_valid, eligibility, now);
    is_confirmed(
        &Broadcast::operation(shared, nodes, &driver.lease().plain_release()).until(is_confirmed).await,
    )
}

/// Deletes the tombstones of a revoked owner, who must have stopped working. Returns each node's reply.
pub(crate) async fn clear_tombstones(shared: &Shared, key: &Key, owner: Owner) -> Vec<Reply> {
    Broadcast::send(shared, shared.quorum.all(), key, Auxiliary::ClearTombstone(owner)).all().await
}
