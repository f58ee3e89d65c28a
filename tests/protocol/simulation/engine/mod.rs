//! The generator of histories: a seed's plan, its events in true time, and their trace.

pub mod clock;
pub mod draw;
pub mod plan;
pub mod runner;
pub mod trace;
pub mod world;
