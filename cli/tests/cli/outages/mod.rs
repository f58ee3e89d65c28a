//! Invariant: if a node runs but grants no locks, then errors, `has_quorum`, metrics, alerts,
//! `nodes --check` and `doctor` all say so. Routine events raise no critical alert.

mod alerts;
mod dashboard;
mod quiet_jobs;
mod routine;
mod service;
mod table;
mod witnesses;
