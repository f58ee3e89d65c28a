//! Code that was written for a release builds and runs with the current library.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::releases::{self, CURRENT, FIRST};
use crate::{folder, stdout};

const CRATES: [&str; 14] = [
    "axum",
    "chrono",
    "cron",
    "futures",
    "metrics_exporter_prometheus",
    "opentelemetry",
    "opentelemetry_sdk",
    "redquorum",
    "rusqlite",
    "tokio",
    "tokio_util",
    "tracing",
    "tracing_opentelemetry",
    "tracing_subscriber",
];

/// Arguments for rustc that reuse the libraries which cargo built for the current examples.
pub fn libraries() -> Vec<String> {
    let messages = fs::read_to_string(folder(CURRENT).join("../artifacts.json")).expect("cargo's messages");
    let library = |line| {
        let message: Value = serde_json::from_str(line).expect("JSON");
        let (name, file) = (message["target"]["name"].as_str()?, message["filenames"][0].as_str()?);
        // The tests also build a newer exporter than the released examples use.
        if name == "metrics_exporter_prometheus" && !message["package_id"].as_str()?.contains("@0.18.") {
            return None;
        }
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
fn released_examples_run_unchanged() {
    for release in releases::all() {
        // The exception matches on renamed struct variants, which cannot have an alias.
        let except: &[&str] = if release.name == FIRST { &["axum.rs"] } else { &[] };
        assert_eq!(run_examples(release.name, except), release.examples, "{}", release.name);
    }
}

#[test]
#[ignore = "make compat"]
fn released_cargo_features_still_exist() {
    let features = |manifest: &Path| -> Vec<String> {
        let text = fs::read_to_string(manifest).expect("a manifest");
        let table = text.split("\n[").find(|table| table.starts_with("features]")).expect("features");
        table.lines().filter_map(|line| Some(line.split_once(" = [")?.0.to_owned())).collect()
    };
    for release in releases::all() {
        for package in [".", release.cli_folder] {
            let manifest = &Path::new(package).join("Cargo.toml");
            let (old, new) =
                (features(&folder(release.name).join(manifest)), features(&harness::top().join(manifest)));
            assert!(
                !old.is_empty() && old.iter().all(|feature| new.contains(feature)),
                "{old:?} became {new:?}"
            );
        }
    }
}
