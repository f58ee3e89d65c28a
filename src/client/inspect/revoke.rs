//! Revoking the lock of a holder that hangs.

use std::time::Duration;

use crate::client::error::{NodeTroubles, RevokeError};
use crate::client::{LockParts, Redlock};
use crate::protocol::lock::message::{Auxiliary, Data, Operation, Reply};
use crate::protocol::primitives::nodes_where;
use crate::protocol::primitives::revocation::{self, Obstacle};
use crate::runtime::epoch::Epoch;
use crate::runtime::lease::release::clear_tombstones;
use crate::runtime::query::broadcast::Broadcast;
use crate::runtime::query::inspect::inspect_voters;

/// After this many attempts a revocation is reported as unconfirmed.
const MAX_ATTEMPTS: u32 = 3;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A confirmed revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revoked {
    /// The time until the revoked keys have expired and the lock is free. It is at most the
    /// holder's TTL.
    pub free_in: Duration,
}

/// # Revoking locks
impl Redlock {
    /// Stops the holder with this `value` from extending the lock `key`, which then ends with its
    /// current TTL, or when that holder releases it.
    ///
    /// No key is deleted or shortened, so there is never a second holder. A holder that keeps the
    /// lock alive gets [`Lost::TakenOver`](crate::Lost::TakenOver) at its next extension. It works
    /// on locks of other Redlock libraries too.
    ///
    /// It changes any short string with an expiry that equals `value`. On a server with other data,
    /// check [`Inspection::looks_like_lock`](crate::Inspection::looks_like_lock) before you pass on
    /// a value that you have read. That check rules out counters, JSON and the like, but not other
    /// random text, such as a session token.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let lock = redlock.inspect("report").await?;
    /// if let Some(value) = lock.value().filter(|_| lock.looks_like_lock()) {
    ///     println!("free in {:?}", redlock.revoke("report", value).await?.free_in);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// After [`RevokeError::Unconfirmed`] it may or may not take effect. All other errors change
    /// nothing.
    ///
    /// # Cancellation safety
    ///
    /// If the future is dropped, the revocation may or may not take effect. Repeating the call is
    /// safe.
    pub async fn revoke(&self, key: impl AsRef<[u8]>, value: &str) -> Result<Revoked, RevokeError> {
        self.epochs.first_connections().await;
        loop {
            let running = self.epochs.present();
            match Self::revoke_on(&running.epoch, key.as_ref(), value).await {
                // A change of nodes has closed the connections.
                Err(RevokeError::Unconfirmed { .. } | RevokeError::Closed)
                    if self.epochs.is_after(&running) => {}
                result => return result,
            }
        }
    }

    /// Frees a lock that was revoked from the holder of `parts`, and returns whether it found one.
    /// Call it once that holder's work has stopped, if [`resume`](Self::resume) reports a loss.
    /// Releasing a guard does the same.
    ///
    /// If a node can evict keys, this frees the holder's lock even if it was not revoked, since a
    /// failed `resume` frees nothing there.
    ///
    /// If the future is dropped, the lock may or may not be freed.
    pub async fn release_revoked(&self, parts: &LockParts) -> bool {
        let epoch = self.connected().await;
        let Ok((key, owner)) = parts.read(&epoch.config) else { return false };
        let cleared = clear_tombstones(&epoch, &key, owner).await;
        if epoch.node_table.has_any_ledger() {
            let release = Operation::Release { key, owner, asks: false };
            Broadcast::operation(&epoch, epoch.quorum.all(), &release).all().await;
        }
        cleared.iter().any(Reply::is_granted)
    }

    async fn revoke_on(epoch: &Epoch, name: &[u8], value: &str) -> Result<Revoked, RevokeError> {
        let key = epoch.config.key(name)?;
        let quorum = epoch.quorum;
        if epoch.is_shut_down() {
            return Err(RevokeError::Closed);
        }

        let failure = |replies: &[Reply]| {
            let key = key.clone();
            let nodes = NodeTroubles::of(replies, &epoch.nodes);
            let has_changed =
                replies.iter().any(|reply| matches!(reply, Reply::Data(Data::Revoked(_))));
            let most = |test: fn(&Reply) -> bool| {
                !has_changed && !quorum.is_reached_without(nodes_where(replies, test))
            };
            if most(|reply| matches!(reply, Reply::Forbidden(_))) {
                RevokeError::Forbidden { key, nodes }
            } else if most(Reply::denies_ownership) {
                RevokeError::HolderChanged { key }
            } else {
                RevokeError::Unconfirmed { key, nodes }
            }
        };

        let mut replies = inspect_voters(epoch, &key).await;
        let target = match revocation::target(quorum, &replies, value) {
            Ok(target) => target,
            Err(Obstacle::NotHeld) => return Err(RevokeError::NotHeld { key }),
            Err(Obstacle::HolderChanged) => return Err(RevokeError::HolderChanged { key }),
            Err(Obstacle::NotRevocable(reason)) => {
                return Err(RevokeError::NotRevocable { key, reason });
            }
            Err(Obstacle::NoQuorum) => return Err(failure(&replies)),
        };

        for attempt in 0..MAX_ATTEMPTS {
            if attempt > 0 {
                epoch.clock.pause(RETRY_PAUSE).await;
            }
            replies = Broadcast::send(epoch, quorum.all(), &key, Auxiliary::Revoke(target.clone()))
                .all()
                .await;
            if let Some(free_in) = revocation::free_in(quorum, &replies) {
                tracing::info!(%key, ?free_in, "lock revoked");
                return Ok(Revoked { free_in });
            }
        }
        Err(failure(&replies))
    }
}
