//! The blocking forms of the primitives other than the plain lock.

use std::sync::Arc;
use std::time::Duration;

use super::runtime::Runtime;
use super::{LockGuard, LockRequest, Redlock};
use crate::client::{
    AcquireError, Inspection, Leader, LeaderError, LockParts, QueryError, ReleaseError,
    RevokeError, Revoked,
};
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::lock::message::Key;

/// The blocking form of [`redquorum::MultiLockGuard`](crate::MultiLockGuard).
pub type MultiLockGuard = LockGuard<crate::MultiLockGuard>;
/// The blocking form of [`redquorum::SemaphorePermit`](crate::SemaphorePermit).
pub type SemaphorePermit = LockGuard<crate::SemaphorePermit>;
/// The blocking form of [`redquorum::ReadGuard`](crate::ReadGuard).
pub type ReadGuard = LockGuard<crate::ReadGuard>;
/// The blocking form of [`redquorum::Leadership`](crate::Leadership).
pub type Leadership = LockGuard<crate::Leadership>;

/// # Other primitives
impl Redlock {
    /// A request for several locks. See [`redquorum::Redlock::lock_all`](crate::Redlock::lock_all).
    pub fn lock_all(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> LockRequest<crate::MultiLockGuard> {
        LockRequest::new(self.inner.lock_all(keys), self.runtime.clone())
    }

    /// The semaphore `name`. See [`redquorum::Redlock::semaphore`](crate::Redlock::semaphore).
    pub fn semaphore(&self, name: impl AsRef<[u8]>, permits: usize) -> Semaphore {
        Semaphore { inner: self.inner.semaphore(name, permits), runtime: self.runtime.clone() }
    }

    /// The permits in use. See
    /// [`redquorum::Redlock::inspect_permits`](crate::Redlock::inspect_permits).
    pub fn inspect_permits(
        &self,
        name: impl AsRef<[u8]>,
    ) -> Result<Vec<(usize, Inspection)>, QueryError> {
        self.runtime.wait(self.inner.inspect_permits(name)).unwrap_or(Err(QueryError::Closed))
    }

    /// The read-write lock `name`. See [`redquorum::Redlock::rw_lock`](crate::Redlock::rw_lock).
    pub fn rw_lock(&self, name: impl AsRef<[u8]>) -> RwLock {
        RwLock { inner: self.inner.rw_lock(name), runtime: self.runtime.clone() }
    }

    /// The election `name`. See [`redquorum::Redlock::election`](crate::Redlock::election).
    pub fn election(&self, name: impl AsRef<[u8]>) -> Election {
        Election { inner: self.inner.election(name), runtime: self.runtime.clone() }
    }

    /// Stops a holder from extending its lock. See
    /// [`redquorum::Redlock::revoke`](crate::Redlock::revoke).
    pub fn revoke(&self, key: impl AsRef<[u8]>, value: &str) -> Result<Revoked, RevokeError> {
        self.runtime.wait(self.inner.revoke(key, value)).unwrap_or(Err(RevokeError::Closed))
    }

    /// Frees a revoked lock for its holder. See
    /// [`redquorum::Redlock::release_revoked`](crate::Redlock::release_revoked).
    pub fn release_revoked(&self, parts: &LockParts) -> bool {
        self.runtime.wait(self.inner.release_revoked(parts)) == Some(true)
    }
}

/// The blocking form of [`redquorum::Semaphore`](crate::Semaphore).
#[derive(Clone, Debug)]
pub struct Semaphore {
    inner: crate::Semaphore,
    runtime: Arc<Runtime>,
}

impl Semaphore {
    /// Waits for a permit. To run work under one, use
    /// [`request`](Self::request).
    pub fn acquire(&self) -> Result<SemaphorePermit, AcquireError> {
        self.request().acquire()
    }

    /// Takes a permit without waiting.
    pub fn try_acquire(&self) -> Result<SemaphorePermit, AcquireError> {
        self.request().without_waiting().acquire()
    }

    /// A request for a permit, with its own settings.
    pub fn request(&self) -> LockRequest<crate::SemaphorePermit> {
        LockRequest::new(self.inner.acquire(), self.runtime.clone())
    }
}

/// The blocking form of [`redquorum::RwLock`](crate::RwLock). End each request with `acquire` or
/// `with`.
#[derive(Clone, Debug)]
pub struct RwLock {
    inner: crate::RwLock,
    runtime: Arc<Runtime>,
}

impl RwLock {
    /// A request for shared access.
    pub fn read(&self) -> LockRequest<crate::ReadGuard> {
        LockRequest::new(self.inner.read(), self.runtime.clone())
    }

    /// A request for exclusive access.
    pub fn write(&self) -> LockRequest {
        LockRequest::new(self.inner.write(), self.runtime.clone())
    }

    /// As [`read`](Self::read), without waiting.
    pub fn try_read(&self) -> LockRequest<crate::ReadGuard> {
        self.read().without_waiting()
    }

    /// As [`write`](Self::write), without waiting.
    pub fn try_write(&self) -> LockRequest {
        self.write().without_waiting()
    }
}

/// The blocking form of [`redquorum::Election`](crate::Election).
#[derive(Clone, Debug)]
pub struct Election {
    inner: crate::Election,
    runtime: Arc<Runtime>,
}

impl Election {
    /// A request to become the leader; end it with `acquire` or `with`.
    pub fn campaign(&self, value: impl Into<String>) -> LockRequest<crate::Leadership> {
        LockRequest::new(self.inner.campaign(value), self.runtime.clone())
    }

    /// The current leader, if there is one.
    pub fn leader(&self) -> Result<Option<Leader>, LeaderError> {
        self.runtime.wait(self.inner.leader()).unwrap_or(Err(LeaderError::Closed))
    }

    /// Polls the leader at this interval. The iterator yields the first result, and then blocks
    /// until each change.
    pub fn observe(
        &self,
        interval: Duration,
    ) -> impl Iterator<Item = Result<Option<Leader>, LeaderError>> + Send + use<> {
        // A pair, so that the client is dropped before its runtime.
        let mut both = (self.inner.observe(interval), self.runtime.clone());
        std::iter::from_fn(move || {
            let (changes, runtime) = &mut both;
            runtime.wait(changes.next())?
        })
    }
}

impl MultiLockGuard {
    /// The keys on the servers, prefix included, in sorted order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.inner().keys()
    }

    /// The fencing token of a key, named as in the request, if the request was fenced.
    pub fn fencing_token(&self, key: impl AsRef<[u8]>) -> Option<FencingToken> {
        self.inner().fencing_token(key)
    }
}

impl SemaphorePermit {
    /// The number of the slot, from 0.
    pub fn slot(&self) -> usize {
        self.inner().slot()
    }

    /// The slot's fencing token, if the request was fenced.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.inner().fencing_token()
    }
}

impl Leadership {
    /// A number above that of every earlier leader.
    pub fn term(&self) -> u64 {
        self.inner().term()
    }

    /// Hands the leadership to the next candidate. The same as `release`.
    pub fn resign(self) -> Result<(), ReleaseError> {
        self.release()
    }
}
