//! From settings to a running client.
//!
//! This folder knows the builder and its checks. It must not know how a lock is taken.

pub(crate) mod builder;
mod connection_options;
pub(crate) mod diagnostics;
mod from_env;
pub(crate) mod prefix;
mod provider_runtime;
#[cfg(feature = "serde")]
pub(crate) mod settings;
#[doc(hidden)]
pub mod shared;
pub(crate) mod start;
