//! The client: a set of nodes, and the locks on them.

pub(crate) mod address;
pub(crate) mod builder;
mod connect;
mod connection_options;
mod epochs;
pub(crate) mod error;
mod fallible;
mod format;
pub(crate) mod guard;
pub(crate) mod guards;
mod holder;
mod inspect;
mod listing;
mod lists;
mod options;
pub(crate) mod parts;
mod primitives;
pub(crate) mod report;
pub(crate) mod request;
pub(crate) mod resume;
mod revoke;
#[cfg(feature = "serde")]
pub(crate) mod settings;
pub(crate) mod status;
mod target;
pub(crate) mod with_lock;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::shared::Shared;

use self::epochs::Epochs;
use self::lists::Lists;

pub use address::{IntoNode, NodeAddress};
pub use builder::RedlockBuilder;
pub use error::{
    AcquireError, BuildError, ChangeError, ExtendError, InvalidRequest, NodeTroubles, ReleaseError,
    ResumeError, WithLockError,
};
pub use error::{LeaderError, ListError, RevokeError};
pub use guard::LockGuard;
pub use guards::Guard;
pub use holder::HolderInfo;
pub use listing::{ListRequest, Listing};
pub use parts::LockParts;
pub use primitives::election::{Election, Leader, LeaderStream, Leadership};
pub use primitives::multi::MultiLockGuard;
pub use primitives::once::{Once, OnceGuard, OnceStart};
pub use primitives::rw_lock::{ReadGuard, RwLock};
pub use primitives::semaphore::{Semaphore, SemaphorePermit};
pub use report::{Inspection, NodeInspection, NodeReport, NodeState, Outcome, Report};
pub use request::LockRequest;
pub use resume::ResumeRequest;
pub use revoke::Revoked;
pub use status::{Health, NodeList, NodeStatus, NodeVote, Persistence, Role, Scripts};

/// A client that takes locks on a majority of independent nodes.
///
/// After a `fork`, build a new client in the new process: both processes would use the same connections.
///
/// Cheap to clone: all clones share one connection per node. When you drop the last clone and guard, the client sends
/// the remaining releases, for 500 ms at most, and closes its connections. To wait for all of them, call
/// [`Redlock::close`].
///
/// | to | use |
/// | --- | --- |
/// | take a lock with the client's settings | [`acquire`](Redlock::acquire) |
/// | try once, without waiting | [`try_acquire`](Redlock::try_acquire) |
/// | set the TTL, the wait, a fencing token or renewal for one lock | [`lock`](Redlock::lock), then `.await` |
/// | run a piece of work under a lock, and stop it if the lock is lost | [`with_lock`](Redlock::with_lock) |
/// | take several keys, one of N permits, or shared access | [`lock_all`](Redlock::lock_all), [`semaphore`](Redlock::semaphore), [`rw_lock`](Redlock::rw_lock) |
/// | elect a leader, or run a job once per period | [`election`](Redlock::election), [`LockRequest::once`] |
/// | see or end other clients' locks | [`inspect`](Redlock::inspect), [`list`](Redlock::list), [`revoke`](Redlock::revoke) |
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use redquorum::Redlock;
///
/// let redlock = Redlock::builder()
///     .nodes(["redis://127.0.0.1:7101", "redis://127.0.0.1:7102", "redis://127.0.0.1:7103"])
///     .build()
///     .await?;
///
/// let guard = redlock.lock("invoice:4711").ttl(Duration::from_secs(5)).await?;
/// // … the work …
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Redlock {
    epochs: Arc<Epochs>,
}

impl Redlock {
    /// Looks at the lock named `key` on every node, without changing anything: the holder, the remaining life and the
    /// number of waiters.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let seen = redlock.inspect("nightly-report").await?;
    /// println!("held by {}, {} waiting", seen.holder().unwrap_or("no client"), seen.waiting());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidRequest`] if a lock cannot have this name. If a node did not answer, the result says so.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future changes nothing.
    pub async fn inspect(&self, key: impl AsRef<[u8]>) -> Result<Inspection, InvalidRequest> {
        let shared = self.shared();
        let key = shared.config.key(key.as_ref())?;
        Ok(inspect::inspection(&shared, &key).await)
    }

    /// Whether a majority of the nodes is connected and may vote now. `false` once the client closes. Use it for a readiness
    /// probe: it sends nothing.
    ///
    /// `true` does not mean that a lock is free. `false` becomes `true` when enough nodes are back, and their restart
    /// delay is over.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) {
    /// let status = if redlock.has_quorum() { 200 } else { 503 };
    /// # }
    /// ```
    pub fn has_quorum(&self) -> bool {
        status::has_quorum(&self.shared())
    }

    /// The state of each node, in the configured order: its connection, whether its vote counts, and what the server
    /// reports, such as its version.
    ///
    /// This call sends nothing. The values are up to 5 s old, or from the time of connecting.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use redquorum::{Health, NodeVote};
    ///
    /// for node in redlock.nodes() {
    ///     if node.health != Health::Up || node.vote != NodeVote::Counts {
    ///         eprintln!("check this node: {node}");
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn nodes(&self) -> Vec<NodeStatus> {
        status::of(&self.shared())
    }

    /// The name of this client in `CLIENT LIST` on the servers. It ends with an `@` and 8 digits for its list of nodes.
    /// If it has two lists, a `+` and 8 digits for the next one follow. If it has a prefix, a `/` and 8 digits for that follow.
    /// Clients with the same digits have the same lists and prefix.
    ///
    /// ```no_run
    /// # fn example(redlock: redquorum::Redlock) {
    /// println!("{}", redlock.client_name()); // such as billing@5e1c09a7+b2f30d44
    /// # }
    /// ```
    pub fn client_name(&self) -> String {
        self.epochs.client_name()
    }

    /// Goes over to other lists of nodes while the client is in use, for all its clones. Give it what a new client
    /// would get as [`nodes`](RedlockBuilder::nodes) and [`next_nodes`](RedlockBuilder::next_nodes). If there is one
    /// list, `next` is empty.
    ///
    /// A change of nodes has steps that all clients have to take, one after the other, see
    /// [`docs::operations`](crate::docs::operations#change-the-nodes). This call takes one step:
    ///
    /// 1. It connects to the new lists, and waits until all their nodes vote, except those that did not vote before. After
    ///    the restart delay and 6 s a majority of each list is enough. Until then nothing changes.
    /// 2. From then on new locks are acquired on the new lists. Waiting acquires enter the queue there, at its end.
    /// 3. Held locks stay on the earlier lists. They are extended and released as before. The call returns when the
    ///    last of them has ended, by its release or with its validity. Then this client has completed the step.
    ///
    /// Do not hold a lock in the task that waits for this call. The call would wait for the end of its validity, and without
    /// end if the lock is kept alive. If you hold a lock for days, release it and acquire it again. A client with other
    /// lists cannot resume a lock from its [parts](crate::LockParts), so the call also waits until the validity of such
    /// locks has ended.
    ///
    /// The same nodes with another user or password are a change, too: so a running client gets a new password.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), redquorum::ChangeError> {
    /// let old = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
    /// let new = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.4"];
    /// redlock.change_nodes(old, new).await?;
    /// // … when all other clients have both lists, too …
    /// redlock.change_nodes(new, []).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ChangeError::StepSkipped`] if no list stays the same. [`ChangeError::Unusable`] and [`ChangeError::NoVotes`]
    /// if the new nodes are not ready. In these cases the client goes on with the nodes that it has.
    /// [`ChangeError::ChangedAgain`] if another call took the step back, or went further, before this one returned.
    /// [`ChangeError::Closed`], [`ChangeError::RuntimeEnded`].
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future before new locks are on the new lists changes nothing. Later it only ends the waiting. To
    /// wait again, call it again with the same lists.
    pub async fn change_nodes<N: IntoNode>(
        &self,
        nodes: impl IntoIterator<Item = N>,
        next: impl IntoIterator<Item = N>,
    ) -> Result<(), ChangeError> {
        let nodes = NodeAddress::parse_each(nodes);
        let next = address::collect_list("next node", next.into_iter().map(IntoNode::into_node));
        let lists = Lists::new(nodes?, next?)?;
        self.epochs.change(&lists).await
    }

    /// What the locks that are acquired now share.
    pub(crate) fn shared(&self) -> Arc<Shared> {
        self.epochs.present().shared.clone()
    }

    /// Closes the client and all its clones.
    ///
    /// 1. Waiting acquires end with [`AcquireError::Closed`], and no new ones begin.
    /// 2. The client waits until all held locks are released and all keys deleted, for `deadline` at most. It waits for
    ///    a silent node no longer than a key lives there.
    /// 3. The connections close, within another 500 ms.
    ///
    /// Locks that are kept alive are extended until the deadline. Then their guards resolve [`LockGuard::lost`], and they
    /// are released, for another 500 ms at most. Other guards stay valid until their validity ends, but can no longer be
    /// extended or released: the TTL frees them.
    ///
    /// Returns `true` if all this was done in time. If the client's runtime has ended, it returns at once, with `false`
    /// if a lock was left to its TTL.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// if !redlock.close(Duration::from_secs(5)).await {
    ///     eprintln!("some locks are left to their TTL");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancellation safety
    ///
    /// If you drop the future, the client takes no new locks. Its connections stay open until you drop the last guard
    /// and clone.
    pub async fn close(&self, deadline: Duration) -> bool {
        self.epochs.close(deadline).await
    }

    /// The number of deletions without an answer. The client repeats them in the background until the node answers or
    /// the key expires.
    ///
    /// If a node is silent, its deletions count after the client has closed the connection: after 1 s with the default
    /// timeouts.
    pub fn pending_cleanups(&self) -> usize {
        self.epochs.all().iter().map(|epoch| epoch.shared.balance.borrow().open).sum()
    }
}

impl fmt::Debug for Redlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.epochs, f)
    }
}
