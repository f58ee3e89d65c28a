//! How an operation is put into commands, and what their answers mean.
//!
//! One operation may have several forms: newer servers do in a plain command what older ones need a script for. An
//! answer is decoded by the form that was *sent*, never by what the server can do now: with `GET`, nil means granted;
//! without it, nil means held.

use std::sync::LazyLock;

use redis::{Cmd, Pipeline, Script, Value};

use super::names;
use super::sanitize::shown;
use super::server_error::ServerError;
use crate::protocol::fencing::{Carry, END, Fence, FencingToken, Retention};
use crate::protocol::message::{
    Extension, Found, Holder, HolderValue, Operation, Owner, OwnerHex, Place, ReaderAction, Reply,
    ServerMessage, Unknown,
};
use crate::protocol::wait_queue::rank::{MOST_PASSED, MOST_QUEUED};

/// A script from its parts, in their order.
macro_rules! script {
    ($($part:literal),+) => {
        LazyLock::new(|| {
            Source::new(concat!($(include_str!(concat!("../../scripts/", $part, ".lua"))),+))
        })
    };
}

mod primitives;

static CLAIM: LazyLock<Source> = script!("found", "lengthen", "claim");
static FENCED_CLAIM: LazyLock<Source> = script!("found", "lengthen", "keep", "fenced_claim");
static RAISE: LazyLock<Source> = script!("found", "ours", "keep", "lift", "raise");
static EXTEND: LazyLock<Source> = script!("found", "ours", "keep", "lift", "lengthen", "extend");
static RELEASE: LazyLock<Source> = script!("release", "found", "ours", "refused");
static HAND_OVER: LazyLock<Source> = script!("nobody_waits", "found", "leave", "hand_over");
static QUEUE: LazyLock<Source> = script!("found", "lengthen", "leave", "queue");
static INSPECT: LazyLock<Source> = script!("found", "inspect");

/// A script and its digest.
struct Source {
    code: &'static str,
    digest: String,
}

impl Source {
    fn new(code: &'static str) -> Self {
        Self { code, digest: Script::new(code).get_hash().to_owned() }
    }
}

/// The scripts, for loading them on a new connection.
pub(super) fn sources() -> [&'static str; 8] {
    [&CLAIM, &FENCED_CLAIM, &RAISE, &EXTEND, &RELEASE, &HAND_OVER, &QUEUE, &INSPECT].map(|source| source.code)
}

/// What the server can do, by its version. If it refuses nevertheless, the ability is withdrawn for the rest of the
/// connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Abilities {
    /// `SET … NX GET`: Redis 7.0 and newer, every Valkey. Used only if the server named a holder when it was tried.
    pub(super) set_get: bool,
    /// A native compare-and-delete.
    pub(super) delete: Option<NativeDelete>,
    /// Only keys of one slot in one command: a server in cluster mode.
    pub(super) one_slot: bool,
    /// Scripts cannot be used, by this user or on this server, for want of this right.
    pub(super) no_scripts: Option<&'static str>,
    /// `SET … IFEQ`: Redis 8.4 and newer, Valkey 8.1 and newer.
    pub(super) set_ifeq: bool,
    /// Scripts may not call `TIME`.
    pub(super) no_time: bool,
}

impl Abilities {
    /// Whether each lease has its own command.
    pub(super) fn one_by_one(&self) -> bool {
        self.one_slot || self.no_scripts.is_some()
    }

    /// Whether a lock that is set can be extended and released: a life of a millisecond is as good as a native delete.
    pub(super) fn keeps_locks(&self) -> bool {
        self.no_scripts.is_none() || self.set_ifeq
    }

    /// Why an operation is refused before anything is sent, if it is: nothing is set that could not be extended or released.
    pub(super) fn refuses(&self, operation: &Operation) -> Option<ServerMessage> {
        if self.no_time
            && matches!(operation, Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. })
        {
            return Some("scripts may not call TIME here, so a fenced lock could not be extended".into());
        }
        let missing = self.no_scripts?;
        let what = match operation {
            Operation::SetFenced { .. }
            | Operation::Claim { fence: Some(_), .. }
            | Operation::Raise { .. }
            | Operation::Extend { carry: Some(_), .. } => "a fenced lock needs scripts",
            Operation::Queue { .. } => "the wait queue needs scripts",
            Operation::Reader { .. } => "a read lock needs scripts",
            Operation::Auxiliary { request, .. } => {
                primitives::source(request).and(Some("this request needs them"))?
            }
            Operation::Inspect { .. } | Operation::ExtendAll { .. } => return None,
            Operation::Release { .. } | Operation::HandOver { .. } if self.delete.is_some() => return None,
            _ if self.set_ifeq => return None,
            _ => {
                "a lock needs scripts, or SET IFEQ (Redis 8.4, Valkey 8.1) in their place, to be extended and released"
            }
        };
        Some(format!("scripts cannot be used here, and {what}: allow {missing}").into())
    }
}

/// The rights to run scripts.
pub(super) const RUN_SCRIPTS: &str = "EVALSHA and EVAL";

/// The servers' own compare-and-delete commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NativeDelete {
    /// `DELEX key IFEQ value`: Redis 8.4 and newer.
    Delex,
    /// `DELIFEQ key value`: Valkey 9.0 and newer.
    Delifeq,
}

impl NativeDelete {
    fn name(self) -> &'static str {
        match self {
            Self::Delex => "delex",
            Self::Delifeq => "delifeq",
        }
    }
}

/// The form in which an operation was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// `SET … NX PX`.
    Set,
    /// `SET … NX GET PX`.
    SetGet,
    /// One of these two, and behind it in the same write what raises the [`counter`]. Others' commands may come in between:
    /// while the key is this owner's, others only raise the counter.
    SetAndCount {
        /// With `GET`.
        get: bool,
    },
    /// A native compare-and-delete.
    Delete(NativeDelete),
    /// The same, and behind it the [`question`] whether a client waits: two commands in one write, in this order. A waiter that
    /// enters the queue before the deletion is seen, and one that enters later finds the key free.
    DeleteAndAsk(NativeDelete),
    /// `SET … IFEQ … GET PX`, with a life of a millisecond to release.
    SetIfEq,
    /// `GET`.
    Get,
    /// `SET … PX` or `GETRANGE` of a record.
    Record,
    /// A script by its digest.
    Digest,
    /// A script by its text.
    Text,
    /// The script that releases the key, by its text, without a look at the queue.
    ReleaseAlone,
}

impl Form {
    /// How many commands it is.
    pub(super) fn commands(self) -> usize {
        match self {
            Self::DeleteAndAsk(_) => 2,
            Self::SetAndCount { .. } => 3,
            _ => 1,
        }
    }

    /// Whether it asks for the value under a key. A server may end a connection rather than send a long one.
    pub(super) fn asks_for_holder(self) -> bool {
        matches!(self, Self::SetGet | Self::SetAndCount { get: true })
    }

    /// Whether it creates a key, and leaves one that is there as it is.
    pub(super) fn only_creates(self) -> bool {
        matches!(self, Self::Set | Self::SetGet | Self::SetAndCount { .. })
    }

    /// Whether it is a script.
    fn is_script(self) -> bool {
        matches!(self, Self::Digest | Self::Text | Self::ReleaseAlone)
    }
}

/// The form for an operation on a server with these abilities.
pub(super) fn form(operation: &Operation, abilities: Abilities) -> Form {
    let without_scripts = |form| if abilities.no_scripts.is_some() { form } else { Form::Digest };
    match operation {
        Operation::Claim { fence: None, .. } if abilities.no_scripts.is_some() && abilities.set_get => {
            Form::SetGet
        }
        Operation::Claim { fence: None, .. } => without_scripts(Form::Set),
        Operation::Extend { carry: None, .. } => without_scripts(Form::SetIfEq),
        Operation::Inspect { .. } => without_scripts(Form::Get),
        Operation::HandOver { .. } | Operation::Release { .. } if abilities.no_scripts.is_some() => {
            abilities.delete.map_or(Form::SetIfEq, Form::Delete)
        }
        Operation::Set { .. } if abilities.set_get => Form::SetGet,
        Operation::Set { .. } => Form::Set,
        Operation::SetFenced { .. } => Form::SetAndCount { get: abilities.set_get },
        Operation::Release { asks: true, .. } => abilities.delete.map_or(Form::Digest, Form::DeleteAndAsk),
        Operation::Release { asks: false, .. } => abilities.delete.map_or(Form::Digest, Form::Delete),
        Operation::Auxiliary { request, .. } if primitives::source(request).is_none() => Form::Record,
        Operation::Claim { .. }
        | Operation::Reader { .. }
        | Operation::Auxiliary { .. }
        | Operation::Extend { .. }
        | Operation::ExtendAll { .. }
        | Operation::Raise { .. }
        | Operation::HandOver { .. }
        | Operation::Queue { .. } => Form::Digest,
    }
}

/// Commands about one key that is not longer are made in memory that is used again.
pub(super) const SHORT_KEY: usize = 256;

/// Room for the longest command about a short key.
pub(super) fn of_usual_length() -> Cmd {
    Cmd::with_capacity(12, 2 * SHORT_KEY)
}

/// Makes this command, which may have been another before, the operation in this form. `prefix` is the client's.
pub(super) fn encode(cmd: &mut Cmd, operation: &Operation, form: Form, prefix: &[u8]) {
    let key = operation.key().as_bytes();
    let owner = operation.owner().map(Owner::to_hex).unwrap_or_default();
    cmd.clear();
    match form {
        Form::Set | Form::SetGet | Form::SetAndCount { .. } => {
            cmd.arg("SET").arg(key).arg(&owner[..]).arg("NX");
            if form.asks_for_holder() {
                cmd.arg("GET");
            }
            cmd.arg("PX").arg(ttl(operation));
        }
        Form::Delete(native) | Form::DeleteAndAsk(native) => encode_delete(cmd, native, key, &owner),
        Form::SetIfEq => {
            cmd.arg("SET").arg(key).arg(&owner[..]).arg("IFEQ").arg(&owner[..]).arg("GET");
            cmd.arg("PX").arg(ttl(operation).unwrap_or(1));
        }
        Form::Get => drop(cmd.arg("GET").arg(key)),
        Form::ReleaseAlone => encode_script_delete(cmd, key, &owner[..]),
        Form::Digest | Form::Text | Form::Record => {
            if let Some(source) = source(operation) {
                match form {
                    Form::Digest => cmd.arg("EVALSHA").arg(source.digest.as_str()),
                    _ => cmd.arg("EVAL").arg(source.code),
                };
            }
            script_arguments(cmd, operation, &owner, prefix);
        }
    }
}

/// Adds the commands that follow the first one in this form.
pub(super) fn add_rest(pipeline: &mut Pipeline, operation: &Operation, form: Form, prefix: &[u8]) {
    match operation {
        Operation::SetFenced { key, candidate, .. } if !form.is_script() => {
            let counter = names::counter(key.as_bytes(), prefix);
            let (mut raise, mut life) = (Cmd::with_capacity(6, SHORT_KEY), Cmd::with_capacity(2, SHORT_KEY));
            raise.arg("ZADD").arg(&counter[..]).arg("GT").arg("CH").arg(candidate).arg(NUMBER);
            life.arg("PTTL").arg(&counter[..]);
            pipeline.add_command(raise).add_command(life);
        }
        _ if form.commands() > 1 => drop(pipeline.add_command(question(operation, prefix))),
        _ => {}
    }
}

/// The member of a counter's sorted set whose score is the number. The scripts have it, too.
const NUMBER: &str = "n";

/// Whether a client waits for an operation's key: as long as one does, the hash of last looks is there.
fn question(operation: &Operation, prefix: &[u8]) -> Cmd {
    let mut cmd = Cmd::new();
    names::with_line(operation.key().as_bytes(), prefix, |_, lives| {
        cmd.arg("EXISTS").arg(lives);
    });
    cmd
}

/// The answers to the commands of one form, in one.
///
/// Those to a deletion and to the question behind it become what the script answers. A user that may not ask has no queue.
/// Those to a set and to what raises the counter become a list. What is an error behind the set counts as "not raised", and
/// the script that follows finds out why.
pub(super) fn joined(form: Form, first: Value, rest: &[Value]) -> Value {
    match (form, rest) {
        (Form::SetAndCount { .. }, [Value::Int(raised), Value::Int(left)]) => {
            Value::Array(vec![first, Value::Int(*raised), Value::Int(*left)])
        }
        (Form::SetAndCount { .. }, _) => Value::Array(vec![first, Value::Int(0), Value::Int(0)]),
        (_, [Value::Int(1)]) if first == Value::Int(1) => Value::Int(2),
        _ => first,
    }
}

/// If a fenced set has made a counter, it has no end yet, even if the set was an error. The command that gives it one.
pub(super) fn end_of_counter(operation: &Operation, answer: &Value, prefix: &[u8]) -> Option<Cmd> {
    let (Operation::SetFenced { key, retention, .. }, Value::Array(parts)) = (operation, answer) else {
        return None;
    };
    let has_no_end = matches!(parts.as_slice(), [_, Value::Int(_), Value::Int(-1)]);
    has_no_end.then(|| {
        let mut cmd = Cmd::new();
        cmd.arg("PEXPIRE").arg(&names::counter(key.as_bytes(), prefix)[..]).arg(retention.given_millis());
        cmd
    })
}

fn encode_delete(cmd: &mut Cmd, native: NativeDelete, key: &[u8], value: &[u8]) {
    match native {
        NativeDelete::Delex => cmd.arg("DELEX").arg(key).arg("IFEQ").arg(value),
        NativeDelete::Delifeq => cmd.arg("DELIFEQ").arg(key).arg(value),
    };
}

/// The same by the text of a script.
fn encode_script_delete(cmd: &mut Cmd, key: &[u8], value: &[u8]) {
    cmd.arg("EVAL").arg(RELEASE.code).arg(1).arg(key).arg(value);
}

/// Deletes a key if it carries this value: natively, or by the text of the script.
pub(super) fn delete_if(key: &[u8], value: &[u8], form: Form) -> Cmd {
    let mut cmd = Cmd::new();
    match form {
        Form::Delete(native) => encode_delete(&mut cmd, native, key, value),
        _ => encode_script_delete(&mut cmd, key, value),
    }
    cmd
}

fn script_arguments(cmd: &mut Cmd, operation: &Operation, owner: &OwnerHex, prefix: &[u8]) {
    match operation {
        Operation::Set { key, .. }
        | Operation::Claim { key, fence: None, .. }
        | Operation::Extend { key, carry: None, .. }
        | Operation::Release { key, asks: false, .. } => {
            cmd.arg(1).arg(key.as_bytes()).arg(&owner[..]).arg(ttl(operation));
        }
        Operation::Release { key, asks: true, .. } => {
            names::with_line(key.as_bytes(), prefix, |_, lives| {
                cmd.arg(2).arg(key.as_bytes()).arg(lives).arg(&owner[..]);
            });
        }
        Operation::Claim { key, fence: Some(Fence::Advance { candidate, retention }), .. }
        | Operation::SetFenced { key, candidate, retention, .. } => {
            cmd.arg(2).arg(key.as_bytes()).arg(&names::counter(key.as_bytes(), prefix)[..]);
            cmd.arg(&owner[..]).arg(ttl(operation)).arg(retention.given_millis()).arg(candidate);
        }
        Operation::Claim { key, fence: Some(Fence::Carry(Carry { token, retention })), .. } => {
            cmd.arg(2).arg(key.as_bytes()).arg(&names::counter(key.as_bytes(), prefix)[..]);
            cmd.arg(&owner[..]).arg(ttl(operation)).arg(retention.given_millis()).arg("").arg(token.as_u64());
        }
        Operation::Raise { key, carry: Carry { token, retention }, .. } => {
            cmd.arg(2).arg(key.as_bytes()).arg(&names::counter(key.as_bytes(), prefix)[..]);
            cmd.arg(&owner[..]).arg(token.as_u64()).arg(retention.given_millis());
        }
        Operation::Extend { key, ttl, carry: Some(Carry { token, retention }), .. } => {
            cmd.arg(2).arg(key.as_bytes()).arg(&names::counter(key.as_bytes(), prefix)[..]);
            cmd.arg(&owner[..]).arg(ttl.as_millis()).arg(1).arg(token.as_u64()).arg(retention.given_millis());
        }
        Operation::ExtendAll { extensions } => {
            let each = extensions.as_slice();
            let carried = || {
                let each = each.iter().enumerate();
                each.filter_map(|(index, extension)| Some((index, &extension.key, extension.carry?)))
            };
            cmd.arg(each.len() + carried().count());
            for Extension { key, .. } in each {
                cmd.arg(key.as_bytes());
            }
            for (_, key, _) in carried() {
                cmd.arg(&names::counter(key.as_bytes(), prefix)[..]);
            }
            for Extension { owner, ttl, .. } in each {
                cmd.arg(&owner.to_hex()[..]).arg(ttl.as_millis());
            }
            for (index, _, Carry { token, retention }) in carried() {
                cmd.arg(index + 1).arg(token.as_u64()).arg(retention.given_millis());
            }
        }
        Operation::HandOver { key, client, hand_over, .. } => {
            names::with_line(key.as_bytes(), prefix, |line, lives| {
                cmd.arg(3).arg(key.as_bytes()).arg(line).arg(lives);
            });
            cmd.arg(&owner[..]).arg(&client.to_hex()[..]).arg(hand_over.as_millis());
            cmd.arg(&names::channels(prefix)[..]).arg(MOST_PASSED);
        }
        Operation::Queue { key, client, polls, rename_from, score, hand_over, .. } => {
            names::with_line(key.as_bytes(), prefix, |line, lives| {
                cmd.arg(3).arg(key.as_bytes()).arg(line).arg(lives);
            });
            cmd.arg(&owner[..]).arg(&client.to_hex()[..]).arg(u8::from(*polls));
            match rename_from {
                Some(earlier) => cmd.arg(&earlier.to_hex()[..]),
                None => cmd.arg(""),
            };
            match score {
                Some(score) => cmd.arg(score),
                None => cmd.arg(""),
            };
            cmd.arg(hand_over.as_millis())
                .arg(MOST_QUEUED)
                .arg(&names::channels(prefix)[..])
                .arg(MOST_PASSED);
        }
        Operation::Reader { key, action, .. } => primitives::encode_reader(cmd, key, owner, action, prefix),
        Operation::Auxiliary { key, request } => primitives::encode(cmd, key, request, prefix),
        Operation::Inspect { key } => names::with_line(key.as_bytes(), prefix, |line, _| {
            cmd.arg(2).arg(key.as_bytes()).arg(line);
        }),
    }
}

fn ttl(operation: &Operation) -> Option<u64> {
    match operation {
        Operation::Set { ttl, .. }
        | Operation::SetFenced { ttl, .. }
        | Operation::Claim { ttl, .. }
        | Operation::Extend { ttl, .. } => Some(ttl.as_millis()),
        _ => None,
    }
}

fn source(operation: &Operation) -> Option<&'static Source> {
    Some(match operation {
        Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. } => &FENCED_CLAIM,
        Operation::Set { .. } | Operation::Claim { .. } => &CLAIM,
        Operation::Raise { .. } => &RAISE,
        Operation::Extend { .. } | Operation::ExtendAll { .. } => &EXTEND,
        Operation::Release { .. } => &RELEASE,
        Operation::HandOver { .. } => &HAND_OVER,
        Operation::Queue { .. } => &QUEUE,
        Operation::Inspect { .. } => &INSPECT,
        Operation::Reader { .. } => &primitives::READER,
        Operation::Auxiliary { request, .. } => return primitives::source(request),
    })
}

/// The form to try instead, if an error is about this form of the operation and not its answer. It also withdraws the
/// ability.
///
/// Only for errors that say that *nothing was executed*.
pub(super) fn other_form(form: Form, error: &ServerError, abilities: &mut Abilities) -> Option<Form> {
    let unknown = error.code == "ERR" && error.detail.contains("unknown command");
    match form {
        Form::SetGet if error.detail.contains("syntax error") => {
            abilities.set_get = false;
            Some(Form::Set)
        }
        Form::SetAndCount { get: true } if error.detail.contains("syntax error") => {
            abilities.set_get = false;
            Some(Form::SetAndCount { get: false })
        }
        // The user may write this key and not read it: that says nothing about other keys.
        Form::SetGet if error.code == "NOPERM" => Some(Form::Set),
        Form::SetAndCount { get: true } if error.code == "NOPERM" => Some(Form::SetAndCount { get: false }),
        Form::Delete(native) | Form::DeleteAndAsk(native) if unknown || error.forbids(native.name()) => {
            abilities.delete = None;
            Some(if abilities.no_scripts.is_some() && abilities.set_ifeq {
                Form::SetIfEq
            } else {
                Form::Digest
            })
        }
        Form::Digest if error.code == "NOSCRIPT" || unknown || error.forbids("evalsha") => Some(Form::Text),
        _ => None,
    }
}

/// The same for a release that names the key's queue. In cluster mode the queue of a key such as `a}b` has another slot, so the
/// server refuses the whole command. No client waits in such a queue, since entering it is refused as well.
pub(super) fn release_alone(
    operation: &Operation,
    form: Form,
    error: &ServerError,
    abilities: &Abilities,
) -> Option<Form> {
    let names_queue = matches!(form, Form::Digest | Form::Text | Form::DeleteAndAsk(_));
    let is_exclusive = !matches!(operation, Operation::Reader { .. });
    (operation.releases() && is_exclusive && names_queue && error.code == "CROSSSLOT")
        .then(|| abilities.delete.map_or(Form::ReleaseAlone, Form::Delete))
}

/// The same for an operation whose script was refused in its last form: from then on, the connection goes without scripts.
pub(super) fn without_scripts(
    operation: &Operation,
    form: Form,
    error: &ServerError,
    abilities: &mut Abilities,
) -> Option<Form> {
    if form != Form::Text || !error.lacks("eval") {
        return None;
    }
    abilities.no_scripts = Some(RUN_SCRIPTS);
    let can = abilities.refuses(operation).is_none() && operation.keys() == 1;
    can.then(|| self::form(operation, *abilities))
}

/// The form that follows an answer. A claim without a script finds that the key is already this owner's, and then lengthens
/// its life. A fenced set that has the key, but no number, becomes a claim by script.
pub(super) fn next_form(
    operation: &Operation,
    form: Form,
    answer: &Value,
    abilities: Abilities,
) -> Option<Form> {
    if matches!(form, Form::SetAndCount { .. }) {
        return matches!(decode(operation, form, answer), Reply::Granted).then_some(Form::Digest);
    }
    let Value::BulkString(found) = answer else { return None };
    let claims = matches!(operation, Operation::Claim { .. }) && form == Form::SetGet && abilities.set_ifeq;
    let owns = operation.owner().is_some_and(|owner| found[..] == owner.to_hex()[..]);
    (claims && owns).then_some(Form::SetIfEq)
}

/// Commands that show whether scripts may be run, by digest and by text. They find no key, and do nothing.
pub(super) fn script_probes(key: &[u8]) -> [Cmd; 2] {
    let (mut digest, mut text) = (Cmd::new(), Cmd::new());
    digest.arg("EVALSHA").arg(EXTEND.digest.as_str());
    text.arg("EVAL").arg(EXTEND.code);
    [digest, text].map(|mut probe| {
        probe.arg(1).arg(key).arg("").arg(1);
        probe
    })
}

/// Codes with which servers refuse before executing anything.
const REFUSALS: [&str; 17] = [
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "DENIED",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOAUTH",
    "NOPERM",
    "NOREPLICAS",
    "NOSCRIPT",
    "OOM",
    "READONLY",
    "TRYAGAIN",
    "UNKILLABLE",
];

/// The meaning of an error, if no other form is left to try (rule 5).
pub(super) fn decode_error(form: Form, error: &ServerError) -> Reply {
    match form {
        Form::Set
        | Form::SetGet
        | Form::SetAndCount { .. }
        | Form::SetIfEq
        | Form::Delete(_)
        | Form::DeleteAndAsk(_)
            if error.is_of_wrong_type() =>
        {
            Reply::Held(Holder { value: HolderValue::NotALock, remaining: None })
        }
        Form::Get if error.is_of_wrong_type() => {
            let holder = Holder { value: HolderValue::NotALock, remaining: None };
            Reply::Found(Found { holder: Some(holder), waiting: 0 })
        }
        // A server executes a plain command or refuses it, never both. But a proxy in between may answer with an error of
        // its own after it sent the command on: so only errors of the server's own are refusals.
        Form::Set
        | Form::SetGet
        | Form::SetAndCount { .. }
        | Form::SetIfEq
        | Form::Get
        | Form::Record
        | Form::Delete(_)
        | Form::DeleteAndAsk(_) => {
            let known = ["unknown command", "syntax error", "wrong number of arguments", "invalid expire"];
            let faulty = error.code == "ERR" && known.iter().any(|text| error.detail.contains(text));
            refused(error, faulty, false)
        }
        Form::Digest | Form::Text | Form::ReleaseAlone => {
            // A script may have written before it failed; servers mark such errors with the script's name. If the lock's key
            // is of another type, scripts answer so. As an error, it is about another key, a counter or a queue.
            let unknown_command = error.code == "ERR" && error.detail.starts_with("unknown command");
            refused(error, unknown_command, error.is_from_inside())
        }
    }
}

/// The answer to a call whose last form was this one. A fenced set comes to a script only after it set the key. So if the
/// script is refused, the key is there all the same.
pub(super) fn with_earlier_form(operation: &Operation, form: Form, reply: Reply) -> Reply {
    match (operation, reply) {
        (Operation::SetFenced { .. }, Reply::Refused(message) | Reply::Forbidden(message))
            if form.is_script() =>
        {
            Reply::Unknown(Unknown::Error(message))
        }
        (Operation::Auxiliary { .. }, Reply::Unknown(Unknown::Error(message)))
            if primitives::is_denial(&message) =>
        {
            Reply::Forbidden(message)
        }
        (_, reply) => reply,
    }
}

/// An error as a refusal, if it says that nothing was executed. `missing`: there is no such command. `inside`: it comes from
/// inside a script, which may have written before.
fn refused(error: &ServerError, missing: bool, inside: bool) -> Reply {
    let message = error.message();
    if inside || !(missing || REFUSALS.contains(&error.code.as_str())) {
        Reply::Unknown(Unknown::Error(message))
    } else if missing || error.is_about_keys() {
        Reply::Forbidden(message)
    } else {
        Reply::Refused(message)
    }
}

/// The meaning of an answer to an operation in this form.
pub(super) fn decode(operation: &Operation, form: Form, value: &Value) -> Reply {
    match (form, value) {
        (Form::Set, Value::Okay)
        | (Form::SetGet, Value::Nil)
        | (Form::Delete(_) | Form::DeleteAndAsk(_), Value::Int(1)) => Reply::Granted,
        (Form::DeleteAndAsk(_), Value::Int(2)) => Reply::Awaited,
        (Form::SetAndCount { get }, Value::Array(parts)) => {
            let set = if get { Form::SetGet } else { Form::Set };
            match (operation, parts.as_slice()) {
                (
                    Operation::SetFenced { candidate, retention, .. },
                    [answer, Value::Int(raised), Value::Int(left)],
                ) => match decode(operation, set, answer) {
                    // A counter without an end was made just now.
                    Reply::Granted if *raised == 1 && (*left == -1 || lives(*left, *retention)) => {
                        Reply::Fenced(FencingToken::new(*candidate))
                    }
                    reply => reply,
                },
                _ => garbled(value),
            }
        }
        (Form::Set, Value::Nil) => Reply::Held(Holder::UNNAMED),
        (Form::SetGet | Form::SetIfEq, Value::BulkString(found)) => match HolderValue::read(found) {
            // The client's own value. In a plain set, this owner is sent in one set per node only, so that set made the key.
            // (Two addresses of one server would make this untrue: the later of them has no vote.)
            HolderValue::Owner(found) if Some(found) == operation.owner() => Reply::Granted,
            value => Reply::Held(Holder { value, remaining: None }),
        },
        (Form::Delete(_) | Form::DeleteAndAsk(_), Value::Int(0)) => Reply::NotOurs,
        (Form::SetIfEq, Value::Nil) if operation.creates() => Reply::Held(Holder::UNNAMED),
        (Form::SetIfEq, Value::Nil) => Reply::Absent,
        (Form::Get, Value::Nil) => Reply::Found(Found { holder: None, waiting: 0 }),
        (Form::Get, Value::BulkString(found)) => {
            let holder = Holder { value: HolderValue::read(found), remaining: None };
            Reply::Found(Found { holder: Some(holder), waiting: 0 })
        }
        (Form::Digest | Form::Text | Form::ReleaseAlone | Form::Record, value) => {
            decode_script(operation, value)
        }
        _ => garbled(value),
    }
}

fn decode_script(operation: &Operation, value: &Value) -> Reply {
    match (operation, value) {
        (Operation::Auxiliary { request, .. }, _) => {
            primitives::decode(request, value).unwrap_or_else(|| garbled(value))
        }
        (Operation::Reader { action: ReaderAction::Release { asks: true }, .. }, Value::Int(2)) => {
            Reply::Awaited
        }
        (Operation::ExtendAll { extensions }, Value::Array(answers)) => {
            let each = extensions.as_slice();
            if answers.len() != each.len() {
                return garbled(value);
            }
            let read = |(answer, extension): (&Value, &Extension)| match answer {
                Value::BulkString(error) => {
                    Reply::Unknown(Unknown::Error(shown(&String::from_utf8_lossy(error))))
                }
                answer => decode_script(&extension.clone().into(), answer),
            };
            Reply::Each(answers.iter().zip(each).map(read).collect())
        }
        (Operation::ExtendAll { .. }, _) => garbled(value),
        (Operation::Queue { .. }, Value::Int(1)) => Reply::Voted,
        (Operation::Queue { .. }, Value::Int(2)) => Reply::QueueFull,
        (Operation::Queue { .. }, Value::Array(parts)) => {
            let place = |before: &i64, score: &[u8], entered: &i64, time: &i64, rest: &[Value]| {
                let score = std::str::from_utf8(score).ok()?.parse().ok()?;
                let (before, time) = (u32::try_from(*before).ok()?, u64::try_from(*time).ok()?);
                let (unfinished, rest) = match rest {
                    [Value::Int(1)] => (true, &[][..]),
                    _ => (false, rest),
                };
                Some(Place { before, score, entered: *entered == 1, time, holder: holder(rest)?, unfinished })
            };
            let place = match parts.as_slice() {
                [
                    Value::Int(before),
                    Value::BulkString(score),
                    Value::Int(entered),
                    Value::Int(time),
                    rest @ ..,
                ] => place(before, score, entered, time, rest),
                _ => None,
            };
            place.map_or_else(|| garbled(value), Reply::Queued)
        }
        (Operation::Inspect { .. }, Value::Array(parts)) => match parts.as_slice() {
            [Value::Int(waiting), rest @ ..] => match (u32::try_from(*waiting), holder(rest)) {
                (Ok(waiting), Some(holder)) => Reply::Found(Found { holder, waiting }),
                _ => garbled(value),
            },
            _ => garbled(value),
        },
        (Operation::Queue { .. } | Operation::Inspect { .. }, _) => garbled(value),
        (Operation::Release { asks: true, .. }, Value::Int(2)) => Reply::Awaited,
        (Operation::HandOver { .. }, Value::Int(2)) => Reply::HandedOver,
        (Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. }, Value::Int(0)) => {
            Reply::CounterExhausted
        }
        (Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. }, Value::Int(number)) => {
            match u64::try_from(*number) {
                Ok(number) if number < END => Reply::Fenced(FencingToken::new(number)),
                _ => garbled(value),
            }
        }
        (_, Value::Int(1)) => Reply::Granted,
        // A claim has no such answer: if there is no key, it makes one.
        (_, Value::Int(0)) if !operation.creates() => Reply::Absent,
        (_, Value::Array(parts)) => match holder(parts) {
            Some(Some(holder)) => Reply::Held(holder),
            _ => garbled(value),
        },
        _ => garbled(value),
    }
}

/// The value found and its remaining life, as scripts answer them; nothing if the key is free. `None` for any other shape.
fn holder(parts: &[Value]) -> Option<Option<Holder>> {
    match parts {
        [] => Some(None),
        [Value::BulkString(found), Value::Int(left)] => {
            Some(Some(Holder { value: HolderValue::read(found), remaining: remaining(*left) }))
        }
        [Value::Int(0), Value::Int(left)] => {
            Some(Some(Holder { value: HolderValue::NotALock, remaining: remaining(*left) }))
        }
        _ => None,
    }
}

/// Whether a counter with this rest of its life lives for its retention.
fn lives(left: i64, retention: Retention) -> bool {
    u64::try_from(left).is_ok_and(|left| left >= retention.least_millis())
}

/// `PTTL` answers with a negative number if there is no expiry or no key.
fn remaining(millis: i64) -> Option<std::time::Duration> {
    u64::try_from(millis).ok().map(std::time::Duration::from_millis)
}

/// Names only the shape: the data of a confused server may be large, and may be anything.
fn garbled(value: &Value) -> Reply {
    let shape = match value {
        Value::Nil => "nil".to_owned(),
        Value::Int(number) => format!("the number {number}"),
        Value::BulkString(bytes) => format!("a string of {} bytes", bytes.len()),
        Value::Array(items) => format!("an array of {}", items.len()),
        Value::SimpleString(_) | Value::Okay => "a status".to_owned(),
        Value::Map(_) => "a map".to_owned(),
        Value::Set(_) => "a set".to_owned(),
        Value::Double(_) => "a fraction".to_owned(),
        Value::Boolean(_) => "a truth value".to_owned(),
        _ => "something else".to_owned(),
    };
    Reply::Unknown(Unknown::Garbled(format!("the server answered with {shape}").into()))
}

#[cfg(test)]
mod tests;
