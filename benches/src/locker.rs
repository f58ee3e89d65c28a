//! The interface of a measured client: it acquires a lock and releases it.

use std::future::Future;

/// A client of some library, as a service would use it. Cloning it is cheap, and clones share
/// connections.
pub trait Locker: Clone + Send + Sync + 'static {
    /// A held lock.
    type Held: Send + 'static;

    /// Whether dropping the future of [`Locker::acquire`] stops the attempt. It does not if the
    /// attempt runs on a thread.
    const DROPPABLE: bool = true;

    /// Acquires the lock, or finds that it cannot.
    fn acquire(&self, key: &str) -> impl Future<Output = Option<Self::Held>> + Send;

    /// Releases the lock. It waits for the nodes only as long as the library's own release does.
    fn release(&self, held: Self::Held) -> impl Future<Output = ()> + Send;
}
