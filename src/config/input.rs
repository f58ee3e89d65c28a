//! Reads the files that a user names, up to a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The size limit for configuration, parts, certificate and password files. A large CA bundle is
/// about a tenth of it.
const MAX_MIB: u64 = 4;

/// Reads the whole file, or fails at the limit.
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
    let text = match &read_bytes(path)?[..] {
        [0xff, 0xfe, rest @ ..] => String::from_utf16le(rest).ok(),
        [0xfe, 0xff, rest @ ..] => String::from_utf16be(rest).ok(),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => str::from_utf8(rest).ok().map(str::to_owned),
    };
    text.filter(|text| !text.contains('\0'))
        .ok_or_else(|| io::Error::other("its encoding is not supported: save it as UTF-8"))
}

/// Describes a path that is really an address or a key, and so must not appear in an error.
pub fn secret_in_place_of_path(path: &Path) -> Option<&'static str> {
    let path = path.to_string_lossy();
    if path.contains("://") {
        Some("expected the path of a file, not a URL")
    } else if path.contains("-----BEGIN") {
        Some("expected the path of a PEM file, not its contents")
    } else {
        None
    }
}
