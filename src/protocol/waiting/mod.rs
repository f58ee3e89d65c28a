//! Waiting for a key: whether to queue or back off ([`strategy`]), one waiter's state machine
//! ([`waiter`]), and the coordination of a client's waiters ([`cohort`]).
//!
//! The queue only decides who tries next. The node that keeps the queue (the *queue node*)
//! *reserves* the key for that waiter (`Reply::Reserved`), and the waiter must still claim the key
//! on a quorum. But a waiter writes and deletes owners as any request does, so a mistake here can
//! break safety too.

pub mod avoided_nodes;
pub mod backoff;
pub mod cohort;
pub mod contended_keys;
pub mod pacer;
pub mod places;
pub mod possible_waiters;
pub mod signal;
pub mod strategy;
pub mod waiter;

use std::time::Duration;

/// A hand-over skips a client that has not polled for this long.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The most waiters in the queue of one key. At 150 bytes each, a queue costs its node 15 MB at
/// most.
pub const MAX_QUEUED_WAITERS: u64 = 100_000;

/// The most dead queue entries that one poll or release skips, because each takes the server 10 to
/// 25 µs. The next poll continues.
pub const MAX_SKIPPED_ENTRIES: u64 = 50;
