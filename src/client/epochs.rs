//! The nodes of a client over time. An epoch lies between two changes of the nodes. It has its own lists, connections,
//! tasks and locks.
//!
//! A lock stays in its epoch until it ends, so its own lists decide on it. Epochs that have a list in common exclude
//! each other. So before a new epoch begins, all locks of epochs that have no list in common with it have to end.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::client::connect::connected;
use crate::client::error::{ChangeError, NodeTroubles};
use crate::client::lists::Lists;
use crate::client::status::{self, NodeStatus};
use crate::clock::Clock;
use crate::config::Config;
use crate::node::Node;
use crate::node::redis::LINGER;
use crate::protocol::restart::{PROBE_INTERVAL, RestartDelay};
use crate::protocol::time::Instant;
use crate::registry::NodeTable;
use crate::runtime::renewal::Renewal;
use crate::runtime::shared::Shared;
use crate::runtime::start::start;

/// Pauses between looks at whether locks and cleanups have ended: 1 ms, and then each twice the one before, up to 50 ms. This costs
/// only a client that closes or changes its nodes. A notification would cost every release.
struct Pauses(Duration);

impl Pauses {
    fn new() -> Self {
        Self(Duration::from_millis(1))
    }

    async fn next(&mut self, clock: &Clock) {
        clock.pause(self.0).await;
        self.0 = (2 * self.0).min(Duration::from_millis(50));
    }
}

/// After this time, the log says that a change of nodes waits for locks.
const LONG: Duration = Duration::from_secs(10);

/// The settings of a client that stay the same in all its epochs.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) delay: Option<RestartDelay>,
    pub(super) clock: Clock,
    pub(super) runtime: Handle,
    pub(super) client_name: String,
}

/// The time between two changes of the nodes.
pub(crate) struct Epoch {
    pub(crate) shared: Arc<Shared>,
    /// What extends the locks that are kept alive. Beside what is shared, since drivers of kept leases share that.
    pub(crate) renewal: Arc<Renewal>,
    lists: Lists,
}

/// The present epoch of a client, and the earlier ones that have not ended.
pub(crate) struct Epochs {
    settings: Settings,
    in_use: RwLock<InUse>,
    /// One change at a time.
    changing: tokio::sync::Mutex<()>,
}

struct InUse {
    present: Arc<Epoch>,
    /// They take no new locks, and end with their last lock and cleanup.
    earlier: Vec<Arc<Epoch>>,
}

impl Epoch {
    /// Starts the tasks of an epoch, in the client's runtime.
    fn start(settings: &Settings, lists: Lists, before: Option<&Self>) -> Self {
        let _inside = settings.runtime.enter();
        let Settings { config, delay, clock, client_name, .. } = settings;
        let held = before.map(|before| before.shared.held.clone()).unwrap_or_default();
        let node_table = match before {
            Some(before) => before.shared.node_table.next(lists.quorum, &lists.places_in(&before.lists)),
            None => NodeTable::new(lists.quorum),
        };
        let (config, clock, name) =
            (config.clone(), clock.clone(), name(client_name, &lists, &config.prefix));
        let (shared, renewal) =
            start(lists.addresses.clone(), node_table, config, *delay, clock, &name, held);
        Self { shared, renewal, lists }
    }

    /// Waits until nothing of this epoch is open, or until the deadline. Then closes its connections. Returns whether
    /// nothing was left open.
    async fn end(&self, until: Instant) -> bool {
        let shared = &self.shared;
        let mut idle = shared.is_idle();
        let mut pauses = Pauses::new();
        // Once the client's tasks have ended with its runtime, waiting settles nothing.
        while !idle && !shared.has_ended() && !shared.waits_in_vain() && shared.clock.now() < until {
            pauses.next(&shared.clock).await;
            idle = shared.is_idle();
        }
        // The renewal's releases reach the nodes before their connections close. A node takes some thousands at once, and the
        // janitor repeats the others. Do not wait for a runtime that stands still.
        let released = async {
            let mut pauses = Pauses::new();
            let any = self.renewal.close().await;
            while any && !shared.has_cleaned_up() {
                pauses.next(&shared.clock).await;
            }
        };
        tokio::select! {
            biased;
            () = released => {}
            () = shared.clock.pause(LINGER) => {}
        }
        shared.shutdown.cancel();
        idle
    }
}

/// The name of a client's connections. It tells which lists and prefix the client has.
fn name(client_name: &str, lists: &Lists, prefix: &[u8]) -> String {
    format!("{client_name}@{}", lists.short_names(prefix))
}

impl Epochs {
    /// The first epoch of a client.
    pub(super) fn new(settings: Settings, lists: Lists) -> Self {
        crate::metrics::describe();
        let present = Arc::new(Epoch::start(&settings, lists, None));
        let in_use = RwLock::new(InUse { present, earlier: Vec::new() });
        Self { settings, in_use, changing: tokio::sync::Mutex::default() }
    }

    pub(super) fn config(&self) -> &Config {
        &self.settings.config
    }

    /// The name of the connections for new locks.
    pub(super) fn client_name(&self) -> String {
        name(&self.settings.client_name, &self.present().lists, &self.config().prefix)
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.settings.runtime
    }

    pub(super) fn clock(&self) -> &Clock {
        &self.settings.clock
    }

    /// The epoch that takes new locks.
    pub(super) fn present(&self) -> Arc<Epoch> {
        self.in_use().present.clone()
    }

    /// Whether a later epoch takes the requests that this one no longer takes.
    pub(super) fn is_after(&self, epoch: &Arc<Epoch>) -> bool {
        !Arc::ptr_eq(&self.in_use().present, epoch)
    }

    /// All epochs that have not ended.
    pub(super) fn all(&self) -> Vec<Arc<Epoch>> {
        let in_use = self.in_use();
        in_use.earlier.iter().chain([&in_use.present]).cloned().collect()
    }

    /// Closes all epochs. Returns whether nothing was left open.
    pub(super) async fn close(&self, deadline: Duration) -> bool {
        let until = self.settings.clock.now().after(deadline);
        let epochs = {
            // Under the lock: a change that is under way either comes before this, or sees it.
            let in_use = self.in_use();
            in_use.present.shared.closing.cancel();
            in_use.earlier.iter().chain([&in_use.present]).cloned().collect::<Vec<_>>()
        };
        let ends = epochs.iter().map(|epoch| epoch.end(until));
        futures::future::join_all(ends).await.into_iter().all(|idle| idle)
    }

    /// Goes over to other lists. Returns when no lock depends on the earlier ones.
    pub(super) async fn change(self: &Arc<Self>, lists: &Lists) -> Result<(), ChangeError> {
        self.settings.config.check(lists.quorum)?;
        while !self.begin(lists).await? {
            self.until_free(|epoch| !epoch.lists.has_a_list_of(lists)).await?;
        }
        self.until_free(|epoch| !epoch.lists.is_same_as(lists)).await?;
        let present = self.present();
        // The caller must not take this step for done, and go on to the next one.
        if !present.lists.is_same_as(lists) {
            return Err(ChangeError::ChangedAgain { present: present.lists.to_string() });
        }
        Ok(())
    }

    /// Begins an epoch with these lists, unless the present one has them. Returns false if an earlier lock is in the
    /// way: one that locks of the new epoch would not exclude.
    async fn begin(self: &Arc<Self>, lists: &Lists) -> Result<bool, ChangeError> {
        // Not held while locks are waited for. So a change can be taken back meanwhile.
        let _alone = self.changing.lock().await;
        let present = self.present();
        if present.lists.is_same_as(lists) {
            return Ok(true);
        }
        if !present.lists.has_a_list_of(lists) {
            let [present, given] = [&present.lists, lists].map(ToString::to_string);
            return Err(ChangeError::StepSkipped { present, given });
        }
        if self.has_earlier_locks(|epoch| !epoch.lists.has_a_list_of(lists))? {
            return Ok(false);
        }
        // If this fails or is dropped, so is the new epoch, which ends it.
        let next = Epoch::start(&self.settings, lists.clone(), Some(&present));
        connected(&next.shared).await?;
        self.until_it_votes(&present, &next.shared).await?;
        self.replace(next)?;
        Ok(true)
    }

    /// Whether earlier epochs of this kind have locks.
    fn has_earlier_locks(&self, kind: impl Fn(&Epoch) -> bool) -> Result<bool, ChangeError> {
        let in_use = self.in_use();
        still_serves(&in_use.present)?;
        Ok(in_use.earlier.iter().any(|epoch| kind(epoch) && epoch.shared.has_locks()))
    }

    /// Waits until no earlier epoch of this kind has locks.
    async fn until_free(&self, kind: impl Fn(&Epoch) -> bool) -> Result<(), ChangeError> {
        let clock = &self.settings.clock;
        let mut pauses = Pauses::new();
        let mut tell_at = Some(clock.now().after(LONG));
        while self.has_earlier_locks(&kind)? {
            if tell_at.take_if(|at| *at <= clock.now()).is_some() {
                tracing::info!(
                    "a change of nodes waits for locks that this client holds on the earlier nodes"
                );
            }
            pauses.next(clock).await;
        }
        Ok(())
    }

    /// Waits until the next epoch can do what the present one does. So no lock has to wait for it, and no vote is missing
    /// that the client had. A node that meets its first clients votes after one restart delay. After the longest time for
    /// that, a quorum is enough.
    async fn until_it_votes(&self, present: &Epoch, next: &Shared) -> Result<(), ChangeError> {
        let Settings { delay, clock, config, .. } = &self.settings;
        let delay = delay.map_or(Duration::ZERO, |delay| delay.least());
        let longest = delay.saturating_add(PROBE_INTERVAL).saturating_add(config.connect_timeout());
        let until = clock.now().after(longest);
        let mut pauses = Pauses::new();
        loop {
            still_serves(&self.present())?;
            let (before, nodes, enough) =
                (status::of(&present.shared), status::of(next), status::has_quorum(next));
            let is_away = |node: &NodeStatus| {
                before.iter().any(|known| known.address == node.address && !known.may_decide())
            };
            if enough && nodes.iter().all(|node| node.may_decide() || is_away(node)) {
                return Ok(());
            }
            if clock.now() >= until {
                let nodes = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
                let nodes = NodeTroubles::new(nodes);
                return if enough { Ok(()) } else { Err(ChangeError::NoVotes { waited: longest, nodes }) };
            }
            pauses.next(clock).await;
        }
    }

    /// From now on new locks are acquired in the next epoch. The present one ends with its last lock.
    fn replace(self: &Arc<Self>, next: Epoch) -> Result<(), ChangeError> {
        tracing::info!(nodes = %next.lists, "the client has other nodes for new locks");
        let before = {
            let mut in_use = self.in_use_mut();
            still_serves(&in_use.present)?;
            let before = std::mem::replace(&mut in_use.present, Arc::new(next));
            in_use.earlier.push(before.clone());
            before
        };
        // After the exchange: a request that is turned away finds the next epoch.
        before.shared.replace();
        self.settings.runtime.spawn(Self::see_off(Arc::downgrade(self), before));
        Ok(())
    }

    /// Ends an epoch after its last lock.
    async fn see_off(epochs: Weak<Self>, epoch: Arc<Epoch>) {
        epoch.end(Instant::FAR_FUTURE).await;
        // Until then it may be in the way of a change.
        epoch.shared.clock.sleep_until(epoch.shared.handed_on_until()).await;
        if let Some(epochs) = epochs.upgrade() {
            epochs.in_use_mut().earlier.retain(|earlier| !Arc::ptr_eq(earlier, &epoch));
        }
    }

    fn in_use(&self) -> RwLockReadGuard<'_, InUse> {
        self.in_use.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn in_use_mut(&self) -> RwLockWriteGuard<'_, InUse> {
        self.in_use.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the client can still change: it was not closed, and its runtime is there.
fn still_serves(present: &Epoch) -> Result<(), ChangeError> {
    if present.shared.closing.is_cancelled() {
        return Err(ChangeError::Closed);
    }
    if present.shared.has_ended() { Err(ChangeError::RuntimeEnded) } else { Ok(()) }
}

impl fmt::Debug for Epochs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let present = self.present();
        let shared = &present.shared;
        let nodes: Vec<_> = shared.nodes.iter().map(Node::address).collect();
        f.debug_struct("Redlock")
            .field("nodes", &nodes)
            .field("closed", &shared.closing.is_cancelled())
            .finish()
    }
}
