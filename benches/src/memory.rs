//! The memory of this process. Each figure is NaN without Linux's `/proc`.

/// The resident size in bytes.
pub fn resident() -> f64 {
    status("VmRSS:")
}

/// The highest resident size so far, in bytes.
pub fn peak() -> f64 {
    status("VmHWM:")
}

fn status(field: &str) -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kilobytes = status.split_whitespace().skip_while(|word| *word != field).nth(1);
    kilobytes.and_then(|number| number.parse().ok()).unwrap_or(f64::NAN) * 1_024.0
}
