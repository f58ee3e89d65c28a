//! The memory of this process.

/// The resident size in bytes, or NaN without Linux's `/proc`.
pub fn resident() -> f64 {
    harness::resident_bytes(std::process::id()).map_or(f64::NAN, |bytes| bytes as f64)
}
