//! The service needs nothing of the workspace but the library.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Only resolves the dependencies, since the sources are those that the other drills run.
#[test]
fn cargo_accepts_a_copy_after_the_edits_that_the_readme_names() {
    let service = Path::new(env!("CARGO_MANIFEST_DIR"));
    let copy = tempfile::TempDir::new_in("/tmp").expect("a folder");
    let manifest = fs::read_to_string(service.join("Cargo.toml")).expect("the manifest");
    let (manifest, _) = manifest.split_once("[dev-dependencies]").expect("the last section");
    let manifest = manifest.replace(r#""../..""#, &format!("'{}'", harness::top().display()));
    fs::write(copy.path().join("Cargo.toml"), manifest).expect("written");
    std::os::unix::fs::symlink(service.join("src"), copy.path().join("src")).expect("linked");
    // Selects the versions that are available offline.
    fs::copy(harness::top().join("Cargo.lock"), copy.path().join("Cargo.lock")).expect("copied");

    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--offline", "--manifest-path"]).arg(copy.path().join("Cargo.toml"));
    let output = cargo.output().expect("cargo starts");

    assert!(output.status.success(), "{output:?}");
}
