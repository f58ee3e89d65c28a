//! A semaphore of numbered slots.

use crate::client::lock::guard_trait::impl_guard;
use crate::client::lock::target::Kind;
use crate::client::{LockGuard, LockRequest, Redlock};
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::primitives::slots;

/// # Semaphores
impl Redlock {
    /// The semaphore `name` with 1 to 256 permits. This sends nothing; invalid arguments fail its
    /// requests.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn export(_licence: usize) -> std::io::Result<()> { Ok(()) }
    /// let licences = redlock.semaphore("licences", 5);
    /// licences.acquire().run(async |permit| export(permit.slot()).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn semaphore(&self, name: impl AsRef<[u8]>, permits: usize) -> Semaphore {
        Semaphore { redlock: self.clone(), name: name.as_ref().into(), permits }
    }
}

/// Admits a limited number of holders. See [`Redlock::semaphore`].
///
/// The permits are the ordinary locks `<name>:slot:0`, `<name>:slot:1` and so on. If clients
/// disagree on their number, the largest applies.
///
/// A waiting request sends about 80 bytes for each permit, so prefer few on a slow link.
///
/// # Fairness
///
/// Waiters share one queue and are served in the order of arrival, as for a lock. A released permit
/// goes to the first of them. While plain locks wait for single slots, the order holds only for
/// each slot.
///
/// In a Redis Cluster, the name or the prefix needs a hash tag, such as `{licences}`. Otherwise
/// waiters retry instead of queueing.
#[derive(Clone, Debug)]
pub struct Semaphore {
    redlock: Redlock,
    name: Box<[u8]>,
    permits: usize,
}

impl Semaphore {
    /// A request that waits for one permit. See [which call to use](crate#which-call).
    pub fn acquire(&self) -> LockRequest<SemaphorePermit> {
        LockRequest::of(self.redlock.clone(), &self.name, Kind::Slots(self.permits), |acquired| {
            let slot =
                slots::Semaphore::of_slot(acquired.first.key()).map_or(0, |(_, slot)| slot.into());
            SemaphorePermit { slot, locks: acquired.into_locks() }
        })
    }

    /// A request for one permit [without waiting](LockRequest::without_waiting). See
    /// [which call to use](crate#which-call).
    pub fn try_acquire(&self) -> LockRequest<SemaphorePermit> {
        self.acquire().without_waiting()
    }
}

/// One slot of a [`Semaphore`].
#[derive(Debug)]
#[must_use = "dropping the permit releases it at once"]
pub struct SemaphorePermit {
    slot: usize,
    locks: Vec<LockGuard>,
}

impl SemaphorePermit {
    /// The number of the slot, from 0. No other valid permit has the same.
    pub fn slot(&self) -> usize {
        self.slot
    }

    /// The fencing token, if the request was fenced. Tokens rise for each slot; those of different
    /// slots are unrelated.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.locks.first()?.fencing_token()
    }
}

impl_guard!(SemaphorePermit);
