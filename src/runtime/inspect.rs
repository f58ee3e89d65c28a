//! Looking at a key on all nodes, without touching it.

use crate::protocol::message::{Found, Key, Reply};
use crate::runtime::broadcast::Broadcast;
use crate::runtime::shared::Shared;

/// Asks every node once, and waits for their answers as long as a round would. Returns what each of them told, in the order
/// of the nodes.
///
/// # Cancellation safety
///
/// Dropping the future changes nothing.
pub(crate) async fn inspect(shared: &Shared, key: &Key) -> Vec<Reply> {
    let replies = Broadcast::inspect(shared, key).all().await;
    for reply in &replies {
        if let Reply::Found(Found { holder, .. }) = reply {
            shared.note_life(key, holder.as_ref());
        }
    }
    replies
}
