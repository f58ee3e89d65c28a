//! Follow-ups to a release: repeating an unconfirmed one, and clearing the tombstones of a
//! revocation.

use super::driver::Driver;
use crate::protocol::lock::NodeSet;
use crate::protocol::lock::message::{Auxiliary, Key, Owner, Reply};
use crate::protocol::lock::release::is_repetition_confirmed;
use crate::runtime::epoch::Epoch;
use crate::runtime::query::broadcast::Broadcast;

/// Sends a release to these nodes once more. Returns whether it is confirmed now.
pub(crate) async fn repeat(
    epoch: &Epoch,
    driver: &Driver,
    nodes: NodeSet,
    was_valid: bool,
) -> bool {
    let round = driver.round();
    let now = epoch.clock.now();
    let eligibility = |node| epoch.node_table.eligibility(node, now);
    let is_confirmed =
        |replies: &[Reply]| is_repetition_confirmed(&round, replies, was_valid, eligibility, now);
    is_confirmed(
        &Broadcast::operation(epoch, nodes, &driver.lease().plain_release())
            .until(is_confirmed)
            .await,
    )
}

/// Deletes the tombstones of a revoked owner, who must have stopped working. Returns each node's
/// reply.
pub(crate) async fn clear_tombstones(epoch: &Epoch, key: &Key, owner: Owner) -> Vec<Reply> {
    Broadcast::send(epoch, epoch.quorum.all(), key, Auxiliary::ClearTombstone(owner)).all().await
}
