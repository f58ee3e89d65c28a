//! The tables and plots of `docs/benchmarks.md`. A run leaves them in `target/bench/`, where
//! `make bench PARTS=docs` collects them.

use std::path::PathBuf;
use std::{fs, io};

use crate::table::Table;

/// The folder for tables and plots.
pub fn folder() -> io::Result<PathBuf> {
    let folder = harness::top().join("target/bench");
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Prints a table, and saves it for a page's section between `<!-- begin NAME -->` and
/// `<!-- end NAME -->`.
pub fn publish(name: &str, table: &Table) -> io::Result<()> {
    println!("{table}");
    fs::write(folder()?.join(format!("{name}.md")), table.markdown())
}
