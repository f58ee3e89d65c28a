//! From settings to a running client.
//!
//! This folder knows the builder and its checks. It must not know how a lock is taken.

pub(crate) mod builder;
mod connection_options;
pub(crate) mod diagnostics;
#[cfg(feature = "serde")]
mod duration;
pub(crate) mod prefix;
mod provider_runtime;
#[cfg(feature = "serde")]
pub(crate) mod settings;
pub(crate) mod start;
