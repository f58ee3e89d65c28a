//! The other clients for the same pattern, as published, each with the settings that its own
//! documents recommend.

use std::sync::Arc;

use comparison::TTL;
use distributed_lock_core::traits::{DistributedLock as _, LockHandle as _, LockProvider as _};
use distributed_lock_redis::{RedisLockHandle, RedisLockProvider};
use redquorum_bench::locker::Locker;

/// `rslock`, with the pauses that this library makes if there is no queue.
pub const RSLOCK: &str = "rslock, 20 ms";
/// `rslock`, with its own default pauses.
pub const RSLOCK_DEFAULT: &str = "rslock, 200 ms";
/// `redlock`, with pauses up to 20 ms.
pub const REDLOCK: &str = "redlock, 20 ms";
/// `distributed-lock`, which does not wait by itself: it is asked again after up to 20 ms.
pub const DISTRIBUTED_LOCK: &str = "distributed-lock, 20 ms";

/// `redlock`: blocking, with a new connection for each command, one node after the other.
///
/// A tokio application has to call it on a thread for blocking work. Its `acquire_async` makes the
/// same blocking calls on the runtime's own threads.
#[derive(Clone, Copy)]
pub struct OldRedlock(&'static redlock::RedLock);

/// A held lock of `redlock`.
pub struct OldHeld(redlock::Lock<'static>);

impl OldRedlock {
    /// Its pauses between attempts, and with them as many attempts as it takes; or what it does by
    /// itself: three attempts, with pauses up to 200 ms.
    pub fn connect(urls: &[String], pauses_ms: Option<u32>) -> Self {
        let mut redlock = redlock::RedLock::new(urls.iter().map(String::as_str).collect());
        if let Some(pause) = pauses_ms {
            redlock.set_retry(u32::MAX, pause);
        }
        // Its locks borrow the client, and have to move to other threads.
        Self(Box::leak(Box::new(redlock)))
    }
}

impl Locker for OldRedlock {
    type Held = OldHeld;

    const DROPPABLE: bool = false;

    async fn acquire(&self, key: &str) -> Option<OldHeld> {
        let (redlock, key) = (self.0, key.as_bytes().to_vec());
        let attempt = move || redlock.lock(&key, TTL.as_millis() as usize);
        tokio::task::spawn_blocking(attempt).await.ok()?.ok()?.map(OldHeld)
    }

    async fn release(&self, held: OldHeld) {
        let redlock = self.0;
        let _ = tokio::task::spawn_blocking(move || redlock.unlock(&held.0)).await;
    }
}

/// `distributed-lock`, its Redis part: one connection per node by the `fred` crate, each command in
/// a task of its own. A held lock is always extended by a task. An attempt does not wait for a lock
/// that is held.
#[derive(Clone)]
pub struct DistributedLock(Arc<RedisLockProvider>);

impl DistributedLock {
    /// With its defaults: a TTL of 30 s, of which 27 s must be left after the attempt.
    pub async fn connect(urls: &[String]) -> Result<Self, String> {
        let provider = RedisLockProvider::builder().urls(urls).build().await;
        provider
            .map(|provider| Self(Arc::new(provider)))
            .map_err(|error| format!("distributed-lock: {error}"))
    }
}

impl Locker for DistributedLock {
    type Held = RedisLockHandle;

    async fn acquire(&self, key: &str) -> Option<RedisLockHandle> {
        self.0.create_lock(key).try_acquire().await.ok().flatten()
    }

    async fn release(&self, held: RedisLockHandle) {
        let _ = held.release().await;
    }
}
