//! A client's epochs. An epoch is the time between two changes of the node lists, and has its own
//! connections, tasks and locks.
//!
//! A lock stays in the epoch in which it was acquired. Only epochs that share a list exclude each
//! other, so a new epoch may start only after all locks of epochs that share no list with it have
//! ended.

mod closing;

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use self::closing::Closing;
use super::connect::{connected, first_attempts};
use super::node_lists::Lists;
use crate::client::error::{ChangeError, NodeTroubles};
use crate::client::report::status::{self, NodeStatus};
use crate::clock::Clock;
use crate::config::Config;
use crate::hazard::Hazard;
use crate::node::Node;
use crate::node::redis::LINGER;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::Key;
use crate::protocol::nodes::restart::PROBE_INTERVAL;
use crate::registry::{NodeTable, Standbys};
use crate::runtime::epoch::Epoch;
use crate::runtime::lease::renewal::Renewer;
use crate::runtime::request::places::SharedPlaces;
use crate::runtime::tasks::start::{ClientSettings, start};
use crate::sync::RwLock;

/// Backoff, from 1 ms to 50 ms, for polling whether locks and cleanups have ended. Polling costs
/// only a client that closes or changes its nodes, whereas a notification would cost every release.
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

/// A change of nodes logs a message after waiting this long for locks.
const LOG_WAIT_AFTER: Duration = Duration::from_secs(10);

/// The most locks that a message names.
const MAX_NAMED_LOCKS: usize = 8;

/// An [`Epoch`], with what the client needs to take new locks in it.
pub(crate) struct RunningEpoch {
    pub(crate) epoch: Arc<Epoch>,
    /// The renewal task. It is not part of `Epoch`, because the drivers that it owns refer to
    /// `Epoch`.
    pub(crate) renewer: Arc<Renewer>,
    /// Not part of `Epoch` either, for the same reason.
    pub(crate) places: SharedPlaces,
    lists: Lists,
}

/// The present epoch of a client, and the earlier ones that have not ended.
pub(crate) struct Epochs {
    in_use: RwLock<InUse>,
    /// Serializes changes.
    changing: tokio::sync::Mutex<()>,
    /// When the client was built, if it is lazy.
    connecting_since: Option<Instant>,
    /// Not part of an epoch, because a standby outlasts a change of nodes.
    pub(crate) standbys: Standbys,
    closing: Closing,
    /// Declared last, because dropping its executor may wait for the tasks of the epochs.
    settings: ClientSettings,
}

struct InUse {
    present: Arc<RunningEpoch>,
    /// Replaced epochs. They take no new locks, and end with their last lock and cleanup.
    earlier: Vec<Arc<RunningEpoch>>,
}

impl InUse {
    fn all(&self) -> Vec<Arc<RunningEpoch>> {
        self.earlier.iter().chain([&self.present]).cloned().collect()
    }
}

impl RunningEpoch {
    /// Starts the tasks of an epoch.
    fn start(settings: &ClientSettings, lists: Lists, before: Option<&Self>) -> Self {
        let held = before.map(|before| before.epoch.open_work.held.clone()).unwrap_or_default();
        let node_table = match before {
            Some(before) => {
                before.epoch.node_table.next(lists.quorum, &lists.indices_in(&before.lists))
            }
            None => NodeTable::new(lists.quorum),
        };
        let name = name(&settings.client_name, &lists, &settings.config.prefix);
        let (epoch, renewer) = start(lists.addresses.clone(), node_table, settings, &name, held);
        Self { epoch, renewer, places: SharedPlaces::default(), lists }
    }

    /// Waits until the epoch has no locks or cleanups left, or until the deadline, and then closes
    /// its connections. Returns whether nothing was left.
    async fn end(&self, until: Instant) -> bool {
        let epoch = &self.epoch;
        let mut idle = epoch.open_work.is_idle(until);
        let mut pauses = Pauses::new();
        // Waiting is pointless once the client's tasks have ended with their runtime.
        while !idle
            && !epoch.has_ended()
            && !epoch.open_work.only_silent_nodes_remain(until, epoch.clock.now())
            && epoch.clock.now() < until
        {
            pauses.next(&epoch.clock).await;
            idle = epoch.open_work.is_idle(until);
        }

        // Work that stops when it is told drops its guard now, and that release needs the
        // connections. So does one that a late wake-up causes. The wait is bounded, since other
        // work may go on until its validity ends.
        let released = async {
            let mut pauses = Pauses::new();
            let may_end_idle = self.renewer.close().await || idle;
            while may_end_idle && !epoch.open_work.is_idle(until) {
                pauses.next(&epoch.clock).await;
            }
            may_end_idle
        };
        let idle = tokio::select! {
            biased;
            idle = released => idle,
            () = epoch.clock.pause(LINGER) => epoch.open_work.is_idle(until),
        };

        epoch.shut_down();
        idle && !epoch.open_work.leaves_keys_to_expire(epoch.clock.now())
    }
}

/// The first few of these keys, for a log message.
fn lock_names(keys: &[Key]) -> String {
    let mut keys: Vec<_> = keys.iter().collect();
    keys.sort_unstable_by_key(|key| key.as_bytes());
    let names: Vec<_> = keys.iter().take(MAX_NAMED_LOCKS).map(ToString::to_string).collect();
    names.join(", ")
}

/// The connection name, with digests of the lists and the prefix.
fn name(client_name: &str, lists: &Lists, prefix: &[u8]) -> String {
    format!("{client_name}@{}", lists.short_names(prefix))
}

impl Epochs {
    /// The first epoch of a client.
    pub(crate) fn new(settings: ClientSettings, lists: Lists) -> Self {
        crate::metrics::describe();
        Hazard::register_all();
        let present = Arc::new(RunningEpoch::start(&settings, lists, None));
        let in_use = RwLock::new(InUse { present, earlier: Vec::new() });
        let connecting_since = settings.config.is_lazy.then(|| settings.clock.now());
        Self {
            settings,
            in_use,
            changing: tokio::sync::Mutex::default(),
            connecting_since,
            standbys: Standbys::default(),
            closing: Closing::default(),
        }
    }

    /// Gives a lazy client's first connection attempts the time of one round. Without this, a call
    /// that asks the nodes only once would fail right after the client was built.
    pub(crate) async fn first_connections(&self) {
        let Some(since) = self.connecting_since else { return };
        let until = since.after(self.config().timeouts(self.config().ttl).longest());
        if self.clock().now() < until {
            Box::pin(first_attempts(&self.present().epoch, until)).await;
        }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.settings.config
    }

    /// The name of the connections for new locks.
    pub(crate) fn client_name(&self) -> String {
        name(&self.settings.client_name, &self.present().lists, &self.config().prefix)
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.settings.clock
    }

    /// The epoch that takes new locks.
    pub(crate) fn present(&self) -> Arc<RunningEpoch> {
        self.in_use.read().present.clone()
    }

    /// Whether `running` has been replaced, so that a request it rejected can be repeated in the
    /// current one.
    pub(crate) fn is_after(&self, running: &Arc<RunningEpoch>) -> bool {
        !Arc::ptr_eq(&self.in_use.read().present, running)
    }

    /// All epochs that have not ended.
    pub(crate) fn all(&self) -> Vec<Arc<RunningEpoch>> {
        self.in_use.read().all()
    }

    /// Switches to `lists`, and returns once no lock depends on earlier lists.
    pub(crate) async fn change(self: &Arc<Self>, lists: &Lists) -> Result<(), ChangeError> {
        self.settings.config.check(lists.quorum)?;
        lists.check_prefix(&self.settings.config.prefix)?;
        self.present().lists.check_mode(lists)?;
        while !self.begin(lists).await? {
            self.until_free(|running| !running.lists.has_a_list_of(lists)).await?;
        }
        self.until_free(|running| !running.lists.is_same_as(lists)).await?;
        let present = self.present();
        // A concurrent change has replaced these lists, so the caller must not proceed to the next
        // step.
        if !present.lists.is_same_as(lists) {
            return Err(ChangeError::ChangedAgain { present: present.lists.to_string() });
        }
        Ok(())
    }

    /// Starts an epoch with these lists, unless the current one has them. Returns false if an
    /// earlier epoch still holds a lock that the new epoch would not exclude.
    async fn begin(self: &Arc<Self>, lists: &Lists) -> Result<bool, ChangeError> {
        // This mutex is not held while waiting for locks, so that a change can be rolled back in
        // that time.
        let _alone = self.changing.lock().await;
        let present = self.present();
        if present.lists.is_same_as(lists) {
            return Ok(true);
        }
        if !present.lists.has_a_list_of(lists) {
            // Such lists would look alike in the error below, and its advice would not work.
            present.lists.check_tls_names(lists)?;
            let [present, given] = [&present.lists, lists].map(ToString::to_string);
            return Err(ChangeError::StepSkipped { present, given });
        }
        if self.has_earlier_locks(|running| !running.lists.has_a_list_of(lists))? {
            return Ok(false);
        }

        // On failure or cancellation the new epoch is dropped, which shuts it down.
        let next = RunningEpoch::start(&self.settings, lists.clone(), Some(&present));
        // A runtime that shuts down may never start the new epoch's tasks.
        let connecting = connected(&next.epoch, self.config().connect_timeout());
        let Some(connected) = present.epoch.wake_waiters.run_until_cancelled(connecting).await
        else {
            self.check_open(&present)?;
            return Err(ChangeError::RuntimeEnded);
        };
        if let Err(error) = connected {
            self.check_open(&present)?;
            // A runtime that shuts down ends its tasks one by one, so the present epoch's may still
            // exist.
            let has_ended = next.epoch.nodes.iter().any(Node::has_ended);
            return Err(if has_ended { ChangeError::RuntimeEnded } else { error.into() });
        }

        self.until_it_votes(&present, &next.epoch).await?;
        self.replace(next)?;
        Ok(true)
    }

    /// Whether any earlier epoch that matches `kind` still has locks.
    fn has_earlier_locks(&self, kind: impl Fn(&RunningEpoch) -> bool) -> Result<bool, ChangeError> {
        let in_use = self.in_use.read();
        self.check_open(&in_use.present)?;
        let now = self.clock().now();
        Ok(in_use
            .earlier
            .iter()
            .any(|running| kind(running) && running.epoch.open_work.has_locks(now)))
    }

    /// Waits until no earlier epoch that matches `kind` has locks.
    async fn until_free(&self, kind: impl Fn(&RunningEpoch) -> bool) -> Result<(), ChangeError> {
        let clock = &self.settings.clock;
        let mut pauses = Pauses::new();
        let mut tell_at = Some(clock.now().after(LOG_WAIT_AFTER));
        while self.has_earlier_locks(&kind)? {
            if tell_at.take_if(|at| *at <= clock.now()).is_some() {
                self.name_earlier_locks(&kind);
            }
            pauses.next(clock).await;
        }
        Ok(())
    }

    fn name_earlier_locks(&self, kind: impl Fn(&RunningEpoch) -> bool) {
        let earlier = self.in_use.read().earlier.clone();
        let keys: Vec<_> = earlier
            .iter()
            .filter(|running| kind(running))
            .flat_map(|running| running.epoch.open_work.valid_keys(self.clock().now()))
            .collect();
        tracing::warn!(
            locks = %lock_names(&keys),
            count = keys.len(),
            "a change of nodes waits for locks that this client holds on the earlier nodes: it \
             goes on once their guards are dropped"
        );
    }

    /// Waits until every node of the next epoch votes, except those that do not vote now either, so
    /// that the switch neither delays locks nor reduces fault tolerance. A new node needs one
    /// restart delay; after that, a quorum suffices.
    async fn until_it_votes(
        &self,
        present: &RunningEpoch,
        next: &Epoch,
    ) -> Result<(), ChangeError> {
        let ClientSettings { clock, config, .. } = &self.settings;
        let delay = next.delay.map_or(Duration::ZERO, |delay| delay.min_age());
        // The probe interval also covers the few seconds for which a new group waits in addition.
        let longest = delay.saturating_add(PROBE_INTERVAL).saturating_add(config.connect_timeout());
        let until = clock.now().after(longest);

        let mut pauses = Pauses::new();
        loop {
            self.check_open(&self.present())?;
            let before = status::of(&present.epoch);
            let nodes = status::of(next);
            let enough = status::has_quorum(next);
            let is_away = |node: &NodeStatus| {
                before.iter().any(|known| known.address == node.address && !known.may_decide())
            };
            if enough && nodes.iter().all(|node| node.may_decide() || is_away(node)) {
                return Ok(());
            }

            if clock.now() >= until {
                let nodes = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
                let nodes = NodeTroubles::new(nodes);
                return if enough {
                    Ok(())
                } else {
                    Err(ChangeError::NoVotes { waited: longest, nodes })
                };
            }
            pauses.next(clock).await;
        }
    }

    /// Makes `next` the epoch for new locks. The replaced one ends with its last lock.
    fn replace(self: &Arc<Self>, next: RunningEpoch) -> Result<(), ChangeError> {
        tracing::info!(nodes = %next.lists, "the client now takes new locks on the changed nodes");
        let before = {
            let mut in_use = self.in_use.write();
            self.check_open(&in_use.present)?;
            let before = std::mem::replace(&mut in_use.present, Arc::new(next));
            in_use.earlier.push(before.clone());
            before
        };
        // Only after the swap, so that a rejected request finds the new epoch.
        before.epoch.replace();
        self.settings.executor.spawn(Self::see_off(Arc::downgrade(self), before));
        Ok(())
    }

    /// Ends an epoch after its last lock.
    async fn see_off(epochs: Weak<Self>, running: Arc<RunningEpoch>) {
        running.end(Instant::FAR_FUTURE).await;
        // Locks that were turned into parts may be valid until then, and must block an incompatible
        // change.
        running.epoch.clock.sleep_until(running.epoch.open_work.transferred_until()).await;
        if let Some(epochs) = epochs.upgrade() {
            epochs.in_use.write().earlier.retain(|earlier| !Arc::ptr_eq(earlier, &running));
        }
    }

    /// Fails if the client was closed or its runtime has ended.
    fn check_open(&self, present: &RunningEpoch) -> Result<(), ChangeError> {
        if self.close_has_begun() || present.epoch.closing.is_cancelled() {
            return Err(ChangeError::Closed);
        }
        if present.epoch.has_ended() { Err(ChangeError::RuntimeEnded) } else { Ok(()) }
    }
}

impl fmt::Debug for Epochs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let present = self.present();
        let epoch = &present.epoch;
        let nodes: Vec<_> = epoch.nodes.iter().map(Node::address).collect();
        f.debug_struct("Redlock")
            .field("nodes", &nodes)
            .field("closed", &(self.close_has_begun() || epoch.closing.is_cancelled()))
            .finish()
    }
}
