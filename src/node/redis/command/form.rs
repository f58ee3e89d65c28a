//! The form in which an operation is sent, and the one to fall back to if the server refuses it.

use super::capabilities::{Capabilities, NativeDelete, RUN_SCRIPTS};
use super::primitives;
use crate::node::redis::server_error::ServerError;
use crate::protocol::message::Operation;

/// The form in which an operation was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// `SET … NX PX`.
    Set,
    /// `SET … NX GET PX`.
    SetGet,
    /// One of these two, and behind it in the same write what raises the counter. Others' commands may come in between:
    /// while the key is this owner's, others only raise the counter.
    SetAndCount {
        /// With `GET`.
        get: bool,
    },
    /// A native compare-and-delete.
    Delete(NativeDelete),
    /// The same, and behind it the question whether a client waits: two commands in one write, in this order. A waiter that
    /// enters the queue before the deletion is seen, and one that enters later finds the key free.
    DeleteAndAsk(NativeDelete),
    /// `SET … IFEQ … GET PX`, with a life of a millisecond to release.
    SetIfEq,
    /// `GET`.
    Get,
    /// `SET … PX`, `GETRANGE` or `PTTL` of a record.
    Record,
    /// The script that writes a record on a full server, by its text.
    RecordWhenFull,
    /// A script by its digest.
    Digest,
    /// A script by its text.
    Text,
    /// The script that releases the key, by its text, without a look at the queue.
    ReleaseAlone,
}

impl Form {
    /// How many commands it is.
    pub(crate) fn commands(self) -> usize {
        match self {
            Self::DeleteAndAsk(_) => 2,
            Self::SetAndCount { .. } => 3,
            _ => 1,
        }
    }

    /// Whether it asks for the value under a key. A server may end a connection rather than send a long one.
    pub(crate) fn asks_for_holder(self) -> bool {
        matches!(self, Self::SetGet | Self::SetAndCount { get: true })
    }

    /// Whether it creates a key, and leaves one that is there as it is.
    pub(crate) fn only_creates(self) -> bool {
        matches!(self, Self::Set | Self::SetGet | Self::SetAndCount { .. })
    }

    /// Whether it is a script.
    pub(super) fn is_script(self) -> bool {
        matches!(self, Self::Digest | Self::Text | Self::ReleaseAlone | Self::RecordWhenFull)
    }
}

/// The form for an operation on a server with these capabilities.
pub(crate) fn form(operation: &Operation, capabilities: Capabilities) -> Form {
    let without_scripts = |form| if capabilities.no_scripts.is_some() { form } else { Form::Digest };
    match operation {
        Operation::Claim { fence: None, .. } if capabilities.no_scripts.is_some() && capabilities.set_get => {
            Form::SetGet
        }
        Operation::Claim { fence: None, .. } => without_scripts(Form::Set),
        Operation::Extend { carry: None, .. } => without_scripts(Form::SetIfEq),
        Operation::Inspect { .. } => without_scripts(Form::Get),
        Operation::HandOver { .. } | Operation::Release { .. } if capabilities.no_scripts.is_some() => {
            capabilities.delete.map_or(Form::SetIfEq, Form::Delete)
        }
        Operation::Set { .. } if capabilities.set_get => Form::SetGet,
        Operation::Set { .. } => Form::Set,
        Operation::SetFenced { .. } => Form::SetAndCount { get: capabilities.set_get },
        Operation::Release { asks: true, .. } => capabilities.delete.map_or(Form::Digest, Form::DeleteAndAsk),
        Operation::Release { asks: false, .. } => capabilities.delete.map_or(Form::Digest, Form::Delete),
        Operation::Auxiliary { request, .. } if primitives::source(request).is_none() => Form::Record,
        Operation::Claim { .. }
        | Operation::Reader { .. }
        | Operation::Auxiliary { .. }
        | Operation::Extend { .. }
        | Operation::Raise { .. }
        | Operation::HandOver { .. }
        | Operation::Queue { .. } => Form::Digest,
    }
}

/// The form to try instead, if an error is about this form of the operation and not its answer. It also withdraws the
/// ability.
///
/// Only for errors that say that *nothing was executed*.
pub(crate) fn other_form(form: Form, error: &ServerError, capabilities: &mut Capabilities) -> Option<Form> {
    let unknown = error.code == "ERR" && error.detail.contains("unknown command");
    match form {
        Form::SetGet if error.detail.contains("syntax error") => {
            capabilities.set_get = false;
            Some(Form::Set)
        }
        Form::SetAndCount { get: true } if error.detail.contains("syntax error") => {
            capabilities.set_get = false;
            Some(Form::SetAndCount { get: false })
        }
        // The user may write this key and not read it: that says nothing about other keys.
        Form::SetGet if error.code == "NOPERM" => Some(Form::Set),
        Form::SetAndCount { get: true } if error.code == "NOPERM" => Some(Form::SetAndCount { get: false }),
        Form::Delete(native) | Form::DeleteAndAsk(native) if unknown || error.forbids(native.name()) => {
            capabilities.delete = None;
            Some(if capabilities.no_scripts.is_some() && capabilities.set_ifeq {
                Form::SetIfEq
            } else {
                Form::Digest
            })
        }
        Form::Record if error.code == "OOM" && capabilities.no_scripts.is_none() => {
            Some(Form::RecordWhenFull)
        }
        Form::Digest if error.code == "NOSCRIPT" || unknown || error.forbids("evalsha") => Some(Form::Text),
        _ => None,
    }
}

/// The same for a release that names the key's queue. In cluster mode the queue of a key such as `a}b` has another slot, so the
/// server refuses the whole command. No client waits in such a queue, since entering it is refused as well.
pub(crate) fn release_alone(
    operation: &Operation,
    form: Form,
    error: &ServerError,
    capabilities: &Capabilities,
) -> Option<Form> {
    let names_queue = matches!(form, Form::Digest | Form::Text | Form::DeleteAndAsk(_));
    let is_exclusive = !matches!(operation, Operation::Reader { .. });
    (operation.releases() && is_exclusive && names_queue && error.code == "CROSSSLOT")
        .then(|| capabilities.delete.map_or(Form::ReleaseAlone, Form::Delete))
}

/// The same for an operation whose script was refused in its last form: from then on, the connection goes without scripts.
pub(crate) fn without_scripts(
    operation: &Operation,
    form: Form,
    error: &ServerError,
    capabilities: &mut Capabilities,
) -> Option<Form> {
    if form != Form::Text || !error.lacks("eval") {
        return None;
    }
    capabilities.no_scripts = Some(RUN_SCRIPTS);
    capabilities.refuses(operation).is_none().then(|| self::form(operation, *capabilities))
}
