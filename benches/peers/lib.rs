//! What the comparisons with other clients share.

pub mod chart;
pub mod rslock;

/// The TTL of the other clients' locks, which is this library's default.
pub const TTL: std::time::Duration = std::time::Duration::from_secs(10);
