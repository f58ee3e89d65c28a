//! Taking and holding a lock: [`run`] awaits a [`request`], whose [`target`] becomes a [`guard`],
//! under which the [`work`] runs.
//!
//! This folder knows what all primitives share. It must not know their public types, or how the
//! client was built.

// Rustdoc lists methods in the order of their modules. The blank lines keep rustfmt from sorting
// these.
mod completion;
mod run;

pub(crate) mod closing;
pub(crate) mod forward;
pub(crate) mod guard;
pub(crate) mod guard_trait;
mod last_validity;
pub(crate) mod options;
pub(crate) mod request;
mod request_log;
pub(crate) mod scope;
mod span;
pub(crate) mod spawned;
pub(crate) mod target;
pub(crate) mod work;
