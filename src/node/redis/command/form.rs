//! Chooses the commands for an operation, and the fallback if the server refuses them.

use super::capabilities::{Capabilities, NativeDelete, RUN_SCRIPTS};
use super::primitives;
use crate::node::redis::server_error::ServerError;
use crate::protocol::lock::message::{Auxiliary, Operation};

/// The command or commands by which an operation is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// `SET … NX PX`.
    Set,
    /// `SET … NX GET PX`.
    SetGet,
    /// `Set` or `SetGet`, followed in the same write by `ZADD` and `PTTL` on the fencing counter.
    /// This need not be atomic: while this owner has the key, other clients can only raise the
    /// counter.
    SetAndCount {
        /// Whether the `SET` has the `GET` option.
        get: bool,
        /// Whether a `PEXPIRE … NX` follows the `ZADD`. Otherwise a new counter gets its TTL in a
        /// later write, since a plain `PEXPIRE` could shorten the TTL of an existing one.
        expire: bool,
    },
    /// A native compare-and-delete.
    Delete(NativeDelete),
    /// `SET … IFEQ … GET PX`. A release uses it with a TTL of 1 ms.
    SetIfEq,
    /// `GET`.
    Get,
    /// `SET … PX`, `GETRANGE` or `PTTL` of a record, or a plain read of a queue.
    Record,
    /// `EVAL` of the script that writes a record on a server at `maxmemory`.
    RecordWhenFull,
    /// `EVALSHA` of the operation's script.
    Digest,
    /// `EVAL` of the operation's script.
    Text,
    /// `EVAL` of the release script, without the check for waiters.
    ReleaseAlone,
}

impl Form {
    /// The number of commands, and so of replies.
    pub(crate) fn commands(self) -> usize {
        match self {
            Self::SetAndCount { expire, .. } => 3 + usize::from(expire),
            _ => 1,
        }
    }

    /// Whether the reply includes the key's current value. Some servers close the connection
    /// instead of sending a long one.
    pub(crate) fn asks_for_holder(self) -> bool {
        matches!(self, Self::SetGet | Self::SetAndCount { get: true, .. })
    }

    /// Whether the command can create a key but never changes an existing one.
    pub(crate) fn only_creates(self) -> bool {
        matches!(self, Self::Set | Self::SetGet | Self::SetAndCount { .. })
    }

    pub(super) fn is_script(self) -> bool {
        matches!(self, Self::Digest | Self::Text | Self::ReleaseAlone | Self::RecordWhenFull)
    }
}

/// The form for an operation on a server with these capabilities.
pub(crate) fn form(operation: &Operation, capabilities: Capabilities) -> Form {
    let without_scripts =
        |form| if capabilities.no_scripts.is_some() { form } else { Form::Digest };
    match operation {
        Operation::Claim { fence: None, .. }
            if capabilities.no_scripts.is_some() && capabilities.set_get =>
        {
            Form::SetGet
        }
        Operation::Claim { fence: None, .. } => without_scripts(Form::Set),
        Operation::Extend { carry: None, .. } => without_scripts(Form::SetIfEq),
        Operation::Inspect { .. } => without_scripts(Form::Get),
        Operation::HandOver { .. }
        | Operation::Release { .. }
        | Operation::Auxiliary { request: Auxiliary::ClearTombstone(_), .. }
            if capabilities.no_scripts.is_some() =>
        {
            capabilities.delete.map_or(Form::SetIfEq, Form::Delete)
        }
        // A tombstone is no record, whose fallback for a full server would overwrite a rival's key.
        Operation::Set { .. }
        | Operation::Auxiliary { request: Auxiliary::SetTombstone { .. }, .. } => {
            if capabilities.set_get { Form::SetGet } else { Form::Set }
        }
        Operation::SetFenced { .. } => {
            Form::SetAndCount { get: capabilities.set_get, expire: capabilities.conditional_expire }
        }
        Operation::Release { asks: false, .. } => {
            capabilities.delete.map_or(Form::Digest, Form::Delete)
        }
        Operation::Auxiliary { request, .. } if primitives::source(request).is_none() => {
            Form::Record
        }
        Operation::Claim { .. }
        | Operation::Reader { .. }
        | Operation::Auxiliary { .. }
        | Operation::Extend { .. }
        | Operation::Raise { .. }
        | Operation::Release { asks: true, .. }
        | Operation::HandOver { .. }
        | Operation::Queue { .. } => Form::Digest,
    }
}

/// The fallback form, if the error shows that the server does not accept `form`. Disables the
/// capability if the error applies to all keys.
///
/// Only errors that prove that *nothing was executed* lead to a fallback.
pub(crate) fn other_form(
    form: Form,
    error: &ServerError,
    capabilities: &mut Capabilities,
) -> Option<Form> {
    let unknown = error.is_unknown_command();
    match form {
        Form::SetGet if error.detail.contains("syntax error") => {
            capabilities.set_get = false;
            Some(Form::Set)
        }
        Form::SetAndCount { get: true, expire } if error.detail.contains("syntax error") => {
            capabilities.set_get = false;
            Some(Form::SetAndCount { get: false, expire })
        }
        // The ACL may allow writing this key but not reading it. Other keys may differ, so keep
        // `set_get`.
        Form::SetGet if error.code == "NOPERM" => Some(Form::Set),
        Form::SetAndCount { get: true, expire } if error.code == "NOPERM" => {
            Some(Form::SetAndCount { get: false, expire })
        }
        Form::Delete(native) if unknown || error.forbids(native.name()) => {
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
        Form::Digest if error.code == "NOSCRIPT" || unknown || error.forbids("evalsha") => {
            Some(Form::Text)
        }
        _ => None,
    }
}

/// The fallback for a release that was refused for naming the key's queue: release the key alone.
/// An ACL may cover the key but not its queue, and in cluster mode the queue of a key such as `a}b`
/// has a different slot.
pub(crate) fn release_alone(
    operation: &Operation,
    form: Form,
    error: &ServerError,
    capabilities: &Capabilities,
) -> Option<Form> {
    let names_queue = matches!(form, Form::Digest | Form::Text);
    let is_exclusive = !matches!(operation, Operation::Reader { .. });
    let is_about_keys = error.is_about_keys() && !error.forbids("eval") && !error.is_from_script();
    (operation.releases() && is_exclusive && names_queue && is_about_keys)
        .then(|| capabilities.delete.map_or(Form::ReleaseAlone, Form::Delete))
}

/// The fallback after `EVAL` itself was refused. Disables scripts for this connection, and returns
/// the native form if there is one.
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
