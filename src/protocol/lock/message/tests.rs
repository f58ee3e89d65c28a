use std::time::Duration;

use crate::protocol::lock::Ttl;
use crate::protocol::lock::fencing::{Carry, FencingToken};

use super::*;

/// A key compares equal to strings, slices and arrays with the same bytes.
#[test]
fn a_key_equals_strings_and_slices_with_the_same_bytes() {
    let key = Key::new(*b"k:1");
    assert!(key == *"k:1" && key == "k:1" && key == *b"k:1" && key == b"k:1"[..]);
    assert!(!(key == *"k:2" || key == "k:2" || key == *b"k:2" || key == b"k:2"[..]));
    assert_eq!((key.as_ref(), &*key), (&b"k:1"[..], &b"k:1"[..]));
}

/// The owner on the wire is 32 upper-case hex digits, and only that form is
/// parsed as an owner.
#[test]
fn an_owner_round_trips_as_upper_case_hex() {
    let owner =
        Owner::from_bytes([0x00, 0xff, 0x1a, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 0xf0]);
    let hex = owner.to_hex();

    assert_eq!(&hex, b"00FF1A030405060708090A0B0C0D0EF0");
    assert_eq!(owner.to_string(), "00FF1A0304050607…");
    assert_eq!(HolderValue::read(&hex).whole(), "00FF1A030405060708090A0B0C0D0EF0");
    assert_eq!(HolderValue::read(b"a host").whole(), "\"a host\"");
    assert_eq!(Owner::from_hex(&hex), Some(owner));
    for other in [
        &b"00ff1a030405060708090a0b0c0d0ef0"[..],
        b"",
        b"00FF",
        b"00FF1A030405060708090A0B0C0D0EF00",
    ] {
        assert_eq!(Owner::from_hex(other), None);
    }
}

#[test]
fn foreign_values_are_truncated_and_escaped() {
    let HolderValue::Foreign(kept) = HolderValue::read(&[b'x'; 500]) else { panic!("foreign") };
    assert_eq!(kept.len(), 64);
    assert_eq!(HolderValue::read(b"a\x00\n").whole(), r#""a\x00\n""#);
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
        retention: crate::protocol::lock::fencing::Retention::new(Duration::MAX),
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
                yields: false,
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
        assert_eq!(
            (operation.name(), operation.creates(), operation.releases()),
            (name, creates, releases)
        );
        assert_eq!(operation.key(), &key, "{name}");
        assert_eq!(operation.owner(), (name != "inspect").then_some(owner), "{name}");
    }
}

#[test]
fn reply_predicates_classify_each_reply() {
    let place = Position {
        before: 0,
        ahead: None,
        score: 1,
        entered: true,
        time: 0,
        holder: None,
        unfinished: false,
        was_in_use: false,
    };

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
        (Reply::Queued(Box::new(place)), true, false, false, false),
        (Reply::QueueFull, true, false, false, false),
        (Reply::Refused("no".into()), true, false, false, false),
        (Reply::NotSent(NotSent::Closed), false, false, false, false),
        (Reply::Unknown(Unknown::Closed), false, false, false, false),
    ] {
        let counts = (
            reply.is_an_answer(),
            reply.answers_release(),
            reply.is_granted(),
            reply.denies_ownership(),
        );
        assert_eq!(counts, (answer, released, granted, denied), "{reply:?}");
    }
}

#[test]
fn auxiliary_requests_create_a_key_only_if_they_store_a_record() {
    let owner = Owner::from_bytes([1; 16]);
    for (request, name, creates) in [
        (Auxiliary::RaiseCount { count: 1, ttl: ttl() }, "record", true),
        (Auxiliary::ReadRecord, "inspect", false),
        (Auxiliary::Revoke(b"a"[..].into()), "revoke", false),
        (Auxiliary::ClearTombstone(owner), "release", false),
        (Auxiliary::LeaveQueue { owner, client: ClientId::default() }, "queue", false),
    ] {
        let operation = Operation::Auxiliary { key: Key::new(*b"k"), request };
        assert_eq!(
            (operation.name(), operation.creates(), operation.extends()),
            (name, creates, false)
        );
    }
}

#[test]
fn an_auxiliary_key_has_the_prefix_and_the_hash_tag_of_its_lock_and_leads_back_to_it() {
    for (key, prefix, name) in [
        ("k", "", "{k}:s"),
        ("p:k", "p:", "p:{p:k}:s"),
        ("p:{t}k", "p:", "p:{t}k:s"),
        ("{k}", "", "{k}::s"),
        ("{k}:", "", "{k}:::s"),
        ("a{}", "", "{a{}}:s"),
        ("a}{", "", "{a}{}:s"),
    ] {
        let key = Key::new(key.as_bytes());
        let auxiliary = auxiliary_key(&key, prefix.as_bytes(), b":s");
        assert_eq!(auxiliary, name);
        assert_eq!(key_of_auxiliary(&auxiliary, prefix.as_bytes(), b":s"), Some(key));
    }
    assert_eq!(key_of_auxiliary(&Key::new(*b"k:s"), b"", b":s"), None);
}

#[test]
fn keys_show_printable_text_and_escape_everything_else() {
    assert_eq!(Key::new("caf\u{e9}\u{200b}\0".as_bytes()).to_string(), "caf\u{e9}\\u{200b}\\x00");
    assert_eq!(format!("{:?}", Key::new(*b"a\xff")), r#""a\xff""#);
}

#[test]
fn keys_that_differ_in_one_byte_have_different_quick_hashes() {
    let hash = |position: usize| {
        let mut bytes = [0xff; 19];
        bytes[position] = b'a';
        Key::new(bytes).quick_hash()
    };
    assert_eq!((0..19).map(hash).collect::<std::collections::BTreeSet<_>>().len(), 19);
}

#[test]
fn a_reply_that_is_no_vote_shows_its_reason() {
    for (reply, reason) in [
        (Reply::Uncounted(Uncounted::Replica), "it is a replica"),
        (Reply::NotSent(NotSent::Down("no route".into())), "no route"),
        (Reply::Unknown(Unknown::ConnectionLost("reset".into())), "reset"),
    ] {
        assert!(reply.to_string().contains(reason), "{reply}");
    }
}
