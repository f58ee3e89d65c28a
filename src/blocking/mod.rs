//! The lock API for synchronous code.
//!
//! Guarantees and errors are those of the async API. Each call blocks its thread, and a request
//! ends with `.acquire()` instead of `.await`. These are the only other differences:
//!
//! | Async | Blocking |
//! | --- | --- |
//! | `Semaphore::acquire` | Takes a permit immediately. For options or `run`, use [`Semaphore::request`]: `request().wait(limit).acquire()` |
//! | `Semaphore::try_acquire` | Likewise: `request().without_waiting()` |
//! | `Redlock::list` | Takes the limit as an argument. For options, use [`Redlock::list_request`], and end with `.list()` |
//! | `LockRequest::run_to_completion` | [`LockRequest::run`], since nothing can cancel a function |
//! | `LockRequest::try_run_to_completion` | Likewise: [`LockRequest::try_run`] |
//! | `OnceRequest::run_to_completion` | Likewise: [`OnceRequest::run`] |
//! | `Redlock::closing` | Check [`Redlock::is_closing`] between steps |
//! | `LockRequest::lead` | None, since nothing can drop a step that hangs. Call `run` in a loop |
//! | `LockRequest::every` | None. Call [`LockRequest::once_per`] from a timer of your own |
//! | `LockRequest::with_boxed` | [`LockRequest::with`], since there is no future to box |
//!
//! ```no_run
//! use redquorum::blocking::Redlock;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
//!     let redlock = Redlock::builder().nodes(nodes).prefix("locks:billing:").build_blocking()?;
//!
//!     redlock.lock("invoice:4711").run(|guard| {
//!         println!("held for another {:?}", guard.remaining());
//!         Ok(())
//!     })
//! }
//! ```
//!
//! # Threads
//!
//! Each client has one background thread, named `redquorum`, for connections, timers, renewal and
//! the releases of dropped guards. Clients, guards and requests are [`Send`] and [`Sync`], so all
//! threads can share one client, by reference or as a clone. Any thread may drop, release or extend
//! a guard.
//!
//! A call inside an async runtime works, but blocks that runtime's thread. If another task on the
//! same thread holds the lock, a call that waits for it times out. Prefer the async API there.
//!
//! # Losing a lock
//!
//! A running function cannot be cancelled, so work whose lock is lost must stop itself. Check
//! [`LockGuard::is_valid`], which only reads a clock, before each step that matters, or use
//! [`LockGuard::lost`], which can wait and gives the reason. [`Redlock::run`] checks once more
//! after the work.
//!
//! # Ending
//!
//! Dropping the last clone and guard of a client waits for the replies to outstanding releases, so
//! a program that returns from `main` leaves no lock behind. This takes a round trip, 500 ms if a
//! node does not reply, and never more than 1 s.
//!
//! A program that ends by [`std::process::exit`], or keeps its client in a `static`, never drops
//! the client. On Linux with glibc, the main thread then waits in the same way, if it has built the
//! client or taken a lock with it. Other programs should release their guards, or call
//! [`Redlock::close`], which also ends the waits of other threads. Otherwise the TTL frees their
//! locks.
//!
//! A child created by `fork` has a copy of the client but not its thread, so its calls fail
//! immediately. Build a new client in the child.
//!
//! # Time in tests
//!
//! To use in-memory nodes (feature `testing`), end `MemoryCluster::builder` with
//! [`build_blocking`](crate::RedlockBuilder::build_blocking). Tokio's paused clock does not affect
//! the client's thread; use a `ManualClock` instead.

mod client;
mod guard;
mod listing;
mod once;
mod primitives;
mod request;
mod runtime;
mod signal;

pub use self::client::Redlock;
pub use self::guard::LockGuard;
pub use self::listing::ListRequest;
pub use self::once::{OnceGuard, OnceRequest, OnceStart};
pub use self::primitives::{
    Election, Leadership, MultiLockGuard, ReadGuard, RwLock, Semaphore, SemaphorePermit,
};
pub use self::request::{LockRequest, ResumeRequest};
