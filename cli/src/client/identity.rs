//! How this process describes itself as a lock's holder.

/// The longest `--reason`, in bytes. It leaves room for the rest of the [`identity`] within the
/// library's limit for metadata.
const MAX_REASON: usize = 400;

/// Precedes a schedule's fingerprint. Other releases read it from a job's records.
const SCHEDULE_LABEL: &str = ", schedule ";

pub fn parse_reason(text: &str) -> Result<String, String> {
    match text.len() {
        0..=MAX_REASON => Ok(text.to_owned()),
        length => Err(format!("it has {length} bytes, at most {MAX_REASON} are allowed")),
    }
}

/// The metadata stored with a lock: PID, host, the fingerprint of a job's schedule, and the reason.
/// The reason comes last, since a job's records keep only the start. The command line is omitted
/// because it may contain secrets.
pub fn identity(schedule: Option<u32>, reason: Option<&str>) -> String {
    #[cfg(unix)]
    let host = nix::unistd::gethostname().unwrap_or_default();
    #[cfg(not(unix))]
    let host = std::env::var_os("COMPUTERNAME").unwrap_or_default();
    let schedule =
        schedule.map(|schedule| format!("{SCHEDULE_LABEL}{schedule:08x}")).unwrap_or_default();
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("pid {} on {:.64}{schedule}{reason}", std::process::id(), host.to_string_lossy())
}

/// Reads the schedule's fingerprint from an [`identity`].
pub fn schedule_in(identity: &str) -> Option<u32> {
    let before_reason = identity.split(": ").next()?;
    let (_, fingerprint) = before_reason.split_once(SCHEDULE_LABEL)?;
    u32::from_str_radix(fingerprint, 16).ok()
}
