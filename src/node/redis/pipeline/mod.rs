//! The request pipeline of one connection: encodes calls, matches replies to them by order, and falls back to other forms.
//!
//! It owns every call until it is answered, so a caller may be gone long before.

mod batching;
mod checks;
pub(super) mod late_extensions;
pub(super) mod long_values;
mod wire;

use std::collections::VecDeque;
use std::task::{Context, Poll};

use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult, Value};
use smallvec::SmallVec;
use tokio::time::Instant as TokioInstant;

use self::batching::Batches;
use self::checks::Check;
use self::late_extensions::LateExtensions;
use self::wire::Wire;
use super::address::Address;
use super::command::batch::Batch;
use super::command::{self, Capabilities, Form};
use super::probe::lists;
use super::query::command;
use super::redact;
use super::server_error::{self, ServerError};
use super::settings::Settings;
use crate::node::Call;
use crate::protocol::message::{Operation, Reply, ServerMessage, Unknown};
use crate::protocol::restart::Eligibility;
use crate::protocol::time::Instant;

/// Most commands in one write. Larger ones save no more CPU time, and delay the first reply.
const MOST_PER_WRITE: usize = 64;

/// A reply cannot belong to its request, so no later reply on this connection can be trusted.
pub(super) struct OutOfSync;

/// What the next reply belongs to.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are calls, and a box would be freed on another thread"
)]
enum Pending {
    Call(Call, Form),
    /// A script for this many of the calls that follow.
    Batch(Batch, usize),
    /// A `PING` with the number that its reply must have.
    Ping(u64),
    /// A write whose integer reply changes nothing.
    Upkeep,
    /// A reading of the record of node lists, with the node's last known time in microseconds.
    Lists(u64),
    Check(Check),
}

/// What follows from a reply.
enum Next {
    Finish(Reply),
    Resend(Form),
}

/// The requests on one connection. See the module.
pub(super) struct Pipeline<'a> {
    settings: &'a Settings,
    pub(super) capabilities: Capabilities,
    pub(super) late: &'a mut LateExtensions,
    /// A reply suggests that the server's role has changed.
    pub(super) wants_probe: bool,
    /// `SET … NX GET` has failed its check.
    distrusts_set_get: bool,
    wire: Wire,
    pending: VecDeque<Pending>,
    batches: Batches,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(
        settings: &'a Settings,
        connection: MultiplexedConnection,
        capabilities: Capabilities,
        late: &'a mut LateExtensions,
    ) -> Self {
        let (wire, pending, batches) = (Wire::new(connection), VecDeque::new(), Batches::default());
        Self {
            settings,
            capabilities,
            late,
            wants_probe: false,
            distrusts_set_get: false,
            wire,
            pending,
            batches,
        }
    }

    /// Adds a call to the next write.
    pub(super) fn push(&mut self, call: Call) {
        let Some(operation) = call.operation() else { return };
        self.late.sends(operation);
        match self.batch_for(&call) {
            Some(batch) => self.collect(batch, call),
            None => self.send(call),
        }
    }

    pub(super) fn push_ping(&mut self, token: u64) {
        self.wire.next.add_command(command!("PING", token));
        self.pending.push_back(Pending::Ping(token));
    }

    /// Adds a write with an integer reply that nobody needs.
    pub(super) fn push_upkeep(&mut self, command: Cmd) {
        self.wire.next.add_command(command);
        self.pending.push_back(Pending::Upkeep);
    }

    /// Adds a reading of the record of node lists, which is checked for conflicts. `time` is the node's last known time.
    pub(super) fn push_read_lists(&mut self, time: u64) {
        self.wire.next.add_command(lists::get(&self.settings.prefix));
        self.pending.push_back(Pending::Lists(time));
    }

    /// Hands the next write to the connection.
    pub(super) fn flush(&mut self) {
        self.send_batches();
        self.wire.flush();
    }

    fn send(&mut self, mut call: Call) {
        let Some(operation) = call.operation() else { return };
        match (self.capabilities.refuses(operation), command::form(operation, self.capabilities)) {
            (Some(why), _) => self.finish(&mut call, Reply::Forbidden(why), self.settings.clock.now()),
            (None, Form::Digest) => {
                // A release is a script here, and the hand-over script costs no more if nobody waits.
                call.hand_over_at_once();
                self.send_as(call, Form::Digest);
            }
            (None, form) => self.send_as(call, form),
        }
    }

    fn send_as(&mut self, mut call: Call, form: Form) {
        // Only this form can shorten a TTL, and a call that falls back to it goes out behind later calls.
        if form == Form::SetIfEq && call.is_superseded() {
            let reply = Reply::Refused("superseded by a later request for this lock".into());
            return self.finish(&mut call, reply, self.settings.clock.now());
        }
        let Some(operation) = call.operation() else { return };
        let mut first = command::with_room_for(operation, form);
        command::encode(&mut first, operation, form, &self.settings.prefix);
        command::add_rest(self.wire.next.add_command(first), operation, form, &self.settings.prefix);
        self.pending.push_back(Pending::Call(call, form));
        if self.wire.next.len() >= MOST_PER_WRITE {
            self.wire.flush();
        }
    }

    /// When the oldest command in flight was sent.
    pub(super) fn waiting_since(&self) -> Option<TokioInstant> {
        self.wire.waiting_since()
    }

    /// The replies to the oldest write, for [`Pipeline::handle_replies`], and when it was sent.
    pub(super) fn poll_replies(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<RedisResult<(Vec<Value>, TokioInstant)>> {
        self.wire.poll_replies(cx)
    }

    /// Gives each reply to its request. Neither a reply nor an error passes on the password of `address`.
    pub(super) fn handle_replies(&mut self, replies: Vec<Value>, address: &Address) -> Result<(), OutOfSync> {
        let (mut replies, at) = (replies.into_iter(), self.settings.clock.now());
        let is_count = |reply: &Value| matches!(reply, Value::Int(_) | Value::ServerError(_));
        while let Some(reply) = replies.next() {
            match self.pending.front() {
                Some(&Pending::Call(_, form)) if form.commands() > 1 => {
                    let rest: SmallVec<[Value; 2]> = replies.by_ref().take(form.commands() - 1).collect();
                    if !rest.iter().all(is_count) {
                        return Err(OutOfSync);
                    }
                    self.handle_reply(command::joined(form, reply, &rest), address, at)?;
                }
                Some(Pending::Call(..)) => self.handle_reply(reply, address, at)?,
                _ => match self.pending.pop_front() {
                    Some(Pending::Batch(batch, count)) => {
                        self.handle_batch(
                            (batch, count),
                            std::iter::once(reply).chain(&mut replies),
                            address,
                            at,
                        )?;
                    }
                    Some(Pending::Ping(token)) if is_echo(&reply, token) => {}
                    Some(Pending::Check(check)) => self.handle_check(&check, reply),
                    Some(Pending::Upkeep) if is_count(&reply) => {}
                    Some(Pending::Lists(time))
                        if matches!(reply, Value::Array(_) | Value::ServerError(_)) =>
                    {
                        let Settings { lists_in_use, node, .. } = self.settings;
                        lists_in_use.check(*node, &lists::read_lists(&reply, time), at);
                    }
                    _ => return Err(OutOfSync),
                },
            }
        }
        self.flush();
        if self.pending.is_empty() {
            self.pending.shrink_to(4 * MOST_PER_WRITE);
        }
        Ok(())
    }

    /// The reply to the oldest request.
    fn handle_reply(&mut self, reply: Value, address: &Address, at: Instant) -> Result<(), OutOfSync> {
        let Some(Pending::Call(mut call, form)) = self.pending.pop_front() else {
            return Err(OutOfSync);
        };
        match self.interpret(&call, form, reply, address) {
            Some(Next::Finish(reply)) => self.finish(&mut call, reply, at),
            Some(Next::Resend(form)) => self.send_as(call, form),
            None => {
                self.pending.push_front(Pending::Call(call, form));
                return Err(OutOfSync);
            }
        }
        Ok(())
    }

    /// `None` if the reply has the wrong shape.
    fn interpret(&mut self, call: &Call, form: Form, value: Value, address: &Address) -> Option<Next> {
        let operation = call.operation()?;
        if let Some(expire) = command::end_of_counter(operation, &value, &self.settings.prefix) {
            self.push_upkeep(expire);
        }
        let value = match server_error::read(Ok(value)).ok()? {
            Ok(value) => redact::without_password(operation, value, address),
            Err(error) => {
                let error = error.without_password(address);
                return Some(self.after_error(operation, form, &error, call.may_repeat()));
            }
        };
        if let Some(next) = self.after_failed_check(form, call.may_repeat()) {
            return Some(next);
        }
        if let Some(form) =
            command::next_form(operation, form, &value, self.capabilities).filter(|_| call.may_repeat())
        {
            return Some(Next::Resend(form));
        }
        match command::decode(operation, form, &value) {
            Reply::Unknown(Unknown::Garbled(_)) => None,
            reply if form.only_creates() => Some(Next::Finish(reply)),
            reply => Some(Next::Finish(self.late.weigh(operation, reply))),
        }
    }

    fn after_error(
        &mut self,
        operation: &Operation,
        form: Form,
        error: &ServerError,
        may_repeat: bool,
    ) -> Next {
        let capabilities = &mut self.capabilities;
        let other = command::other_form(form, error, capabilities)
            .or_else(|| command::without_scripts(operation, form, error, capabilities))
            .or_else(|| command::release_alone(operation, form, error, capabilities));
        if let Some(form) = other.filter(|_| may_repeat) {
            return Next::Resend(form);
        }
        self.wants_probe |=
            matches!(error.code.as_str(), "READONLY" | "MASTERDOWN" | "MOVED" | "CLUSTERDOWN");
        Next::Finish(command::with_earlier_form(operation, form, command::decode_error(form, error)))
    }

    fn finish(&mut self, call: &mut Call, reply: Reply, at: Instant) {
        let Settings { node, node_table, .. } = self.settings;
        if let Some(operation) = call.operation() {
            // A replica takes no writes, so this one may have been promoted.
            self.wants_probe |= operation.creates()
                && reply.is_granted()
                && node_table.last_eligibility(*node) == Eligibility::Replica;
            tracing::trace!(%node, operation = operation.name(), %reply, "answered");
        }
        let hand_over = call.next(&reply, at);
        call.answer(reply, at);
        if let Some(call) = hand_over {
            self.send(call);
        }
    }

    /// Whether a `SET … GET` is in flight.
    pub(super) fn fetches_holder(&self) -> bool {
        self.pending.iter().any(|pending| matches!(pending, Pending::Call(_, form) if form.asks_for_holder()))
    }

    /// The connection has ended: the outcome of every request in flight is unknown. Returns whether there was one.
    pub(super) fn abort(&mut self, reason: &ServerMessage) -> bool {
        let (mut any, at) = (false, self.settings.clock.now());
        for pending in std::mem::take(&mut self.pending) {
            let Pending::Call(mut call, form) = pending else { continue };
            if let (Form::SetIfEq, Some(operation)) = (form, call.operation()) {
                self.late.left(operation);
            }
            self.finish(&mut call, Reply::Unknown(Unknown::ConnectionLost(reason.clone())), at);
            any = true;
        }
        any
    }
}

/// Whether this may be the reply to a `PING`. An error says nothing: the command may be forbidden, or the server busy.
fn is_echo(reply: &Value, token: u64) -> bool {
    match reply {
        Value::BulkString(bytes) => *bytes == token.to_string().as_bytes(),
        // From a server that does not know PING with an argument.
        Value::SimpleString(word) => word == "PONG",
        reply => matches!(reply, Value::ServerError(_)),
    }
}
