//! This library, in each way that is measured.

use std::time::Duration;

use harness::PREFIX;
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
}

/// A client of this library.
#[derive(Clone)]
pub struct Ours {
    redlock: Redlock,
    how: How,
}

impl Ours {
    /// Connects to all nodes.
    pub async fn connect(urls: &[String], how: How) -> Result<Self, redquorum::BuildError> {
        let redlock = Redlock::builder().nodes(urls).prefix(PREFIX).build().await?;
        Ok(Self { redlock, how })
    }

    /// The same client, used in another way.
    pub fn used(&self, how: How) -> Self {
        Self { how, ..self.clone() }
    }

    /// Ends the client in an orderly way.
    pub async fn close(&self) {
        self.redlock.close(Duration::from_secs(2)).await;
    }
}

impl From<Redlock> for Ours {
    fn from(redlock: Redlock) -> Self {
        Self { redlock, how: How::Plain }
    }
}

impl Locker for Ours {
    type Held = LockGuard;

    async fn acquire(&self, key: &str) -> Option<LockGuard> {
        let acquired = match self.how {
            How::Plain => self.redlock.acquire(key).await,
            How::Once => self.redlock.try_acquire(key).await,
            How::Fenced => self.redlock.lock(key).fenced().await,
        };
        acquired.ok()
    }

    async fn release(&self, held: LockGuard) {
        // Counted as a cycle, however the release ended: only its time matters.
        let _ = held.release().await;
    }
}
