//! Tests of the protocol alone: every vote in every order, and whole histories with faults.

mod checker;
mod exhaustive;
mod features;
mod groups;
mod jobs;
mod permits;
mod search;
mod simulation;

/// The share of `full` states that `make soak PERCENT=…` searches.
fn soak_size(full: usize) -> usize {
    full * std::env::var("REDQUORUM_SOAK_PERCENT")
        .map_or(100, |text| text.parse().expect("a percentage"))
        / 100
}
