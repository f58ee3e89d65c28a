//! Tests of command encoding, reply decoding and fallbacks.

use redis::{Cmd, Pipeline, Value};

use super::batch::Batch;
use super::*;
use crate::node::redis::server_error::ServerError;
use crate::protocol::lock::fencing::*;
use crate::protocol::lock::message::*;
use crate::protocol::lock::{Drift, Ttl};

const OWNER: Owner = Owner::from_bytes([7; 16]);

fn operations() -> [Operation; 4] {
    let key = Key::new(*b"k");
    let owner = OWNER;
    let second = std::time::Duration::from_secs(1);
    let ttl = Ttl::new(second, Drift::default(), second).unwrap();
    [
        Operation::Set { key: key.clone(), owner, ttl },
        Operation::Claim { key: key.clone(), owner, ttl, fence: None },
        Operation::Extend { key: key.clone(), owner, ttl, carry: None },
        Operation::Release { key, owner, asks: true },
    ]
}

fn error(text: &str) -> ServerError {
    let (code, detail) = text.split_once(' ').unwrap_or((text, ""));
    ServerError { code: code.into(), detail: detail.into(), shown: None }
}

fn packed(operation: &Operation, form: Form) -> String {
    let mut command = Cmd::new();
    encode(&mut command, operation, form, b"");
    let packed = command.get_packed_command();
    String::from_utf8(packed).unwrap().replace("\r\n", " ")
}

/// The lock is set with `SET key owner NX PX ttl`, as in other Redlock libraries.
#[test]
fn set_uses_the_standard_redlock_command() {
    let [set, _, _, release] = operations();
    let owner = "07070707070707070707070707070707";
    assert_eq!(packed(&set, Form::Set), format!("*6 $3 SET $1 k $32 {owner} $2 NX $2 PX $4 1000 "));
    assert_eq!(
        packed(&set, Form::SetGet),
        format!("*7 $3 SET $1 k $32 {owner} $2 NX $3 GET $2 PX $4 1000 ")
    );
    assert_eq!(
        packed(&release, Form::Delete(NativeDelete::Delifeq)),
        format!("*3 $7 DELIFEQ $1 k $32 {owner} ")
    );
    let native = Capabilities { delete: Some(NativeDelete::Delifeq), ..Capabilities::default() };
    assert_eq!(form(&release, native), Form::Digest, "only a script can hand the key over");
    assert_eq!(
        packed(&release, Form::Delete(NativeDelete::Delex)),
        format!("*4 $5 DELEX $1 k $4 IFEQ $32 {owner} ")
    );
    assert!(packed(&release, Form::Digest).contains("$40 "), "a SHA-1 digest");
}

/// Without scripts, each operation uses a native command, or is refused before it is sent.
#[test]
fn native_commands_replace_scripts_where_possible() {
    let [set, claim, extend, release] = operations();
    let no_scripts =
        Capabilities { set_get: true, no_scripts: Some(RUN_SCRIPTS), ..Capabilities::default() };
    let able = Capabilities { set_ifeq: true, delete: Some(NativeDelete::Delifeq), ..no_scripts };
    let forms = |capabilities| {
        [&set, &claim, &extend, &release].map(|operation| form(operation, capabilities))
    };
    let delete = Form::Delete(NativeDelete::Delifeq);
    assert_eq!(forms(able), [Form::SetGet, Form::SetGet, Form::SetIfEq, delete]);
    assert_eq!(forms(Capabilities { delete: None, ..able })[3], Form::SetIfEq);
    for operation in [&set, &claim, &extend, &release] {
        assert_eq!(able.refuses(operation), None);
        let why = no_scripts.refuses(operation).expect("nothing stands in their place");
        assert!(why.contains("EVALSHA"), "{why}");
        assert_eq!(Capabilities { no_scripts: None, ..no_scripts }.refuses(operation), None);
    }
    let owner = "07070707070707070707070707070707";
    let ifeq =
        |ttl: &str| format!("*8 $3 SET $1 k $32 {owner} $4 IFEQ $32 {owner} $3 GET $2 PX {ttl} ");
    assert_eq!(packed(&extend, Form::SetIfEq), ifeq("$4 1000"));
    assert_eq!(packed(&release, Form::SetIfEq), ifeq("$1 1"));

    let mine = Value::BulkString(OWNER.to_hex().to_vec());
    assert_eq!(decode(&extend, Form::SetIfEq, &mine), Reply::Granted);
    assert_eq!(decode(&extend, Form::SetIfEq, &Value::Nil), Reply::Absent);
    let theirs = decode(&release, Form::SetIfEq, &Value::BulkString(b"theirs".to_vec()));
    assert!(matches!(theirs, Reply::Held(_)));
    // A claim that finds its own value must still extend the TTL. A plain set has just created the
    // key.
    assert_eq!(next_form(&claim, Form::SetGet, &mine, able), Some(Form::SetIfEq));
    assert_eq!(next_form(&set, Form::SetGet, &mine, able), None);
    assert_eq!(next_form(&claim, Form::SetGet, &Value::BulkString(b"theirs".to_vec()), able), None);
    assert_eq!(decode(&claim, Form::SetIfEq, &Value::Nil), Reply::Held(Holder::UNNAMED));
}

/// Without scripts, a queue operation is refused with its own reason, but inspection still works.
#[test]
fn the_wait_queue_is_unavailable_without_scripts() {
    let able =
        Capabilities { set_ifeq: true, no_scripts: Some(RUN_SCRIPTS), ..Capabilities::default() };
    let refused =
        |operation: &Operation| able.refuses(operation).unwrap_or_else(|| "nothing".into());
    assert!(refused(&poll()).contains("the wait queue needs scripts"), "{}", refused(&poll()));
    let inspect = Operation::Inspect { key: Key::new(*b"k") };
    assert_eq!(Capabilities { set_ifeq: false, ..able }.refuses(&inspect), None);
}

fn poll() -> Operation {
    let client = crate::protocol::lock::message::ClientId::from_bytes([1; 16]);
    let hand_over = Ttl::unchecked(std::time::Duration::from_millis(500));
    let key = Key::new(*b"k");
    Operation::Queue {
        key,
        owner: OWNER,
        client,
        polls: false,
        rename_from: None,
        yields: false,
        score: None,
        hand_over,
    }
}

/// A poll returns a reservation or a queue position. The position is marked unfinished if there
/// were too many dead entries to skip.
#[test]
fn poll_replies_decode_to_a_reservation_or_a_queue_position() {
    let [_, _, extend, _] = operations();
    let place = |rest: &[Value]| {
        let score = Value::Int(17);
        let place =
            [Value::Int(3), score, Value::Int(1), Value::Int(1_000), Value::BulkString(Vec::new())];
        decode(&poll(), Form::Digest, &Value::Array([&place, rest].concat()))
    };

    for flags in [[true, false], [false, true]] {
        match place(&flags.map(|flag| Value::Int(flag.into()))) {
            Reply::Queued(position) => {
                let Position { before, score, entered, time, .. } = *position;
                assert_eq!((before, score, entered, time), (3, 17, true, 1_000));
                assert_eq!([position.unfinished, position.was_in_use], flags)
            }
            reply => panic!("{reply:?}"),
        }
    }

    assert_eq!(decode(&poll(), Form::Digest, &Value::Int(1)), Reply::Reserved);
    let inspect = Operation::Inspect { key: Key::new(*b"k") };
    for (operation, number) in [(poll(), 0), (inspect.clone(), 0), (inspect, 1)] {
        let reply = decode(&operation, Form::Digest, &Value::Int(number));
        assert!(matches!(reply, Reply::Unknown(Unknown::Garbled(_))), "{operation:?}: {reply:?}");
    }
    assert_eq!(decode(&extend, Form::Digest, &Value::Int(1)), Reply::Granted);
}

#[test]
fn a_waiters_found_reply_is_valid_only_if_the_release_asked_for_it() {
    let [.., release] = operations();
    assert_eq!(decode(&release, Form::Digest, &Value::Int(2)), Reply::Awaited);
    let Operation::Release { key, owner, .. } = release else { panic!("a release") };
    let silent =
        decode(&Operation::Release { key, owner, asks: false }, Form::Digest, &Value::Int(2));
    assert!(matches!(silent, Reply::Unknown(Unknown::Garbled(_))), "{silent:?}");
}

#[test]
fn a_cross_slot_release_is_retried_once_without_the_queue() {
    let [.., release] = operations();
    let crossed = error("CROSSSLOT Keys in request");
    let capabilities = Capabilities::default();
    let native = Capabilities { delete: Some(NativeDelete::Delex), ..capabilities };
    let next = |form, capabilities| release_alone(&release, form, &crossed, &capabilities);
    for form in [Form::Digest, Form::Text] {
        assert_eq!(next(form, capabilities), Some(Form::ReleaseAlone));
        assert_eq!(next(form, native), Some(Form::Delete(NativeDelete::Delex)));
    }
    assert_eq!(
        [next(Form::ReleaseAlone, capabilities), next(Form::Delete(NativeDelete::Delex), native)],
        [None; 2]
    );
    let mut command = Cmd::new();
    encode(&mut command, &release, Form::ReleaseAlone, b"app:");
    assert!(
        command
            .get_packed_command()
            .ends_with(&[b"$1\r\n1\r\n$1\r\nk\r\n$32\r\n", &OWNER.to_hex()[..], b"\r\n"].concat())
    );
}

/// A fenced set's candidate becomes its token only if the counter rose to it and has enough TTL.
/// Otherwise the claim script follows, and a refusal of that script leaves the outcome unknown.
#[test]
fn a_fenced_set_falls_back_to_a_script_if_the_counter_rejects_its_token() {
    let key = Key::new(*b"k");
    let owner = OWNER;
    let ttl = Ttl::unchecked(std::time::Duration::from_secs(1));
    let retention = Retention::new(std::time::Duration::from_secs(60));
    let set = Operation::SetFenced { key, owner, ttl, candidate: 4711, retention };
    let get = form(&set, Capabilities { set_get: true, ..Capabilities::default() });
    assert_eq!((get, get.commands()), (Form::SetAndCount { get: true, expire: false }, 3));
    let mut pipeline = Pipeline::new();
    add_rest(&mut pipeline, &set, get, b"app:");
    let rest = String::from_utf8(pipeline.get_packed_pipeline()).unwrap().replace("\r\n", " ");
    let counter = "$23 app:{k}:redquorum:fence";
    assert_eq!(
        rest,
        format!("*6 $4 ZADD {counter} $2 GT $2 CH $4 4711 $1 n *2 $4 PTTL {counter} ")
    );
    let expiring = form(&set, Capabilities { conditional_expire: true, ..Capabilities::default() });
    add_rest(&mut pipeline, &set, expiring, b"app:");
    let rest = String::from_utf8(pipeline.get_packed_pipeline()).unwrap().replace("\r\n", " ");
    let expire = format!(
        "$1 n *4 $7 PEXPIRE {counter} $5 {} $2 NX *2 $4 PTTL {counter} ",
        retention.given_millis()
    );
    assert!(expiring.commands() == 4 && rest.ends_with(&expire), "{rest}");

    let reply = |set, raised, left| joined(set, &[Value::Int(raised), Value::Int(left)]);
    let fenced = Reply::Fenced(FencingToken::new(4711));
    for (value, reply, follows) in [
        (reply(Value::Nil, 1, 61_000), &fenced, None),
        (reply(Value::Nil, 1, -1), &fenced, None),
        (reply(Value::Nil, 1, 60_999), &Reply::Granted, Some(Form::Digest)),
        (reply(Value::Nil, 0, 61_000), &Reply::Granted, Some(Form::Digest)),
        (
            joined(Value::Nil, &[Value::Nil, Value::Int(61_000)]),
            &Reply::Granted,
            Some(Form::Digest),
        ),
    ] {
        assert_eq!(decode(&set, get, &value), *reply, "{value:?}");
        assert_eq!(next_form(&set, get, &value, Capabilities::default()), follows, "{value:?}");
    }
    let held = reply(Value::BulkString(b"theirs".to_vec()), 1, -1);
    assert!(matches!(decode(&set, get, &held), Reply::Held(_)));
    assert_eq!(next_form(&set, get, &held, Capabilities::default()), None);
    let end =
        expire_new_counter(&set, &held, b"app:").expect("the counter is new").get_packed_command();
    assert!(end.starts_with(b"*3\r\n$7\r\nPEXPIRE\r\n$23\r\napp:{k}:redquorum:fence\r\n"));
    assert!(expire_new_counter(&set, &reply(Value::Nil, 1, 7), b"app:").is_none());

    let refused = decode_error(Form::Digest, &error("READONLY a replica"));
    assert!(matches!(with_earlier_form(&set, Form::Digest, refused.clone()), Reply::Unknown(_)));
    assert_eq!(with_earlier_form(&set, get, refused.clone()), refused);
}

#[test]
fn refused_scripts_are_not_used_again() {
    let [_, _, extend, _] = operations();
    let forbidden = error("NOPERM User app has no permissions to run the 'eval' command");
    let mut capabilities = Capabilities { set_ifeq: true, ..Capabilities::default() };
    assert_eq!(without_scripts(&extend, Form::Digest, &forbidden, &mut capabilities), None);
    assert_eq!(
        without_scripts(&extend, Form::Text, &error("NOPERM no key"), &mut capabilities),
        None
    );
    assert_eq!(capabilities.no_scripts, None);
    assert_eq!(
        without_scripts(&extend, Form::Text, &forbidden, &mut capabilities),
        Some(Form::SetIfEq)
    );
    assert!(capabilities.no_scripts.is_some());
    let mut unable = Capabilities::default();
    assert_eq!(without_scripts(&extend, Form::Text, &forbidden, &mut unable), None);
    assert!(unable.no_scripts.is_some(), "and nothing is set from then on");
}

/// The meaning of nil depends on the form that was sent.
#[test]
fn a_nil_reply_means_granted_with_the_get_option_and_held_without_it() {
    let [set, ..] = operations();
    assert_eq!(decode(&set, Form::SetGet, &Value::Nil), Reply::Granted);
    assert_eq!(decode(&set, Form::Set, &Value::Nil), Reply::Held(Holder::UNNAMED));
    assert_eq!(decode(&set, Form::Set, &Value::Okay), Reply::Granted);
    let mine = Value::BulkString(OWNER.to_hex().to_vec());
    assert_eq!(decode(&set, Form::SetGet, &mine), Reply::Granted);
    let theirs = decode(&set, Form::SetGet, &Value::BulkString(b"theirs".to_vec()));
    assert!(matches!(theirs, Reply::Held(Holder { value: HolderValue::Foreign(_), .. })));
}

/// Rule 5: an error inside a script has an unknown outcome, while one before the script starts is a
/// refusal. Missing permissions and unknown commands are permanent refusals.
#[test]
fn a_script_error_makes_the_outcome_unknown() {
    let refused = [
        "LOADING loading",
        "NOSCRIPT no such script",
        "READONLY You can't write against a read only replica.",
        "BUSY Redis is busy running a script.",
    ];
    for text in refused {
        assert!(matches!(decode_error(Form::Digest, &error(text)), Reply::Refused(_)), "{text}");
    }

    let forbidden = [
        "NOPERM no permission to run 'evalsha'",
        "CROSSSLOT Keys in request don't hash to the same slot",
        "ERR unknown command 'EVALSHA'",
    ];
    for text in forbidden {
        assert!(matches!(decode_error(Form::Digest, &error(text)), Reply::Forbidden(_)), "{text}");
    }

    let unknown = [
        "MISCONF Errors writing to the AOF file script: 1234, on @user_script:1.",
        "ERR Error running script (call to f_1234): @user_script:3: NOPERM",
        "OOM command not allowed when used memory > 'maxmemory'. script: 1234, on @user_script:4.",
        "ERR something never heard of",
        // These concern a counter or a queue, and say nothing about the lock's key.
        "WRONGTYPE Operation against a key holding the wrong kind of value",
        "WRONGTYPE Operation against a key holding the wrong kind of value script: 1234, on \
         @user_script:5.",
    ];
    for text in unknown {
        assert!(matches!(decode_error(Form::Text, &error(text)), Reply::Unknown(_)), "{text}");
    }

    let plain = decode_error(Form::Set, &error("ERR invalid expire time in 'set' command"));
    assert!(matches!(plain, Reply::Forbidden(_)), "a plain command is executed or refused");
    let plain = decode_error(Form::Set, &error("MISCONF Errors writing to the AOF file"));
    assert!(matches!(plain, Reply::Refused(_)), "for now");
    let proxy = decode_error(Form::Set, &error("upstream failure"));
    assert!(matches!(proxy, Reply::Unknown(_)), "a proxy may have sent the command on");

    for (delete, text) in [
        (NativeDelete::Delifeq, "WRONGTYPE Operation against a key"),
        (NativeDelete::Delex, "ERR Key should be of string type if conditions are specified"),
    ] {
        let wrong = decode_error(Form::Delete(delete), &error(text));
        assert!(
            matches!(wrong, Reply::Held(Holder { value: HolderValue::NotALock, .. })),
            "{text}"
        );
    }
}

/// A batch of extensions needs one reply per lease. The single `1` that other batches may return
/// confirms none.
#[test]
fn each_extension_of_a_batch_has_its_own_reply() {
    let [_, _, extend, _] = operations();
    let Operation::Extend { owner, ttl, .. } = extend else { panic!("extend") };
    let extension = |key: &[u8], carry| Operation::Extend { key: Key::new(key), owner, ttl, carry };
    let carry = Carry {
        token: FencingToken::new(4711),
        retention: Retention::new(std::time::Duration::from_secs(60)),
    };
    let batch = [&extension(b"a", None), &extension(b"b", None), &extension(b"c", Some(carry))];
    let sent = Batch::Extensions.encode(&batch, true, b"").get_packed_command();
    let sent = String::from_utf8_lossy(&sent).replace("\r\n", " ");
    assert!(sent.contains("$1 4 $1 a $1 b $1 c $19 {c}:redquorum:fence $32 "), "{sent}");
    assert_eq!(sent.matches(&format!("$32 {} $4 1000 ", "07".repeat(16))).count(), 3);
    // Tokens come last, each with the position of its lease, counted from one.
    assert!(sent.contains("$1 3 $4 4711 "), "{sent}");

    let replies = vec![Value::Int(1), Value::Int(0), Value::Nil];
    assert_eq!(Batch::Extensions.expand(Value::Array(replies.clone()), 3), Some(replies));
    assert_eq!(Batch::Extensions.expand(Value::Array(vec![Value::Int(1)]), 3), None);
    assert_eq!(Batch::Extensions.expand(Value::Int(1), 3), None);
    assert!(error("CROSSSLOT Keys in request don't hash to the same slot").is_about_keys());
    assert!(!error("LOADING").is_about_keys());
}

/// A refused form disables its capability, and has at most one fallback.
#[test]
fn a_refused_command_variant_falls_back_at_most_once() {
    let delete = Some(NativeDelete::Delifeq);
    let mut capabilities = Capabilities { set_get: true, delete, ..Capabilities::default() };
    let fallen = other_form(Form::SetGet, &error("ERR syntax error"), &mut capabilities);
    assert_eq!((fallen, capabilities.set_get), (Some(Form::Set), false));
    assert_eq!(other_form(Form::Set, &error("ERR syntax error"), &mut capabilities), None);
    assert_eq!(other_form(Form::SetGet, &error("OOM no memory"), &mut capabilities), None);
    assert_eq!(other_form(Form::SetGet, &error("NOPERM no"), &mut capabilities), Some(Form::Set));

    let unreadable = error("NOPERM No permissions to access a key");
    let fallen = other_form(Form::Delete(NativeDelete::Delifeq), &unreadable, &mut capabilities);
    assert_eq!(
        (fallen, capabilities.delete),
        (None, Some(NativeDelete::Delifeq)),
        "says nothing of other keys"
    );

    let forbidden = error("NOPERM User me has no permissions to run the 'delifeq' command");
    let fallen = other_form(Form::Delete(NativeDelete::Delifeq), &forbidden, &mut capabilities);
    assert_eq!((fallen, capabilities.delete), (Some(Form::Digest), None));

    assert_eq!(
        other_form(Form::Digest, &error("NOSCRIPT No matching script."), &mut capabilities),
        Some(Form::Text)
    );
    assert_eq!(
        other_form(Form::Text, &error("NOPERM no"), &mut capabilities),
        None,
        "the second error is reported"
    );
    assert_eq!(other_form(Form::Digest, &error("OOM no"), &mut capabilities), None);

    let only_eval = error("NOPERM this user has no permissions to run the 'evalsha' command");
    assert_eq!(other_form(Form::Digest, &only_eval, &mut capabilities), Some(Form::Text));
    let no_key =
        error("NOPERM this user has no permissions to access one of the keys used as arguments");
    assert_eq!(other_form(Form::Digest, &no_key, &mut capabilities), None);
}

/// Rule 10: a malformed reply has an unknown outcome, and the message does not quote it.
#[test]
fn a_reply_of_an_unexpected_type_makes_the_outcome_unknown() {
    let shapes = [
        Value::Int(7),
        Value::Int(-1),
        Value::Array(vec![]),
        Value::Array(vec![Value::Nil, Value::Nil]),
        Value::Map(vec![(Value::Nil, Value::Nil)]),
        Value::Double(f64::NAN),
        Value::Boolean(true),
        Value::SimpleString("S3ntinel".into()),
    ];
    let forms =
        [Form::Set, Form::SetGet, Form::Delete(NativeDelete::Delex), Form::Digest, Form::Text];
    let [_, claim, _, release] = operations();

    for form in forms {
        for value in &shapes {
            let Reply::Unknown(Unknown::Garbled(message)) = decode(&release, form, value) else {
                panic!("{form:?} {value:?}");
            };
            assert!(!message.contains("S3ntinel"));
        }
    }

    let named = |value| match decode(&release, Form::Set, &value) {
        Reply::Unknown(Unknown::Garbled(message)) => message.to_string(),
        reply => panic!("{reply:?}"),
    };
    assert!(
        named(Value::Set(vec![])).ends_with("a set")
            && named(Value::Array(vec![])).ends_with("an array of 0")
    );

    let zero = decode(&claim, Form::Digest, &Value::Int(0));
    assert!(
        matches!(zero, Reply::Unknown(Unknown::Garbled(_))),
        "a claim is never answered so: {zero:?}"
    );
}

/// Rule 10: a server's error is displayed as one line of bounded length.
#[test]
fn server_messages_are_one_short_line() {
    let hostile = error(&format!("ERR \x1b[31m\r\nsecond line {}", "x".repeat(10_000)));
    let message = hostile.message();
    assert!(message.len() < 300 && !message.chars().any(char::is_control), "{message}");
    assert!(message.starts_with("ERR \\u{1b}[31m\\r\\nsecond line"), "{message}");
}

/// Every client uploads these to a new server, all at once after a failover.
#[test]
fn the_preloaded_scripts_are_small_and_keep_their_line_numbers() {
    assert_eq!(
        scripts::compact("-- Why.\nif a then\n    -- Why.\n    b('--')\n"),
        "\nif a then\n\nb('--')\n"
    );
    let bytes: usize = sources().map(str::len).sum();
    assert!(bytes < 40_000, "{bytes}");
}
