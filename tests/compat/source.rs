//! Code that was written for a release builds and runs with the current library.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use serde_json::Value;

use crate::recorded::{self, FEATURES};
use crate::releases::{self, CURRENT};
use crate::{folder, stdout};

/// The module that a release's examples share.
pub const COMMON: &str = "common/mod.rs";

const CRATES: [&str; 16] = [
    "anyhow",
    "axum",
    "chrono",
    "cron",
    "futures",
    "metrics_exporter_prometheus",
    "opentelemetry",
    "opentelemetry_sdk",
    "redquorum",
    "rusqlite",
    "thiserror",
    "tokio",
    "tokio_util",
    "tracing",
    "tracing_opentelemetry",
    "tracing_subscriber",
];

/// Arguments for rustc that reuse the libraries which cargo built for the current examples.
pub fn libraries() -> Vec<String> {
    let messages =
        fs::read_to_string(folder(CURRENT).join("../artifacts.json")).expect("cargo's messages");
    let library = |line| {
        let message: Value = serde_json::from_str(line).expect("JSON");
        let (name, file) = (message["target"]["name"].as_str()?, message["filenames"][0].as_str()?);
        // The tests also build a newer exporter than the released examples use.
        if name == "metrics_exporter_prometheus"
            && !message["package_id"].as_str()?.contains("@0.18.")
        {
            return None;
        }
        (CRATES.contains(&name) && file.ends_with(".rlib"))
            .then(|| format!("--extern={name}={file}"))
    };
    messages
        .lines()
        .filter_map(library)
        .chain([format!("-L{}/deps", folder(CURRENT).display())])
        .collect()
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path())
}

/// The examples that consist of one file.
pub fn examples_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(folder).filter(|path| path.extension() == Some("rs".as_ref()))
}

/// Each distinct example of all releases.
pub fn recorded_examples() -> Vec<PathBuf> {
    entries(&recorded::path("examples")).flat_map(|release| examples_in(&release)).collect()
}

/// Compiles each recorded example to rustc's output kind `emit`, on all processors, and passes the
/// output to `then`.
fn compile_examples(emit: &str, then: impl Fn(&Path, &Path) + Sync) {
    let (libraries, sources) = (libraries(), recorded_examples());
    assert!(sources.len() > 70, "only {} examples found", sources.len());
    let remaining = Mutex::new(sources);
    let next = || remaining.lock().expect("no panic").pop();
    let compile_remaining = || {
        let scratch = tempfile::tempdir().expect("a folder");
        let output = scratch.path().join("example");
        while let Some(source) = next() {
            let mut rustc = Command::new("rustc");
            rustc.args(["--edition=2024", "--emit", emit]).args(&libraries);
            stdout(rustc.arg(&source).arg("-o").arg(&output));
            then(&source, &output);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(compile_remaining);
        }
    });
}

#[test]
#[ignore = "make compat"]
fn released_examples_compile_unchanged() {
    compile_examples("metadata", |source, metadata| {
        assert!(metadata.exists(), "{}", source.display())
    });
}

#[test]
#[ignore = "make test-release"]
fn released_examples_run_unchanged() {
    compile_examples("link", |source, program| {
        assert_ne!(stdout(Command::new(program).env("ONCE", "1").env("EXAMPLE", source)), "");
    });
}

/// A version's cargo features, each after the folder of its package.
pub fn features(version: &str) -> BTreeSet<String> {
    let (tree, cli_folder) = match releases::all().find(|release| release.name == version) {
        Some(release) => (folder(version), release.cli_folder),
        None => (harness::top().to_owned(), "cli"),
    };
    let mut found = BTreeSet::new();
    for package in [".", cli_folder] {
        let text = fs::read_to_string(tree.join(package).join("Cargo.toml")).expect("a manifest");
        let table =
            text.split("\n[").find(|table| table.starts_with("features]")).expect("features");
        found.extend(
            table
                .lines()
                .filter_map(|line| Some(format!("{package} {}", line.split_once(" = [")?.0))),
        );
    }
    found
}

#[test]
#[ignore = "make compat"]
fn released_cargo_features_still_exist() {
    recorded::assert_kept(FEATURES, 10, &features(CURRENT));
}
