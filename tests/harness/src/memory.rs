//! The memory that a process uses.

/// The resident size of a process in bytes. `None` if it has ended, or without Linux's `/proc`.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim_end_matches("kB").trim().parse().expect("a number of KiB");
    Some(kib * 1024)
}
