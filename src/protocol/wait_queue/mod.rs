//! The wait queue of a key: which node keeps it, what one waiter does there, and how the waiters of one client work
//! together.

pub mod contended_keys;
pub mod group;
pub mod pacer;
pub mod rank;
pub mod signal;
pub mod waiter;
