//! Adds a release to `released/`, from its real build. Nothing that is there is changed or removed.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;

use crate::recorded::{self, CONFIG_KEYS, FEATURES, FLAGS, GROUP_OUTPUT, OUTPUT};
use crate::releases::{self, SECOND, is_since};
use crate::source::{self, COMMON};
use crate::{cli, folder, formats};

#[test]
#[ignore = "make record-release"]
fn record_the_live_releases() {
    for release in releases::live() {
        append(FEATURES, release, || source::features(release));
        append(FLAGS, release, || cli::flags(release));
        append(CONFIG_KEYS, release, || cli::config_keys(release));
        // The changelog lists how the second release changed the first one's output.
        append(OUTPUT, release, || repeatable(release, SECOND, cli::output));
        append(GROUP_OUTPUT, release, || repeatable(release, "0.1.1", cli::group_output));
        add_examples(release);
        if releases::first_of_each_format().contains(&release) {
            add_format(release);
        }
    }
}

/// Appends the release's heading to a list, and those of its lines that are new.
fn append(list: &str, release: &str, observe: impl FnOnce() -> BTreeSet<String>) {
    if recorded::has_release(list, release) {
        return;
    }
    let mut section = format!("# {release}\n");
    for line in observe().difference(&recorded::lines(list)) {
        section += &format!("{line}\n");
    }
    let mut file = fs::File::options().append(true).open(recorded::path(list)).expect("the list");
    file.write_all(section.as_bytes()).expect("written");
}

/// What two runs agree on, so that no accident of timing becomes a promise. Empty for the releases
/// before `first`.
fn repeatable(
    release: &str,
    first: &str,
    observe: fn(&str) -> BTreeSet<String>,
) -> BTreeSet<String> {
    if is_since(release, first) { &observe(release) & &observe(release) } else { BTreeSet::new() }
}

/// Copies the examples whose text is new, with the module that they share.
fn add_examples(release: &str) {
    let text = |path: &Path| fs::read_to_string(path).expect("a source");
    let mut known = BTreeSet::new();
    for example in source::recorded_examples() {
        known.extend([text(&example), text(&example.with_file_name(COMMON))]);
    }
    let examples = folder(release).join("examples");
    let common = text(&examples.join(COMMON));
    for example in source::examples_in(&examples) {
        let name = example.file_name().and_then(|name| name.to_str()).expect("a name");
        // This one matches on renamed struct variants, which cannot have an alias.
        let is_broken = (release, name) == (releases::FIRST, "axum.rs");
        // One example is enough to compile a new shared module.
        let is_new =
            !known.contains(&text(&example)) || (name == "basic.rs" && !known.contains(&common));
        if is_new && !is_broken {
            add(&format!("examples/{release}/{name}"), &text(&example));
            add(&format!("examples/{release}/{COMMON}"), &common);
        }
    }
}

fn add_format(release: &str) {
    if !recorded::path(&format!("formats/{release}")).exists() {
        for (name, text) in formats::sample(release) {
            add(&format!("formats/{release}/{name}"), &text);
        }
    }
}

/// Writes a file, unless it exists.
fn add(name: &str, text: &str) {
    let path = recorded::path(name);
    if !path.exists() {
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        fs::write(path, text).expect("written");
    }
}
