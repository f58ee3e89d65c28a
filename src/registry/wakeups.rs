//! A client's waiter [`Cohorts`] behind a mutex, and the delivery of their signals to mailboxes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;

use super::{CleanupChannel, Mailbox, Notice};
use crate::clock::Clock;
use crate::metrics;
use crate::protocol::lock::message::{ClientId, Key, Owner};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::waiting::cohort::Cohorts;
use crate::protocol::waiting::signal::Signal;
use crate::sync::{AtomicBool, Mutex, Notify};

/// The waiters of one client.
#[derive(Debug)]
pub(crate) struct Wakeups {
    client: ClientId,
    clock: Clock,
    cleanups: Arc<CleanupChannel>,
    waiters: Mutex<Waiters>,
    /// Notified when the cohorts' next timeout moves earlier.
    due: Notify,
    /// Whether the warning about dropped wake-ups has been logged.
    told_dropped: AtomicBool,
}

#[derive(Debug)]
struct Waiters {
    cohorts: Cohorts,
    mailboxes: HashMap<Owner, Arc<Mailbox>>,
}

/// Keeps an owner registered for wake-ups. Drop it once the owner's last release has been handed to
/// the nodes.
#[derive(Debug)]
pub(crate) struct Listening {
    wakeups: Arc<Wakeups>,
    owner: Owner,
}

impl Wakeups {
    pub(crate) fn new(client: ClientId, clock: Clock, cleanups: Arc<CleanupChannel>) -> Arc<Self> {
        let waiters = Waiters { cohorts: Cohorts::new(client), mailboxes: HashMap::new() };
        Arc::new(Self {
            client,
            clock,
            cleanups,
            waiters: Mutex::new(waiters),
            due: Notify::new(),
            told_dropped: AtomicBool::new(false),
        })
    }

    pub(crate) fn client(&self) -> ClientId {
        self.client
    }

    /// Listens for wake-ups of `owner`, who waits for `key`.
    pub(crate) fn listen(
        self: &Arc<Self>,
        owner: Owner,
        key: Key,
        mailbox: Arc<Mailbox>,
    ) -> Listening {
        let mut waiters = self.waiters.lock();
        waiters.mailboxes.insert(owner, mailbox);
        waiters.cohorts.listen(owner, key);
        Listening { wakeups: self.clone(), owner }
    }

    /// Calls [`Cohorts::handle_wake_up`]. Works from any thread, and never waits.
    pub(crate) fn heard(&self, node: NodeId, owner: Owner, key: Key) {
        let now = self.clock.now();
        let (cleanup, dropped) = self.change(|cohorts| {
            let before = cohorts.dropped();
            (cohorts.handle_wake_up(node, owner, key, now), cohorts.dropped() - before)
        });
        if dropped > 0 {
            metrics::wake_ups_dropped(dropped);
            if !self.told_dropped.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    %node, %owner,
                    "dropped a wake-up that is not for this client, or one too many; further ones \
                     are dropped without a warning"
                );
            }
        }
        if let Some(cleanup) = cleanup {
            tracing::debug!(
                %node, key = %cleanup.key, %owner,
                "woken for a waiter that is gone: passed on"
            );
            self.cleanups.send(Notice::Cleanup(cleanup));
        }
    }

    /// When to call [`Wakeups::handle_timeout`], unless [`Wakeups::notified`] resolves first.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.waiters.lock().cohorts.poll_timeout()
    }

    /// Resolves when [`Wakeups::poll_timeout`] may have moved earlier.
    pub(crate) async fn notified(&self) {
        self.due.notified().await;
    }

    pub(crate) fn handle_timeout(&self) {
        let now = self.clock.now();
        self.change(|cohorts| cohorts.handle_timeout(now));
    }

    pub(crate) fn usable(&self, node: NodeId) {
        self.change(|cohorts| cohorts.handle_usable(node));
    }

    /// Changes the cohorts and delivers the resulting signals. Delivery happens after unlocking,
    /// because a woken waiter may call back immediately.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Cohorts) -> T) -> T {
        let due = |cohorts: &Cohorts| cohorts.poll_timeout().unwrap_or(Instant::FAR_FUTURE);
        let mut waiters = self.waiters.lock();
        let was_due = due(&waiters.cohorts);
        let changed = change(&mut waiters.cohorts);
        let is_due_earlier = due(&waiters.cohorts) < was_due;
        let mut told = SmallVec::<(Arc<Mailbox>, Signal), 4>::new();
        while let Some((owner, signal)) = waiters.cohorts.poll_signal() {
            told.extend(waiters.mailboxes.get(&owner).map(|mailbox| (mailbox.clone(), signal)));
        }
        drop(waiters);
        if is_due_earlier {
            self.due.notify_one();
        }
        told.into_iter().for_each(|(mailbox, signal)| mailbox.signal(signal));
        changed
    }
}

impl Listening {
    pub(crate) fn owner(&self) -> Owner {
        self.owner
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        let now = self.wakeups.clock.now();
        let mut waiters = self.wakeups.waiters.lock();
        waiters.mailboxes.remove(&self.owner);
        waiters.cohorts.forget(self.owner, now);
    }
}
