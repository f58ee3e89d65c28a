//! What users and operators do with their clients.

pub mod jobs;
mod minority;
pub mod overload;
pub mod primitives;
pub mod revocations;
mod short_delays;
pub mod task;
pub mod transfers;
pub mod unpolled;
