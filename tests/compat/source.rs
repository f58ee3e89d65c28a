//! Code that was written for a release builds and runs with the current library.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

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

/// Runs the README's program with only its addresses replaced, and calls `meanwhile` until it has ended.
fn run_readme_program(nodes: &str, meanwhile: impl Fn()) {
    let readme = fs::read_to_string(harness::top().join("README.md")).expect("the README");
    let source = readme.split("```").find_map(|block| block.strip_prefix("rust,no_run")).expect("a program");
    let listed = (7101..=7105).map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
    assert!(source.contains(&listed), "{source}");
    let scratch = tempfile::tempdir().expect("a folder");
    fs::write(scratch.path().join("main.rs"), source.replace(&listed, nodes)).expect("written");
    stdout(Command::new("rustc").args(["--edition=2024", "main.rs"]).args(libraries()).current_dir(&scratch));

    let mut program =
        Command::new(scratch.path().join("main")).stdout(Stdio::piped()).spawn().expect("started");
    while program.try_wait().expect("a status").is_none() {
        std::thread::sleep(std::time::Duration::from_millis(1_500));
        meanwhile();
    }

    let output = program.wait_with_output().expect("its output");
    assert!(output.status.success() && output.stdout.ends_with(b"paid\n"), "{output:?}");
}

/// The servers are new, and keep closing its connections.
#[test]
#[ignore = "make compat"]
fn the_readme_program_runs_on_real_servers() {
    let cluster = harness::ServerSet::just_started(5);
    run_readme_program(&cluster.urls().join(","), || cluster.command(&["CLIENT", "KILL", "TYPE", "pubsub"]));
}

#[test]
#[ignore = "make compat"]
fn the_readme_program_runs_on_a_sentinel_group() {
    let group = harness::Group::start(3, 3);
    run_readme_program(&group.url(), || {});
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
