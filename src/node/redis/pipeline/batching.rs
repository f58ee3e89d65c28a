//! Serves releases, extensions or the counters of fenced sets with one script if several are ready together.
//!
//! A batch goes out behind the other calls that were ready with it. So it is sent early if a later call has one of its keys:
//! the commands for one key keep their order.

use redis::Value;
use smallvec::SmallVec;

use super::{OutOfSync, Pending, Pipeline};
use crate::node::Call;
use crate::node::redis::address::Address;
use crate::node::redis::command::batch::{Batch, MAX_BATCH};
use crate::node::redis::command::{self, Form};
use crate::node::redis::connect::bounds::TRUNCATED_LEN;
use crate::protocol::message::Operation;
use crate::protocol::time::Instant;

/// The fewest operations for which the script is cheaper than their own commands.
const MIN_BATCH: usize = 3;

/// The calls that are collected for the next batches.
#[derive(Default)]
pub(super) struct Batches {
    /// By [`Batch`].
    calls: [Vec<Call>; 3],
    /// The hashes of their keys.
    keys: Vec<u64>,
    /// Whether the server has been sent the script's text.
    is_loaded: [bool; 3],
}

impl Pipeline<'_> {
    /// The batch that a call may join. Sends those that it must not overtake.
    pub(super) fn batch_for(&mut self, call: &Call) -> Option<Batch> {
        let (request, can_batch) = (call.request()?, self.capabilities.batches);
        let batch = match request.operation {
            _ if self.capabilities.one_by_one() => None,
            // Without a cleanup the key is known to be another's, and its value may be long.
            Operation::Release { .. } if can_batch => request.cleanup.as_ref().map(|_| Batch::Releases),
            Operation::SetFenced { .. } if can_batch && !self.capabilities.no_time => Some(Batch::Counters),
            Operation::Extend { .. } => Some(Batch::Extensions),
            Operation::Set { .. } => None,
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
            self.batches.keys.extend(batch.map(|_| key));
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
        for batch in [Batch::Releases, Batch::Extensions, Batch::Counters] {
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
        let mut asking = 0;
        for index in 0..calls.len() {
            if let Some(Operation::Release { asks: true, .. }) = calls[index].operation() {
                calls.swap(asking, index);
                asking += 1;
            }
        }
        let (prefix, mut form) = (&self.settings.prefix, Form::Digest);
        let operations: SmallVec<[_; MAX_BATCH]> = calls.iter().filter_map(Call::operation).collect();
        for operation in operations.iter().filter(|_| batch == Batch::Counters) {
            form = command::form(operation, self.capabilities);
            let mut set = command::with_room_for(operation, form);
            command::encode(&mut set, operation, form, prefix);
            self.wire.next.add_command(set);
        }
        let is_loaded = std::mem::replace(&mut self.batches.is_loaded[batch as usize], true);
        self.wire.next.add_command(batch.encode(&operations, is_loaded, prefix));
        drop(operations);
        self.pending.push_back(Pending::Batch(batch, calls.len()));
        self.pending.extend(calls.drain(..).map(|call| Pending::Call(call, form)));
    }

    /// Takes the replies to a batch, and gives each of its requests an outcome of its own.
    pub(super) fn handle_batch(
        &mut self,
        (batch, count): (Batch, usize),
        mut replies: impl Iterator<Item = Value>,
        address: &Address,
        at: Instant,
    ) -> Result<(), OutOfSync> {
        let sets: Vec<_> = replies.by_ref().take(if batch == Batch::Counters { count } else { 0 }).collect();
        let each = match replies.next().ok_or(OutOfSync)? {
            Value::ServerError(error) => {
                self.batches.is_loaded[batch as usize] = false;
                match (batch, error.code()) {
                    (Batch::Extensions, code) => self.capabilities.one_slot |= code == "CROSSSLOT",
                    (_, code) => self.capabilities.batches &= !matches!(code, "ERR" | "NOPERM" | "CROSSSLOT"),
                }
                Vec::new()
            }
            reply => batch.expand(reply, count).ok_or(OutOfSync)?,
        };
        let (mut sets, mut each) = (sets.into_iter(), each.into_iter());
        for _ in 0..count {
            match (sets.next(), each.next()) {
                // The script has checked the counter's TTL. If it failed, the fenced claim follows.
                (Some(set), raised) => {
                    let parts = vec![set, raised.unwrap_or(Value::Int(0)), Value::Int(i64::MAX)];
                    self.handle_reply(Value::Array(parts), address, at)?;
                }
                // The script failed as a whole, or returned this key's error as text. Releases and extensions are
                // idempotent, so the call is repeated alone and gets its own error.
                (None, None | Some(Value::BulkString(_))) => match self.pending.pop_front() {
                    Some(Pending::Call(call, _)) => self.send(call),
                    _ => return Err(OutOfSync),
                },
                (None, Some(reply)) => {
                    // MGET reads whole values, so it stays away from keys that may hold long ones.
                    self.capabilities.batches &= batch != Batch::Releases || !is_cut_value(&reply);
                    self.handle_reply(reply, address, at)?;
                }
            }
        }
        Ok(())
    }
}

fn is_cut_value(reply: &Value) -> bool {
    matches!(reply.as_sequence(), Some([Value::BulkString(value), ..]) if value.len() >= TRUNCATED_LEN)
}
