//! The types by which threads share data: locks, atomics, channels and wakers.
//!
//! The files that pass data between threads take these types from here. So `tests/loom` can build the same files with
//! the types of a model checker, and try every order of their steps.

pub(crate) use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};
pub(crate) use std::thread;
pub(crate) use std::thread::yield_now;

pub(crate) use tokio::sync::{Notify, mpsc, oneshot, watch};
