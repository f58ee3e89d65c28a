//! The two versions that run, and the formats of stored data.

/// The release that `previous.txt` names.
pub const PREVIOUS: &str = "previous";
/// The working tree.
pub const CURRENT: &str = "current";
pub const BOTH_WAYS: [[&str; 2]; 2] = [[PREVIOUS, CURRENT], [CURRENT, PREVIOUS]];

/// The formats that are older than version numbers.
pub const FIRST: &str = "f7bf8af";
pub const SECOND: &str = "b25cb16";
pub const THIRD: &str = "09c2398";

/// The previous release's version number.
pub fn previous_name() -> &'static str {
    include_str!("previous.txt").split(' ').next().expect("a name")
}

/// Each format, by the name of the release that introduced it, oldest first.
pub fn formats() -> impl Iterator<Item = &'static str> {
    include_str!("formats.txt").lines().filter(|line| !line.starts_with('#'))
}

/// Whether a format is `first` or a later one.
pub fn is_since(format: &str, first: &str) -> bool {
    let position =
        |name| formats().position(|format| format == name).expect("a row in formats.txt");
    position(format) >= position(first)
}

/// The changelog's first heading may be the version under development.
#[test]
#[ignore = "make compat"]
fn the_previous_release_is_the_latest_one() {
    let changelog =
        std::fs::read_to_string(harness::top().join("CHANGELOG.md")).expect("the changelog");
    let mut latest = changelog.lines().filter_map(|line| line.strip_prefix("## ")).take(2);

    assert!(latest.any(|release| release == previous_name()), "update tests/compat/previous.txt");
}
