//! Follow-ups to a release: repeating an unconfirmed one, and clearing the tombstones of a
//! revocation.

use super::driver::Driver;
use crate::protocol::lock::NodeSet;
use crate::protocol::lock::lease::Released;
use crate::protocol::lock::message::{Auxiliary, Key, Owner, Reply};
use crate::protocol::lock::release::{FollowUp, is_repetition_confirmed};
use crate::runtime::epoch::Epoch;
use crate::runtime::query::broadcast::Broadcast;

/// Sends what a release with this result calls for, and returns its final result.
pub(crate) async fn follow_up(
    epoch: &Epoch,
    driver: &Driver,
    released: Released,
    was_valid: bool,
) -> Released {
    let follow_up = FollowUp::of(released, &driver.round());
    match follow_up {
        Some(FollowUp::Repeat(nodes)) => {
            let is_confirmed = repeat(epoch, driver, nodes, was_valid).await;
            if is_confirmed { Released::Confirmed } else { released }
        }
        Some(FollowUp::ClearTombstones) => {
            let lease = driver.lease();
            let cleared = clear_tombstones(epoch, lease.key(), lease.owner()).await;
            if cleared.iter().any(Reply::is_granted) { Released::TakenOver } else { released }
        }
        None => released,
    }
}

/// Sends a release to these nodes once more. Returns whether it is confirmed now.
async fn repeat(epoch: &Epoch, driver: &Driver, nodes: NodeSet, was_valid: bool) -> bool {
    let round = driver.round();
    let now = epoch.clock.now();
    let eligibility = |node| epoch.node_table.verdict(node, now).for_held_keys();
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
