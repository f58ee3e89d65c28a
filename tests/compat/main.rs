//! The working tree against earlier releases: against the recorded data of all, and against the
//! programs of those that `scripts/compat.sh` has built.
//!
//! A merge builds only the previous release, so its cost does not grow with their number.
//! `scripts/compat.sh` takes that release from Git history, and so needs a full clone. All releases
//! are also in `tests/compat/released/`, as data recorded from their real builds:
//!
//! | Data | The current version must |
//! | --- | --- |
//! | API declarations, cargo features, flags, configuration keys, exit codes and JSON fields | Still have each. It may add more |
//! | Each distinct example | Compile it unchanged |
//! | The keys and `LockParts` that a fixed scenario leaves, for each format of stored data | Read them. In the same scenario, it must write keys and parts of the same shape |
//! | A configuration file for each of those formats | Read it |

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
mod recipes;
mod record;
mod recorded;
mod releases;
mod samples;
mod source;

use std::path::PathBuf;
use std::process::{Child, Command};

use releases::CURRENT;

/// The folder with the programs of a version, and with the sources of a release.
fn folder(version: &str) -> PathBuf {
    match version {
        CURRENT => std::env::current_exe()
            .expect("this program")
            .ancestors()
            .nth(2)
            .expect("target/debug")
            .into(),
        _ => {
            let release =
                releases::all().find(|release| release.name == version).expect("a release");
            PathBuf::from(std::env::var_os("REDQUORUM_RELEASES").expect("run `make compat`"))
                .join(release.revision)
        }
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
