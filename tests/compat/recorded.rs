//! The folder `released/`, which `record.rs` fills from the releases' real builds.
//!
//! Its lists are unions over all releases. Each release has a heading, and below it the lines that
//! no earlier one has.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use crate::releases;

pub const FEATURES: &str = "features.txt";
pub const FLAGS: &str = "flags.txt";
pub const CONFIG_KEYS: &str = "config-keys.txt";
pub const OUTPUT: &str = "output.txt";
pub const GROUP_OUTPUT: &str = "group-output.txt";
/// `api.py` writes and checks this one.
const API: &str = "api.txt";

pub fn path(name: &str) -> PathBuf {
    harness::top().join("tests/compat/released").join(name)
}

pub fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The lines of a list, without its headings.
pub fn lines(list: &str) -> BTreeSet<String> {
    read(list).lines().filter(|line| !line.starts_with("# ")).map(str::to_owned).collect()
}

pub fn has_release(list: &str, release: &str) -> bool {
    read(list).lines().any(|line| line.strip_prefix("# ") == Some(release))
}

/// Requires that `current` has every line of a list, of which there must be `at_least`. It may have
/// more.
#[track_caller]
pub fn assert_kept(list: &str, at_least: usize, current: &BTreeSet<String>) {
    let released = lines(list);
    assert!(released.len() >= at_least, "{list} has only {} lines", released.len());
    let missing: Vec<_> = released.difference(current).collect();
    assert!(missing.is_empty(), "these lines of {list} no longer hold: {missing:#?}");
}

#[test]
#[ignore = "make compat"]
fn every_release_is_recorded() {
    for release in releases::all().map(|release| release.name) {
        for list in [API, FEATURES, FLAGS, CONFIG_KEYS, OUTPUT, GROUP_OUTPUT] {
            // The first release predates the stable API.
            let is_exempt = (list, release) == (API, releases::FIRST);
            assert!(
                is_exempt || has_release(list, release),
                "{list}: run `make record-release NAME={release}`"
            );
        }
    }
}
