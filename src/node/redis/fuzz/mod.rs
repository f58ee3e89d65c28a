//! Property checks for the parsers of untrusted input: nothing panics, output is bounded, and
//! replies decode as an independent table specifies. proptest runs them in `tests`, and libFuzzer
//! through the targets in `fuzz/`.

#[cfg(test)]
mod tests;

use std::time::Duration;

use redis::{PushInfo, PushKind, Value, parse_redis_value};

use super::address::Address;
use super::command::{Capabilities, Form, NativeDelete, decode, decode_error, form, other_form};
use super::connect::bounds::ReplyLimiter;
use super::handshake::pushes::wake_up;
use super::probe::counter::Count;
use super::probe::findings::Findings;
use super::probe::info::Info;
use super::probe::lists::read_lists;
use super::probe::reading::{Probe, micros, read_marker};
use super::server_error::{ServerError, read};
use crate::clock::Clock;
use crate::protocol::lock::fencing::{Carry, END, Fence, FencingToken, Retention};
use crate::protocol::lock::message::{
    ClientId, ConnectionId, HolderValue, Key, Operation, Owner, Reply, Unknown,
};
use crate::protocol::lock::{Drift, Instant, NodeId, Quorum, Ttl};
use crate::protocol::nodes::rank::{NodeName, rank};
use crate::protocol::nodes::restart::RestartDelay;
use crate::protocol::waiting::waiter::{Event, POLL_INTERVAL, Waiter, WaiterSettings};
use crate::registry::NodeTable;

const OWNER: Owner = Owner::from_bytes([7; 16]);
const OWN: &str = "07070707070707070707070707070707";
const SECRET: &str = "S3ntinel";

/// Decodes `bytes` as the reply to every operation in every command form, and checks the results.
pub fn reply(bytes: &[u8]) {
    let mut bounded = Vec::new();
    if ReplyLimiter::new(Default::default()).received(bytes, &mut bounded).is_ok()
        && let Ok(value) = parse_redis_value(&bounded)
    {
        check_value(value);
    }
}

/// Checks how `value` is decoded for every operation, and returns the decoded replies.
fn check_value(value: Value) -> Vec<Reply> {
    check_push(&value);

    let newest = Capabilities {
        set_get: true,
        set_ifeq: true,
        delete: Some(NativeDelete::Delex),
        ..Capabilities::default()
    };
    let servers = [
        Capabilities::default(),
        newest,
        Capabilities { no_scripts: Some("EVAL"), delete: None, ..newest },
    ];

    let Ok(response) = read(Ok(value)) else { return Vec::new() };
    let check = |operation: &Operation, mut capabilities| {
        let form = form(operation, capabilities);
        let value = match &response {
            Ok(value) => value,
            Err(error) => return check_error(form, error, &mut capabilities),
        };
        let reply = decode(operation, form, value);
        assert_eq!(
            meaning(&reply),
            expected_meaning(operation, form, value),
            "{operation:?} as {form:?}: {value:?}"
        );
        check_reply(operation, &reply);
        reply
    };

    operations()
        .iter()
        .flat_map(|operation| servers.map(|server| check(operation, server)))
        .collect()
}

/// Checks a series of probes whose `INFO` replies are the parts of `bytes` between zero bytes.
pub fn info(bytes: &[u8]) {
    let text = |part: &[u8]| Value::BulkString(part.to_vec());
    check_probes(
        bytes
            .split(|byte| *byte == 0)
            .map(|part| ([text(part), Value::Nil, Value::Nil, text(part)], part.len() as u64)),
    );
}

/// Checks a series of probes. Each has the replies to `INFO`, `CONFIG GET`, `TIME` and the marker's
/// `GET`, and a number from which its other fields are derived.
fn check_probes(probes: impl IntoIterator<Item = ([Value; 4], u64)>) {
    let delay = Some(RestartDelay::new(Ttl::unchecked(Duration::from_secs(10)), Drift::default()));
    let node_table = NodeTable::new(Quorum::of(3).expect("three nodes"));
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let mut findings = Findings::new(NodeId::new(0), "n".into(), node_table, delay, clock);
    let mut received = Instant::default();

    for ([text, config, time, marker], number) in probes {
        let mut info = Info::default();
        let meaning = text_of(&text);
        let sent = received;
        info.read(&text);
        info.read_config(&config);
        assert!(
            !info.persistence().is_durable()
                || (meaning.contains("aof_enabled:") && format!("{config:?}").contains("always"))
        );
        assert!(info.version().is_none() || meaning.contains("_version:"), "{meaning:?}");
        assert!(info.capabilities().delete.is_none() || info.version().is_some());

        received = sent.after(Duration::from_millis(number % 10_000));
        let time = micros(&time);
        let marker = read_marker(Ok(marker)).unwrap_or_default();
        let lists = Some(read_lists(&config, number));
        let whole = number % 2 == 1;
        let probe_count = (number % 5).checked_sub(1);
        let count = (number % 7).checked_sub(1);
        findings.handle_probe(&Probe {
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
        findings.handle_count(&Count { count, received, ..Count::default() });
    }
}

/// Checks that parsing an address never reveals its password. `text` has four parts separated by
/// `|`: the scheme, the text before and after the password, and the host.
pub fn address(text: &str) {
    let _ = Address::parse(text);
    let [scheme, before, after, host] = text.splitn(4, '|').collect::<Vec<_>>()[..] else { return };
    let shows_secret = |text: &str| text.to_lowercase().contains(&SECRET.to_lowercase());
    if shows_secret(text)
        || !scheme.bytes().all(|byte| byte.is_ascii_lowercase() || b"+ ".contains(&byte))
    {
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

/// Checks that a push message is a wake-up only if it is an owner followed by a key, and that only
/// a well-formed owner parses as one.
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
    let key = Key::new(*b"k");
    let owner = OWNER;
    let client = ClientId::from_bytes([1; 16]);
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
        yields: false,
        score,
        hand_over: ttl,
    };

    vec![
        Operation::SetFenced {
            key: key.clone(),
            owner,
            ttl,
            candidate: 1_700_000_000_000_000,
            retention,
        },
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

/// The meaning of a reply, without its details. `Nothing` covers all replies that the table does
/// not specify.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Meaning {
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

/// What `value` should mean. Written from the scripts and the servers' documentation, independently
/// of the decoder.
fn expected_meaning(operation: &Operation, form: Form, value: &Value) -> Meaning {
    let number = match value {
        Value::Int(number) => Some(*number),
        _ => None,
    };

    match form {
        Form::Set if *value == Value::Okay => Meaning::Granted,
        Form::SetGet if *value == Value::Nil => Meaning::Granted,
        Form::SetGet if *value == Value::BulkString(OWN.into()) => Meaning::Granted,
        Form::SetIfEq if *value == Value::BulkString(OWN.into()) => Meaning::Granted,
        Form::SetIfEq if *value == Value::Nil && !operation.creates() => Meaning::Absent,
        Form::SetAndCount { get, .. } => match value {
            Value::Array(parts) => match parts.as_slice() {
                [set, Value::Int(raised), Value::Int(left)] => {
                    let first = if get { Form::SetGet } else { Form::Set };
                    match expected_meaning(operation, first, set) {
                        // The test operations use a retention of one minute, so the counter needs a
                        // TTL of at least 61 s, or none.
                        Meaning::Granted if *raised == 1 && (*left == -1 || *left >= 61_000) => {
                            Meaning::Fenced(1_700_000_000_000_000)
                        }
                        meaning => meaning,
                    }
                }
                _ => Meaning::Nothing,
            },
            _ => Meaning::Nothing,
        },
        Form::Set
        | Form::SetGet
        | Form::SetIfEq
        | Form::Get
        | Form::Record
        | Form::RecordWhenFull => Meaning::Nothing,
        Form::Delete(_) => match number {
            Some(1) => Meaning::Granted,
            Some(0) => Meaning::NotOurs,
            _ => Meaning::Nothing,
        },
        Form::Digest | Form::Text | Form::ReleaseAlone => match (operation, number) {
            (_, None) | (Operation::Inspect { .. }, _) => Meaning::Nothing,
            (Operation::Claim { fence: Some(_), .. }, Some(0)) => Meaning::CounterExhausted,
            (Operation::Claim { fence: Some(_), .. }, Some(number @ 1..))
                if (number as u64) < END =>
            {
                Meaning::Fenced(number)
            }
            (Operation::Claim { fence: Some(_), .. }, _) => Meaning::Nothing,
            (Operation::Queue { .. }, Some(1)) => Meaning::Reserved,
            (Operation::Queue { .. }, Some(2)) => Meaning::QueueFull,
            (Operation::Queue { .. }, _) => Meaning::Nothing,
            (Operation::Release { asks: true, .. }, Some(2)) => Meaning::Awaited,
            (Operation::HandOver { .. }, Some(2)) => Meaning::HandedOver,
            (Operation::Claim { .. } | Operation::Set { .. }, Some(0)) => Meaning::Nothing,
            (_, Some(1)) => Meaning::Granted,
            (_, Some(0)) => Meaning::Absent,
            _ => Meaning::Nothing,
        },
    }
}

fn meaning(reply: &Reply) -> Meaning {
    match reply {
        Reply::Granted => Meaning::Granted,
        Reply::Fenced(token) => Meaning::Fenced(i64::try_from(token.as_u64()).unwrap_or(-1)),
        Reply::CounterExhausted => Meaning::CounterExhausted,
        Reply::Reserved => Meaning::Reserved,
        Reply::QueueFull => Meaning::QueueFull,
        Reply::Awaited => Meaning::Awaited,
        Reply::HandedOver => Meaning::HandedOver,
        Reply::Absent => Meaning::Absent,
        Reply::NotOurs => Meaning::NotOurs,
        _ => Meaning::Nothing,
    }
}

/// Whether a message has bounded length and no control characters.
fn is_displayable(message: &str) -> bool {
    message.chars().count() <= 240 * 10 + 1 && !message.chars().any(char::is_control)
}

/// Checks the invariants that hold for every decoded reply.
fn check_reply(operation: &Operation, reply: &Reply) {
    if let Operation::Queue { .. } = operation {
        [false, true].into_iter().for_each(|polls| check_waiter(reply, polls));
    }
    match reply {
        Reply::Held(holder) | Reply::HeldWithWaiters(holder) => {
            assert!(!matches!(&holder.value, HolderValue::Foreign(value) if value.len() > 64))
        }
        Reply::Queued(_) => assert!(matches!(operation, Operation::Queue { .. })),
        Reply::Found(_) => assert!(matches!(operation, Operation::Inspect { .. })),
        Reply::Refused(message)
        | Reply::Forbidden(message)
        | Reply::Unknown(
            Unknown::Error(message) | Unknown::Garbled(message) | Unknown::ConnectionLost(message),
        ) => {
            assert!(is_displayable(message), "{message:?}");
        }
        _ => {}
    }
}

/// Checks that no reply to a poll leaves a waiter stuck: it claims, gives up, asks for a new owner,
/// or polls again within the poll interval.
fn check_waiter(reply: &Reply, polls: bool) {
    let now = Instant::from_nanos(1);
    let connection = ConnectionId(1);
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

/// The text of an `INFO` reply.
fn text_of(value: &Value) -> String {
    match value {
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => text.clone(),
        _ => String::new(),
    }
}

/// Checks that an error never grants anything, causes at most two fallbacks, and is safe to
/// display.
fn check_error(form: Form, error: &ServerError, capabilities: &mut Capabilities) -> Reply {
    let reply = decode_error(form, error);
    match &reply {
        Reply::Refused(message)
        | Reply::Forbidden(message)
        | Reply::Unknown(Unknown::Error(message)) => {
            assert!(is_displayable(message), "{message:?}");
        }
        Reply::Held(holder) => {
            assert!(error.is_of_wrong_type() && holder.value == HolderValue::NotALock)
        }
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
