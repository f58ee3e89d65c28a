//! The error for a file that a user has named.

use std::fmt::Display;
use std::path::Path;

use redquorum::shared_settings::secret_in_place_of_path;

use crate::exit::Failure;

/// The error for a file that cannot be used. The path is masked if it is a misplaced address or
/// key.
pub fn unusable(path: &Path, why: impl Display) -> Failure {
    match secret_in_place_of_path(path) {
        Some(mistake) => Failure::config(mistake),
        None => Failure::config(format!("{} cannot be used: {why}", path.display())),
    }
}
