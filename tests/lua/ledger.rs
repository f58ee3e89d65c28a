//! The ledger's commands and the in-memory ledger find the same, whatever a server evicts.

use std::time::Duration;

use harness::Server;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::node::store::{Recorded, Store};
use redquorum::protocol::lock::fencing::{Carry, Fence, FencingToken, Retention};
use redquorum::protocol::lock::message::{
    Auxiliary, HolderValue, Key, Operation, Owner, ReaderAction, tombstone,
};
use redquorum::protocol::lock::{Instant, Ttl};
use redquorum::protocol::nodes::ledger::{Finding, steps};
use redquorum::testing::hooks::{ledger_findings, ledger_removal, ledger_script, script_command};

/// Nothing expires during the test.
const LONG: Duration = Duration::from_secs(3_600);

const KEYS: [&str; 2] = ["a", "b"];

pub fn draw(random: &mut StdRng, key: Key) -> Operation {
    let number = random.random_range(0..3);
    let (owner, reader) = (Owner::from_bytes([number; 16]), Owner::from_bytes([number + 3; 16]));
    let (ttl, retention) = (Ttl::unchecked(LONG), Retention::new(LONG));
    let candidate = 3_000_000_000_000_000 + random.random_range(0..50);
    let carry = Carry { token: FencingToken::new(candidate), retention };
    let read = |action| Operation::Reader { key: key.clone(), owner: reader, action };

    match random.random_range(0..14) {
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
        9 => Operation::Auxiliary { key, request: Auxiliary::Revoke(owner.to_hex().into()) },
        10 => Operation::Auxiliary { key, request: Auxiliary::SetTombstone { owner, ttl } },
        11 => Operation::Auxiliary { key, request: Auxiliary::ClearTombstone(owner) },
        _ => Operation::Release { key, owner, asks: false },
    }
}

/// A tombstone has no script.
pub fn command_of(operation: &Operation) -> Vec<Vec<u8>> {
    let Operation::Auxiliary { key, request: Auxiliary::SetTombstone { owner, ttl } } = operation
    else {
        return script_command(std::slice::from_ref(operation));
    };
    let ttl = ttl.as_millis().to_string();
    [b"SET", key.as_bytes(), &tombstone(*owner), b"NX", b"PX", ttl.as_bytes()].map(Vec::from).into()
}

/// Now and then evicts the key, its counter or the ledger.
fn evict(random: &mut StdRng, name: &str, server: &Server, store: &mut Store) {
    let key = Key::new(name.as_bytes());
    match random.random_range(0..60) {
        0..5 | 50.. => {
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
        // A waiter's reservation takes its place.
        11..14 => {
            let (owner, ttl) = (Owner::from_bytes([9; 16]), Ttl::unchecked(LONG));
            let reservation = Operation::Set { key: key.clone(), owner, ttl };
            let (value, millis) = (owner.to_hex(), LONG.as_millis().to_string());
            server.command(&[b"SET", name.as_bytes(), &value, b"PX", millis.as_bytes()]);
            store.remove(&key);
            store.execute(&reservation, Instant::default().after(LONG));
        }
        _ => {}
    }
}

fn without_times(mut recorded: Recorded) -> Recorded {
    for finding in &mut recorded.findings {
        let left = match finding {
            Finding::Rival(holder) => holder.remaining.take(),
            Finding::Revoked(left) => Some(std::mem::take(left)),
            _ => continue,
        };
        assert!(left > Some(LONG / 2));
    }
    Recorded { birth: None, ..recorded }
}

/// The key's value, and whether it has its whole TTL.
fn state_on(server: &Server, name: &str) -> Option<(HolderValue, bool)> {
    let value = HolderValue::read(server.get(name)?.as_bytes());
    Some((value, server.pttl(name) > Some(LONG / 2)))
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
    let mut kinds = [0; 7];

    for step in 0..10_000 {
        let name = KEYS[random.random_range(0..KEYS.len())];
        let key = Key::new(name.as_bytes());
        evict(&mut random, name, &server, &mut store);
        let operation = draw(&mut random, key);
        // This client does not keep the ledger yet.
        let keeps_ledger = !random.random_ratio(1, 10);

        let removed = ledger_removal(&operation).filter(|_| keeps_ledger).map(send);
        server.command(&command_of(&operation));
        store.execute(&operation, now);
        if !keeps_ledger {
            continue;
        }
        // The store would remove the entry only now.
        if removed.is_none() {
            evict(&mut random, name, &server, &mut store);
        }

        let recorded = ledger_script(&[&operation], 1, LONG, false).map(send);
        let found = without_times(ledger_findings([removed, recorded], steps(&operation).count()));
        let expected = without_times(store.record(0, &operation, LONG, now));
        if found != expected {
            return Some(format!("step {step}: {operation:?} finds {found:?}, not {expected:?}"));
        }
        let stored = store.holder(operation.key(), now).map(|holder| (holder.value, true));
        if state_on(&server, name) != stored {
            return Some(format!("step {step}: after {operation:?}, the key is not {stored:?}"));
        }

        for finding in found.findings {
            kinds[match finding {
                Finding::KeyGone => 0,
                Finding::Restored => 1,
                Finding::Displaced => 2,
                Finding::Rival(_) => 3,
                Finding::Revoked(_) => 4,
                Finding::Token { .. } => 5,
                Finding::NoConflict => 6,
            }] += 1;
        }
    }
    assert!(kinds.iter().all(|count| *count > 2), "{kinds:?}");
    None
}

#[test]
fn the_script_and_the_store_agree_under_evictions() {
    assert_eq!(difference("", ""), None);
}

#[test]
fn each_broken_rule_of_the_script_is_noticed() {
    for (from, to) in [
        ("if not has_key(key, second, value) then return", "if false then return"),
        ("if not has_key(key, nil, value) then", "if false then"),
        ("if left < 0 then return KEY_GONE end", ""),
        ("if held ~= false and not", "if false and not"),
        ("if sub(found[1], 1, 1) ~= 'R' then", "if false then"),
        ("add('V' .. party .. key, number, left)", ""),
        ("restore(key, nil, value_of('V' .. party), left)", ""),
        ("if #party > PARTY_LENGTH then add", "if false then add"),
        ("and 'V' .. other ~= party", ""),
        ("readers and index or index + 1", "index"),
        ("readers and index or index + 1", "index + 1"),
        ("if other ~= party and", "if"),
        ("if not second or call('ZCARD', second) == 0 then", "if false then"),
        ("math.max(before, tonumber(number),", "math.max(tonumber(number),"),
        ("math.max(before, tonumber(number),", "math.max(before,"),
        ("if token > before then", "if false then"),
    ] {
        assert!(difference(from, to).is_some(), "{from} changed to {to}");
    }
}
