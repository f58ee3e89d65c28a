//! Passes each update to every enabled version of the `metrics` crate, since each version has its own recorder.
//!
//! Cargo unites the features of all dependents, so one feature must not turn the other's version off.

#![allow(clippy::duplicate_mod, reason = "the versions have the same interface, but distinct types")]

use super::series::{Instrument, Series, Update};

#[cfg(feature = "metrics")]
#[path = "."]
mod v0_24 {
    use ::metrics as facade;

    pub(super) mod handles;
}

#[cfg(feature = "metrics-0-25")]
#[path = "."]
mod v0_25 {
    use ::metrics_0_25 as facade;

    pub(super) mod handles;
}

/// The functions of `handles.rs` for one version.
struct Version {
    describe: fn(&'static str, Instrument, &'static str),
    update: fn(Series<'_>, Update),
    current_recorder: fn() -> usize,
    has_local_recorder: fn() -> bool,
}

const VERSIONS: &[Version] = &[
    #[cfg(feature = "metrics")]
    v0_24::handles::VERSION,
    #[cfg(feature = "metrics-0-25")]
    v0_25::handles::VERSION,
];

/// The address of each version's recorder.
pub(super) type Recorders = [usize; VERSIONS.len()];

pub(super) fn describe(name: &'static str, instrument: Instrument, description: &'static str) {
    VERSIONS.iter().for_each(|version| (version.describe)(name, instrument, description));
}

pub(super) fn update(series: Series<'_>, update: Update) {
    VERSIONS.iter().for_each(|version| (version.update)(series, update));
}

/// The recorders that this thread reports to.
pub(super) fn current() -> Recorders {
    std::array::from_fn(|index| (VERSIONS[index].current_recorder)())
}

/// Whether a recorder is set for this thread only.
pub(crate) fn has_local_recorder() -> bool {
    VERSIONS.iter().any(|version| (version.has_local_recorder)())
}
