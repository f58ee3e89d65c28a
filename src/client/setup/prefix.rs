//! Recognises a prefix that an env file or a script has passed on literally.
//!
//! Shells, systemd, Docker and dotenv libraries read the same line differently, so two clients can
//! get different prefixes from one file. Such a prefix is refused rather than corrected, because
//! other clients may already hold locks under it.

use crate::client::error::BuildError;
use crate::node::redis::is_harmful;

const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Text in a prefix that was probably not meant to be part of it. Public for the CLI.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StrayText {
    Invisible,
    Padding,
    Comment,
    Variable,
}

impl StrayText {
    pub fn in_prefix(prefix: &str) -> Option<Self> {
        if prefix.contains(is_harmful) {
            Some(Self::Invisible)
        } else if prefix.split_whitespace().skip(1).any(|word| word.starts_with('#')) {
            Some(Self::Comment)
        } else if prefix.trim().trim_matches(QUOTES) != prefix {
            Some(Self::Padding)
        } else if has_variable(prefix) {
            Some(Self::Variable)
        } else {
            None
        }
    }

    /// What follows "the prefix has".
    pub fn description(self) -> &'static str {
        match self {
            Self::Invisible => "an invisible character",
            Self::Padding => "quotes or spaces around it",
            Self::Comment => "a comment in it",
            Self::Variable => "an unexpanded variable in it",
        }
    }
}

/// Finds `$APP`, `${APP}`, `$(APP)`, `%APP%` and `{{ app }}`. A hash tag such as `{locks}` is no
/// variable.
fn has_variable(prefix: &str) -> bool {
    let is_letter = |character: char| character.is_ascii_alphabetic() || character == '_';
    let is_name = |text: &str| {
        text.starts_with(is_letter) && text.chars().all(|it| is_letter(it) || it.is_ascii_digit())
    };
    let after_dollar = |rest: &str| rest.starts_with(is_letter) || rest.starts_with(['{', '(']);
    let before_last_percent = prefix.rsplit_once('%').map_or("", |(before, _)| before);
    prefix.split('$').skip(1).any(after_dollar)
        || before_last_percent.split('%').skip(1).any(is_name)
        || prefix.contains("{{")
}

/// Fails if the prefix has stray text. A binary prefix does not come from an env file.
pub(super) fn refuse_stray_text(prefix: &[u8]) -> Result<(), BuildError> {
    let Ok(prefix) = str::from_utf8(prefix) else { return Ok(()) };
    match StrayText::in_prefix(prefix) {
        Some(stray) => {
            Err(BuildError::UnusualPrefix { prefix: prefix.to_owned(), found: stray.description() })
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_syntax_of_env_files_and_templates_is_stray() {
        let cases: [(_, &[&str]); 5] = [
            (
                None,
                &[
                    "",
                    "shop:",
                    "{locks}:",
                    "it's mine:",
                    "app#1:",
                    "#1:",
                    "us$:",
                    "$5:",
                    "a%20b%20c:",
                    "5%:",
                    "ключ:",
                ],
            ),
            (Some(StrayText::Invisible), &["shop:\r", "\u{feff}shop:", "sh\u{200b}op:"]),
            (
                Some(StrayText::Padding),
                &["\"shop:\"", "'shop:'", "“shop:”", " shop:", "shop:\u{a0}"],
            ),
            (
                Some(StrayText::Comment),
                &["shop: # comment", "shop:  #comment", "\"shop:\" # comment"],
            ),
            (
                Some(StrayText::Variable),
                &["${APP}:", "$APP:", "a:$(APP):", "%APP%:", "{{ .Values.app }}:", "{${APP}}:"],
            ),
        ];

        for (expected, prefixes) in cases {
            for prefix in prefixes {
                assert_eq!(StrayText::in_prefix(prefix), expected, "{prefix:?}");
            }
        }
    }
}
