//! Limits the polls that a client has in flight on a node that has fallen far behind.
//!
//! Waiters need no turn, and when their polls time out they move to the next node with more of them. So thousands of
//! waiters, or those of a large semaphore, would keep a majority too slow for renewals.

use std::time::Duration;

use crate::protocol::delay::{Delay, congested_after};
use crate::protocol::message::{Operation, Owner};
use crate::protocol::primitives::owner::OwnerKind;

/// The window of a node that has never fallen behind.
pub const OPEN: usize = usize::MAX;

const NARROW: usize = 16;

/// How far beyond congestion a node must be. Common jitter stays below this.
const MARGIN: Duration = Duration::from_millis(300);

/// A semaphore's poll names all slots. So many add about the size of a plain poll.
const SLOTS_PER_POLL: usize = 4;

/// The window after a reply. It grows slowly, because all refused polls return at once.
pub fn after_reply(window: usize, delay: Delay) -> usize {
    if delay.latest > congested_after(delay.shortest).saturating_add(MARGIN) {
        NARROW
    } else if delay.is_congested() {
        window
    } else {
        window.saturating_add(1)
    }
}

/// How much of the window an operation takes. A rename takes none, since it keeps a reservation.
pub fn cost(operation: &Operation) -> usize {
    let Operation::Queue { owner, rename_from: None, .. } = operation else { return 0 };
    size(*owner)
}

/// The size of this owner's poll, in plain polls.
pub fn size(owner: Owner) -> usize {
    match OwnerKind::of(owner) {
        OwnerKind::QueuedForPermit { last_slot } => 1 + usize::from(last_slot) / SLOTS_PER_POLL,
        _ => 1,
    }
}
