//! The wait queue of a key: which node keeps it ([`rank`]), one waiter's state machine ([`waiter`]), and the
//! coordination of a client's waiters ([`cohort`]).
//!
//! The queue only decides who tries next. The node that keeps the queue (the *queue node*) *reserves* the key for that
//! waiter (`Reply::Reserved`), and the waiter must still claim the key on a quorum. So nothing here affects safety.

pub mod cohort;
pub mod contended_keys;
pub mod pacer;
pub mod places;
pub mod rank;
pub mod signal;
pub mod slow_nodes;
pub mod waiter;
