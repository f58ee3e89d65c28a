//! Makes text from a server safe to display: one line of bounded length, without control
//! characters.
//!
//! Raw text could inject terminal escape sequences or forge log lines. It is sanitized here, once,
//! before the rest of the library sees it.

use std::sync::Arc;

/// The maximum length of a message, in characters before escaping.
const MAX_MESSAGE_LEN: usize = 240;

/// The maximum length of a short field, such as a run ID or a setting's value.
const MAX_FIELD_LEN: usize = 64;

/// Escapes a server's message, and truncates it to one line.
pub(super) fn shown(text: &str) -> Arc<str> {
    escape_and_truncate(text, MAX_MESSAGE_LEN)
}

/// Escapes and truncates a short field from `INFO` or `CONFIG GET`.
pub(super) fn word(text: &str) -> Arc<str> {
    escape_and_truncate(text, MAX_FIELD_LEN)
}

fn escape_and_truncate(text: &str, max_len: usize) -> Arc<str> {
    let mut chars = text.chars();
    let mut line = String::with_capacity(text.len().min(2 * max_len));
    for character in chars.by_ref().take(max_len) {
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

/// Whether the character is a line end or terminal control code, is invisible, or changes the text
/// direction.
pub(crate) fn is_harmful(character: char) -> bool {
    let hidden = ['\u{200b}'..='\u{200f}', '\u{2028}'..='\u{202e}', '\u{2060}'..='\u{206f}'];
    character.is_control()
        || character == '\u{feff}'
        || character == '\u{61c}'
        || hidden.iter().any(|range| range.contains(&character))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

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

        for _ in 0..5_000 {
            let mut text = String::new();
            for _ in 0..random.random_range(0..12) {
                text.push_str(pieces[random.random_range(0..pieces.len())]);
                text.push(char::from(random.random_range(0_u8..=255)));
            }
            let text = text.repeat(random.random_range(1..8));

            for (shown, max_len) in [(shown(&text), MAX_MESSAGE_LEN), (word(&text), MAX_FIELD_LEN)]
            {
                assert!(!shown.chars().any(is_harmful), "{shown:?}");
                assert!(!shown.bytes().any(|byte| byte < 0x20), "{shown:?}");
                assert!(shown.chars().count() <= 10 * max_len + 1);
            }
        }

        assert_eq!(&*shown("ERR no\r\nsuch \x1bthing"), "ERR no\\r\\nsuch \\u{1b}thing");
        assert_eq!(&*word("noeviction"), "noeviction");
    }
}
