//! Several keys under one guard.

use std::collections::BTreeSet;

use crate::client::lock::guard_trait::impl_guard;
use crate::client::lock::target::Kind;
use crate::client::{LockGuard, LockRequest, Redlock};
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::lock::message::Key;
use crate::protocol::request::MAX_KEYS;

/// # Several keys
impl Redlock {
    /// A request for 1 to 256 locks, all or none. See [which call to use](crate#which-call).
    /// Duplicates count once.
    ///
    /// Free keys take one round trip. Requests cannot deadlock, in whatever order they name their
    /// keys, unless a caller already holds another lock. Each key is an ordinary lock, and others
    /// see those of a waiting request as held.
    ///
    /// The wait for a later key takes at most a tenth of `max_hold` from your work. That wait has a
    /// `max_hold` of its own: after that time, the request releases its keys and starts over.
    ///
    /// So a key can be held for up to twice `max_hold`, and a waiting request delays others for its
    /// earlier keys, even if they do not need the key that it waits for. If a key can be held for
    /// long, give the request a short `wait`, and repeat it in a loop.
    ///
    /// A request that does not wait takes two round trips, because it asks for its first key in
    /// sorted order alone. So one of several simultaneous tries wins, if their first keys are the
    /// same.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock_all(["account:2", "account:1"]).fenced().await?;
    /// println!("{:?}", guard.fencing_token("account:1"));
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock_all(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> LockRequest<MultiLockGuard> {
        let mut names = BTreeSet::new();
        for key in keys {
            names.insert(key.as_ref().into());
            if names.len() > MAX_KEYS {
                break;
            }
        }
        let kind = Kind::All(names.into_iter().collect());
        LockRequest::of(self.clone(), b"", kind, |acquired| MultiLockGuard {
            locks: acquired.into_locks(),
        })
    }
}

/// The locks of [`Redlock::lock_all`]. It is valid as long as all of them are.
///
/// If one is lost, the others stay held until the guard is released or dropped, because the work
/// may still be stopping.
#[derive(Debug)]
#[must_use = "dropping the guard releases the locks at once"]
pub struct MultiLockGuard {
    locks: Vec<LockGuard>,
}

impl MultiLockGuard {
    /// The keys on the servers, prefix included, in sorted order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.locks.iter().map(LockGuard::key)
    }

    /// The fencing token of a key, named as in the request. `None` for other keys, or if the
    /// request was not fenced.
    pub fn fencing_token(&self, key: impl AsRef<[u8]>) -> Option<FencingToken> {
        let is_named = |lock: &&LockGuard| {
            lock.key().strip_prefix(&lock.epoch().config.prefix[..]) == Some(key.as_ref())
        };
        self.locks.iter().find(is_named)?.fencing_token()
    }
}

impl_guard!(MultiLockGuard);
