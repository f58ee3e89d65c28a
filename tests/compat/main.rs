//! The working tree against earlier releases. `make compat` builds those and runs these tests.

mod cli;
mod fleet;
mod groups;
mod jobs;
mod peers;
mod primitives;
mod queues;
mod recipes;
mod source;

use std::path::PathBuf;
use std::process::{Child, Command};

const FIRST: &str = "f7bf8af";
const SECOND: &str = "b25cb16";
const THIRD: &str = "09c2398";
const FOURTH: &str = "717130a";
const FIFTH: &str = "e40bd472";
const SIXTH: &str = "ab80412f";
const SEVENTH: &str = "620f463e";
const CURRENT: &str = "current";

/// Each of these releases with the current version, in both orders.
fn both_ways(releases: &[&'static str]) -> Vec<[&'static str; 2]> {
    releases.iter().flat_map(|release| [[*release, CURRENT], [CURRENT, *release]]).collect()
}

/// The folder with the programs of a version, and with the sources of a release.
fn folder(version: &str) -> PathBuf {
    match version {
        CURRENT => {
            std::env::current_exe().expect("this program").ancestors().nth(2).expect("target/debug").into()
        }
        _ => PathBuf::from(std::env::var_os("REDQUORUM_RELEASES").expect("run `make compat`")).join(version),
    }
}

/// A test program that was built against a version.
fn program(version: &str, name: &str) -> PathBuf {
    folder(version).join(if version == CURRENT { "examples" } else { "" }).join(name)
}

/// The CLI of a version, isolated from the user's configuration.
fn redquorum(version: &str) -> Command {
    let mut command = Command::new(folder(version).join("redquorum"));
    command.env_clear().env("PATH", "/usr/bin:/bin").env("XDG_CONFIG_HOME", "/nonexistent");
    command
}

/// Runs a command that must succeed, and returns what it printed.
#[track_caller]
fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// A process that is killed when the test ends.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
