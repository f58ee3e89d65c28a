//! Formatting and escaping of text for terminals, shells and JSON.

use std::time::Duration;

use redquorum::BuilderOption;

/// Formats a duration with a suitable unit and precision.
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

/// The current time in RFC 3339 form, in UTC with milliseconds.
pub fn timestamp() -> String {
    format!("{:.3}", jiff::Timestamp::now())
}

/// Text from a server is truncated to this many characters.
const MAX_SERVER_TEXT_CHARS: usize = 240;

/// Makes text from a server safe to print: truncated, on one line, and with control characters
/// escaped.
pub fn sanitize(text: &str) -> String {
    match text.char_indices().nth(MAX_SERVER_TEXT_CHARS) {
        Some((end, _)) => escape_controls(&text[..end]) + "…",
        None => escape_controls(text),
    }
}

/// Escapes line breaks, terminal control codes and invisible characters, which lock names and paths
/// may contain.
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

/// Removes "(os error N)" from a message, to save space in tables.
pub fn strip_errno(text: &str) -> String {
    let mut rest = text;
    let mut kept = String::new();
    while let Some((before, after)) = rest.split_once(" (os error ") {
        kept += before;
        rest = after.split_once(')').map_or("", |(_, after)| after);
    }
    kept + rest
}

/// Quotes `word` so that `sh`, `bash` and `zsh` pass it on unchanged as one argument.
pub fn shell_quote(word: &str) -> String {
    if word.contains(needs_escape) {
        let octal: String = word.bytes().map(|byte| format!("\\{byte:03o}")).collect();
        return format!("\"$(printf '{octal}')\"");
    }
    // `=` and `~` need quoting, because zsh expands a leading `=`, and all shells a leading `~`.
    let harmless = |byte: u8| byte.is_ascii_alphanumeric() || b":_.-/@+,%".contains(&byte);
    match !word.is_empty() && word.bytes().all(harmless) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

/// Whether `character` is a control code, or is invisible or changes the direction of text.
pub fn needs_escape(character: char) -> bool {
    let hidden = matches!(
        character,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
    );
    character.is_control() || hidden
}

/// Wraps text at spaces only, so that addresses and flags stay whole. Empty text has no lines.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let options = textwrap::Options::new(width)
        .break_words(false)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::fill(text, options).lines().map(str::to_owned).collect()
}

/// Whether an argument looks like an address with credentials, or like a piece of one.
pub fn may_be_secret(text: &str) -> bool {
    let text = text.to_lowercase();
    ["@", "://", "pass=", "password="].iter().any(|pattern| text.contains(pattern))
}

/// Formats a number with a noun in the singular or plural: "1 node", "2 nodes".
pub fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("{number} {noun}") } else { format!("{number} {noun}s") }
}

/// Converts to milliseconds for JSON, rounded to microseconds.
pub fn millis(time: Duration) -> f64 {
    (time.as_secs_f64() * 1_000_000.0).round() / 1_000.0
}

/// The flag that stands for a builder method in the library's messages.
pub fn flag_name(option: BuilderOption) -> &'static str {
    match option {
        BuilderOption::RestartDelay => "--restart-delay",
        BuilderOption::WithoutRestartDelay => "--no-restart-delay",
        BuilderOption::WithoutAddressCheck => "--no-address-check",
        BuilderOption::AllowVolatileRecords => "--allow-volatile-records",
        BuilderOption::TlsRoots => "--tls-roots",
        BuilderOption::TlsClientCertificate => "--tls-cert and --tls-key",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_a_suitable_unit() {
        let shown = |micros| time(Duration::from_micros(micros));
        assert_eq!(shown(42), "42 µs");
        assert_eq!(shown(1_234), "1.23 ms");
        assert_eq!(shown(56_789), "57 ms");
        assert_eq!(shown(9_898_000), "9.9 s");
        assert_eq!(shown(600_000_000), "10 min");
        assert_eq!(shown(7 * 86_400_000_000), "7 d");
    }

    /// Text from a server cannot forge log lines or send commands to the terminal.
    #[test]
    fn server_text_is_escaped_and_truncated() {
        assert_eq!(
            sanitize("ERR \x1b]52;c;aGk=\x07\r\nforged\u{202e}"),
            "ERR \\u{1b}]52;c;aGk=\\u{7}\\r\\nforged\\u{202e}"
        );
        assert_eq!(sanitize(&"x".repeat(1_000)).chars().count(), MAX_SERVER_TEXT_CHARS + 1);
        assert_eq!(sanitize("ünïcode"), "ünïcode");
    }

    #[test]
    fn os_error_numbers_are_stripped() {
        assert_eq!(
            strip_errno("n1 refused (os error 111); n2 gone (os error 32)"),
            "n1 refused; n2 gone"
        );
        assert_eq!(strip_errno("all is well"), "all is well");
    }

    #[test]
    fn words_are_quoted_for_shells() {
        for (word, shown) in [
            ("redis://a:1", "redis://a:1"),
            ("a b", "'a b'"),
            ("it's", "'it'\\''s'"),
            ("=x", "'=x'"),
            ("", "''"),
            ("a\x1b", "\"$(printf '\\141\\033')\""),
        ] {
            assert_eq!(shell_quote(word), shown);
        }
    }
}
