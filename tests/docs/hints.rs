//! No message of the library or the CLI names an option that weakens safety, unless it says what
//! can then go wrong.

use std::sync::LazyLock;

use super::*;

const SECOND_HOLDER: &str =
    "two holders|a second holder|hold the same lock|a lock that is still held";

/// Each option or command, and what a message that names it must say.
const RISKS: [(&str, &str); 14] = [
    ("--no-restart-delay|without_restart_delay|WithoutRestartDelay", SECOND_HOLDER),
    ("--no-address-check|without_address_check|WithoutAddressCheck", SECOND_HOLDER),
    ("eviction=allow", SECOND_HOLDER),
    ("--allow-other-lists|allow_other_lists", SECOND_HOLDER),
    ("--allow-unusual-prefix|allow_unusual_prefix", SECOND_HOLDER),
    ("confirm=0", SECOND_HOLDER),
    ("--allow-volatile-records|allow_volatile_records|AllowVolatileRecords", "can run again"),
    ("mode=test", SECOND_HOLDER),
    ("appendonly yes", "loses all its data"),
    ("appendonly yes", "Change persistence|before that has ended"),
    ("--trust-exit-code", "unfinished work"),
    ("--again", "once more|runs again|start the job again|before its command started"),
    ("#insecure", "can read the password"),
    ("CONFIG REWRITE", "may not start"),
];

/// Parts of messages that need no caution of their own.
const EXEMPT: [&str; 3] = [
    // These do not advise the option.
    "remove --no-restart-delay",
    "The restart delay was not checked",
    "the only fragment that a TLS address can have",
];

/// A string literal. Comments, characters and raw strings are matched too, so that a quote in them
/// starts no string.
static TOKEN: LazyLock<Regex> =
    LazyLock::new(|| regex(r##"(?s)//[^\n]*|'\\?"'|r#".*?"#|"((?:[^"\\]|\\.)*)""##));
static CONTINUATION: LazyLock<Regex> = LazyLock::new(|| regex(r"\\\n\s*"));

/// The string literals of a source file that have several words, each on one line. Comments and
/// unit tests are left out.
fn messages(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let literals = TOKEN.captures_iter(code).filter_map(|found| found.get(1));
    let literals =
        literals.map(|literal| CONTINUATION.replace_all(literal.as_str(), "").into_owned());
    literals.filter(|literal| literal.contains(' ')).collect()
}

#[test]
fn a_hint_that_names_an_unsafe_option_says_what_can_go_wrong() {
    let mut sources = [files("src", &["rs"]), files("cli/src", &["rs"])].concat();
    sources.retain(|path| !path.iter().any(|part| part == "tests" || part == "tests.rs"));
    let read = |path: &PathBuf| {
        let found = messages(&fs::read_to_string(top().join(path)).expect("a source"));
        found
            .into_iter()
            .map(|message| format!("{}: {message}", path.display()))
            .collect::<Vec<_>>()
    };
    let mut hints: Vec<_> = sources.iter().flat_map(read).collect();
    for exempt in EXEMPT {
        assert!(hints.iter().any(|hint| hint.contains(exempt)), "no message has {exempt:?}");
    }
    hints.retain(|hint| !EXEMPT.iter().any(|exempt| hint.contains(exempt)));

    let mut wrong = Vec::new();
    for (option, consequence) in
        RISKS.map(|(option, consequence)| (regex(option), regex(consequence)))
    {
        let naming: Vec<_> = hints.iter().filter(|hint| option.is_match(hint)).collect();
        assert!(!naming.is_empty(), "no message names {option}");
        wrong.extend(naming.into_iter().filter(|hint| !consequence.is_match(hint)).cloned());
    }
    none(wrong);
}
