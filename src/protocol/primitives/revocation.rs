//! Revokes a lock without ever allowing two holders.
//!
//! Deleting the key would admit the next holder while the revoked holder's guard is still valid.
//! Instead, the key's value is replaced by a tombstone with the same expiry. The holder's
//! extensions then fail, but the key blocks others until the holder's validity has ended.

use std::sync::Arc;
use std::time::Duration;

use super::holder::{Occupancy, value_in};
use super::nodes_where;
use crate::protocol::lock::message::{Data, Found, HolderValue, READERS, Reply, TOMBSTONE};
use crate::protocol::lock::{NodeSet, Quorum, majority};

/// The longest value that can be revoked, in bytes. The value's tombstone must be short enough for
/// an inspection to show it without truncation.
const MAX_VALUE: usize = 63 - TOMBSTONE.len();

/// The shortest owners of other libraries: PHP's `uniqid()` in hexadecimal, and otherwise 16
/// characters.
const MIN_HEX_LEN: usize = 13;
const MIN_TOKEN_LEN: usize = 16;

/// The usual lengths of an owner that is stored as raw bytes.
const RANDOM_BYTE_LENGTHS: [usize; 4] = [16, 20, 24, 32];

/// Why a revocation does not begin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    NotHeld,
    /// The key has another holder than the expected one.
    HolderChanged,
    /// The key cannot be revoked, for this reason.
    NotRevocable(&'static str),
    /// Too few nodes replied to tell who holds the key.
    NoQuorum,
}

/// Returns the stored value that a revocation must replace, given each node's reply to an
/// inspection. `shown` is the expected holder, as formatted by [`HolderValue::whole`]. An already
/// revoked value matches too, so that a revocation can be repeated.
pub fn target(quorum: Quorum, replies: &[Reply], shown: &str) -> Result<Arc<[u8]>, Obstacle> {
    let named =
        replies.iter().filter_map(value_in).find(|value| value.whole() == shown).map(original);
    let originals: Vec<_> = replies.iter().cloned().map(without_tombstone).collect();
    let value = match Occupancy::of(quorum, &originals) {
        Occupancy::Vacant => return Err(Obstacle::NotHeld),
        Occupancy::Unknown => return Err(Obstacle::NoQuorum),
        Occupancy::Held(value) if value.whole() == shown || named.as_ref() == Some(&value) => value,
        Occupancy::Held(_) => return Err(Obstacle::HolderChanged),
    };

    let expiring = nodes_where(&originals, |reply| {
        matches!(reply, Reply::Found(Found { holder: Some(holder), .. })
            if holder.value == value && holder.remaining.is_some())
    });
    let reason = match value {
        HolderValue::NotALock | HolderValue::Unnamed => "the key is not a string",
        _ if !quorum.may_hold(expiring) => {
            "the key has no expiry, or this user may not use scripts and PTTL"
        }
        HolderValue::Foreign(bytes) if *bytes == *READERS => "readers share it",
        HolderValue::Foreign(bytes) if bytes.len() > MAX_VALUE => {
            "its value is longer than 55 bytes"
        }
        HolderValue::Foreign(bytes) => return Ok(bytes),
        HolderValue::Owner(owner) => return Ok(owner.to_hex().into()),
    };
    Err(Obstacle::NotRevocable(reason))
}

/// The time until the last tombstone expires; `None` unless these replies confirm the revocation.
///
/// A revocation is confirmed if the nodes without a tombstone cannot form a quorum. Otherwise the
/// holder could keep extending on those nodes, and restore its other keys once the tombstones
/// expire.
pub fn free_in(quorum: Quorum, replies: &[Reply]) -> Option<Duration> {
    let remaining = |reply: &Reply| match reply {
        Reply::Data(Data::Revoked(remaining)) => Some(*remaining),
        _ => None,
    };
    let revoked = nodes_where(replies, |reply| remaining(reply).is_some());
    let denied = nodes_where(replies, Reply::denies_ownership);
    // During a reconfiguration, the holder may use only one of the two node lists. Ignore a list in
    // which the holder has no majority anyway, since it cannot extend the lock there.
    let used: Vec<_> =
        quorum.lists().filter(|list| (*list - denied).len() >= majority(*list)).collect();
    // Only a tombstone stops the holder on a node. A missing key does not, because the holder can
    // restore it.
    let is_stopped = |list: &NodeSet| (*list - revoked).len() < majority(*list);
    replies.iter().filter_map(remaining).max().filter(|_| match used[..] {
        [] => quorum.lists().any(|list| is_stopped(&list)),
        _ => used.iter().all(is_stopped),
    })
}

/// Whether a value may be the owner of a lock, of any Redlock library. All of them store a random
/// token, some with a host name or metadata beside it. An application's session token passes too,
/// but no counter, word, date or JSON text.
pub fn may_be_owner(value: &HolderValue) -> bool {
    let value = match original(value) {
        HolderValue::Owner(_) | HolderValue::Unnamed => return true,
        HolderValue::NotALock => return false,
        HolderValue::Foreign(value) => value,
    };
    match std::str::from_utf8(&value) {
        _ if *value == *READERS => true,
        Ok(text) if !text.contains(char::is_control) => {
            let is_separator =
                |char: char| !char.is_ascii_alphanumeric() && !"+/=-_".contains(char);
            !text.starts_with(['{', '[', '"']) && text.split(is_separator).any(is_random_token)
        }
        _ => RANDOM_BYTE_LENGTHS.contains(&value.len()),
    }
}

/// Whether the text looks like random bytes in hexadecimal, base 36, base 62 or base 64, or like a
/// UUID.
fn is_random_token(text: &str) -> bool {
    let has = |class: fn(&u8) -> bool| text.as_bytes().iter().any(class);
    let has_mixed_case = has(u8::is_ascii_lowercase) && has(u8::is_ascii_uppercase);
    let is_base_62_or_64 = text.ends_with("==") || (has_mixed_case && !is_words(text));
    if text.len() >= MIN_TOKEN_LEN && is_base_62_or_64 {
        return true;
    }
    text.split('_').any(|part| {
        let has_letter = part.contains(|char: char| char.is_ascii_alphabetic());
        let is_hex = part.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let is_base_36 = part.bytes().all(|byte| byte.is_ascii_alphanumeric())
            && part.contains(|char: char| char.is_ascii_digit());
        has_letter
            && ((is_hex && part.len() >= MIN_HEX_LEN)
                || (is_base_36 && part.len() >= MIN_TOKEN_LEN))
    })
}

/// Whether the text reads like `PaymentAuthorized` or `America/Los_Angeles`: it has no digit, and
/// few capitals, each of which begins a word. Under one in a thousand random tokens of 16
/// characters do, and fewer longer ones.
fn is_words(text: &str) -> bool {
    let after_capitals = || text.split(|char: char| char.is_ascii_uppercase()).skip(1);
    !text.contains(|char: char| char.is_ascii_digit() || "+=".contains(char))
        && after_capitals().count() * 4 <= text.len()
        && after_capitals().all(|rest| rest.starts_with(|char: char| char.is_ascii_lowercase()))
}

fn original(value: &HolderValue) -> HolderValue {
    value.revoked().unwrap_or_else(|| value.clone())
}

fn without_tombstone(mut reply: Reply) -> Reply {
    if let Reply::Found(Found { holder: Some(holder), .. }) = &mut reply {
        holder.value = original(&holder.value);
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_tokens_may_be_owners_and_application_values_may_not() {
        let owners: [&[u8]; 13] = [
            b"0123456789ABCDEF0123456789ABCDEF",
            b"9f86d081884c7d659a2feaa0c55ad015",
            b"1b4e28ba-2fa1-11d2-883f-0016d3cca427",
            b"1b4e28ba-2fa1-11d2-883f-0016d3cca427:17",
            b"n4bQgYhMfWWaL+qgxVrQFQ==",
            b"kZqPwXbTyNcVrLmAoEsDgH",
            b"qhzmXkvbtrdwplYcnsgfaw==",
            b"qhzm4kvbt+dwpl7cnsgfaw==",
            b"k3q9w1b7y2n8c4v6",
            b"65a1f3c2d4e5b",
            b"web-3_4711_9f86d081884c7d659a2feaa0c55ad015",
            &[0x9f; 20],
            b"revoked:9f86d081884c7d659a2feaa0c55ad015",
        ];

        let others: [&[u8]; 15] = [
            b"",
            b"17",
            b"1735435846123456789",
            b"3.141592653589793238",
            b"waiting_for_confirmation",
            b"PaymentAuthorized",
            b"awaitingConfirmation",
            b"America/Los_Angeles",
            b"order-2027-01-31-0042",
            b"2027-01-31T19:30:00Z",
            b"alice.miller@example.com",
            b"The quick brown fox jumps",
            br#"{"id":"9f86d081884c7d659a2feaa0c55ad015"}"#,
            &[0x80, 4, 0x95, 5, 0],
            b"revoked:17",
        ];

        for (values, expected) in [(&owners[..], true), (&others[..], false)] {
            for value in values {
                assert_eq!(
                    may_be_owner(&HolderValue::read(value)),
                    expected,
                    "{}",
                    value.escape_ascii()
                );
            }
        }
    }
}
