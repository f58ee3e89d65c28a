//! The memory of this process.

/// The resident size in bytes, or NaN without Linux's `/proc`.
pub fn resident() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kilobytes = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1);
    kilobytes.and_then(|number| number.parse().ok()).unwrap_or(f64::NAN) * 1_024.0
}
