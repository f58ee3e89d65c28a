//! What users and operators do with their clients.

pub mod jobs;
pub mod primitives;
pub mod revocations;
pub mod task;
pub mod transfers;
pub mod unpolled;
