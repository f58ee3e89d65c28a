//! The ledger's commands and the in-memory ledger find the same, whatever a server evicts.

use std::time::Duration;

use harness::Server;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::node::store::Store;
use redquorum::protocol::lock::fencing::{Carry, Fence, FencingToken, Retention};
use redquorum::protocol::lock::message::{Key, Operation, Owner, ReaderAction};
use redquorum::protocol::lock::{Instant, Ttl};
use redquorum::protocol::nodes::ledger::Finding;
use redquorum::testing::hooks::{ledger_commands, ledger_findings, script_command};

/// Nothing expires during the test.
const LONG: Duration = Duration::from_secs(3_600);

const KEYS: [&str; 2] = ["a", "b"];

fn draw(random: &mut StdRng, key: Key) -> Operation {
    let number = random.random_range(0..3);
    let (owner, reader) = (Owner::from_bytes([number; 16]), Owner::from_bytes([number + 3; 16]));
    let (ttl, retention) = (Ttl::unchecked(LONG), Retention::new(LONG));
    let candidate = 3_000_000_000_000_000 + random.random_range(0..50);
    let carry = Carry { token: FencingToken::new(candidate), retention };
    let read = |action| Operation::Reader { key: key.clone(), owner: reader, action };

    match random.random_range(0..11) {
        0 => read(ReaderAction::Claim { ttl, gate: None }),
        1 => read(ReaderAction::Extend { ttl }),
        2 | 3 => read(ReaderAction::Release { asks: false }),
        4 => Operation::Claim { key, owner, ttl, fence: None },
        5 => Operation::Claim {
            key,
            owner,
            ttl,
            fence: Some(Fence::Advance { candidate, retention }),
        },
        6 => Operation::Extend { key, owner, ttl, carry: None },
        7 => Operation::Raise { key, owner, carry },
        8 => Operation::Inspect { key },
        _ => Operation::Release { key, owner, asks: false },
    }
}

/// Now and then evicts the key, its counter or the ledger.
fn evict(random: &mut StdRng, name: &str, server: &Server, store: &mut Store) {
    let key = Key::new(name.as_bytes());
    match random.random_range(0..60) {
        0..5 => {
            server.command(&["DEL", name]);
            store.remove(&key);
        }
        5..9 => {
            server.command(&["DEL", &format!("{{{name}}}:redquorum:fence")]);
            store.remove_counter(&key);
        }
        9 | 10 => {
            server.command(&["DEL", "redquorum:ledger"]);
            store.remove_ledger();
        }
        _ => {}
    }
}

fn without_time(mut finding: Finding) -> Finding {
    if let Finding::Rival(holder) = &mut finding {
        assert!(holder.remaining.take().is_some_and(|left| left > LONG / 2));
    }
    finding
}

/// Runs one history, with `from` replaced by `to` in the script. Returns the first difference.
fn difference(from: &str, to: &str) -> Option<String> {
    let (server, mut store) = (Server::start(), Store::default());
    let send = |mut words: Vec<Vec<u8>>| {
        if words[0] == b"EVAL" {
            let script = String::from_utf8_lossy(&words[1]);
            assert!(script.contains(from), "the script lacks {from}");
            words[1] = script.replace(from, to).into_bytes();
        }
        server.command(&words)
    };
    let now = Instant::default().after(LONG);
    let mut random = StdRng::seed_from_u64(0);
    let mut kinds = [0; 3];

    for step in 0..5_000 {
        let name = KEYS[random.random_range(0..KEYS.len())];
        let key = Key::new(name.as_bytes());
        evict(&mut random, name, &server, &mut store);
        let operation = draw(&mut random, key);
        server.command(&script_command(std::slice::from_ref(&operation)));
        store.execute(&operation, now);
        // This client does not keep the ledger yet.
        if random.random_ratio(1, 10) {
            continue;
        }
        evict(&mut random, name, &server, &mut store);
        let replies = ledger_commands(&operation, LONG).into_iter().map(send);
        let found: Vec<_> = replies.flat_map(|it| ledger_findings(&it)).map(without_time).collect();
        let expected = store.record(0, &operation, LONG, now).1.into_iter().map(without_time);
        let expected: Vec<_> = expected.collect();
        if found != expected {
            return Some(format!("step {step}: {operation:?} finds {found:?}, not {expected:?}"));
        }
        if server.exists(name) != store.holder(operation.key(), now).is_some() {
            return Some(format!("step {step}: after {operation:?}, only one has the key"));
        }

        for finding in found {
            kinds[match finding {
                Finding::KeyGone => 0,
                Finding::Rival(_) => 1,
                Finding::Token { .. } => 2,
            }] += 1;
        }
    }
    assert!(kinds.iter().all(|count| *count > 20), "{kinds:?}");
    None
}

#[test]
fn the_script_and_the_store_agree_under_evictions() {
    assert_eq!(difference("", ""), None);
}

#[test]
fn each_broken_rule_of_the_script_is_noticed() {
    for (from, to) in [
        ("if not has_key(key, readers, owner) then", "if false then"),
        ("if not has_key(key, nil, sub(party, 2)) then", "if false then"),
        ("== 'R' and index or index + 1", "== 'R' and index or index"),
        ("== 'R' and index or index + 1", "== 'R' and index + 1 or index + 1"),
        ("other ~= party and", ""),
        ("action == 'grant')", "false)"),
        ("action == 'grant')", "true)"),
        ("math.max(before, tonumber(least),", "math.max(tonumber(least),"),
        ("math.max(before, tonumber(least),", "math.max(before,"),
        ("if token > before then", "if false then"),
    ] {
        assert!(difference(from, to).is_some(), "{from} changed to {to}");
    }
}
