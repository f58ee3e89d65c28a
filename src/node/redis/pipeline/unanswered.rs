//! Fails the calls that get no usable reply. Their outcome is unknown, since the server may have
//! executed them.

use redis::{RedisError, Value};

use super::{Pending, Pipeline, Reloads};
use crate::node::Call;
use crate::node::redis::address::Address;
use crate::node::redis::command::Form;
use crate::node::redis::server_error;
use crate::protocol::lock::message::{Reply, ServerMessage, Unknown};

impl Pipeline<'_> {
    /// Fails all calls in flight, after the connection has ended. Returns whether there were any.
    pub(in crate::node::redis) fn abort(&mut self, reason: &ServerMessage) -> bool {
        let mut calls = Vec::new();
        for pending in std::mem::take(&mut self.pending) {
            match pending {
                Pending::Call(call, form) => calls.push((call, Some(form))),
                Pending::HeldBack(held) => calls.push((held.call, None)),
                _ => {}
            }
        }
        calls.extend(self.trailers.cover.take_held_back().map(|held| (held.call, None)));

        let any = !calls.is_empty();
        for (call, form) in calls {
            self.fail(call, form, Unknown::ConnectionLost(reason.clone()));
        }
        any
    }

    /// Fails the calls and checks of the oldest write, whose `PING` got this error.
    pub(in crate::node::redis) fn handle_refused_ping(
        &mut self,
        error: &RedisError,
        address: &Address,
    ) {
        let reason = server_error::describe(error, address);
        while let Some(pending) = self.pending.pop_front() {
            match pending {
                Pending::EndOfWrite => break,
                Pending::Call(call, form) => {
                    self.fail(call, Some(form), Unknown::Error(reason.clone()))
                }
                Pending::HeldBack(held) => {
                    self.fail(held.call, None, Unknown::Error(reason.clone()))
                }
                Pending::Check(check) => self.handle_check(&check, Value::Nil),
                Pending::MultiSetProbe => self.handle_multi_set_probe(Value::Nil, address),
                Pending::Batch(..)
                | Pending::Housekeeping
                | Pending::Setting
                | Pending::Lists(_) => {}
            }
        }
        // A script's text may have been in this write.
        self.reloads = Reloads::default();
        self.wants_probe = true;
        self.flush();
    }

    /// `form` is that of the command whose reply is missing, if one is.
    fn fail(&mut self, mut call: Call, form: Option<Form>, why: Unknown) {
        if let (Some(Form::SetIfEq), Some(operation)) = (form, call.operation()) {
            self.late.add_unanswered(operation);
        }
        self.finish(&mut call, Reply::Unknown(why), self.settings.clock.now());
    }
}
