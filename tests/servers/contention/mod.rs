//! Waiting for a held lock: limits, the queue, and large numbers of waiters.

mod crowds;
mod queue;
mod tries;
mod waiting;
