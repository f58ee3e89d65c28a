//! The working tree against the previous release, and against the stored data of all.
//!
//! `scripts/compat.sh` builds the previous release from Git history, and so needs a full clone.
//!
//! | Check | The current version must | Modules |
//! | --- | --- | --- |
//! | Stored data | Read the keys, `LockParts` and configuration file of each format | `formats` |
//! | A mixed fleet | Share locks, queues and jobs with the previous release, in both directions | `caches`, `fleet`, `groups`, `jobs`, `peers`, `primitives`, `queues` |
//! | Documented programs | Compile that release's examples, and the Rust blocks of its README and manual | `source` |
//! | Interfaces | Have that release's declarations, features, flags, configuration keys, exit codes and JSON fields | `source`, `cli` |
//!
//! `breaks.txt` lists the intended exceptions to the last two.
//!
//! `readme`, `guide` and `samples` test today's documents, with the same libraries.

mod breaks;
mod caches;
mod cli;
mod fleet;
mod formats;
mod groups;
mod guide;
mod jobs;
mod keys;
mod peers;
mod primitives;
mod queues;
mod readme;
mod releases;
mod samples;
mod source;

use std::path::PathBuf;
use std::process::{Child, Command};

use releases::CURRENT;

/// The folder with the programs of a version, and with the sources of the previous release.
fn folder(version: &str) -> PathBuf {
    match version {
        CURRENT => harness::profile_folder(),
        _ => std::env::var_os("REDQUORUM_PREVIOUS").expect("run `make compat`").into(),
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

/// The same with these nodes, and the tests' prefix.
fn redquorum_on(version: &str, nodes: &str) -> Command {
    let mut command = redquorum(version);
    command.env("REDQUORUM_NODES", nodes).env("REDQUORUM_PREFIX", harness::PREFIX);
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
