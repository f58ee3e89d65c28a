//! Which period a run belongs to.
//!
//! This folder knows schedules and time zones. It must not know locks or processes.

pub(super) mod crontab;
pub(super) mod period;
pub(super) mod schedule;
pub(super) mod zone;
