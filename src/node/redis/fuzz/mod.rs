//! Properties of the parsers for foreign input: nothing panics, output is bounded, and a reply means only what an independent
//! table says. proptest drives them in `tests`, and libFuzzer through the targets in `fuzz/`.

#[cfg(test)]
mod tests;

use std::time::Duration;

use redis::{PushInfo, PushKind, Value, parse_redis_value};

use super::address::Address;
use super::command::{Capabilities, Form, NativeDelete, decode, decode_error, form, other_form};
use super::connect::bounds::Bound;
use super::handshake::pushes::wake_up;
use super::probe::counter::Count;
use super::probe::health::Health;
use super::probe::info::Info;
use super::probe::lists::read_lists;
use super::probe::reading::{Probe, micros, read_marker};
use super::server_error::{ServerError, read};
use crate::clock::Clock;
use crate::protocol::fencing::{Carry, END, Fence, FencingToken, Retention};
use crate::protocol::message::{ClientId, ConnectionId, HolderValue, Key, Operation, Owner, Reply, Unknown};
use crate::protocol::quorum::{NodeId, Quorum};
use crate::protocol::restart::RestartDelay;
use crate::protocol::time::Instant;
use crate::protocol::validity::{Drift, Ttl};
use crate::protocol::wait_queue::rank::{NodeName, rank};
use crate::protocol::wait_queue::waiter::{Event, POLL_INTERVAL, Waiter, WaiterSettings};
use crate::registry::NodeTable;

const OWNER: Owner = Owner::from_bytes([7; 16]);
const OWN: &str = "07070707070707070707070707070707";
const SECRET: &str = "S3ntinel";

/// Bytes from a server, as the reply to every operation in every form.
pub fn reply(bytes: &[u8]) {
    let mut bounded = Vec::new();
    if Bound::new(Default::default()).received(bytes, &mut bounded).is_ok()
        && let Ok(value) = parse_redis_value(&bounded)
    {
        check_value(value);
    }
}

/// Returns what the value was decoded to.
fn check_value(value: Value) -> Vec<Reply> {
    check_push(&value);
    let newest = Capabilities {
        set_get: true,
        set_ifeq: true,
        delete: Some(NativeDelete::Delex),
        ..Capabilities::default()
    };
    let servers =
        [Capabilities::default(), newest, Capabilities { no_scripts: Some("EVAL"), delete: None, ..newest }];
    let Ok(response) = read(Ok(value)) else { return Vec::new() };
    let check = |operation: &Operation, mut capabilities| {
        let form = form(operation, capabilities);
        let value = match &response {
            Ok(value) => value,
            Err(error) => return check_error(form, error, &mut capabilities),
        };
        let reply = decode(operation, form, value);
        assert_eq!(said(&reply), says(operation, form, value), "{operation:?} as {form:?}: {value:?}");
        check_reply(operation, &reply);
        reply
    };
    operations().iter().flat_map(|operation| servers.map(|server| check(operation, server))).collect()
}

/// The text of `INFO` on several connections, separated by zero bytes.
pub fn info(bytes: &[u8]) {
    let text = |part: &[u8]| Value::BulkString(part.to_vec());
    check_probes(
        bytes
            .split(|byte| *byte == 0)
            .map(|part| ([text(part), Value::Nil, Value::Nil, text(part)], part.len() as u64)),
    );
}

/// The replies to `INFO`, `CONFIG GET`, `TIME` and the marker's `GET` in successive probes, each with an arbitrary number.
fn check_probes(probes: impl IntoIterator<Item = ([Value; 4], u64)>) {
    let delay = Some(RestartDelay::new(Ttl::unchecked(Duration::from_secs(10)), Drift::default()));
    let node_table = NodeTable::new(Quorum::of(3).expect("three nodes"));
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let (mut health, mut received) =
        (Health::new(NodeId::new(0), "n".into(), node_table, delay, clock), Instant::default());
    for ([text, config, time, marker], number) in probes {
        let (mut info, said, sent) = (Info::default(), text_of(&text), received);
        info.read(&text);
        info.read_config(&config);
        assert!(
            !info.is_durable() || (said.contains("aof_enabled:") && format!("{config:?}").contains("always"))
        );
        assert!(info.version().is_none() || said.contains("_version:"), "{said:?}");
        assert!(info.capabilities().delete.is_none() || info.version().is_some());
        received = sent.after(Duration::from_millis(number % 10_000));
        let (time, marker, lists) =
            (micros(&time), read_marker(Ok(marker)).unwrap_or_default(), Some(read_lists(&config, number)));
        let (whole, probe_count, count) =
            (number % 2 == 1, (number % 5).checked_sub(1), (number % 7).checked_sub(1));
        health.handle_probe(&Probe {
            sent,
            received,
            whole,
            info,
            time,
            marker,
            probe_count,
            lists,
            ..Probe::default()
        });
        health.handle_count(&Count { count, received, forbidden: Vec::new() });
    }
}

/// A scheme, the text before and after a password, and a host, separated by `|`. The address is usable or refused, and the
/// password shows in neither case.
pub fn address(text: &str) {
    let _ = Address::parse(text);
    let [scheme, before, after, host] = text.splitn(4, '|').collect::<Vec<_>>()[..] else { return };
    let shows_secret = |text: &str| text.to_lowercase().contains(&SECRET.to_lowercase());
    if shows_secret(text) || !scheme.bytes().all(|byte| byte.is_ascii_lowercase() || b"+ ".contains(&byte)) {
        return;
    }
    let password = format!("{before}{SECRET}{after}");
    for url in [
        format!("{scheme}://:{password}@{host}"),
        format!("{scheme}://user:{password}@{host}"),
        format!("user:{password}@{host}"),
        format!("{scheme}://{host}?pass={password}"),
    ] {
        let parsed = Address::parse(&url);
        assert!(!shows_secret(&format!("{parsed:?}")), "{url:?} shows as {parsed:?}");
        assert!(parsed.iter().all(|address| address.is_same_server(address)), "{url:?}");
    }
}

/// Only an owner with a key behind it is a wake-up, and only an owner reads as one.
fn check_push(value: &Value) {
    let push = match value.clone() {
        Value::Push { kind, data } => PushInfo { kind, data },
        value => PushInfo { kind: PushKind::Message, data: vec![Value::Nil, value] },
    };
    let woken = wake_up(&push);
    let payload = match push.data.as_slice() {
        [_, Value::BulkString(payload)] if push.kind == PushKind::Message => payload.as_slice(),
        _ => &[],
    };
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'A'..=b'F');
    let is_one = payload.len() > 32 && payload[..32].iter().all(is_digit);
    assert_eq!(woken.is_some(), is_one, "{push:?}");
    if let Some((owner, key)) = woken {
        assert_eq!([&owner.to_hex()[..], key.as_bytes()].concat(), payload);
    }
    match HolderValue::read(payload) {
        HolderValue::Owner(owner) => assert_eq!(owner.to_hex()[..], *payload),
        HolderValue::Foreign(value) => assert!(value.len() <= 64 && payload.starts_with(&value)),
        other => panic!("{other:?}"),
    }
}

fn operations() -> Vec<Operation> {
    let (key, owner, client) = (Key::new(*b"k"), OWNER, ClientId::from_bytes([1; 16]));
    let ttl = Ttl::unchecked(Duration::from_secs(10));
    let retention = Retention::new(Duration::from_secs(60));
    let carry = Carry { token: FencingToken::new(1_700_000_000_000_000), retention };
    let fence = Some(Fence::Advance { candidate: 1_700_000_000_000_000, retention });
    let queue = |rename_from, score| Operation::Queue {
        key: key.clone(),
        owner,
        client,
        polls: false,
        rename_from,
        score,
        hand_over: ttl,
    };
    vec![
        Operation::SetFenced { key: key.clone(), owner, ttl, candidate: 1_700_000_000_000_000, retention },
        Operation::Set { key: key.clone(), owner, ttl },
        Operation::Claim { key: key.clone(), owner, ttl, fence: None },
        Operation::Claim { key: key.clone(), owner, ttl, fence },
        Operation::Claim { key: key.clone(), owner, ttl, fence: Some(Fence::Carry(carry)) },
        Operation::Extend { key: key.clone(), owner, ttl, carry: None },
        Operation::Extend { key: key.clone(), owner, ttl, carry: Some(carry) },
        Operation::Raise { key: key.clone(), owner, carry },
        Operation::Release { key: key.clone(), owner, asks: false },
        Operation::Release { key: key.clone(), owner, asks: true },
        Operation::HandOver { key: key.clone(), owner, client, hand_over: ttl },
        queue(None, None),
        queue(Some(Owner::from_bytes([9; 16])), Some(4_711)),
        Operation::Inspect { key },
    ]
}

/// The certain meaning of an answer to one operation in one form; `None` if it has several parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Says {
    Granted,
    Fenced(i64),
    CounterExhausted,
    Reserved,
    QueueFull,
    Awaited,
    HandedOver,
    Absent,
    NotOurs,
    Nothing,
}

/// The table: read beside the scripts and the servers' documentation, not beside the decoder.
fn says(operation: &Operation, form: Form, value: &Value) -> Says {
    let number = match value {
        Value::Int(number) => Some(*number),
        _ => None,
    };
    match form {
        Form::Set if *value == Value::Okay => Says::Granted,
        Form::SetGet if *value == Value::Nil => Says::Granted,
        Form::SetGet if *value == Value::BulkString(OWN.into()) => Says::Granted,
        Form::SetIfEq if *value == Value::BulkString(OWN.into()) => Says::Granted,
        Form::SetIfEq if *value == Value::Nil && !operation.creates() => Says::Absent,
        Form::SetAndCount { get } => match value {
            Value::Array(parts) => match parts.as_slice() {
                [set, Value::Int(raised), Value::Int(left)] => {
                    let first = if get { Form::SetGet } else { Form::Set };
                    match says(operation, first, set) {
                        // The retention is a minute.
                        Says::Granted if *raised == 1 && (*left == -1 || *left >= 61_000) => {
                            Says::Fenced(1_700_000_000_000_000)
                        }
                        said => said,
                    }
                }
                _ => Says::Nothing,
            },
            _ => Says::Nothing,
        },
        Form::Set | Form::SetGet | Form::SetIfEq | Form::Get | Form::Record | Form::RecordWhenFull => {
            Says::Nothing
        }
        Form::Delete(_) => match number {
            Some(1) => Says::Granted,
            Some(0) => Says::NotOurs,
            _ => Says::Nothing,
        },
        Form::DeleteAndAsk(_) => match number {
            Some(2) => Says::Awaited,
            Some(1) => Says::Granted,
            Some(0) => Says::NotOurs,
            _ => Says::Nothing,
        },
        Form::Digest | Form::Text | Form::ReleaseAlone => match (operation, number) {
            (_, None) | (Operation::Inspect { .. }, _) => Says::Nothing,
            (Operation::Claim { fence: Some(_), .. }, Some(0)) => Says::CounterExhausted,
            (Operation::Claim { fence: Some(_), .. }, Some(number @ 1..)) if (number as u64) < END => {
                Says::Fenced(number)
            }
            (Operation::Claim { fence: Some(_), .. }, _) => Says::Nothing,
            (Operation::Queue { .. }, Some(1)) => Says::Reserved,
            (Operation::Queue { .. }, Some(2)) => Says::QueueFull,
            (Operation::Queue { .. }, _) => Says::Nothing,
            (Operation::Release { asks: true, .. }, Some(2)) => Says::Awaited,
            (Operation::HandOver { .. }, Some(2)) => Says::HandedOver,
            (Operation::Claim { .. } | Operation::Set { .. }, Some(0)) => Says::Nothing,
            (_, Some(1)) => Says::Granted,
            (_, Some(0)) => Says::Absent,
            _ => Says::Nothing,
        },
    }
}

fn said(reply: &Reply) -> Says {
    match reply {
        Reply::Granted => Says::Granted,
        Reply::Fenced(token) => Says::Fenced(i64::try_from(token.as_u64()).unwrap_or(-1)),
        Reply::CounterExhausted => Says::CounterExhausted,
        Reply::Reserved => Says::Reserved,
        Reply::QueueFull => Says::QueueFull,
        Reply::Awaited => Says::Awaited,
        Reply::HandedOver => Says::HandedOver,
        Reply::Absent => Says::Absent,
        Reply::NotOurs => Says::NotOurs,
        _ => Says::Nothing,
    }
}

/// A line for people, short and without control characters, whatever a server sent.
fn is_fit_to_be_shown(message: &str) -> bool {
    message.chars().count() <= 240 * 10 + 1 && !message.chars().any(char::is_control)
}

/// What has to hold for any reply.
fn check_reply(operation: &Operation, reply: &Reply) {
    if let Operation::Queue { .. } = operation {
        [false, true].into_iter().for_each(|polls| check_waiter(reply, polls));
    }
    match reply {
        Reply::Held(holder) => {
            assert!(!matches!(&holder.value, HolderValue::Foreign(value) if value.len() > 64))
        }
        Reply::Queued(_) => assert!(matches!(operation, Operation::Queue { .. })),
        Reply::Found(_) => assert!(matches!(operation, Operation::Inspect { .. })),
        Reply::Refused(message)
        | Reply::Forbidden(message)
        | Reply::Unknown(
            Unknown::Error(message) | Unknown::Garbled(message) | Unknown::ConnectionLost(message),
        ) => {
            assert!(is_fit_to_be_shown(message), "{message:?}");
        }
        _ => {}
    }
}

/// Whatever a node answers to a look, the waiter goes on: it claims, leaves, or looks again after 1 ms to 1.05 s.
fn check_waiter(reply: &Reply, polls: bool) {
    let (now, connection) = (Instant::from_nanos(1), ConnectionId(1));
    let names = [Some(NodeName::of(b"a")), Some(NodeName::of(b"b")), Some(NodeName::of(b"c"))];
    let ranks = rank(b"k", &names, Quorum::of(3).expect("three nodes"));
    let settings = WaiterSettings {
        client: ClientId::from_bytes([1; 16]),
        hand_over: Ttl::unchecked(Duration::from_millis(500)),
        reply_timeout: Duration::from_millis(200),
        drift: Drift::default(),
    };
    let mut waiter = Waiter::new(Key::new(*b"k"), ranks, settings, 7);
    waiter.supply(OWNER, polls, true, now);
    while let Some(send) = waiter.poll_send() {
        waiter.handle_sent(send.call, Ok(connection), now);
        waiter.handle_reply(send.call, connection, reply.clone(), now);
    }
    match (waiter.poll_event(), waiter.poll_timeout()) {
        (Some(Event::Claim(_)), None) => assert_eq!(*reply, Reply::Reserved),
        (Some(Event::Unable(_)), None) => assert!(!matches!(reply, Reply::Queued(_))),
        (event, Some(due)) => {
            let pause = due.since(now);
            assert!(
                pause >= Duration::from_millis(1) && pause <= POLL_INTERVAL,
                "{reply:?}: {event:?}, {pause:?}"
            );
        }
        (None, None) => assert!(waiter.wants_owner(), "{reply:?}"),
        (event, None) => panic!("{reply:?}: {event:?}"),
    }
}

/// The text that an answer of INFO brings.
fn text_of(value: &Value) -> String {
    match value {
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => text.clone(),
        _ => String::new(),
    }
}

/// An error never grants anything, leads to another form once at most, and is fit to be shown.
fn check_error(form: Form, error: &ServerError, capabilities: &mut Capabilities) -> Reply {
    let reply = decode_error(form, error);
    match &reply {
        Reply::Refused(message) | Reply::Forbidden(message) | Reply::Unknown(Unknown::Error(message)) => {
            assert!(is_fit_to_be_shown(message), "{message:?}");
        }
        Reply::Held(holder) => assert!(error.is_of_wrong_type() && holder.value == HolderValue::NotALock),
        Reply::Found(_) if form == Form::Get && error.is_of_wrong_type() => {}
        other => panic!("{error:?} is {other:?}"),
    }
    let mut next = form;
    for tried in 0.. {
        let Some(other) = other_form(next, error, capabilities) else { break };
        assert!(tried < 2 && other != next, "{form:?} again and again: {error:?}");
        next = other;
    }
    reply
}
