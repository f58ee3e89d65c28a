//! How this process describes itself as a lock's holder.

/// The longest `--reason`, in bytes. It leaves room for the host name and PID within the library's limit for metadata.
const MAX_REASON: usize = 400;

pub fn parse_reason(text: &str) -> Result<String, String> {
    match text.len() {
        0..=MAX_REASON => Ok(text.to_owned()),
        length => Err(format!("it has {length} bytes, at most {MAX_REASON} are allowed")),
    }
}

/// The metadata stored with a lock: PID, host and reason. The command line is omitted because it may contain
/// secrets.
pub fn identity(reason: Option<&str>) -> String {
    #[cfg(unix)]
    let host = nix::unistd::gethostname().unwrap_or_default();
    #[cfg(not(unix))]
    let host = std::env::var_os("COMPUTERNAME").unwrap_or_default();
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("pid {} on {:.64}{reason}", std::process::id(), host.to_string_lossy())
}
