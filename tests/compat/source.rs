//! Code that was written for the previous release compiles with the current library.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::breaks::assert_intended;
use crate::releases::{CURRENT, PREVIOUS};
use crate::samples::whole_samples;
use crate::{folder, stdout};

const CRATES: [&str; 15] = [
    "anyhow",
    "axum",
    "futures",
    "metrics_exporter_prometheus",
    "opentelemetry",
    "opentelemetry_sdk",
    "redquorum",
    "rusqlite",
    "serde",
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
    let mut arguments = Vec::new();
    for line in messages.lines() {
        let message: Value = serde_json::from_str(line).expect("JSON");
        let Some(file) = message["filenames"][0].as_str() else { continue };
        let name = message["target"]["name"].as_str().expect("a name");
        // Each crate has a folder of its own.
        let folder = Path::new(file).parent().expect("a folder");
        arguments.push(format!("-Ldependency={}", folder.display()));

        // The tests build two exporters. The previous release's examples use the newer one.
        let is_older_exporter = name == "metrics_exporter_prometheus"
            && message["package_id"].as_str().expect("an ID").contains("@0.18.");
        if CRATES.contains(&name) && file.ends_with(".rlib") && !is_older_exporter {
            arguments.push(format!("--extern={name}={file}"));
        }
    }
    arguments
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path())
}

/// The files with this extension in a folder and its subfolders.
pub fn files_below(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in entries(folder) {
        if path.is_dir() {
            files.extend(files_below(&path, extension));
        } else if path.extension() == Some(extension.as_ref()) {
            files.push(path);
        }
    }
    files
}

/// A documented program of the previous release.
struct Program {
    /// Its file in that release, and for a block of a page also its line.
    name: String,
    source: PathBuf,
}

/// The examples that consist of one file, and the Rust blocks, which it copies into `scratch`.
fn documented_programs(scratch: &Path) -> Vec<Program> {
    let tree = folder(PREVIOUS);
    let name = |path: &Path| path.strip_prefix(&tree).expect("in the tree").display().to_string();
    let examples =
        entries(&tree.join("examples")).filter(|path| path.extension() == Some("rs".as_ref()));
    let mut programs: Vec<_> =
        examples.map(|source| Program { name: name(&source), source }).collect();

    for path in files_below(&tree.join("docs"), "md").into_iter().chain([tree.join("README.md")]) {
        let page = fs::read_to_string(&path).expect("a page");
        for block in whole_samples(&page) {
            let line = page[..page.find(block).expect("its place")].lines().count();
            let source = scratch.join(format!("block{}.rs", programs.len()));
            fs::write(&source, block).expect("written");
            programs.push(Program { name: format!("{}:{line}", name(&path)), source });
        }
    }
    programs
}

#[test]
#[ignore = "make compat"]
fn documented_programs_compile_unchanged() {
    let scratch = tempfile::tempdir().expect("a folder");
    let (libraries, programs) = (libraries(), documented_programs(scratch.path()));
    assert!(programs.len() > 20, "only {} programs found", programs.len());

    let mut broken = Vec::new();
    for Program { name, source } in programs {
        let mut rustc = Command::new("rustc");
        // As a test, a block needs no `main`, and its own tests are checked too.
        rustc.args(["--edition=2024", "--test", "--emit=metadata", "--cap-lints=allow"]);
        rustc.args(&libraries).arg(source).current_dir(&scratch);
        let output = rustc.output().expect("rustc runs");
        if !output.status.success() {
            println!("{name}: {}", String::from_utf8_lossy(&output.stderr));
            broken.push(name);
        }
    }
    assert_intended("program", &broken);
}

/// A version's cargo features, each after the name of its package.
fn features(tree: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (package, manifest) in [("redquorum", "Cargo.toml"), ("redquorum-cli", "cli/Cargo.toml")] {
        let text = fs::read_to_string(tree.join(manifest)).expect("a manifest");
        let table =
            text.split("\n[").find(|table| table.starts_with("features]")).expect("features");
        let names = table.lines().filter_map(|line| Some(line.split_once(" = [")?.0));
        // Every package has the feature `default`, also without that line.
        found.extend(names.chain(["default"]).map(|name| format!("{package}/{name}")));
    }
    found
}

#[test]
#[ignore = "make compat"]
fn released_cargo_features_still_exist() {
    let released = features(&folder(PREVIOUS));
    assert!(released.len() >= 10, "only these features found: {released:?}");

    assert_intended("feature", released.difference(&features(harness::top())));
}

#[test]
#[ignore = "make compat"]
fn released_declarations_still_exist() {
    let mut compare = Command::new("python3");
    compare.arg(harness::top().join("tests/compat/api.py"));
    compare.arg(folder(PREVIOUS).join("rustdoc"));
    compare.arg(folder(CURRENT).join("../lint/doc/redquorum"));

    let missing: Vec<_> = stdout(&mut compare).lines().map(str::to_owned).collect();
    assert_intended("api", &missing);
}
