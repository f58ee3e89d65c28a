//! Reading a key's state from all nodes.

use super::broadcast::Broadcast;
use crate::protocol::lock::message::{Found, Key, Operation, Reply};
use crate::runtime::epoch::Epoch;

/// Asks every node once, with the timeouts of a round. Returns the replies in node order.
///
/// # Cancellation safety
///
/// Dropping the future changes nothing.
pub(crate) async fn inspect(epoch: &Epoch, key: &Key) -> Vec<Reply> {
    let replies = Broadcast::inspect(epoch, key).all().await;
    for reply in &replies {
        if let Reply::Found(Found { holder, .. }) = reply {
            epoch.check_holder_ttl(key, holder.as_ref());
        }
    }
    replies
}

/// Like [`inspect`], but a replica or a replaced primary counts as refusing: it may not know the
/// current holder.
pub(crate) async fn inspect_voters(epoch: &Epoch, key: &Key) -> Vec<Reply> {
    let operation = Operation::Inspect { key: key.clone() };
    Broadcast::operation(epoch, epoch.quorum.all(), &operation).all().await
}
