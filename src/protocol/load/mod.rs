//! How much a client may ask of its nodes.
//!
//! Slow nodes can pass for overloaded ones if a client needs more than the minimum of attempts in flight. A sudden burst
//! meets that in any slow spell, and a steady load once replies take about 0.8 s.

pub mod admission;
pub mod delay;
