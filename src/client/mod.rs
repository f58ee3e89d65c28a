//! The public API. Its modules may name [`Redlock`], and otherwise import only from those below
//! them:
//!
//! | Module | Job |
//! | --- | --- |
//! | [`setup`] | Builds a client |
//! | [`primitives`], [`resume`], [`shortcuts`], [`with_lock`] | Further kinds of lock, and further ways to hold one |
//! | [`lock`], [`inspect`] | `run`, requests and guards; the locks of others |
//! | [`nodes`] | Addresses, connections, and changes of the nodes |
//! | [`error`] | The error types |
//! | [`report`], [`parts`] | Plain values that callers get |
//! | [`boxed`] | The type of the futures that this crate compiles for its callers |

// Rustdoc lists methods in the order of their modules. The blank lines keep rustfmt from sorting
// these.
pub(crate) mod setup;

pub(crate) mod lock;
pub(crate) mod primitives;
pub(crate) mod resume;
mod shortcuts;
mod with_lock;

mod boxed;
pub(crate) mod error;
mod inspect;
mod nodes;
pub(crate) mod parts;
pub(crate) mod report;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::epoch::Epoch;
use crate::runtime::query::admission::admitted_eventually;

use self::nodes::epochs::Epochs;
use self::nodes::node_lists::Lists;

pub use error::{
    AcquireError, BuildError, ChangeError, ExtendError, InvalidRequest, NodeTroubles, ReleaseError,
    ResumeError, WithLockError,
};
pub use error::{LeaderError, ListError, QueryError, RevokeError};
pub use inspect::listing::{ListRequest, Listing};
pub use inspect::revoke::Revoked;
pub use lock::guard::LockGuard;
pub use lock::guard_trait::Guard;
pub use lock::request::LockRequest;
pub use nodes::address::{IntoNode, NodeAddress};
pub use parts::LockParts;
pub use primitives::election::{Election, Leader, LeaderStream, Leadership};
pub use primitives::multi::MultiLockGuard;
pub use primitives::once::{Once, OnceGuard, OnceRequest, OnceStart};
pub use primitives::rw_lock::{ReadGuard, RwLock};
pub use primitives::semaphore::{Semaphore, SemaphorePermit};
pub use report::holder::HolderInfo;
pub use report::inspection::{Inspection, NodeInspection, NodeState};
pub use report::job_run::{JobResult, JobRun};
pub use report::outcome::Outcome;
pub use report::replies::{NodeReport, Report};
pub use report::status::{
    GroupStatus, Health, NodeList, NodeStatus, NodeVote, Persistence, ReplicaStatus,
};
pub use resume::ResumeRequest;
pub use setup::builder::RedlockBuilder;

/// A client that takes locks on one node, or on a majority of several.
///
/// Build one client per process and clone it: clones are cheap and share one connection per node.
///
/// ```no_run
/// # async fn pay_if_unpaid(_invoice: u32) -> std::io::Result<()> { Ok(()) }
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let nodes = "redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3";
/// let builder = redquorum::Redlock::builder().node_list(nodes).prefix("locks:billing:");
/// let redlock = builder.build().await?;
///
/// // Waits for the lock, renews it during the work, and releases it.
/// let work = async |_guard| pay_if_unpaid(4711).await;
/// redlock.lock("invoice:4711").run_to_completion(work).await?;
/// # Ok(())
/// # }
/// ```
///
/// Start each request with [`lock`](Self::lock), which shows the call for a handler, a scheduled
/// job and a time limit. Before the program ends, call [`close`](Self::close).
#[derive(Clone)]
pub struct Redlock {
    epochs: Arc<Epochs>,
}

/// # Inspecting locks and nodes
impl Redlock {
    /// Reads the holder, remaining TTL and number of waiters of the lock `key` from every node.
    /// Changes nothing.
    ///
    /// While the client is overloaded, this waits without limit, so put a timeout around it.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let seen = redlock.inspect("nightly-report").await?;
    /// // The state is "held", "free", or "unknown" if too few nodes can tell.
    /// println!("{}, {} waiting", seen.state(), seen.waiting());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidRequest`] if `key` is not a valid lock name. A node that does not reply is reported
    /// in the result.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future changes nothing.
    pub async fn inspect(&self, key: impl AsRef<[u8]>) -> Result<Inspection, InvalidRequest> {
        let epoch = self.connected().await;
        let key = epoch.config.key(key.as_ref())?;
        Ok(admitted_eventually(&epoch, 2, || inspect::key::inspection(&epoch, &key)).await)
    }

    /// Whether a majority of the nodes is connected and eligible to vote. Always `false` after
    /// [`close`](Self::close). Sends nothing, so it suits a status page or an alert. An idle client
    /// notices hung nodes only at its next probe.
    ///
    /// Keep it out of readiness and liveness probes. All instances share the nodes, so an outage
    /// would take them all out at once, even for requests that need no lock.
    ///
    /// After an outage it becomes `true` again once enough nodes have reconnected and their restart
    /// delay has passed.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) {
    /// let locks = if redlock.has_quorum() { "available" } else { "unavailable" };
    /// # }
    /// ```
    pub fn has_quorum(&self) -> bool {
        !self.is_closing() && report::status::has_quorum(&self.epoch())
    }

    /// The status of each node, in configured order: its connection, whether its vote counts, and
    /// server info such as the version.
    ///
    /// Sends nothing. Server info dates from connecting or from the last probe, which runs every
    /// 5 s or, on an idle client, every [`probe_interval`](RedlockBuilder::probe_interval).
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
        report::status::of(&self.epoch())
    }

    /// The name under which this client appears in the servers' `CLIENT LIST`:
    /// `NAME@LIST[+NEXT][/PREFIX]`.
    ///
    /// `LIST`, `NEXT` and `PREFIX` are digests, of 8 hex digits each, of the node list, the next
    /// node list and the key prefix. Compare them to see whether two clients are configured alike.
    ///
    /// ```no_run
    /// # fn example(redlock: redquorum::Redlock) {
    /// println!("{}", redlock.client_name()); // such as billing@5e1c09a7+b2f30d44
    /// # }
    /// ```
    pub fn client_name(&self) -> String {
        self.epochs.client_name()
    }
}

/// # Changing the nodes
impl Redlock {
    /// Switches this client and all its clones to new node lists while it is in use. The arguments
    /// are what a new client would get as [`nodes`](RedlockBuilder::nodes) and
    /// [`next_nodes`](RedlockBuilder::next_nodes); pass an empty `next` for a single list.
    ///
    /// A [reconfiguration](crate::docs::operations#change-the-nodes) has several steps, and every
    /// client must finish one before any client starts the next. This call performs one step:
    ///
    /// 1. It connects to the new lists and waits until their nodes vote, except for nodes that were
    ///    already not voting. After the restart delay plus about 6 s, a majority of each list
    ///    suffices. Until then the old lists stay in use.
    /// 2. New locks now use the new lists. Waiting requests move to the back of the queue there.
    /// 3. Held locks stay on the old lists, where they are extended and released as before. The
    ///    call returns once all of them have been released or have expired.
    ///
    /// Do not call it from a task that holds a lock: it would wait for that lock to expire, and
    /// forever if the lock is renewed. Release and reacquire long-lived locks. The call also waits
    /// out the validity of locks that were turned into [`LockParts`], because only a client with
    /// the old lists can resume them.
    ///
    /// To change the password of a running client, pass the same nodes with the new credentials.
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
    /// Each call opens new connections. Keep the default `connect_timeout`: if a shorter one
    /// expires, the client cannot use that node for up to 2 s.
    ///
    /// # Errors
    ///
    /// After [`ChangeError::StepSkipped`] (the old and new configuration share no list),
    /// [`ChangeError::Unusable`] and [`ChangeError::NoVotes`] (the new nodes are not ready), the
    /// client keeps its old lists. [`ChangeError::ChangedAgain`] means that a concurrent call
    /// changed the lists before this one returned. [`ChangeError::Closed`] and
    /// [`ChangeError::RuntimeEnded`] are final.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future during the first phase changes nothing. Later, the switch has happened
    /// and only the wait ends; call it again with the same lists to resume waiting.
    pub async fn change_nodes<N: IntoNode>(
        &self,
        nodes: impl IntoIterator<Item = N>,
        next: impl IntoIterator<Item = N>,
    ) -> Result<(), ChangeError> {
        let nodes = NodeAddress::parse_each(nodes);
        let next = nodes::address::collect_list("next node", nodes::address::each_of(next));
        let lists = Lists::new(nodes?, next?)?;
        self.epochs.change(&lists).await
    }

    /// The shared state of the current epoch, in which new locks are acquired.
    pub(crate) fn epoch(&self) -> Arc<Epoch> {
        self.epochs.present().epoch.clone()
    }

    /// The same, once a lazy client has had time for its first connections.
    async fn connected(&self) -> Arc<Epoch> {
        self.epochs.first_connections().await;
        self.epoch()
    }
}

/// # Shutdown, threads and forks
///
/// Connections, timers and renewal run on a thread of the client, named `redquorum`, so work that
/// blocks your runtime does not cost a lock. Any executor can poll the client's futures, and the
/// client outlives the runtime in which it was built. [`RedlockBuilder::on_current_runtime`] does
/// without the thread. After a `fork`, build a new client in the child, which has no such thread.
///
/// When the last clone and guard are dropped, the thread spends up to 500 ms on outstanding
/// releases and then ends. The end of the program waits for them
/// [as a best effort](crate::docs::troubleshooting#threads-and-exit). Call [`Redlock::close`] to
/// let work finish first, to learn whether all locks were released, and before
/// [`std::process::exit`].
impl Redlock {
    /// Closes the client and all its clones. Drain your service's requests first. The work of
    /// [`run_to_completion`](LockRequest::run_to_completion) can outlive its request, and this call
    /// waits for its lock.
    ///
    /// 1. Waiting and future requests fail with [`AcquireError::Closed`], and
    ///    [`closing`](Self::closing) resolves. Work under a lock of this client still gets further
    ///    locks and permits for half of `deadline`, so **allow twice the time of your longest
    ///    work.**
    /// 2. The client waits up to `deadline` for all guards to be released and their keys deleted.
    ///    It stops waiting for an unresponsive node once the keys there must have expired. It waits
    ///    for a [minimum hold](LockRequest::hold_at_least) only if that ends in time.
    /// 3. The connections close, which takes up to another 500 ms.
    ///
    /// Only the requests that a call's closure polls count as its work. So a task that the work has
    /// spawned is refused, and so is code that keeps a guard in a variable, as after
    /// [`begin`](OnceRequest::begin). If work takes locks of two clients, close the outer lock's
    /// client first.
    ///
    /// This call waits for locks, and not for your loops. So await a loop afterwards, such as a
    /// consumer that has yet to acknowledge its last message.
    ///
    /// Drop long-lived guards first, such as one in `main` or in a WebSocket's task. After 5 s, or
    /// at an earlier deadline, the client logs a warning that names the locks that it waits for.
    ///
    /// Locks are renewed until the deadline. Then [`LockGuard::lost`] resolves, and
    /// the client waits up to 500 ms more for those guards to be dropped. The keys of a guard that
    /// lives longer stay until they expire, since its holder may work until any deadline that
    /// [`LockGuard::remaining`] has shown. Guards without renewal stay valid for their remaining
    /// time, but can no longer be extended or released.
    ///
    /// Returns `true` if no key of this client remains on any node, and no running work was refused
    /// a lock. A warning names both locks of such a refusal. If the client's runtime has ended, it
    /// returns immediately, with `false` if a lock was left to expire.
    ///
    /// The result is also `false` while a lock is left to expire because a runtime has dropped
    /// the work of `run_to_completion`.
    ///
    /// Without this call, an exiting program waits at most 1 s for the releases of its dropped
    /// guards. That wait is missing or too short in these cases, so its locks stay until their TTL
    /// ends:
    ///
    /// - The program ends by `exec`, by a signal or by `process::exit`.
    /// - It uses `on_current_runtime`.
    /// - It releases thousands of locks as it exits.
    /// - It keeps a client, a guard or a Tokio runtime in a `static`. Rust never drops those, so
    ///   the wait depends on the platform and on the threads that used them.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// if !redlock.close(Duration::from_secs(5)).await {
    ///     eprintln!("some work was cut short, or some locks are left to their TTL");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancellation safety
    ///
    /// If the future is dropped, the client still refuses new requests, but may go on serving
    /// running work. Its connections stay open until the last guard and clone are dropped.
    pub async fn close(&self, deadline: Duration) -> bool {
        self.epochs.close(deadline).await
    }

    /// Whether [`close`](Self::close) has been called on any clone, or the client's tasks have
    /// ended. Check it between the steps of long work, and return an error if steps remain.
    ///
    /// ```no_run
    /// # async fn bill(_customer: u64) -> anyhow::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock, customers: Vec<u64>) -> anyhow::Result<()> {
    /// for customer in customers {
    ///     anyhow::ensure!(!redlock.is_closing(), "this instance is shutting down");
    ///     bill(customer).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_closing(&self) -> bool {
        self.epochs.is_closing()
    }

    /// Resolves once the client [is closing](Self::is_closing). Use it to end a wait for input.
    ///
    /// ```no_run
    /// # use tokio::sync::mpsc::Receiver;
    /// # async fn example(redlock: redquorum::Redlock, mut messages: Receiver<String>) {
    /// loop {
    ///     let message = tokio::select! {
    ///         biased;
    ///         () = redlock.closing() => break,
    ///         message = messages.recv() => message,
    ///     };
    ///     println!("handling {message:?}");
    /// }
    /// # }
    /// ```
    ///
    /// The future does not borrow the client. Dropping it changes nothing.
    pub fn closing(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        let epochs = self.epochs.clone();
        async move { epochs.closing().await }
    }

    /// The number of deletions that a node has not confirmed. The client retries them in the
    /// background until the node replies or the key expires.
    ///
    /// Deletions sent to an unresponsive node are counted once the client has given up the
    /// connection, which takes about 2 s with the default settings.
    pub fn pending_cleanups(&self) -> usize {
        self.epochs.all().iter().map(|running| running.epoch.open_work.balance.borrow().open).sum()
    }
}

impl fmt::Debug for Redlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.epochs, f)
    }
}
