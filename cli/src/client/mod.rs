//! Helpers on top of the library that several commands share.

pub mod data_ages;
pub mod delay_wait;
pub mod errors;
pub mod history;
pub mod identity;
pub mod latest_period;
pub mod lock_view;
pub mod nested;
pub mod nodes;
pub mod parts_file;
pub mod period_id;
pub mod permits;
pub mod prefixed_name;
pub mod quorum;
pub mod waiters;
