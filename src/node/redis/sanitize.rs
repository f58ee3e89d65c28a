//! Servers' texts in a form that may be shown: one line of bounded length, without control characters and without the node's
//! password.
//!
//! Terminals execute control sequences, and a log line may be forged. So servers' texts are made harmless here, once, before
//! any other part sees them.

use std::sync::Arc;

use redis::Value;

use super::address::Address;
use crate::protocol::message::{Auxiliary, Operation, Owner, ServerMessage};

/// The longest line that is shown, in characters before any is escaped.
const LONGEST_LINE: usize = 240;

/// The longest word, such as the name of a run or of a setting's value.
const LONGEST_WORD: usize = 64;

/// What a server said, in one line of bounded length.
pub(super) fn shown(text: &str) -> ServerMessage {
    cut(text, LONGEST_LINE)
}

/// One word of what a server told of itself.
pub(super) fn word(text: &str) -> Arc<str> {
    cut(text, LONGEST_WORD)
}

fn cut(text: &str, longest: usize) -> Arc<str> {
    let mut chars = text.chars();
    let mut line = String::with_capacity(text.len().min(2 * longest));
    for character in chars.by_ref().take(longest) {
        if is_harmful(character) {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    if chars.next().is_some() {
        line.push('…');
    }
    line.into()
}

/// Line ends, terminal sequences, and characters that are invisible or change the reading order.
fn is_harmful(character: char) -> bool {
    let hidden = ['\u{200b}'..='\u{200f}', '\u{2028}'..='\u{202e}', '\u{2060}'..='\u{206f}'];
    character.is_control()
        || character == '\u{feff}'
        || character == '\u{61c}'
        || hidden.iter().any(|range| range.contains(&character))
}

/// The answer to an operation, with texts that may be shown: without the node's password, which a server knows and may say.
/// What the client reads is left as it is.
pub(super) fn without_password(operation: &Operation, mut answer: Value, address: &Address) -> Value {
    // A scan returns a cursor and keys, which the client sends back.
    let is_scan = matches!(operation, Operation::Auxiliary { request: Auxiliary::Scan { .. }, .. });
    if let (true, Value::Array(parts)) = (is_scan, &mut answer) {
        let shown = parts.iter_mut().skip(1).enumerate().filter(|(index, _)| index % 5 != 0);
        shown.for_each(|(_, part)| redact(part, 0, address));
    } else if address.has_password() {
        // A place in a queue begins with four numbers, one of them as text.
        redact(&mut answer, if matches!(operation, Operation::Queue { .. }) { 4 } else { 0 }, address);
    }
    answer
}

/// Hides the password in all strings but the first ones of a list. No other part of an answer is ever shown.
fn redact(value: &mut Value, numbers: usize, address: &Address) {
    match value {
        Value::BulkString(bytes) if Owner::from_hex(bytes).is_none() || address.has_long_password() => {
            if let Some(redacted) = address.redact_bytes(bytes) {
                *bytes = redacted;
            }
        }
        Value::Array(values) => {
            values.iter_mut().skip(numbers).for_each(|value| redact(value, numbers, address));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::protocol::message::{ClientId, Key};
    use crate::protocol::validity::Ttl;

    /// No text that is shown has a control character, or is longer than a line. Tried with 100 000 texts.
    #[test]
    fn sanitized_text_is_short_and_has_no_control_characters() {
        let mut random = StdRng::seed_from_u64(19);
        let pieces = [
            "ERR ",
            "\x1b[31m",
            "\x1b]52;c;aGk=\x07",
            "\r\n",
            "\n2026-01-01 forged",
            "\0",
            "\u{202e}",
            "\u{2028}",
            "\x7f",
            "\u{9b}2J",
            "word",
            "ünïcode",
            "\u{feff}",
            "\t",
            "'",
            "\"",
            "\\",
            "\u{1f512}",
        ];
        for _ in 0..100_000 {
            let mut text = String::new();
            for _ in 0..random.random_range(0..12) {
                text.push_str(pieces[random.random_range(0..pieces.len())]);
                text.push(char::from(random.random_range(0_u8..=255)));
            }
            let text = text.repeat(random.random_range(1..8));
            for (shown, longest) in [(shown(&text), LONGEST_LINE), (word(&text), LONGEST_WORD)] {
                assert!(!shown.chars().any(is_harmful), "{shown:?}");
                assert!(!shown.bytes().any(|byte| byte < 0x20), "{shown:?}");
                assert!(shown.chars().count() <= 10 * longest + 1);
            }
        }
        assert_eq!(&*shown("ERR no\r\nsuch \x1bthing"), "ERR no\\r\\nsuch \\u{1b}thing");
        assert_eq!(&*word("noeviction"), "noeviction");
    }

    fn bulk(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    /// A node that says its own password, anywhere in an answer, has it shown nowhere.
    #[test]
    fn a_password_echoed_by_the_server_is_masked() {
        let address = Address::parse("redis://:S3ntinel@127.0.0.1:1").unwrap();
        let inspect = Operation::Inspect { key: Key::new(*b"k") };
        let answer = Value::Array(vec![
            bulk("a S3ntinel, S3ntinel"),
            Value::Array(vec![bulk("xS3ntinel")]),
            Value::Int(1),
        ]);
        let shown = without_password(&inspect, answer, &address);
        let hidden = vec![bulk("a ***, ***"), Value::Array(vec![bulk("x***")]), Value::Int(1)];
        assert_eq!(shown, Value::Array(hidden));
    }

    /// Numbers and owners are read as they are, even if they have the password in them by chance. A password that is too
    /// long for that is hidden there as well.
    #[test]
    fn masking_a_short_password_preserves_numbers_and_owners() {
        let address = |password: &str| Address::parse(&format!("redis://:{password}@127.0.0.1:1")).unwrap();
        let (key, owner) = (Key::new(*b"k"), Owner::from_bytes([0x17; 16]));
        let (client, hand_over) = (ClientId::default(), Ttl::unchecked(Duration::from_secs(1)));
        let (polls, rename_from, score) = (false, None, None);
        let queue = Operation::Queue { key, owner, client, polls, rename_from, score, hand_over };
        let place = |holder: &str| {
            let [before, entered, time, left] = [0, 1, 17, 17].map(Value::Int);
            Value::Array(vec![before, bulk("1717"), entered, time, bulk(holder), left])
        };
        let hex = "17".repeat(16);
        for (holder, password, shown) in [(&*hex, "17", &*hex), ("a17", "17", "a***"), (&*hex, &*hex, "***")]
        {
            assert_eq!(without_password(&queue, place(holder), &address(password)), place(shown), "{holder}");
        }
    }
}
