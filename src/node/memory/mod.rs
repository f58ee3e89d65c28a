//! A node that talks to an in-memory server, with fault injection.
//!
//! All clients of a test share a [`Server`]. Each client's node task has its own simulated
//! connection, which keeps calls in order and can stall, lose replies and reconnect like a socket.
//! Faults produce the same replies as real ones.

pub(crate) mod route;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::route::{Conditions, Link, Route};
use super::handle::{Call, Inbox};
use super::store::{Store, WakeUp};
use crate::clock::Clock;
use crate::protocol::lock::message::{
    Key, NodeFault, NotSent, Operation, Reply, ServerMessage, Unknown,
};
use crate::protocol::lock::{Instant, NodeId, Timeouts};
use crate::protocol::nodes::ledger::Call as _;
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::nodes::restart::{Eligibility, RestartDelay};
use crate::registry::Wakeups;
use crate::sync::Mutex;

/// One server in memory, as seen over one route.
#[derive(Clone)]
pub(crate) struct Server {
    name: Arc<str>,
    clock: Clock,
    state: Arc<Mutex<ServerState>>,
    /// Notifies the connections whenever the faults change. A `watch` channel would wake them in a
    /// random order.
    changed: Arc<Notify>,
    pub(crate) route: Arc<Route>,
}

#[derive(Default)]
struct ServerState {
    store: Store,
    faults: Faults,
    /// Calls from closed connections that a hung server will execute when it resumes.
    late: Vec<(Operation, Arc<Route>)>,
    /// How many operations were executed.
    executed: u64,
    /// When [`Faults::spacing`] allows the latest call of any connection to be executed.
    busy_until: Instant,
    /// The connections of clients that listen for wake-ups.
    listeners: Vec<Listener>,
    /// Whether new connections get no wake-ups.
    needs_polling: bool,
    /// How long the server had kept its data at a given time, as the pair of that time and that
    /// duration.
    memory: (Instant, Duration),
    /// How often it has lost all its data.
    wipes: u64,
    /// See [`Server::next_seed`].
    seed: u64,
}

/// A connection that is subscribed to wake-ups.
#[derive(Clone)]
struct Listener {
    wakeups: Arc<Wakeups>,
    node: NodeId,
    route: Arc<Route>,
}

/// The faults that are switched on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    /// Keeps connections open, and executes their calls only after resuming.
    pub(crate) hung: bool,
    /// Executes every call but never replies.
    pub(crate) loses_replies: bool,
    /// Resets and refuses connections.
    pub(crate) crashed: bool,
    /// The time between a call and its execution.
    pub(crate) delay: Duration,
    /// The shortest time between two executions.
    pub(crate) spacing: Duration,
}

impl Faults {
    fn is_reachable(self) -> bool {
        !(self.hung || self.loses_replies || self.crashed)
    }
}

impl Server {
    pub(crate) fn new(name: String, clock: Clock, seed: u64) -> Arc<Self> {
        let seed = seed ^ NodeName::of(name.as_bytes()).to_bits();
        let state =
            ServerState { memory: (clock.now(), Duration::ZERO), seed, ..ServerState::default() };
        let state = Arc::new(Mutex::new(state));
        Arc::new(Self {
            name: name.into(),
            clock,
            state,
            changed: Arc::default(),
            route: Arc::default(),
        })
    }

    /// The same server over another route, whose distance is zero at first.
    pub(crate) fn route(&self) -> Arc<Self> {
        Arc::new(Self { route: Arc::default(), ..self.clone() })
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }

    /// When a message that is sent `now` arrives.
    fn arrival(&self, now: Instant) -> Instant {
        now.after(self.route.conditions.lock().distance)
    }

    /// A different number for each client, and the same ones in each run.
    pub(crate) fn next_seed(&self) -> u64 {
        let mut state = self.state.lock();
        state.seed = StdRng::seed_from_u64(state.seed).next_u64();
        state.seed
    }

    /// The clock by which keys expire.
    pub(crate) fn clock(&self) -> Clock {
        self.clock.clone()
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Calls `access` with the server's data and its current time.
    pub(crate) fn with_store<T>(&self, access: impl FnOnce(&mut Store, Instant) -> T) -> T {
        access(&mut self.state.lock().store, self.clock.now())
    }

    /// Sets the time since the server last lost data.
    pub(crate) fn set_age(&self, age: Duration) {
        self.state.lock().memory = (self.clock.now(), age);
    }

    /// Deletes all data, and resets the time since the last data loss to zero.
    pub(crate) fn wipe(&self) {
        let mut state = self.state.lock();
        state.store.wipe();
        state.wipes += 1;
        state.memory = (self.clock.now(), Duration::ZERO);
        drop(state);
        // Notify the connections, so that clients notice the data loss at once, as they would a
        // restart or a flush.
        self.switch(|_| {});
    }

    /// Evicts a key. Returns whether it existed. A real cache has its ledger from the first day, so
    /// the first eviction here makes up for that.
    pub(crate) fn evict(&self, key: &Key) -> bool {
        self.with_store(|store, now| {
            if store.birth(route::ONLY_RUN, now).is_none() {
                store.record_holders(route::ONLY_RUN, now);
            }
            store.remove(key)
        })
    }

    /// Evicts the ledger, which then begins anew, and delays grants like any loss of data.
    pub(crate) fn evict_ledger(&self) {
        self.with_store(|store, now| {
            store.remove_ledger();
            store.touch_ledger(route::ONLY_RUN, now);
        });
        self.set_age(Duration::ZERO);
    }

    /// The server's vote eligibility, given the time since it last lost data.
    fn eligibility(&self, delay: Option<RestartDelay>) -> Eligibility {
        let Some(delay) = delay else { return Eligibility::COUNTS };
        let (at, age) = self.state.lock().memory;
        Eligibility::CountsFrom(at.after(delay.min_age().saturating_sub(age)))
    }

    /// The earliest time to execute a call that arrives `now`.
    fn schedule(&self, now: Instant) -> Instant {
        let spacing = self.faults().spacing;
        let mut state = self.state.lock();
        state.busy_until = state.busy_until.max(now).after(spacing);
        state.busy_until
    }

    /// How many operations the server has executed.
    pub(crate) fn executed(&self) -> u64 {
        self.state.lock().executed
    }

    /// Changes the faults. A server that stops hanging first executes its backlog.
    pub(crate) fn switch(&self, change: impl FnOnce(&mut Faults)) {
        {
            let mut state = self.state.lock();
            change(&mut state.faults);
            if !state.faults.hung {
                let now = self.clock.now();
                for (operation, route) in std::mem::take(&mut state.late) {
                    route.execute(&mut state.store, &operation, false, now);
                    state.executed += 1;
                }
            }
        }
        self.changed.notify_waiters();
    }

    /// The faults as they appear over this route.
    fn faults(&self) -> Faults {
        let link = self.route.conditions.lock().link;
        let mut faults = self.state.lock().faults;
        faults.crashed |= link == Link::Reset;
        faults.hung |= link == Link::Silent;
        faults
    }

    fn execute(&self, operation: &Operation, ends_valid_lock: bool) -> Reply {
        let mut state = self.state.lock();
        state.executed += 1;
        let reply =
            self.route.execute(&mut state.store, operation, ends_valid_lock, self.clock.now());
        let woken = state.wake_ups();
        drop(state);
        tracing::trace!(server = %self.name, ?operation, ?reply, "executed");
        for (listener, wake_up) in woken {
            let Conditions { distance, link: Link::Open } = *listener.route.conditions.lock()
            else {
                continue;
            };
            let deliver = move || listener.wakeups.heard(listener.node, wake_up.owner, wake_up.key);
            if distance.is_zero() {
                deliver();
            } else {
                tokio::spawn(tokio::time::sleep(distance).map(|()| deliver()));
            }
        }
        reply
    }

    /// Makes the server stop sending wake-ups, as an ACL that forbids `PUBLISH` does.
    pub(crate) fn forbid_wake_ups(&self) {
        let mut state = self.state.lock();
        state.needs_polling = true;
        state.store.set_may_publish(false);
    }

    /// Subscribes a connection to wake-ups. Returns `true` if this server cannot publish them.
    fn subscribe(&self, wakeups: &Arc<Wakeups>, node: NodeId) -> bool {
        let mut state = self.state.lock();
        state.store.subscribe(wakeups.client());
        state.listeners.push(Listener {
            wakeups: wakeups.clone(),
            node,
            route: self.route.clone(),
        });
        state.needs_polling
    }

    fn unsubscribe(&self, wakeups: &Arc<Wakeups>) {
        let mut state = self.state.lock();
        state.store.unsubscribe(wakeups.client());
        state.listeners.retain(|listener| !Arc::ptr_eq(&listener.wakeups, wakeups));
    }

    fn execute_later(&self, operation: Operation) {
        self.state.lock().late.push((operation, self.route.clone()));
    }

    /// Whether all calls from closed connections have been executed.
    fn has_no_late_calls(&self) -> bool {
        self.state.lock().late.is_empty()
    }
}

impl ServerState {
    /// Drains the published wake-ups, and pairs each with its subscriber. They are dropped while
    /// the server loses replies.
    fn wake_ups(&mut self) -> Vec<(Listener, WakeUp)> {
        let is_delivered = !self.faults.loses_replies;
        let wake_ups = self.store.take_wake_ups().into_iter().filter(|_| is_delivered);
        let listener = |wake_up: &WakeUp| {
            self.listeners
                .iter()
                .find(|listener| listener.wakeups.client() == wake_up.client)
                .cloned()
        };
        wake_ups.filter_map(|wake_up| Some((listener(&wake_up)?, wake_up))).collect()
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("name", &self.name).field("faults", &self.faults()).finish()
    }
}

/// Runs one client's connections to the in-memory server, executing the calls in its inbox until
/// the client shuts down.
pub(crate) async fn serve(
    mut inbox: Inbox,
    server: Arc<Server>,
    timeouts: Timeouts,
    delay: Option<RestartDelay>,
    wakeups: Arc<Wakeups>,
    clock: Clock,
    shutdown: CancellationToken,
) {
    if !server.faults().is_reachable() {
        inbox.close(ServerMessage::new(NodeFault::Timeout, "no answer yet"));
    }

    let mut seen_wipes = server.state.lock().wipes;
    loop {
        let reachable = async {
            loop {
                let changed = server.changed.notified();
                if server.faults().is_reachable() {
                    break;
                }
                changed.await;
            }
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = reachable => {}
            call = inbox.call() => match call {
                Some(stale) => {
                    stale.finish(Reply::NotSent(NotSent::Down("connection lost".into())), clock.now());
                    continue;
                }
                None => return,
            },
        }

        let session = Session {
            inbox: &mut inbox,
            server: &server,
            delay,
            wakeups: &wakeups,
            clock: &clock,
            timeouts,
            seen_wipes: &mut seen_wipes,
            waiting: VecDeque::new(),
        };
        if session.run(&shutdown).await {
            return;
        }
    }
}

/// One client's connection to the server.
struct Session<'a> {
    inbox: &'a mut Inbox,
    server: &'a Server,
    delay: Option<RestartDelay>,
    wakeups: &'a Arc<Wakeups>,
    clock: &'a Clock,
    timeouts: Timeouts,
    seen_wipes: &'a mut u64,
    /// Unanswered calls, in order.
    waiting: VecDeque<Waiting>,
}

struct Waiting {
    call: Call,
    since: Instant,
    progress: Progress,
}

enum Progress {
    /// Its route and [`Faults::spacing`] allow no execution before this time.
    Sent {
        not_before: Instant,
    },
    Executed {
        reply: Reply,
        arrives: Instant,
    },
    ReplyLost,
}

impl Session<'_> {
    /// Serves calls until the connection ends. Returns `true` if the client has shut down.
    async fn run(mut self, shutdown: &CancellationToken) -> bool {
        let needs_polling = self.server.subscribe(self.wakeups, self.inbox.id());
        let name = NodeName::of(self.server.name().as_bytes());
        let connection = self.inbox.open(name, needs_polling);
        if self.server.has_no_late_calls() {
            self.inbox.report_old_connections_closed();
        }

        loop {
            let changed = self.server.changed.notified();
            self.execute_due();
            if self.server.faults().crashed {
                self.end("connection reset");
                self.inbox.report_nobody_listens();
                return false;
            }

            // A real connection that has lost replies is out of sync and does not recover. So close
            // this one once the fault is switched off.
            let has_lost_reply =
                matches!(self.waiting.front(), Some(Waiting { progress: Progress::ReplyLost, .. }));
            if has_lost_reply && !self.server.faults().loses_replies {
                self.end("connection reset");
                return false;
            }

            let now = self.clock.now();
            let unanswered_for = self.waiting.front().map(|first| now.since(first.since));
            if unanswered_for
                .is_some_and(|unanswered_for| unanswered_for >= self.timeouts().close_after())
            {
                self.end("no answer, connection given up");
                return false;
            }

            let silent = !self.server.faults().is_reachable();
            if silent && unanswered_for >= Some(self.timeouts().suspect_after()) {
                self.inbox.set_suspect(now);
            } else {
                self.inbox.clear_suspect();
            }

            let stall_check =
                self.waiting.front().and_then(|first| self.inbox.check_for_stall(first.since, now));
            let next_deadline =
                self.next_deadline(now).min(stall_check.unwrap_or(Instant::FAR_FUTURE));

            tokio::select! {
                biased;
                () = shutdown.cancelled() => {
                    self.inbox.shut();
                    while let Some(call) = self.inbox.call().await {
                        self.accept(call);
                    }
                    self.execute_due();
                    self.end("client closed");
                    return true;
                }
                call = self.inbox.call() => match call {
                    Some(call) if call.connection == connection => self.accept(call),
                    Some(stale) => {
                        stale.finish(Reply::NotSent(NotSent::Down("connection lost".into())), now);
                    }
                    None => {
                        self.end("client gone");
                        return true;
                    }
                },
                () = changed => {}
                () = self.clock.sleep_until(next_deadline), if next_deadline != Instant::FAR_FUTURE => {}
            }
        }
    }

    fn timeouts(&self) -> Timeouts {
        self.timeouts.adapted(self.inbox.round_trip())
    }

    fn accept(&mut self, call: Call) {
        let since = self.clock.now();
        let not_before = self.server.schedule(since).max(self.server.arrival(since));
        self.waiting.push_back(Waiting { call, since, progress: Progress::Sent { not_before } });
    }

    /// Executes and answers the calls that are due, in order.
    fn execute_due(&mut self) {
        let faults = self.server.faults();
        if faults.hung || faults.crashed {
            return;
        }

        let now = self.clock.now();
        let mut next = Vec::new();
        // In-memory nodes are not probed, so refresh the vote eligibility with every reply instead.
        self.inbox.set_eligibility(self.server.eligibility(self.delay));
        self.inbox.report_vote(now);
        let wipes = self.server.state.lock().wipes;
        if std::mem::replace(self.seen_wipes, wipes) != wipes {
            self.inbox.report_lost_data();
        }

        for waiting in &mut self.waiting {
            let Progress::Sent { not_before } = waiting.progress else { continue };
            if now < waiting.since.after(faults.delay).max(not_before) {
                break;
            }
            let Some(operation) = waiting.call.operation() else { continue };
            let reply = self.server.execute(operation, waiting.call.ends_valid_lock());
            waiting.progress = if faults.loses_replies {
                Progress::ReplyLost
            } else {
                Progress::Executed { reply, arrives: self.server.arrival(now) }
            };
        }

        while let Some(Waiting { progress: Progress::Executed { arrives, .. }, .. }) =
            self.waiting.front()
            && *arrives <= now
            && let Some(Waiting { mut call, since, progress: Progress::Executed { reply, .. } }) =
                self.waiting.pop_front()
        {
            self.inbox.note_round_trip(now.since(since), now);
            next.extend(call.next(&reply, now));
            call.finish(reply, now);
        }

        if !next.is_empty() {
            next.into_iter().for_each(|call| self.accept(call));
            self.execute_due();
        }
    }

    /// When the next call is due, or the oldest unanswered call reaches a timeout.
    fn next_deadline(&self, now: Instant) -> Instant {
        let Some(first) = self.waiting.front() else { return Instant::FAR_FUTURE };
        let delay = self.server.faults().delay;
        let execution = self.waiting.iter().find_map(|waiting| match waiting.progress {
            Progress::Sent { not_before } => Some(waiting.since.after(delay).max(not_before)),
            _ => None,
        });
        let reply = if let Progress::Executed { arrives, .. } = first.progress {
            Some(arrives)
        } else {
            None
        };
        let limits = [
            first.since.after(self.timeouts().suspect_after()),
            first.since.after(self.timeouts().close_after()),
        ];
        let moments =
            execution.into_iter().chain(reply).chain(limits).filter(|moment| *moment > now);
        moments.min().unwrap_or(Instant::FAR_FUTURE)
    }

    /// Closes the connection. A hung server keeps the calls that it received, and executes them
    /// when it resumes.
    fn end(&mut self, error: &str) {
        self.server.unsubscribe(self.wakeups);
        self.inbox.close(error.into());
        let hung = self.server.state.lock().faults.hung;
        for waiting in self.waiting.drain(..) {
            if let (true, Progress::Sent { .. }, Some(request)) =
                (hung, waiting.progress, waiting.call.request())
            {
                self.server.execute_later(request.operation.clone());
            }
            let reply = Reply::Unknown(Unknown::ConnectionLost(error.into()));
            waiting.call.finish(reply, self.clock.now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::lock::message::ClientId;
    use crate::registry::CleanupChannel;

    /// Invariant: a server keeps nothing of a connection that has ended.
    #[test]
    fn closed_connections_leave_no_state() {
        let clock = Clock::Tokio(tokio::time::Instant::now());
        let server = Server::new("n1".to_owned(), clock.clone(), 0);
        let wakeups =
            Wakeups::new(ClientId::from_bytes([1; 16]), clock, CleanupChannel::channel().0);
        server.subscribe(&wakeups, NodeId::new(0));
        assert_eq!(Arc::strong_count(&wakeups), 2);

        server.unsubscribe(&wakeups);

        assert_eq!(Arc::strong_count(&wakeups), 1);
    }
}
