//! Reads the files that a user names, up to a size limit.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::exit::Failure;

/// The size limit for configuration, parts, certificate and password files. A large CA bundle is
/// about a tenth of it.
const MAX_MIB: u64 = 4;

pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut limited = File::open(path)?.take((MAX_MIB << 20) + 1);
    limited.read_to_end(&mut bytes)?;
    match limited.limit() {
        0 => Err(io::Error::other(format!("it is larger than the limit of {MAX_MIB} MiB"))),
        _ => Ok(bytes),
    }
}

/// Reads UTF-8, or UTF-16 with a byte order mark as Windows tools write it.
pub fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path)?;
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed || text.contains('\0') {
        return Err(io::Error::other("its encoding is not supported: save it as UTF-8"));
    }
    Ok(text.into_owned())
}

/// The error for a file that cannot be used. The path is masked if it is a misplaced address or
/// key.
pub fn unusable(path: &Path, why: impl Display) -> Failure {
    match path.to_string_lossy() {
        path if path.contains("://") => Failure::config("expected the path of a file, not a URL"),
        path if path.contains("-----BEGIN") => {
            Failure::config("expected the path of a PEM file, not its contents")
        }
        path => Failure::config(format!("{path} cannot be used: {why}")),
    }
}
