//! Starts a direct attempt for a key. A waiter's claim starts in `queued.rs` instead.

use super::{Activity, KeyRequest};
use crate::protocol::lock::lease::{Asking, Lease};
use crate::protocol::lock::message::Key;
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::request::Host;
use crate::protocol::request::spec::{Role, Spec};

impl KeyRequest {
    /// Starts one attempt to acquire the key, with a new owner value (rule 2). A semaphore's is for
    /// `slot`, if that is given.
    pub(super) fn attempt(
        &mut self,
        asking: Asking,
        slot: Option<Key>,
        spec: &Spec,
        host: &mut impl Host,
    ) {
        // Choose the key.
        let role = spec.target.role(self.index);
        let (key, kind) = match role {
            Role::Lock(key) | Role::Reader { key, .. } => (key.clone(), OwnerKind::Plain),
            Role::Gate(key) => (key.clone(), OwnerKind::Writer),
            Role::Permit(semaphore) => {
                let next = || {
                    let candidate = self.candidates.as_mut().and_then(Vec::pop);
                    semaphore.slot(candidate.unwrap_or_else(|| guess_slot(semaphore, host)))
                };
                (slot.unwrap_or_else(next), OwnerKind::Plain)
            }
        };

        // Draw a new owner, so that no undo of an earlier attempt can delete this one's key.
        let Some(owner) = host.new_owner(kind) else {
            self.activity = Activity::Stopped;
            return;
        };

        // Choose the settings, and the nodes that a contended attempt does not wait for.
        let params = spec.params(role, host);
        let mut options = spec.options(role, host);
        // Only a first attempt, which leaves time for a full round from the queue.
        if self.strategy.is_first_attempt()
            && self.strategy.would_queue(host.now().after(params.timeouts.reply))
        {
            options.skipped = host.avoided_nodes();
        } else if let Some(earlier) = host.lease(self.index) {
            // A hung node costs a request one reply timeout, and not one for each immediate retry.
            options.skipped = earlier.round().timed_out();
        }

        // Start the lease. The clock is read before the first send (rule 1), but after the
        // preparation, which would otherwise shorten the validity.
        let mut lease = Lease::acquire(params, key, owner, asking, options, host.now());
        if let Role::Reader { gate, .. } = role {
            lease.share(Some(gate.clone()));
        }
        self.activity = Activity::Attempting;
        host.start_lease(self.index, lease, Some(role.queue()));
    }
}

/// The slot that this client has just released, or else any. In a busy semaphore, a wrong guess
/// costs two round trips and a command that names every slot.
fn guess_slot(semaphore: &Semaphore, host: &mut impl Host) -> u8 {
    let ranks = Role::Permit(semaphore).ranks(host).unwrap_or_default();
    let queue_node = ranks.as_slice().first();
    match queue_node.and_then(|node| host.take_free_slot(semaphore.queue(), *node)) {
        // It may be that of a larger semaphore with the same name.
        Some(slot) if semaphore.slots().contains(&slot) => slot,
        _ => semaphore.random_slot(host.random()),
    }
}
