//! Reporting through the `metrics` crate. Without a feature for it, every function here is a no-op.
//!
//! The metric names are a stable interface, listed in `docs/metrics.md`.

// With paths, because the loom tests build this file from another folder.
#[cfg_attr(any(feature = "metrics", feature = "metrics-0-25"), path = "metrics/enabled.rs")]
#[cfg_attr(not(any(feature = "metrics", feature = "metrics-0-25")), path = "metrics/disabled.rs")]
mod reporting;

pub(crate) use reporting::*;

/// The value of the label `kind`, if the caller gave one.
pub(crate) type Kind = Option<&'static str>;
