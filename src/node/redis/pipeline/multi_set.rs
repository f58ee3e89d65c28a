//! Tests `MSETEX`, and applies its reply to each set of a batch. [`SetBatching`] makes the
//! decisions.
//!
//! [`SetBatching`]: crate::protocol::nodes::set_batching::SetBatching

use redis::Value;

use super::{OutOfSync, Pending, Pipeline};
use crate::node::redis::address::Address;
use crate::node::redis::command::batch::{decode_multi_set, multi_set_probe};
use crate::node::redis::server_error;
use crate::protocol::lock::Instant;
use crate::protocol::nodes::set_batching::Outcome;

impl Pipeline<'_> {
    /// Adds the test of `MSETEX` to the next write, if the connection is about to use the command.
    pub(super) fn probe_multi_set(&mut self) {
        if !self.capabilities.cannot_batch() && self.set_batching.poll_probe() {
            self.wire.next.add_command(multi_set_probe(&self.settings.prefix));
            self.pending.push_back(Pending::MultiSetProbe);
        }
    }

    pub(super) fn handle_multi_set_probe(&mut self, reply: Value, address: &Address) {
        self.set_batching.handle_probe(&outcome(reply, address).unwrap_or(Outcome::Unsupported));
    }

    /// Completes or resends the `count` oldest pending calls, which were sent as one `MSETEX`.
    pub(super) fn handle_sets(
        &mut self,
        count: usize,
        reply: Value,
        address: &Address,
        at: Instant,
    ) -> Result<(), OutOfSync> {
        let outcome = outcome(reply, address).ok_or(OutOfSync)?;
        tracing::trace!(node = %self.settings.node, ?outcome, "batch of sets");
        self.set_batching.handle_batch(&outcome);
        for _ in 0..count {
            let Some(Pending::Call(mut call, _)) = self.pending.pop_front() else {
                return Err(OutOfSync);
            };
            // If the owner is released after this check, the release is still in the inbox, and so
            // is written after the set.
            match outcome.reply_to_set(call.may_repeat()) {
                Some(reply) => self.finish(&mut call, reply, at),
                None => self.send(call),
            }
        }
        Ok(())
    }
}

/// What the reply to an `MSETEX` means; `None` if it is malformed.
fn outcome(reply: Value, address: &Address) -> Option<Outcome> {
    decode_multi_set(
        server_error::read(Ok(reply)).ok()?.map_err(|error| error.without_password(address)),
    )
}
