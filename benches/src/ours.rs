//! This library, in each way that is measured.

use std::sync::Arc;
use std::time::Duration;

use redquorum::{LockGuard, Redlock};

use crate::locker::Locker;

/// What the measured cycle uses of the library.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum How {
    /// `acquire`, with every default.
    Plain,
    /// One round and no wait.
    Once,
    /// With a fencing token.
    Fenced,
    /// The same for names that were locked before.
    FencedAgain,
    /// Auto-renewed until it is released.
    Renewed,
    /// `acquire`, mixed with refused attempts on [`held_key`]s. These are this share of all attempts, in percent.
    AmongHeld(u32),
}

/// A client of this library.
#[derive(Clone)]
pub struct Ours {
    redlock: Redlock,
    how: How,
    /// Locks that the client holds and keeps alive during the measurement.
    renewed: Arc<Vec<LockGuard>>,
}

impl Ours {
    /// Connects to all nodes.
    pub async fn connect(urls: &[String], how: How) -> Result<Self, redquorum::BuildError> {
        let redlock = Redlock::builder().nodes(urls).build().await?;
        Ok(Self { redlock, how, renewed: Arc::default() })
    }

    /// Connects a client that has no thread of its own.
    pub async fn connect_on_current_runtime(urls: &[String]) -> Result<Self, redquorum::BuildError> {
        Ok(Redlock::builder().nodes(urls).on_current_runtime().build().await?.into())
    }

    /// The same client, used in another way.
    pub fn used(&self, how: How) -> Self {
        Self { how, ..self.clone() }
    }

    /// Keeps this number of locks alive while the client is measured.
    pub async fn keeping(mut self, locks: usize) -> Result<Self, redquorum::AcquireError> {
        let mut renewed = Vec::with_capacity(locks);
        for lock in 0..locks {
            renewed.push(self.redlock.lock(format!("bench:kept:{lock}")).keep_alive().await?);
        }
        self.renewed = Arc::new(renewed);
        Ok(self)
    }

    /// Ends the client in an orderly way.
    pub async fn close(&self) {
        self.redlock.close(Duration::from_secs(2)).await;
    }
}

impl From<Redlock> for Ours {
    fn from(redlock: Redlock) -> Self {
        Self { redlock, how: How::Plain, renewed: Arc::default() }
    }
}

impl Locker for Ours {
    type Held = LockGuard;

    async fn acquire(&self, key: &str) -> Option<LockGuard> {
        let acquired = match self.how {
            How::Plain => self.redlock.acquire(key).await,
            How::Once => self.redlock.try_acquire(key).await,
            How::Fenced => self.redlock.lock(key).fenced().await,
            How::FencedAgain => self.redlock.lock(met_again(key)).fenced().await,
            How::Renewed => self.redlock.lock(key).keep_alive().await,
            How::AmongHeld(percent) => {
                while rand::random_ratio(percent, 100) {
                    let held = held_key(rand::random_range(0..HELD_KEYS));
                    assert!(self.redlock.try_acquire(held).await.is_err(), "the scenario holds these keys");
                }
                self.redlock.acquire(key).await
            }
        };
        acquired.ok()
    }

    async fn release(&self, held: LockGuard) {
        // Counted as a cycle, however the release ended: only its time matters.
        let _ = held.release().await;
    }
}

/// Calls `run` with empty work. The whole call counts as the acquire, so only the figures of a cycle have a meaning.
#[derive(Clone)]
pub struct WholeRun(pub Ours);

impl Locker for WholeRun {
    type Held = ();

    async fn acquire(&self, key: &str) -> Option<()> {
        self.0.redlock.lock(key).run(async |_guard| Ok::<_, redquorum::Error>(())).await.ok()
    }

    async fn release(&self, (): ()) {}
}

/// How many keys [`How::AmongHeld`] expects to be held.
pub const HELD_KEYS: usize = 10_000;

/// The name of one of those keys.
pub fn held_key(number: usize) -> String {
    format!("bench:held:{number}")
}

/// One of a few names of a task, in place of a new one: `bench:SECTION:TASK:NUMBER`.
fn met_again(key: &str) -> String {
    let mut parts = key.rsplit(':');
    let number = parts.next().and_then(|number| number.parse::<u64>().ok()).unwrap_or_default();
    format!("bench:again:{}:{}", parts.next().unwrap_or_default(), number % 32)
}
