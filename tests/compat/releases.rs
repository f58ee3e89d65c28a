//! The rows of `releases.txt`. A test names the release that introduced its subject, and so covers all later ones.

pub const FIRST: &str = "f7bf8af";
pub const SECOND: &str = "b25cb16";
pub const THIRD: &str = "09c2398";
/// The working tree.
pub const CURRENT: &str = "current";

pub struct Release {
    /// Its version number; before 0.1.1, its revision.
    pub name: &'static str,
    pub revision: &'static str,
    /// How many of its examples must run with the current library.
    pub examples: usize,
    pub cli_folder: &'static str,
}

/// Oldest first.
pub fn all() -> impl Iterator<Item = Release> {
    include_str!("releases.txt").lines().filter(|line| !line.starts_with('#')).map(|row| {
        let [name, revision, examples, cli_folder, ..] = row.split_whitespace().collect::<Vec<_>>()[..]
        else {
            panic!("too few columns in releases.txt: {row:?}")
        };
        Release { name, revision, examples: examples.parse().expect("a number"), cli_folder }
    })
}

/// The names of this release and of all later ones.
pub fn since(first: &str) -> Vec<&'static str> {
    let names: Vec<_> = all().map(|release| release.name).skip_while(|name| *name != first).collect();
    assert!(!names.is_empty(), "{first} is not in releases.txt");
    names
}

/// Each of those releases with the current version, in both orders.
pub fn both_ways_since(first: &str) -> impl Iterator<Item = [&'static str; 2]> + use<> {
    since(first).into_iter().flat_map(|release| [[release, CURRENT], [CURRENT, release]])
}

/// The changelog's first heading may be the version under development.
#[test]
#[ignore = "make compat"]
fn the_previous_release_has_a_row() {
    let changelog = std::fs::read_to_string(harness::top().join("CHANGELOG.md")).expect("the changelog");
    let previous = changelog.lines().filter_map(|line| line.strip_prefix("## ")).nth(1).expect("a release");

    assert!(all().any(|release| release.name == previous), "add {previous} to releases.txt");
}
