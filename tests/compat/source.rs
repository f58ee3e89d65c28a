//! Code that was written for a release builds and runs with the current library.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::{CURRENT, FIRST, SECOND, folder, stdout};

const CRATES: [&str; 11] = [
    "axum",
    "futures",
    "metrics_exporter_prometheus",
    "opentelemetry",
    "opentelemetry_sdk",
    "redquorum",
    "rusqlite",
    "tokio",
    "tracing",
    "tracing_opentelemetry",
    "tracing_subscriber",
];

/// Arguments for rustc that reuse the libraries which cargo built for the current examples.
fn libraries() -> Vec<String> {
    let messages = fs::read_to_string(folder(CURRENT).join("../artifacts.json")).expect("cargo's messages");
    let library = |line| {
        let message: Value = serde_json::from_str(line).expect("JSON");
        let (name, file) = (message["target"]["name"].as_str()?, message["filenames"][0].as_str()?);
        (CRATES.contains(&name) && file.ends_with(".rlib")).then(|| format!("--extern={name}={file}"))
    };
    messages.lines().filter_map(library).chain([format!("-L{}/deps", folder(CURRENT).display())]).collect()
}

/// Returns how many examples ran.
fn run_examples(release: &str, except: &[&str]) -> usize {
    let (libraries, scratch) = (libraries(), tempfile::tempdir().expect("a folder"));
    let program = scratch.path().join("example");
    let entries = fs::read_dir(folder(release).join("examples")).expect("the examples");
    let mut sources: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    sources.retain(|path| {
        path.extension() == Some("rs".as_ref()) && !except.iter().any(|name| path.ends_with(name))
    });
    for source in &sources {
        stdout(
            Command::new("rustc").arg("--edition=2024").args(&libraries).arg(source).arg("-o").arg(&program),
        );
        assert_ne!(stdout(Command::new(&program).env("ONCE", "1").env("EXAMPLE", source)), "");
    }
    sources.len()
}

#[test]
#[ignore = "make compat"]
fn examples_of_the_second_release_run_unchanged() {
    assert_eq!(run_examples(SECOND, &[]), 11);
}

/// The exception matches on renamed struct variants, which cannot have an alias.
#[test]
#[ignore = "make compat"]
fn examples_of_the_first_release_run_unchanged() {
    assert_eq!(run_examples(FIRST, &["axum.rs"]), 10);
}

#[test]
#[ignore = "make compat"]
fn cargo_features_remain() {
    let features = |manifest: &Path| -> Vec<String> {
        let text = fs::read_to_string(manifest).expect("a manifest");
        let table = text.split("\n[").find(|table| table.starts_with("features]")).expect("features");
        table.lines().filter_map(|line| Some(line.split_once(" = [")?.0.to_owned())).collect()
    };
    for (release, manifest) in [(FIRST, "Cargo.toml"), (SECOND, "Cargo.toml"), (SECOND, "cli/Cargo.toml")] {
        let (old, new) =
            (features(&folder(release).join(manifest)), features(&harness::top().join(manifest)));
        assert!(!old.is_empty() && old.iter().all(|feature| new.contains(feature)), "{old:?} became {new:?}");
    }
}
