//! Capability checks that are deferred from the handshake, to share a round trip with the first
//! requests.
//!
//! They are the first commands in the pipeline, so their results are known before the reply to any
//! request is read.

use redis::Value;

use super::{Next, Pending, Pipeline};
use crate::node::redis::command::{Form, delete_if, holder_probe};
use crate::node::redis::names;
use crate::node::redis::query::is_forbidden;
use crate::protocol::lock::message::{Reply, Unknown};

/// A capability that the pipeline uses before it is confirmed.
pub(super) enum Check {
    SetGet,
    NativeDelete,
}

impl Pipeline<'_> {
    /// Adds the checks. Call it before any request, and only if scripts may be used.
    pub(in crate::node::redis) fn push_checks(&mut self) {
        let prefix = &self.settings.prefix;
        if self.capabilities.set_get {
            self.wire.next.add_command(holder_probe(prefix));
            self.pending.push_back(Pending::Check(Check::SetGet));
        }
        if let Some(native) = self.capabilities.delete {
            self.wire.next.add_command(delete_if(&names::none(prefix), b"", Form::Delete(native)));
            self.pending.push_back(Pending::Check(Check::NativeDelete));
        }
    }

    pub(super) fn handle_check(&mut self, check: &Check, reply: Value) {
        match check {
            Check::SetGet => {
                self.distrusts_set_get = !matches!(reply, Value::BulkString(_));
                self.capabilities.set_get &= !self.distrusts_set_get;
            }
            Check::NativeDelete
                if reply.extract_error().is_err_and(|error| is_forbidden(&error)) =>
            {
                self.capabilities.delete = None;
            }
            Check::NativeDelete => {}
        }
    }

    /// Handles a `SET … NX GET` that was already sent when its check failed. On such a server nil
    /// may mean "held", so the reply is ignored, and the claim script finds out who has the key.
    pub(super) fn after_failed_check(&self, form: Form, may_repeat: bool) -> Option<Next> {
        (self.distrusts_set_get && form.asks_for_holder()).then(|| {
            if may_repeat {
                Next::Resend(Form::Digest)
            } else {
                Next::Finish(Reply::Unknown(Unknown::Error(
                    "the reply to SET NX GET is not reliable here".into(),
                )))
            }
        })
    }
}
