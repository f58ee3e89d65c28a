//! Reporting through the `metrics` crate. Without a feature for it, every function here is a no-op.
//!
//! The metric names are a stable interface, listed in `docs/metrics.md`.

#[cfg(not(any(feature = "metrics", feature = "metrics-0-25")))]
mod disabled;
#[cfg(any(feature = "metrics", feature = "metrics-0-25"))]
mod enabled;

#[cfg(not(any(feature = "metrics", feature = "metrics-0-25")))]
pub(crate) use disabled::*;
#[cfg(any(feature = "metrics", feature = "metrics-0-25"))]
pub(crate) use enabled::*;

/// The value of the label `kind`, if the caller gave one.
pub(crate) type Kind = Option<&'static str>;
