//! The CLI's exit codes. They repeat those of its source, so that a changed code fails the tests.

/// `doctor` found a warning.
pub const WARNING: i32 = 1;
/// `doctor` found a danger.
pub const DANGER: i32 = 2;
pub const USAGE: i32 = 64;
pub const NO_QUORUM: i32 = 69;
pub const SYSTEM: i32 = 71;
pub const HELD: i32 = 75;
pub const LOST: i32 = 76;
pub const CONFIG: i32 = 78;
pub const EXHAUSTED: i32 = 79;
pub const OVERDUE: i32 = 80;
pub const TIMED_OUT: i32 = 124;
pub const NOT_RUN: i32 = 126;
pub const NOT_FOUND: i32 = 127;
/// Added to the number of a terminating signal.
pub const SIGNALLED: i32 = 128;
pub const INTERRUPTED: i32 = SIGNALLED + 2;
pub const BROKEN_PIPE: i32 = SIGNALLED + 13;
pub const TERMINATED: i32 = SIGNALLED + 15;
