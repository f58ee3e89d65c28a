//! The CLI that scenarios measure.

use std::io;
use std::path::PathBuf;
use std::process::Command;

/// The program in `REDQUORUM_CLI`, or else a new build.
pub fn program() -> io::Result<PathBuf> {
    std::env::var_os("REDQUORUM_CLI").map_or_else(build, |cli| Ok(cli.into()))
}

/// The CLI in this program's profile. Cargo gives a benchmark no path to the programs of another
/// package.
fn build() -> io::Result<PathBuf> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--package", "redquorum-cli"]).current_dir(harness::top());
    cargo.args((!cfg!(debug_assertions)).then_some("--release"));
    // Build scripts would take the variables of this package for a change.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"]
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(name);
        }
    }
    if !cargo.status()?.success() {
        return Err(io::Error::other("the CLI could not be built"));
    }
    Ok(harness::profile_folder().join("redquorum"))
}
