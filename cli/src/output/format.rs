//! Words and numbers for people.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A time with the digits that matter.
pub fn time(time: Duration) -> String {
    match time.as_secs_f64() * 1_000.0 {
        millis if millis < 0.0995 => format!("{:.0} µs", millis * 1_000.0),
        millis if millis < 9.95 => format!("{millis:.2} ms"),
        millis if millis < 950.0 => format!("{millis:.0} ms"),
        millis if millis < 120_000.0 => format!("{:.1} s", millis / 1_000.0),
        millis if millis < 7_200_000.0 => format!("{:.0} min", millis / 60_000.0),
        millis if millis < 172_800_000.0 => format!("{:.0} h", millis / 3_600_000.0),
        millis => format!("{:.0} d", millis / 86_400_000.0),
    }
}

/// Now, as logs have it: in UTC, with milliseconds.
pub fn timestamp() -> String {
    stamp(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// A time since 1970 in UTC, by the calendar.
fn stamp(since: Duration) -> String {
    let (days, seconds) = (since.as_secs() / 86_400, since.as_secs() % 86_400);
    // Counted from the first of March of the year 0, so that the odd day of a leap year is the last one.
    let days = days + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (year, month) = (era * 400 + year, month + 3);
    let (year, month) = if month > 12 { (year + 1, month - 12) } else { (year, month) };
    let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    let millis = since.subsec_millis();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
}

/// The most characters of a text that a server said.
const LONGEST: usize = 240;

/// What a server said, fit to be shown: in one line of bounded length, without what a terminal or a log would obey.
pub fn sanitize(text: &str) -> String {
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => escape_controls(&text[..end]) + "…",
        None => escape_controls(text),
    }
}

/// A text in one line, without what a terminal or a log would obey: names and paths may contain anything.
pub fn escape_controls(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    line
}

/// What the system said, without the number that it gives its errors: a table has no room for it.
pub fn strip_errno(text: &str) -> String {
    let (mut rest, mut kept) = (text, String::new());
    while let Some((before, after)) = rest.split_once(" (os error ") {
        kept += before;
        rest = after.split_once(')').map_or("", |(_, after)| after);
    }
    kept + rest
}

/// A text as one word of `sh`, `bash` and `zsh`, which the program gets as it is.
pub fn shell_quote(word: &str) -> String {
    // `=` begins a path in zsh, and `~` one in all.
    let harmless = |byte: u8| byte.is_ascii_alphanumeric() || b":_.-/@+,%".contains(&byte);
    match !word.is_empty() && word.bytes().all(harmless) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

/// Whether a terminal or a log would obey a character, or hide it.
pub fn needs_escape(character: char) -> bool {
    let hidden = matches!(character, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}');
    character.is_control() || hidden
}

/// Breaks a text into lines of at most `width` characters, between words.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// "1 node", "2 nodes".
pub fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("{number} {noun}") } else { format!("{number} {noun}s") }
}

/// Addresses stand between commas or blanks. A comma inside a password is written `%2C`.
pub fn split(given: &str) -> Vec<String> {
    given.split([',', ' ', '\n', '\t']).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// A time for machines.
pub fn millis(time: Duration) -> f64 {
    (time.as_secs_f64() * 1_000_000.0).round() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time is shown with the digits that matter.
    #[test]
    fn times_are_readable() {
        let shown = |micros| time(Duration::from_micros(micros));
        assert_eq!(shown(42), "42 µs");
        assert_eq!(shown(1_234), "1.23 ms");
        assert_eq!(shown(56_789), "57 ms");
        assert_eq!(shown(9_898_000), "9.9 s");
        assert_eq!(shown(600_000_000), "10 min");
        assert_eq!(shown(7 * 86_400_000_000), "7 d");
    }

    /// The calendar: leap years, a century that has none, one that has.
    #[test]
    fn times_are_dated() {
        for (seconds, shown) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400, "2000-02-29T00:00:00.000Z"),
            (951_868_799, "2000-02-29T23:59:59.000Z"),
            (1_735_689_599, "2024-12-31T23:59:59.000Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(stamp(Duration::from_secs(seconds)), shown);
        }
        assert_eq!(&stamp(Duration::from_millis(1_500))[17..], "01.500Z");
    }

    /// What a server said cannot end a line, and no terminal obeys it.
    #[test]
    fn words_of_servers_are_plain() {
        assert_eq!(
            sanitize("ERR \x1b]52;c;aGk=\x07\r\nforged\u{202e}"),
            "ERR \\u{1b}]52;c;aGk=\\u{7}\\r\\nforged\\u{202e}"
        );
        assert_eq!(sanitize(&"x".repeat(1_000)).chars().count(), LONGEST + 1);
        assert_eq!(sanitize("ünïcode"), "ünïcode");
    }

    /// Numbers of errors are left out, wherever they stand.
    #[test]
    fn errors_lose_their_numbers() {
        assert_eq!(strip_errno("n1 refused (os error 111); n2 gone (os error 32)"), "n1 refused; n2 gone");
        assert_eq!(strip_errno("all is well"), "all is well");
    }

    /// One word for every shell, whatever is in it.
    #[test]
    fn words_are_quoted_for_shells() {
        for (word, shown) in [
            ("redis://a:1", "redis://a:1"),
            ("a b", "'a b'"),
            ("it's", "'it'\\''s'"),
            ("=x", "'=x'"),
            ("", "''"),
        ] {
            assert_eq!(shell_quote(word), shown);
        }
    }

    /// No line is longer than asked, unless one word is.
    #[test]
    fn words_are_filled_into_lines() {
        assert_eq!(wrap("a quorum of nodes", 8), ["a quorum", "of nodes"]);
        assert_eq!(wrap("", 8), [""; 0]);
    }
}
