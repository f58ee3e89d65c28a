//! Tests of the protocol alone: every vote in every order, and whole histories with faults.

mod checker;
mod exhaustive;
mod groups;
mod jobs;
mod readers;
mod simulation;
