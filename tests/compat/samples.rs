//! The Rust samples of the README, the guide and the page on primitives, as a reader would copy
//! them.
//!
//! They are compiled against the libraries that cargo has already built, so each takes only a
//! moment.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::source::libraries;
use crate::stdout;

pub const README: &str = include_str!("../../README.md");
pub const GUIDE: &str = include_str!("../../docs/guide.md");
const PRIMITIVES: &str = include_str!("../../docs/primitives.md");

/// A page's Rust blocks, without the excerpts from the example service, which `make lint` checks in
/// their own files.
pub fn whole_samples(page: &str) -> Vec<&str> {
    let blocks = page.split("```").filter_map(|block| block.split_once('\n'));
    let whole =
        blocks.filter(|(language, _)| language.starts_with("rust") && !language.contains("ignore"));
    whole.map(|(_, code)| code).collect()
}

/// A page's first sample, which must be a whole program.
pub fn first_program(page: &str) -> &str {
    let sample = whole_samples(page)[0];
    assert!(sample.contains("fn main"), "the first sample is no program: {sample}");
    sample
}

/// A new folder with this source as `main.rs`.
fn folder_with(source: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("main.rs"), source).expect("written");
    folder
}

/// A new folder with the compiled program as `main`.
pub fn compile(source: &str) -> TempDir {
    let folder = folder_with(source);
    stdout(
        Command::new("rustc")
            .args(["--edition=2024", "main.rs"])
            .args(libraries())
            .current_dir(&folder),
    );
    folder
}

#[test]
#[ignore = "make compat"]
fn every_whole_sample_passes_clippy() {
    if !Command::new("clippy-driver")
        .arg("--version")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        return harness::skip("needs clippy");
    }
    let libraries = libraries();
    for page in [README, GUIDE, PRIMITIVES] {
        let samples = whole_samples(page);
        assert!(!samples.is_empty(), "a page has no sample");
        for sample in samples {
            let folder = folder_with(sample);
            let mut clippy = Command::new("clippy-driver");
            clippy.args(["--edition=2024", "--emit=metadata", "--deny=warnings", "main.rs"]);
            if !sample.contains("fn main") {
                // The reader's own program would call the sample.
                clippy.args(["--crate-type=lib", "--allow=dead-code"]);
            }
            stdout(clippy.args(&libraries).current_dir(&folder));
        }
    }
}
