//! Combines sets, releases, extensions or fencing counter updates into one command when several are
//! ready at once.
//!
//! A batch is sent after the unbatched calls of the same write. To keep each key's commands in
//! order, it is sent early if a later call uses one of its keys.
//!
//! That spares the servers: one script call releases up to 64 locks, for example. Each lock still
//! gets its own result. On Redis 8.4 and Valkey 9.1, several sets can share one `MSETEX … NX`, and
//! `protocol/nodes/set_batching.rs` decides when they do.

use std::collections::HashSet;
use std::hash::BuildHasherDefault;

use redis::Value;
use smallvec::SmallVec;

use super::{OutOfSync, Pending, Pipeline};
use crate::node::Call;
use crate::node::redis::address::Address;
use crate::node::redis::command::batch::{Batch, MAX_BATCH};
use crate::node::redis::command::{self, Form};
use crate::node::redis::connect::bounds::TRUNCATED_LEN;
use crate::protocol::lock::message::Operation;
use crate::protocol::lock::{Instant, QuickHasher};

/// The smallest batch for which one command is cheaper than separate commands.
const MIN_BATCH: usize = 3;

/// The calls collected for the next batch of each kind.
#[derive(Default)]
pub(super) struct Batches {
    /// Indexed by [`Batch`].
    calls: [Vec<Call>; Batch::ALL.len()],
    /// The hashes of the collected calls' keys.
    keys: HashSet<u64, BuildHasherDefault<QuickHasher>>,
    /// Whether each kind's script has been sent as text, so that `EVALSHA` can be used.
    is_loaded: [bool; Batch::ALL.len()],
}

impl Pipeline<'_> {
    /// The kind of batch that `call` can join, if any. First sends the collected batches if the
    /// call must not overtake them.
    pub(super) fn batch_for(&mut self, call: &Call) -> Option<Batch> {
        let request = call.request()?;
        let can_batch = self.capabilities.batches;
        let batch = match request.operation {
            _ if self.capabilities.cannot_batch() => None,
            // A release without a cleanup targets a key known to hold another value, which may be
            // too long to read in a batch.
            Operation::Release { .. } if can_batch => {
                request.cleanup.as_ref().map(|_| Batch::Releases)
            }
            Operation::SetFenced { .. } if can_batch && !self.capabilities.no_time => {
                Some(Batch::Counters)
            }
            Operation::Extend { carry: None, .. }
                if can_batch && self.capabilities.conditional_expire =>
            {
                Some(Batch::PlainExtensions)
            }
            Operation::Extend { .. } => Some(Batch::Extensions),
            Operation::Set { .. } => {
                let first =
                    self.batches.calls[Batch::Sets as usize].first().and_then(Call::operation);
                self.set_batching.may_join(&request.operation, first).then_some(Batch::Sets)
            }
            _ => {
                self.send_batches();
                return None;
            }
        };

        if batch.is_some() || !self.batches.keys.is_empty() {
            let key = request.operation.key().quick_hash();
            if self.batches.keys.len() >= MAX_BATCH || self.batches.keys.contains(&key) {
                self.send_batches();
            }
            if batch.is_some() {
                self.batches.keys.insert(key);
            }
        }
        batch
    }

    pub(super) fn collect(&mut self, batch: Batch, call: Call) {
        self.batches.calls[batch as usize].push(call);
    }

    pub(super) fn send_batches(&mut self) {
        if self.batches.keys.is_empty() {
            return;
        }
        self.batches.keys.clear();
        for batch in Batch::ALL {
            let mut calls = std::mem::take(&mut self.batches.calls[batch as usize]);
            if calls.len() < MIN_BATCH {
                calls.drain(..).for_each(|call| self.send(call));
            } else {
                self.send_batch(batch, &mut calls);
            }
            self.batches.calls[batch as usize] = calls;
        }
    }

    fn send_batch(&mut self, batch: Batch, calls: &mut Vec<Call>) {
        // `Batch::encode` expects the releases that ask about waiters to come first.
        let mut asking = 0;
        for index in 0..calls.len() {
            if let Some(Operation::Release { asks: true, .. }) = calls[index].operation() {
                calls.swap(asking, index);
                asking += 1;
            }
        }

        let prefix = &self.settings.prefix;
        let mut form = if batch == Batch::Sets { Form::Set } else { Form::Digest };
        let operations: SmallVec<_, MAX_BATCH> = calls.iter().filter_map(Call::operation).collect();
        if batch == Batch::Counters {
            for operation in &operations {
                form = command::form(operation, self.capabilities);
                let mut set = command::with_room_for(operation, form);
                command::encode(&mut set, operation, form, prefix);
                self.wire.next.add_command(set);
            }
        }

        let is_loaded = std::mem::replace(&mut self.batches.is_loaded[batch as usize], true);
        self.wire.next.add_command(batch.encode(&operations, is_loaded, prefix));
        drop(operations);
        self.pending.push_back(Pending::Batch(batch, calls.len()));
        self.pending.extend(calls.drain(..).map(|call| Pending::Call(call, form)));
    }

    /// Consumes the replies of a batch script, and handles the outcome of each of its calls.
    pub(super) fn handle_batch(
        &mut self,
        (batch, count): (Batch, usize),
        mut replies: impl Iterator<Item = Value>,
        address: &Address,
        at: Instant,
    ) -> Result<(), OutOfSync> {
        let sets: Vec<_> =
            replies.by_ref().take(if batch == Batch::Counters { count } else { 0 }).collect();
        let each = match replies.next().ok_or(OutOfSync)? {
            Value::ServerError(error) => {
                self.batches.is_loaded[batch as usize] = false;
                match (batch, error.code()) {
                    (Batch::Extensions, code) => self.capabilities.one_slot |= code == "CROSSSLOT",
                    (_, code) => {
                        self.capabilities.batches &= !matches!(code, "ERR" | "NOPERM" | "CROSSSLOT")
                    }
                }
                Vec::new()
            }
            reply => batch.expand(reply, count).ok_or(OutOfSync)?,
        };

        let mut sets = sets.into_iter();
        let mut each = each.into_iter();
        for _ in 0..count {
            match (sets.next(), each.next()) {
                (Some(set), raised) => {
                    self.handle_reply(command::counted_set(set, raised), address, at)?
                }
                // The script failed as a whole, or returned this key's error as text. Releases and
                // extensions are idempotent, so the call is repeated alone and gets its own error.
                (None, None | Some(Value::BulkString(_))) => match self.pending.pop_front() {
                    Some(Pending::Call(call, _)) => self.send(call),
                    _ => return Err(OutOfSync),
                },
                (None, Some(reply)) => {
                    // These scripts read whole values with `MGET`, so stop using them once a long
                    // value has been seen.
                    let reads_values = matches!(batch, Batch::Releases | Batch::PlainExtensions);
                    self.capabilities.batches &= !(reads_values && is_truncated_value(&reply));
                    self.handle_reply(reply, address, at)?;
                }
            }
        }
        Ok(())
    }
}

fn is_truncated_value(reply: &Value) -> bool {
    matches!(
        reply.as_sequence(),
        Some([Value::BulkString(value), ..]) if value.len() >= TRUNCATED_LEN
    )
}
