//! Which calls a single overloaded node is spared. A quorum's delay does not show such a node, so
//! the limit does not protect it.
//!
//! - A node that *lags* gets no new work. Nothing else would bound its backlog, and renewals would
//!   wait behind that as soon as another node fails. The price is that the attempts in flight at
//!   that failure can lack a quorum. A lock reaches the lagging node with its next renewal.
//! - Waiters need no admission, and when their polls time out they move to the next node with more
//!   of them. So the *poll window* limits the polls in flight on a saturated node.
//! - A congested node gets no holders' names. Renewals share their commands, but each name has its
//!   own, so the names would crowd out the renewals.

use std::time::Duration;

use crate::protocol::load::delay::{Delay, Load};
use crate::protocol::lock::lease::Lease;
use crate::protocol::lock::message::{Auxiliary, NotSent, Operation, Owner};
use crate::protocol::primitives::owner::OwnerKind;

/// So many open calls are no backlog, however slow the node is. It is also the narrowest poll
/// window.
const FEW_CALLS: usize = 16;

/// A backlog that never drains is soon taken for distance, so its node no longer counts as
/// congested. Dispensable calls therefore also stop at this delay, if there is a backlog.
const MAX_DISPENSABLE_DELAY: Duration = Duration::from_millis(400);

/// A semaphore's poll names all slots. So many add about the size of a plain poll.
const SLOTS_PER_POLL: usize = 4;

/// What a call is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    /// It keeps or releases something, and is never shed.
    Essential,
    /// An attempt, a query or a record, which the other nodes can serve.
    NewWork,
    /// A waiter's poll.
    Poll,
    /// A holder's name, which no lock needs, and which the next renewal repeats.
    Dispensable,
}

impl Traffic {
    pub fn of_lease(lease: &Lease, operation: &Operation) -> Self {
        if lease.is_attempt() && operation.creates() { Self::NewWork } else { Self::Essential }
    }

    /// What an operation outside any lease is for.
    pub fn of(operation: &Operation) -> Self {
        use Auxiliary::{Probe, ReadLongRecord, ReadRecord, ReadTtl};
        match operation {
            Operation::Queue { rename_from: None, .. } => Self::Poll,
            Operation::Inspect { .. }
            | Operation::Auxiliary {
                request: ReadRecord | ReadLongRecord | ReadTtl | Probe(_),
                ..
            } => Self::NewWork,
            Operation::Auxiliary { request, .. } if request.writes_record() => Self::NewWork,
            _ => Self::Essential,
        }
    }
}

/// A client's calls in flight on one node.
#[derive(Clone, Copy, Debug)]
pub struct InFlight {
    pub calls: usize,
    /// The [`poll_cost`] of those calls.
    pub polls: usize,
    pub poll_window: usize,
}

impl InFlight {
    /// Why a call is not sent to a node with this delay; `None` if it is.
    pub fn shed(
        self,
        traffic: Traffic,
        delay: Delay,
        quorum: impl FnOnce() -> Option<Delay>,
    ) -> Option<NotSent> {
        let lags = || self.calls > FEW_CALLS && delay.lags(quorum);
        match traffic {
            Traffic::Essential => None,
            Traffic::NewWork => lags().then_some(NotSent::Backlog),
            Traffic::Dispensable => {
                let is_backlogged = self.calls > FEW_CALLS && delay.latest > MAX_DISPENSABLE_DELAY;
                (is_backlogged || delay.load() >= Load::Congested).then_some(NotSent::Backlog)
            }
            Traffic::Poll if self.polls < self.poll_window => None,
            // After `Backlog` the waiter tries again here, and after any other refusal it moves to
            // the next node.
            Traffic::Poll => Some(if lags() { NotSent::Suspect } else { NotSent::Backlog }),
        }
    }
}

/// The poll window after a reply. It has no bound at first. Once narrowed, it grows slowly, because
/// all refused polls return at once.
pub fn poll_window_after(window: usize, delay: Delay) -> usize {
    match delay.load() {
        Load::Saturated => FEW_CALLS,
        Load::Congested => window,
        Load::Normal | Load::Slow => window.saturating_add(1),
    }
}

/// How much of the window an operation takes. A rename takes none, since it keeps a reservation.
pub fn poll_cost(operation: &Operation) -> usize {
    let Operation::Queue { owner, rename_from: None, .. } = operation else { return 0 };
    poll_size(*owner)
}

/// The size of this owner's poll, in plain polls.
pub fn poll_size(owner: Owner) -> usize {
    match OwnerKind::of(owner) {
        OwnerKind::QueuedForPermit { last_slot } => 1 + usize::from(last_slot) / SLOTS_PER_POLL,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::ms;

    #[test]
    fn a_dispensable_call_reaches_a_distant_node_but_not_a_busy_one() {
        for (shortest, latest, calls, is_sent) in [
            (1, 50, 500, true),
            (1, 150, 1, false),
            (900, 900, FEW_CALLS, true),
            (900, 900, FEW_CALLS + 1, false),
        ] {
            let delay = Delay { latest: ms(latest), shortest: ms(shortest) };
            let in_flight = InFlight { calls, polls: 0, poll_window: usize::MAX };

            let refusal = in_flight.shed(Traffic::Dispensable, delay, || None);

            assert_eq!(refusal.is_none(), is_sent, "{calls} calls, {latest} ms");
        }
    }
}
