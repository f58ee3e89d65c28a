//! A distributed lock for Rust services, held on a majority of independent Redis-compatible servers.
#![cfg_attr(feature = "runtime", doc = "```no_run")]
#![cfg_attr(not(feature = "runtime"), doc = "```ignore")]
//! use std::time::Duration;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
//!     let redlock = redquorum::Redlock::builder().nodes(nodes).build().await?;
//!
//!     let guard = redlock.lock("invoice:4711").ttl(Duration::from_secs(5)).await?;
//!     println!("held for another {:?}", guard.remaining());
//!     guard.release().await?;
//!     Ok(())
//! }
//! ```
//!
//! # What a held lock means
//!
//! Until `LockGuard::remaining` is zero, no other client of the same nodes holds the lock, under
//! [assumptions](docs::safety) about clocks and data loss.
//!
//! - **A lock cannot stop your code.** A paused process resumes after its lock has expired. Watch `LockGuard::lost`, and
//!   if a late write would do harm, let the resource check a [fencing token](docs::fencing).
//! - **Restarted nodes do not vote immediately.** A node that may have lost data waits for the longest TTL
//!   (`RedlockBuilder::restart_delay`). [Some losses](docs::safety#undetected-cases) cannot be detected.
//! - **Waiting is FIFO, with [exceptions](docs::guide#waiting).** A newcomer can win during a hand-over.
//!
//! # How it works
//!
//! 1. The client reads its clock and sends `SET key owner NX PX ttl` to all nodes, with a random owner.
//! 2. It holds the lock once a majority grants it, for the TTL minus the elapsed time and a drift allowance.
//! 3. An extension renews the TTL where the key still has this owner, and also needs a majority.
//! 4. A release or a failed attempt deletes the key wherever it has this owner.
//! 5. Unanswered deletions are retried in the background until the node replies or the key expires.
//!
//! # Choosing a TTL
//!
//! A short TTL frees a crashed holder's lock sooner; a long one tolerates longer pauses.
//!
//! | TTL | Drift allowance | Maximum validity | Minimum validity |
//! | --- | --- | --- | --- |
//! | 100 ms | 3 ms | 97 ms | 10 ms |
//! | 1 s | 12 ms | 988 ms | 100 ms |
//! | 10 s (default) | 102 ms | 9.898 s | 1 s |
//! | 60 s | 602 ms | 59.398 s | 6 s |
//!
//! For work of unknown length, keep the default and renew the lock with `Redlock::with_lock` or
//! `LockRequest::keep_alive`. A TTL above the client's needs `RedlockBuilder::max_ttl`.
//!
//! # Cancellation and shutdown
//!
//! Any future may be dropped at any `await`, and a guard on any thread: the client cleans up in the background. Call
//! `Redlock::close` before the runtime ends, or remaining keys are left to their TTL.
//!
//! A `tracing` subscriber or metrics recorder that panics in a background task closes the client.
//!
//! # Features
//!
//! | Feature | Enables |
//! | --- | --- |
//! | `runtime` (default) | The client |
//! | `blocking` | The same API without async |
//! | `tls` | `rediss://` addresses, through rustls |
//! | `serde` | Serializing `LockParts`, to pass a lock to another process |
//! | `metrics` | Reporting through the `metrics` crate |
//! | `testing` | In-memory nodes with fault injection |
//!
//! The manual is in [`docs`]; start with the [guide](docs::guide).
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "blocking")]
pub mod blocking;
#[cfg(feature = "runtime")]
mod client;
#[cfg(feature = "runtime")]
mod clock;
#[cfg(feature = "runtime")]
mod config;
#[cfg(feature = "runtime")]
mod deprecated;
// Only in the documentation: the module is not part of the interface, and its code blocks are not tests.
#[cfg(all(doc, not(doctest)))]
pub mod docs;
#[cfg(feature = "runtime")]
mod metrics;
#[doc(hidden)]
pub mod node;
#[doc(hidden)]
pub mod protocol;
#[cfg(feature = "runtime")]
mod registry;
#[cfg(feature = "runtime")]
mod runtime;
#[cfg(feature = "runtime")]
mod sync;
#[cfg(feature = "testing")]
pub mod testing;

#[cfg(feature = "runtime")]
pub use client::error::Error;
#[cfg(feature = "serde")]
pub use client::settings::Settings;
#[cfg(feature = "runtime")]
pub use client::{
    AcquireError, BuildError, ChangeError, ExtendError, Health, Inspection, IntoNode, InvalidRequest,
    LockGuard, LockParts, LockRequest, NodeAddress, NodeInspection, NodeList, NodeReport, NodeState,
    NodeStatus, NodeTroubles, NodeVote, Outcome, Persistence, Redlock, RedlockBuilder, ReleaseError, Report,
    ResumeError, ResumeRequest, Role, Scripts, WithLockError,
};
#[cfg(feature = "runtime")]
pub use client::{
    Election, Guard, HolderInfo, Leader, LeaderError, LeaderStream, Leadership, ListError, ListRequest,
    Listing, MultiLockGuard, Once, OnceGuard, OnceStart, ReadGuard, RevokeError, Revoked, RwLock, Semaphore,
    SemaphorePermit,
};
#[cfg(feature = "runtime")]
pub use config::Credentials;
#[cfg(feature = "runtime")]
pub use protocol::fencing::FencingToken;
#[cfg(feature = "runtime")]
pub use protocol::message::Key;
#[cfg(feature = "runtime")]
pub use runtime::loss::Lost;

/// Runs the manual's code blocks as doctests.
#[cfg(all(doctest, feature = "runtime"))]
mod manual {
    #[doc = include_str!("../README.md")]
    struct Readme;

    #[doc = include_str!("../docs/fencing.md")]
    struct Fencing;

    #[cfg(feature = "testing")]
    #[doc = include_str!("../docs/guide.md")]
    struct Guide;

    #[doc = include_str!("../docs/migrating.md")]
    struct Migrating;

    #[doc = include_str!("../docs/primitives.md")]
    struct Primitives;
}
