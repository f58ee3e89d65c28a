//! Follow-ups to a release: repeating an unconfirmed one, and clearing the tombstones of a revocation.

use super::broadcast::Broadcast;
use super::driver::Driver;
use super::shared::Shared;
use crate::protocol::message::{Auxiliary, Key, Owner, Reply};
use crate::protocol::quorum::NodeSet;

/// Sends a release once more if closed connections kept it from reaching a quorum. Returns whether the release is
/// confirmed now.
pub(crate) async fn repeat(shared: &Shared, driver: &Driver, was_valid: bool) -> bool {
    let round = driver.round();
    let now = shared.clock.now();
    if round.cut_off().is_none() {
        return false;
    }
    let is_confirmed = |replies: &[Reply]| {
        let voters = shared
            .quorum
            .all()
            .filter(|node| shared.node_table.eligibility(*node, now).objection(now).is_none());
        round.is_released_after(replies, if was_valid { voters.collect() } else { NodeSet::EMPTY })
    };
    let nodes = shared.quorum.all() - round.granted() - round.denied();
    is_confirmed(
        &Broadcast::operation(shared, nodes, &driver.lease().plain_release()).until(is_confirmed).await,
    )
}

/// Deletes the tombstones of a revoked owner, who must have stopped working. Returns each node's reply.
pub(crate) async fn clear_tombstones(shared: &Shared, key: &Key, owner: Owner) -> Vec<Reply> {
    Broadcast::send(shared, shared.quorum.all(), key, Auxiliary::ClearTombstone(owner)).all().await
}
