//! A lock for many readers or one writer.
//!
//! The order is loose during a hand-over. For about three round trips, a new reader can join the
//! readers whose turn has come. On a busy lock most readers overtake a writer while the turn passes
//! to it, but each writer gets its turn. A writer whose wait ends returns one round trip late,
//! because it first lets in the readers that it held back.

use crate::client::lock::guard_trait::impl_guard;
use crate::client::lock::target::Kind;
use crate::client::{LockGuard, LockRequest, Redlock};

/// # Readers and writers
impl Redlock {
    /// The read-write lock `name`. This sends nothing.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn search() -> std::io::Result<()> { Ok(()) }
    /// # async fn import() -> std::io::Result<()> { Ok(()) }
    /// let catalog = redlock.rw_lock("catalog");
    /// catalog.read().run(async |_| search().await).await?; // beside other readers
    /// catalog.write().run_to_completion(async |_| import().await).await?; // alone
    /// # Ok(())
    /// # }
    /// ```
    pub fn rw_lock(&self, name: impl AsRef<[u8]>) -> RwLock {
        RwLock { redlock: self.clone(), name: name.as_ref().into() }
    }
}

/// A lock for up to 10,000 readers or one writer. See [`Redlock::rw_lock`].
///
/// A plain lock of the same name, of any Redlock library, counts as a writer. There is no upgrade
/// or downgrade.
///
/// # Fairness
///
/// A waiting [`write`](Self::write) holds back new readers, so a task must not wait for a second
/// read lock while it holds one. Waiters are served in the order of arrival, and all readers ahead
/// of the next writer enter together. A newcomer can overtake them during a hand-over. Plain locks
/// take no part in this order: they and the readers can starve each other.
#[derive(Clone, Debug)]
pub struct RwLock {
    redlock: Redlock,
    name: Box<[u8]>,
}

impl RwLock {
    /// A request for shared access. See
    /// [which call to use](crate#which-call).
    ///
    /// It needs Lua scripts that may call `TIME`, and takes neither `fenced` nor `metadata`.
    pub fn read(&self) -> LockRequest<ReadGuard> {
        LockRequest::of(self.redlock.clone(), &self.name, Kind::Read, |acquired| ReadGuard {
            locks: acquired.into_locks(),
        })
    }

    /// A request for exclusive access.
    /// See [which call to use](crate#which-call).
    pub fn write(&self) -> LockRequest {
        LockRequest::of(self.redlock.clone(), &self.name, Kind::Write, |acquired| acquired.first)
    }

    /// A [`read`](Self::read) without waiting.
    pub fn try_read(&self) -> LockRequest<ReadGuard> {
        self.read().without_waiting()
    }

    /// A [`write`](Self::write) without waiting.
    ///
    /// Simultaneous calls can all be refused, because a write lock consists of two keys. If one
    /// caller must win, use [`Redlock::lock`] with the same name, which also excludes readers and
    /// writers.
    pub fn try_write(&self) -> LockRequest {
        self.write().without_waiting()
    }
}

/// Shared access to a [`RwLock`]: while it is valid, there is no writer.
///
/// Readers have no fencing token, and a paused reader may see a later write. Check `is_valid`
/// *after* reading, as `run` does.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock at once"]
pub struct ReadGuard {
    locks: Vec<LockGuard>,
}

impl_guard!(ReadGuard);
