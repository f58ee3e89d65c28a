//! Runs the property checks with a fixed seed and a small number of cases.

use std::cell::RefCell;
use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;

fn check<S: Strategy>(inputs: S, property: impl Fn(S::Value)) {
    let config = Config { cases: 3_000, failure_persistence: None, ..Config::default() };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::XorShift));
    runner
        .run(&inputs, |input| {
            property(input);
            Ok(())
        })
        .unwrap();
}

/// Realistic server replies, as the starting points for mutation.
fn sample_replies() -> Vec<Vec<u8>> {
    let bulk = |text: &str| format!("${}\r\n{text}\r\n", text.len());
    let own = bulk(OWN);
    let other = bulk("0123456789ABCDEF0123456789ABCDEF");
    let info = "# Server\r\nredis_version:7.2.4\r\nvalkey_version:9.1.0\r\nredis_mode:standalone\r\nrun_id:ab01\r\n\
                uptime_in_seconds:4711\r\nrole:master\r\nmaster_replid:cd02\r\naof_enabled:1\r\nmaxmemory_policy:noeviction\r\n\
                unexpected_error_replies:0\r\nconnected_slaves:0\r\n";
    let marker = bulk("0123abcd:1700000000000000");
    let wake = bulk(&format!("{OWN}the key"));
    let config =
        [bulk("appendfsync"), bulk("always"), bulk("no-appendfsync-on-rewrite"), bulk("no")]
            .concat();

    let texts = [
        "+OK\r\n".to_owned(),
        "$-1\r\n".to_owned(),
        "_\r\n".to_owned(),
        ":0\r\n".to_owned(),
        ":1\r\n".to_owned(),
        ":2\r\n".to_owned(),
        ":1700000000000000\r\n".to_owned(),
        ":8999999999999999\r\n".to_owned(),
        own.clone(),
        bulk("a foreign value"),
        "*0\r\n".to_owned(),
        format!("*2\r\n{other}:1000\r\n"),
        "*2\r\n:0\r\n:-1\r\n".to_owned(),
        "*1\r\n:3\r\n".to_owned(),
        format!("*3\r\n:1\r\n{other}:900\r\n"),
        format!("*9\r\n:4\r\n:1700000000000001\r\n:1\r\n:5\r\n{other}:0\r\n:1\r\n{other}:900\r\n"),
        format!("*3\r\n:0\r\n{}:0\r\n", bulk("1700000000000001")),
        format!("*3\r\n:1\r\n:0\r\n*2\r\n{other}:-1\r\n"),
        format!("*3\r\n:1\r\n{}:1\r\n", bulk("MISCONF no writes")),
        "-ERR unknown command 'DELIFEQ', with args beginning with: 'k'\r\n".to_owned(),
        "-NOSCRIPT No matching script. Please use EVAL.\r\n".to_owned(),
        "-NOPERM User app has no permissions to run the 'evalsha' command\r\n".to_owned(),
        "-OOM command not allowed when used memory > 'maxmemory'. script: 12, on @user_script:4.\r\n"
            .to_owned(),
        "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n".to_owned(),
        "-LOADING\r\n".to_owned(),
        bulk(info),
        "=15\r\ntxt:role:master\r\n".to_owned(),
        format!("*2\r\n{}{}", bulk("1700000000"), bulk("123456")),
        format!("*4\r\n{config}"),
        format!("%2\r\n{config}"),
        marker,
        format!(">3\r\n{}{}{wake}", bulk("message"), bulk("redquorum:wake:x")),
        format!(">3\r\n{}{}:1\r\n", bulk("subscribe"), bulk("redquorum:wake:x")),
        format!("*7\r\n:0\r\n:17\r\n:1\r\n:5\r\n{}:0\r\n:0\r\n", bulk("")),
        "+PONG\r\n".to_owned(),
        bulk("7"),
        "#t\r\n".to_owned(),
        ",1.5\r\n".to_owned(),
        "(12345678901234567890\r\n".to_owned(),
        "~2\r\n:1\r\n:2\r\n".to_owned(),
        "|1\r\n+a\r\n:1\r\n:1\r\n".to_owned(),
        "!9\r\nERR wrong\r\n".to_owned(),
    ];
    texts.into_iter().map(String::into_bytes).collect()
}

/// Fragments of RESP syntax, extreme numbers, and keywords that the decoders match on.
fn token() -> impl Strategy<Value = &'static str> {
    const TOKENS: &str = "\r\n;+;-;:;$;*;%;~;>;|;=;!;(;_\r\n;,nan\r\n;*-1\r\n;0;1;9223372036854775807;-9223372036854775808;\
        18446744073709551615;4294967296;ERR ;NOPERM ;unknown command;syntax error;script: ;valkey_version:9.;uptime_in_seconds:;\
        role:slave;\u{1f512};\u{1b}[31m;\0;null;[];1e999";
    select(TOKENS.split(';').chain([OWN]).collect::<Vec<_>>())
}

/// Picks one of `inputs`, and applies up to three random edits.
fn mutated(inputs: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let piece = prop_oneof![token().prop_map(Vec::from), vec(any::<u8>(), 0..2)];
    (select(inputs), vec((any::<Index>(), 0..4_usize, piece), 0..4)).prop_map(
        |(mut bytes, edits)| {
            for (at, length, piece) in edits {
                let at = at.index(bytes.len() + 1);
                bytes.splice(at..bytes.len().min(at + length), piece);
            }
            bytes
        },
    )
}

fn parsed(containing: &str) -> impl Strategy<Value = Value> + use<> {
    let inputs = sample_replies()
        .into_iter()
        .filter(|bytes| String::from_utf8_lossy(bytes).contains(containing));
    mutated(inputs.collect()).prop_map(|bytes| parse_redis_value(&bytes).unwrap_or(Value::Nil))
}

fn value() -> impl Strategy<Value = Value> {
    let number =
        || select(vec![-2, -1, 0, 1, 2, 60_999, 61_000, i64::MAX, i64::MIN]).prop_map(Value::Int);
    let text = vec(token(), 0..3).prop_map(|tokens| Value::BulkString(tokens.concat().into()));
    let leaf = prop_oneof![3 => parsed(""), 1 => number(), 1 => text].boxed();
    prop_oneof![
        3 => leaf.clone(),
        1 => (leaf.clone(), number(), number()).prop_map(|parts| Value::Array(<[_; 3]>::from(parts).into())),
        1 => leaf.prop_recursive(3, 16, 6, |inner| vec(inner, 0..7).prop_map(Value::Array)),
    ]
}

#[test]
fn arbitrary_replies_are_not_misinterpreted() {
    let reached = RefCell::new(BTreeSet::new());
    check(value(), |value| {
        let names = check_value(value)
            .into_iter()
            .map(|reply| format!("{reply:?}").split('(').take(1).collect::<String>());
        reached.borrow_mut().extend(names);
    });
    let all = "Granted Fenced CounterExhausted Held Absent NotOurs HandedOver Reserved Queued QueueFull Found Unknown Refused";
    assert!(all.split(' ').all(|name| reached.borrow().contains(name)), "{reached:?}");
    check(mutated(sample_replies()), |bytes| reply(&bytes));
}

#[test]
fn error_replies_never_count_as_grants() {
    let code = select(vec!["ERR", "NOPERM", "NOSCRIPT", "WRONGTYPE", "OOM", "MOVED", "BUSY", ""]);
    check((code, vec(token(), 0..4), 0..40_usize), |(code, detail, times)| {
        reply(format!("-{code} {}\r\n", detail.concat().repeat(times)).as_bytes());
    });
}

#[test]
fn arbitrary_info_replies_do_not_produce_invented_server_info() {
    let replies = ["redis_version", "appendfsync", "123456\r", "abcd:"]
        .map(|usual| prop_oneof![parsed(usual), value()]);
    check(vec((replies, any::<u64>()), 1..4), check_probes);
    check(mutated(sample_replies()), |bytes| info(&bytes));
}

#[test]
fn addresses_hide_their_password() {
    let piece = r"(host|127\.0\.0\.1|\[::1]|:6379|:99999|/3|\?db=1|\?protocol=resp3|#insecure|%41|%zz|[:/?#%é \\\x00\n;&])";
    let pattern = format!(
        r"(rediss?|valkeys?|redis\+unix|unix|http|re dis)(\|{piece}{{0,2}}){{2}}\|{piece}{{0,5}}"
    );
    check(proptest::string::string_regex(&pattern).unwrap(), |text| address(&text));
}

#[cfg(feature = "serde")]
#[test]
fn arbitrary_lock_parts_are_either_usable_or_refused() {
    let whole = format!(
        r#"{{"key":[107],"prefix":[],"owner":"{OWN}","remaining":{{"secs":9,"nanos":1}},"longest":{{"secs":10,
            "nanos":0}},"settled":true,"token":1700000000000000,"until":{{"clock":"x","nanos":5}}}}"#
    );
    let usable = RefCell::new(0);
    check(mutated(vec![whole.into()]), |bytes| {
        let Ok(parts) = serde_json::from_slice::<crate::LockParts>(&bytes) else { return };
        let Ok((key, _)) = parts.read(&crate::config::Config::default()) else { return };
        assert!(!key.as_bytes().is_empty() && parts.key() == key.as_bytes());
        assert!(parts.fencing_token().is_none_or(|token| token.as_u64() < END));
        let _ = (parts.longest_ttl().as_millis(), parts.remaining(), format!("{parts:?}"));
        *usable.borrow_mut() += 1;
    });
    assert!(usable.take() > 100);
}
