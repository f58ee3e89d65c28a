//! The rows of `releases.txt`, and which of those releases run live. A test names the release that
//! introduced its subject, and so covers all later ones that are live.

pub const FIRST: &str = "f7bf8af";
pub const SECOND: &str = "b25cb16";
pub const THIRD: &str = "09c2398";
/// The working tree.
pub const CURRENT: &str = "current";

pub struct Release {
    /// Its version number; before 0.1.1, its revision.
    pub name: &'static str,
    pub revision: &'static str,
    /// The number of its format of stored data.
    pub format: usize,
    pub cli_folder: &'static str,
}

/// Oldest first.
pub fn all() -> impl Iterator<Item = Release> {
    include_str!("releases.txt").lines().filter(|line| !line.starts_with('#')).map(|row| {
        let [name, revision, format, cli_folder, ..] =
            row.split_whitespace().collect::<Vec<_>>()[..]
        else {
            panic!("too few columns in releases.txt: {row:?}")
        };
        Release { name, revision, format: format.parse().expect("a number"), cli_folder }
    })
}

/// The release that introduced each format.
pub fn first_of_each_format() -> Vec<&'static str> {
    let mut releases: Vec<_> = all().collect();
    releases.dedup_by_key(|release| release.format);
    releases.iter().map(|release| release.name).collect()
}

/// Whether a version is the release `first` or a later one.
pub fn is_since(version: &str, first: &str) -> bool {
    let position =
        |name| all().position(|release| release.name == name).expect("a row in releases.txt");
    version == CURRENT || position(version) >= position(first)
}

/// The releases that `scripts/compat.sh` has built for this run.
pub fn live() -> Vec<&'static str> {
    let names = std::env::var("REDQUORUM_LIVE").expect("run `make compat`");
    all()
        .map(|release| release.name)
        .filter(|name| names.split(' ').any(|live| live == *name))
        .collect()
}

/// The live ones among this release and all later ones.
pub fn since(first: &str) -> Vec<&'static str> {
    let names: Vec<_> = live().into_iter().filter(|name| is_since(name, first)).collect();
    assert!(!names.is_empty(), "no release since {first} is live");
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
    let changelog =
        std::fs::read_to_string(harness::top().join("CHANGELOG.md")).expect("the changelog");
    let previous =
        changelog.lines().filter_map(|line| line.strip_prefix("## ")).nth(1).expect("a release");

    assert!(all().any(|release| release.name == previous), "add {previous} to releases.txt");
}
