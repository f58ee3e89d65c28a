//! Finds the file that a user means by a path.
//!
//! No shell reads a configuration file, an env file or `--flag=~/file`. So a path can arrive with
//! quotes, stray spaces or `~`. A file that exists under the exact name always comes first.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::{Path, PathBuf};

/// Returns the first reading of `written` that exists, or else the most likely one. A relative path
/// counts from `folder`, if there is one, and then from the working directory.
///
/// The error does not quote the path, which may be a misplaced password.
pub fn locate(written: &Path, folder: Option<&Path>) -> Result<PathBuf, &'static str> {
    let tidied = tidy(written);
    let folder = folder.unwrap_or(Path::new(""));
    let readings = [folder.join(written), folder.join(&tidied), written.to_owned(), tidied.clone()];
    if let Some(found) = readings.into_iter().find(|path| exists(path)) {
        return Ok(found);
    }

    let text = tidied.to_string_lossy();
    if text.starts_with('~') || text.contains('$') {
        return Err("there is no such file: write the whole path, since only ~/ is expanded, and \
                    no variable");
    }
    Ok(folder.join(tidied))
}

/// Removes the space and quotes around a path, and expands `~/`.
fn tidy(written: &Path) -> PathBuf {
    let Some(text) = written.to_str() else { return written.to_owned() };
    let text = text.trim().trim_matches(['"', '\'', '“', '”', '‘', '’']).trim();
    match (text.strip_prefix("~/"), std::env::home_dir()) {
        (Some(rest), Some(home)) => home.join(rest),
        _ => text.into(),
    }
}

/// Whether anything exists at `path`. An unreadable file counts, because falling back to the next
/// candidate could select other nodes, or send another password.
pub fn exists(path: &Path) -> bool {
    !std::fs::symlink_metadata(path)
        .is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
}
