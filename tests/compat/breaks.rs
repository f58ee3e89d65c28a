//! Compares what no longer works with `breaks.txt`, the list of intended breaks.

use std::collections::BTreeSet;

use regex::Regex;

const STEP: &str = "Upgrade: ";

/// What a line of the list can begin with. One test judges each.
const KINDS: [&str; 6] = ["api", "feature", "flag", "key", "output", "program"];

/// The lines of a list that name a break.
fn entries(list: &str) -> Result<Vec<&str>, String> {
    let mut entries = Vec::new();
    for paragraph in list.split("\n\n") {
        let is_text = |line: &&str| !line.is_empty() && !line.starts_with('#');
        let lines: Vec<_> = paragraph.lines().filter(is_text).collect();
        let Some(first) = lines.first() else { continue };
        let Some(step @ 1..) = lines.iter().position(|line| line.starts_with(STEP)) else {
            return Err(format!("expected breaks and then a line `{STEP}…` at: {first}"));
        };

        let has_kind = |line: &str| KINDS.iter().any(|kind| line.starts_with(&format!("{kind}: ")));
        let (breaks, step) = lines.split_at(step);
        if let Some(line) = breaks.iter().find(|line| !has_kind(line)) {
            return Err(format!("expected one of {KINDS:?} at: {line}"));
        }
        if let Some(line) = step.iter().find(|line| has_kind(line)) {
            return Err(format!("expected an empty line before: {line}"));
        }
        entries.extend(breaks);
    }
    Ok(entries)
}

/// The ways in which a list differs from the breaks of one kind.
fn differences(list: &str, kind: &str, broken: &[&str]) -> Result<Vec<String>, String> {
    let prefix = format!("{kind}: ");
    let broken: BTreeSet<_> = broken.iter().map(|item| format!("{prefix}{item}")).collect();
    let mut unlisted = broken.clone();
    let mut stale = Vec::new();
    for entry in entries(list)?.into_iter().filter(|entry| entry.starts_with(&prefix)) {
        let pattern = format!("^{}$", regex::escape(entry).replace(r"\*", ".*"));
        let pattern = Regex::new(&pattern).expect("a pattern");
        unlisted.retain(|line| !pattern.is_match(line));
        if !broken.iter().any(|line| pattern.is_match(line)) {
            stale.push(format!("(not broken, so remove it) {entry}"));
        }
    }
    Ok(unlisted.into_iter().chain(stale).collect())
}

/// Requires that the list has exactly these breaks of this kind.
#[track_caller]
pub fn assert_intended<'a>(kind: &str, broken: impl IntoIterator<Item = &'a String>) {
    let list = std::fs::read_to_string(harness::top().join("tests/compat/breaks.txt"));
    let broken: Vec<_> = broken.into_iter().map(String::as_str).collect();
    let differences = differences(&list.expect("the list"), kind, &broken).expect("breaks.txt");
    assert!(
        differences.is_empty(),
        "mend these, or list them in tests/compat/breaks.txt with an upgrade step:\n{}",
        differences.join("\n")
    );
}

#[test]
#[ignore = "make compat"]
fn an_unlisted_break_and_a_stale_entry_are_reported() {
    let list = "# Why.\n\nflag: * --old\nflag: run --kept\nkey: other\nUpgrade: write --new.\n";

    assert_eq!(
        differences(list, "flag", &["run --old", "list --old", "run --older"]).expect("a list"),
        ["flag: run --older", "(not broken, so remove it) flag: run --kept"]
    );
}

#[test]
#[ignore = "make compat"]
fn an_entry_needs_a_kind_and_an_upgrade_step() {
    for list in
        ["flag: a\n", "Upgrade: b\n", "flags: a\nUpgrade: b\n", "key: a\nUpgrade: b\nkey: c"]
    {
        assert!(entries(list).is_err(), "{list}");
    }
}
