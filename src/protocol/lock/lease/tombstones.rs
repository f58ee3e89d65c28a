//! Keeps rivals out while the holder of a lost lock may still work: rule 8.
//!
//! A rival's restart delay covers only its own TTL. So a lease that the nodes have forgotten leaves
//! a tombstone there until its last validity ends. The lease stays lost: a tombstone is not the
//! owner, so it confirms no extension, and no copy of the lock's parts can resume.
//!
//! A reader joins the readers again instead. One tombstone could not stand for several readers, and
//! would keep new ones out. A rival cannot tell such a reader from one that holds the lock, so the
//! reader joins for a short time, and renews that.

use std::time::Duration;

use super::{Lease, Purpose, ToSend};
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::in_doubt::{Cleanup, Leftover};
use crate::protocol::lock::message::{Auxiliary, CallId, ConnectionId, NotSent, Operation};
use crate::protocol::lock::{Instant, NodeId, NodeSet, Ttl, Validity};

/// The call ID of a tombstone's writes and deletions. Their replies are no votes.
pub const TOMBSTONE_CALL: CallId = CallId(u64::MAX - 2);

/// The bounds of the pause before the writes are repeated, which grows with the time since the
/// latest loss. The key in their way is usually a waiter's, and soon gone.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The longest TTL of a reader that joins again. A writer with the default TTL would take more for
/// a long lock, and wait for it although the reader has left.
const LONGEST_REJOIN: Duration = Duration::from_secs(10);
const REJOIN_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Tombstones {
    /// The last validity that the holder has seen.
    validity: Validity,
    /// The time of the latest loss.
    lost_at: Instant,
    written_at: Option<Instant>,
    /// The nodes that have yet to be sent the write, or the deletion once the release has begun.
    unsent: NodeSet,
    /// The nodes that may have a tombstone.
    written: NodeSet,
    /// The nodes that have shown that they keep rivals out, since the last loss of data or renewal.
    blocking: NodeSet,
}

impl Tombstones {
    pub(super) fn new(validity: Validity, lost_at: Instant) -> Self {
        let [unsent, written, blocking] = [NodeSet::EMPTY; 3];
        Self { validity, lost_at, written_at: None, unsent, written, blocking }
    }
}

impl Lease {
    /// When to call [`Lease::write_tombstones`], if the client has last `seen` a possible loss of
    /// data at that time. A key that was merely deleted gets no tombstone, so that an operator or a
    /// test can still free a lock.
    pub fn tombstones_due(&self, seen: Option<Instant>) -> Option<Instant> {
        let tombstones = self.tombstones.as_ref().filter(|_| self.keeps_keys())?;
        let (seen, quorum) = (seen?, self.params.quorum);
        let may_let_rival_in = quorum.may_hold(quorum.all() - tombstones.blocking);
        let due = match tombstones.written_at.filter(|written_at| *written_at >= seen) {
            None => seen,
            Some(at) if may_let_rival_in => {
                at.after(at.since(tombstones.lost_at).clamp(SHORTEST_PAUSE, LONGEST_PAUSE))
            }
            Some(at) if self.tombstones_need_renewal() => at.after(REJOIN_INTERVAL),
            Some(_) => return None,
        };
        tombstones.validity.holds_at(due).then_some(due)
    }

    /// Schedules a write for each node that may let a rival in. None follows the release (rule 2).
    pub fn write_tombstones(&mut self, seen: Instant, now: Instant) {
        let (keeps_keys, need_renewal) = (self.keeps_keys(), self.tombstones_need_renewal());
        let Some(tombstones) = self.tombstones.as_mut().filter(|_| keeps_keys) else { return };
        let is_new_loss = tombstones.written_at.replace(now) < Some(seen);
        if is_new_loss {
            tombstones.lost_at = now;
        }
        if is_new_loss || need_renewal {
            tombstones.blocking = NodeSet::EMPTY;
        }
        if tombstones.validity.holds_at(now) {
            tombstones.unsent = self.params.quorum.all() - tombstones.blocking;
        }
    }

    /// Schedules a deletion for each node that may have a tombstone (rule 3).
    pub(super) fn clear_tombstones(&mut self) {
        if let Some(tombstones) = &mut self.tombstones {
            tombstones.unsent = tombstones.written;
        }
    }

    pub(super) fn has_unsent_tombstone(&self) -> bool {
        self.tombstones.as_ref().is_some_and(|tombstones| !tombstones.unsent.is_empty())
    }

    /// Whether this is a reply to the release that shows the lease's own tombstone, which is no
    /// sign of a revocation.
    pub(super) fn shows_own_tombstone(&self, answer: &Answer) -> bool {
        let Some(tombstones) = &self.tombstones else { return false };
        tombstones.written.contains(answer.node) && answer.reply.revokes(self.owner)
    }

    pub(super) fn poll_tombstone(&mut self) -> Option<ToSend> {
        let ttl = self.tombstone_ttl()?;
        let node = self.tombstones.as_mut()?.unsent.pop()?;
        let (key, owner) = (self.key.clone(), self.owner);

        if self.request == Purpose::Release {
            let doubt = *self.doubts.get(node.index())?;
            let cleanup = Cleanup::new(node, key, owner, doubt, ttl, self.params.drift)
                .removing(Leftover::Tombstone);
            let operation = cleanup.operation();
            return Some(ToSend { node, call: TOMBSTONE_CALL, operation, cleanup: Some(cleanup) });
        }

        let operation = match &self.reader {
            Some(reader) => {
                self.for_reader(reader, Operation::Claim { key, owner, ttl, fence: None })
            }
            None => Operation::Auxiliary { key, request: Auxiliary::SetTombstone { owner, ttl } },
        };
        Some(ToSend { node, call: TOMBSTONE_CALL, operation, cleanup: None })
    }

    fn tombstone_ttl(&self) -> Option<Ttl> {
        let needed = self.time_to_cover()?;
        Some(if self.is_reader() { needed.min(Ttl::unchecked(LONGEST_REJOIN)) } else { needed })
    }

    /// Whether the latest write ends before the last validity does.
    fn tombstones_need_renewal(&self) -> bool {
        self.tombstone_ttl() < self.time_to_cover()
    }

    /// The rest of the last validity at the latest write, plus its drift allowance.
    fn time_to_cover(&self) -> Option<Ttl> {
        let tombstones = self.tombstones.as_ref()?;
        let left = tombstones.validity.ttl_from(tombstones.written_at?, self.params.drift);
        Some(left.min(self.longest_ttl))
    }

    /// A tombstone shares the node's doubt with the key. That only makes cleanups more careful.
    pub(super) fn handle_tombstone_sent(
        &mut self,
        node: NodeId,
        accepted: Result<ConnectionId, NotSent>,
        now: Instant,
    ) {
        let (Ok(connection), Some(ttl)) = (accepted, self.tombstone_ttl()) else { return };
        if self.request == Purpose::Release {
            return;
        }
        if let Some(doubt) = self.doubts.get_mut(node.index()) {
            doubt.wrote(connection, now, ttl);
        }
        if let Some(tombstones) = self.tombstones.as_mut().filter(|_| self.reader.is_none()) {
            tombstones.written.insert(node);
        }
    }

    pub(super) fn handle_tombstone_answer(&mut self, answer: &Answer, now: Instant) {
        let Some(tombstones) = self.tombstones.as_mut().filter(|_| answer.creates) else { return };
        if let Some(doubt) = self.doubts.get_mut(answer.node.index()) {
            doubt.answered(answer.connection, &answer.reply, now);
        }

        // The owner's own value proves nothing: a failover can bring back its entry in the queue,
        // and with that a short reservation.
        if answer.reply.is_granted() {
            tombstones.blocking.insert(answer.node);
        } else {
            // The reply to a write from before the latest loss may have just entered it.
            tombstones.blocking.remove(answer.node);
        }
    }
}
