use std::time::Duration;

use crate::protocol::fencing::{Carry, FencingToken};
use crate::protocol::validity::Ttl;

use super::*;

/// A key compares equal to strings, slices and arrays with the same bytes.
#[test]
fn a_key_equals_strings_and_slices_with_the_same_bytes() {
    let key = Key::new(*b"k:1");
    assert!(key == *"k:1" && key == "k:1" && key == *b"k:1" && key == b"k:1"[..]);
    assert!(!(key == *"k:2" || key == "k:2" || key == *b"k:2" || key == b"k:2"[..]));
    assert_eq!((key.as_ref(), &*key), (&b"k:1"[..], &b"k:1"[..]));
}

/// Design section 3: the owner on the wire is 32 upper-case hex digits, and only that form is parsed as an owner.
#[test]
fn an_owner_round_trips_as_upper_case_hex() {
    let owner = Owner::from_bytes([0x00, 0xff, 0x1a, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 0xf0]);
    let hex = owner.to_hex();

    assert_eq!(&hex, b"00FF1A030405060708090A0B0C0D0EF0");
    assert_eq!(owner.to_string(), "00FF1A0304050607…");
    assert_eq!(HolderValue::read(&hex).whole(), "00FF1A030405060708090A0B0C0D0EF0");
    assert_eq!(HolderValue::read(b"a host").whole(), "\"a host\"");
    assert_eq!(Owner::from_hex(&hex), Some(owner));
    for other in
        [&b"00ff1a030405060708090a0b0c0d0ef0"[..], b"", b"00FF", b"00FF1A030405060708090A0B0C0D0EF00"]
    {
        assert_eq!(Owner::from_hex(other), None);
    }
}

#[test]
fn foreign_values_are_truncated_and_escaped() {
    let HolderValue::Foreign(kept) = HolderValue::read(&[b'x'; 500]) else { panic!("foreign") };
    assert_eq!(kept.len(), 64);
    assert_eq!(HolderValue::read(b"a\x00\n").to_string(), r#""a\x00\n""#);
}

fn ttl() -> Ttl {
    Ttl::unchecked(Duration::from_secs(10))
}

#[test]
fn keys_keep_their_bytes_and_client_ids_print_as_hex() {
    assert_eq!(Key::new(*b"a\xffb").as_bytes(), b"a\xffb");
    assert_eq!(&ClientId::from_bytes([0xab; 16]).to_hex(), b"ABABABABABABABABABABABABABABABAB");
}

#[test]
fn operations_report_their_name_key_owner_and_effect() {
    let key = Key::new(*b"k");
    let owner = Owner::from_bytes([1; 16]);
    let client = ClientId::default();
    let hand_over = ttl();
    let carry = Carry {
        token: FencingToken::new(7),
        retention: crate::protocol::fencing::Retention::new(Duration::MAX),
    };
    let k = || key.clone();
    let cases = [
        (Operation::Set { key: k(), owner, ttl: ttl() }, "set", true, false),
        (Operation::Claim { key: k(), owner, ttl: ttl(), fence: None }, "claim", true, false),
        (Operation::Extend { key: k(), owner, ttl: ttl(), carry: None }, "extend", false, false),
        (Operation::Raise { key: k(), owner, carry }, "raise", false, false),
        (Operation::Release { key: k(), owner, asks: true }, "release", false, true),
        (Operation::HandOver { key: k(), owner, client, hand_over }, "hand over", false, true),
        (
            Operation::Queue {
                key: k(),
                owner,
                client,
                polls: false,
                rename_from: None,
                score: None,
                hand_over,
            },
            "queue",
            true,
            false,
        ),
        (Operation::Inspect { key: k() }, "inspect", false, false),
    ];
    for (operation, name, creates, releases) in cases {
        assert_eq!((operation.name(), operation.creates(), operation.releases()), (name, creates, releases));
        assert_eq!(operation.key(), &key, "{name}");
        assert_eq!(operation.owner(), (name != "inspect").then_some(owner), "{name}");
    }
}

#[test]
fn reply_predicates_classify_each_reply() {
    let place =
        Place { before: 0, ahead: None, score: 1, entered: true, time: 0, holder: None, unfinished: false };
    for (reply, answer, released, granted, denied) in [
        (Reply::Granted, true, true, true, false),
        (Reply::Fenced(FencingToken::new(1)), true, false, true, false),
        (Reply::Uncounted(Uncounted::Replica), true, false, false, false),
        (Reply::CounterExhausted, true, false, false, false),
        (Reply::Held(Holder::UNNAMED), true, true, false, true),
        (Reply::Absent, true, true, false, true),
        (Reply::NotOurs, true, true, false, true),
        (Reply::Awaited, true, true, false, false),
        (Reply::HandedOver, true, true, false, false),
        (Reply::Reserved, true, false, false, false),
        (Reply::Queued(place), true, false, false, false),
        (Reply::QueueFull, true, false, false, false),
        (Reply::Refused("no".into()), true, false, false, false),
        (Reply::NotSent(NotSent::Closed), false, false, false, false),
        (Reply::Unknown(Unknown::Closed), false, false, false, false),
    ] {
        let counts =
            (reply.is_an_answer(), reply.answers_release(), reply.is_granted(), reply.denies_ownership());
        assert_eq!(counts, (answer, released, granted, denied), "{reply:?}");
    }
}
