//! The client as a [`Request`] sees it: its leases' drivers, its waiter's mailbox, and the client's
//! shared state.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use smallvec::SmallVec;

use super::first_holder::FirstHolder;
use crate::metrics;
use crate::node::{Node, Outgoing, State};
use crate::protocol::load::admission::shedding::Traffic;
use crate::protocol::load::admission::{Admission, Ticket};
use crate::protocol::load::delay::Delay;
use crate::protocol::lock::fencing::Fence;
use crate::protocol::lock::lease::{Event, Lease, Options};
use crate::protocol::lock::message::{
    ClientId, ConnectionId, Key, NotSent, Operation, Owner, Position, Reply,
};
use crate::protocol::lock::verdict::Verdict;
use crate::protocol::lock::{Instant, NodeId, NodeSet, RoundTrip};
use crate::protocol::nodes::rank::Ranks;
use crate::protocol::nodes::restart::Eligibility;
use crate::protocol::primitives::nodes_where;
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::request::{Host, NodeStates, Request, RequestEvent, Spec};
use crate::protocol::waiting::cohort::Cohorts;
use crate::protocol::waiting::possible_waiters::Clue;
use crate::protocol::waiting::strategy::End;
use crate::protocol::waiting::waiter::ToSend;
use crate::registry::{Attempt, Listening, Mailbox};
use crate::runtime::epoch::timer::Timer;
use crate::runtime::epoch::{Counted, Epoch};
use crate::runtime::lease::driver::Driver;
use crate::runtime::query::broadcast::Broadcast;

/// The held leases of a request, which have no guards yet.
pub(crate) type Leases = SmallVec<Box<Driver>, 1>;

/// Why a request ended without the lock.
#[derive(Debug)]
pub(crate) enum NotAcquired {
    /// The client is closing, or `change_nodes` has replaced the nodes on which the request ran.
    Closed,
    /// The client's tasks have ended with their runtime.
    RuntimeEnded,
    /// The operating system gave no random bytes, for this reason.
    NoRandomness(String),
    /// This key could not be acquired.
    Failed(Key, End),
}

pub(super) struct RequestHost {
    epoch: Arc<Epoch>,
    metrics_kind: metrics::Kind,
    leases: SmallVec<Option<RunningLease>, 1>,
    /// Makes `close` wait for the newest owner. It is created with that owner, and then moves to
    /// the owner's lease or waiter.
    counted: Option<Counted>,
    /// The ticket for which a waker may be registered.
    ticket: Option<Ticket>,
    waiting: Option<Box<Waiting>>,
    query: Option<BoxFuture<'static, Vec<Reply>>>,
    pub(super) stopped: Option<Box<NotAcquired>>,
}

struct RunningLease {
    driver: Box<Driver>,
    in_flight: Option<Attempt>,
}

/// The resources of a request while it is in a queue.
struct Waiting {
    /// Each owner gets a new mailbox. Releasing an owner ends its mailbox, which stops node tasks
    /// from resending that mailbox's writes in a fallback form (rule 2). A reused mailbox would
    /// block the next owner's writes too.
    mailbox: Arc<Mailbox>,
    listening: Option<Listening>,
    first_holder: FirstHolder,
    _counted: Option<Counted>,
    _gauge: metrics::Waiting,
}

impl RequestHost {
    pub(crate) fn new(epoch: &Arc<Epoch>, metrics_kind: metrics::Kind) -> Self {
        epoch.judge_nodes();
        let leases = SmallVec::new();
        Self {
            epoch: epoch.clone(),
            metrics_kind,
            leases,
            ticket: None,
            counted: None,
            waiting: None,
            query: None,
            stopped: None,
        }
    }

    pub(super) fn metrics_kind(&self) -> metrics::Kind {
        self.metrics_kind
    }

    /// Fails if the client cannot go on with the request.
    pub(crate) fn check(&mut self) -> Result<(), NotAcquired> {
        self.stopped.take().map_or(Ok(()), |why| Err(*why))
    }

    /// Ends the wait, because the client closes or its runtime has ended.
    pub(super) fn interrupt(&mut self) {
        self.stop(if self.epoch.closing.is_cancelled() {
            NotAcquired::Closed
        } else {
            NotAcquired::RuntimeEnded
        });
    }

    fn stop(&mut self, why: NotAcquired) {
        self.stopped.get_or_insert_with(|| Box::new(why));
    }

    /// For each key acquired so far, publishes a holder record saying that the request still waits
    /// for another key.
    pub(super) fn describe_early_keys(&mut self, metadata: Option<&str>) {
        let held = self
            .leases
            .iter_mut()
            .flatten()
            .filter(|running| running.driver.lease().validity().is_some());
        held.for_each(|running| running.driver.describe_as_waiting(metadata));
    }

    pub(super) fn take_leases(&mut self) -> Leases {
        for running in self.leases.iter_mut().flatten() {
            running.driver.withdraw_description();
        }
        self.leases.drain(..).flatten().map(|running| running.driver).collect()
    }

    /// Builds the error of a failed request. The caller may exit the process on an error, so this
    /// first lets the node tasks write any unsent undos.
    pub(crate) async fn error(&mut self, spec: &Spec, index: usize, end: End) -> NotAcquired {
        if self.leases.iter().flatten().any(|running| running.driver.lease().has_unwritten_undo()) {
            self.epoch.clock.yield_to_io().await;
        }
        NotAcquired::Failed(spec.target.key(index), end)
    }

    pub(crate) fn timer(&self, request: &Request) -> Timer {
        let leases = || self.leases.iter().flatten().map(|running| running.driver.lease());
        let of_leases = leases().filter_map(Lease::poll_timeout).min();
        let due = request.poll_timeout(self).into_iter().chain(of_leases).min();
        let mut timer = Timer::new(due, leases().any(|lease| lease.reply_deadline() == due));
        timer.is_coarse =
            (self.waiting.is_some() || request.ticket().is_some()) && leases().next().is_none();
        timer
    }

    pub(super) fn handle_timeouts(&mut self, request: &mut Request) {
        let now = self.now();
        for running in self.leases.iter_mut().flatten() {
            if running.driver.lease().poll_timeout().is_some_and(|due| due <= now) {
                running.driver.handle_timeout();
            }
        }
        request.handle_timeout(self);
    }

    /// Feeds the request everything that has arrived; pending if there was nothing.
    pub(super) fn poll_input(&mut self, request: &mut Request, cx: &mut Context<'_>) -> Poll<()> {
        let mut progress = Poll::Pending;
        if let Some(ticket) = request.ticket() {
            self.ticket = Some(ticket);
            if self.epoch.backlog.poll_admitted(ticket, None, cx).is_ready() {
                self.ticket = None;
                request.handle_admitted(self);
                progress = Poll::Ready(());
            }
        }

        for index in 0..self.leases.len() {
            let Some(Some(running)) = self.leases.get_mut(index) else { continue };
            let Poll::Ready(event) = running.driver.poll(cx) else { continue };
            if let Some(event) = event {
                running.in_flight = None;
                if let Some(why) = self.report(index, event) {
                    self.stop(why);
                    return Poll::Ready(());
                }
            }
            request.handle_lease(index, event, self);
            progress = Poll::Ready(());
        }

        if let Some(Poll::Ready(replies)) = self.query.as_mut().map(|query| query.poll_unpin(cx)) {
            self.query = None;
            request.handle_query(&replies, self);
            progress = Poll::Ready(());
        }

        if let Some(Poll::Ready(news)) =
            self.waiting.as_ref().map(|waiting| waiting.mailbox.poll_news(cx))
        {
            for answer in &news.answers {
                tracing::trace!(node = %answer.node, reply = %answer.reply, "queue");
            }
            request.handle_queue(news.answers, news.signals.as_deref(), self);
            progress = Poll::Ready(());
        }
        progress
    }

    /// Logs a lease's event, and notes what it shows of other holders. Returns a reason if the
    /// request must stop.
    fn report(&self, index: usize, event: Event) -> Option<NotAcquired> {
        let key = self.lease(index)?.key();
        match event {
            // A closing client gets no new lock.
            _ if self.epoch.closes() => return Some(NotAcquired::Closed),
            Event::Failed(_) if self.epoch.has_ended() => return Some(NotAcquired::RuntimeEnded),
            Event::Failed(failure) => {
                for vote in self.lease(index)?.round().votes() {
                    if let Some(Reply::Held(holder)) = vote.reply {
                        self.epoch.check_holder_ttl(key, Some(holder));
                    }
                }
                tracing::debug!(%key, %failure, "not acquired")
            }
            Event::Held(validity) => {
                self.epoch.node_table.forget_long_lock(key, self.now());
                let holder = self.lease(index)?.owner();
                tracing::debug!(
                    %key, %holder, remaining = ?validity.remaining(self.now()),
                    "acquired"
                )
            }
            _ => {}
        }
        None
    }

    fn handle_position(&mut self, key: &Key, position: &Position) {
        let epoch = &self.epoch;
        let now = self.now();
        epoch.update_avoided_nodes(|| epoch.quorum_delay());
        if epoch.check_holder_ttl(key, position.holder.as_ref()) {
            epoch.hazards.short_restart_delay.set_present(true);
        }
        if let Some(holder) = &position.holder {
            epoch.check_holder_value(key, &holder.value);
        }

        if position.entered {
            tracing::debug!(%key, ahead = position.before, "queued");
            metrics::queue_position(position.before.saturating_add(1));
        }

        let (Some(waiting), Some(holder)) = (&mut self.waiting, &position.holder) else { return };
        if waiting.first_holder.has_lasted(&holder.value, now)
            && epoch.open_work.holds(&holder.value)
        {
            tracing::info!(
                %key,
                "this client has waited 10 s for a lock that it holds itself: if the waiting task \
                 is the holder, that is a deadlock"
            );
        }
    }

    fn node(&self, node: NodeId) -> Option<&Node> {
        self.epoch.nodes.get(node.index())
    }
}

impl NodeStates for RequestHost {
    fn is_usable(&self, node: NodeId) -> bool {
        self.epoch.is_usable(node)
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        self.epoch.is_suspect(node)
    }
}

impl Host for RequestHost {
    fn now(&self) -> Instant {
        self.epoch.clock.now()
    }

    fn random(&mut self) -> u64 {
        self.epoch.random.number()
    }

    fn new_owner(&mut self, kind: OwnerKind) -> Option<Owner> {
        // Count before checking `closing`, so that either `close` sees this owner or the check sees
        // `close`.
        self.counted = Some(Counted::new(self.epoch.clone()));
        match self.epoch.random.unique_bytes() {
            _ if self.epoch.closing.is_cancelled() => self.stop(NotAcquired::Closed),
            Err(error) => self.stop(NotAcquired::NoRandomness(error.to_string())),
            Ok(mut bytes) => {
                if let Some(avoided_nodes) = self.epoch.waiter_hints.avoidance() {
                    avoided_nodes.tag(&mut bytes);
                }
                return Some(kind.owner(bytes));
            }
        }
        None
    }

    fn client(&self) -> ClientId {
        self.epoch.wakeups.client()
    }

    fn hears_wake_ups(&self, node: NodeId) -> bool {
        !self.node(node).is_some_and(Node::needs_polling)
    }

    fn verdict(&self, node: NodeId) -> Option<Verdict> {
        let is_connected = matches!(*self.node(node)?.state().borrow(), State::Up | State::Suspect);
        let verdict = self.epoch.node_table.last_verdict(node);
        (is_connected || verdict.eligibility == Eligibility::Unconfirmed).then_some(verdict)
    }

    fn delay_end_for(&self, key: &Key, end: Instant) -> Instant {
        let usual = Eligibility::CountsFrom(end);
        self.epoch.node_table.cover_long_lock(key, usual, self.now()).counts_from().unwrap_or(end)
    }

    fn slowest(&self) -> RoundTrip {
        self.epoch.slowest()
    }

    fn delay(&self, node: NodeId) -> Option<Delay> {
        self.epoch.delay(node)
    }

    fn quorum_delay(&self) -> Option<Delay> {
        self.epoch.judge_nodes()
    }

    fn avoided_nodes(&self) -> NodeSet {
        self.epoch.waiter_hints.avoided_nodes()
    }

    fn ranks(&self, key: &Key) -> Option<Ranks> {
        self.epoch.ranks(key)
    }

    fn is_contended(&self, key: &Key) -> bool {
        self.epoch.waiter_hints.is_contended(key)
    }

    fn possible_waiters(&self, key: &Key, node: NodeId) -> Option<Clue> {
        self.epoch.waiter_hints.possible_waiters.lock().clue(key, node, self.now())
    }

    fn take_free_slot(&mut self, queue: &Key, node: NodeId) -> Option<u8> {
        self.epoch.waiter_hints.possible_waiters.lock().take_free_slot(queue, node, self.now())
    }

    fn attempts_in_flight(&self, queue: &Key) -> u32 {
        self.epoch.attempts.in_flight(queue)
    }

    fn fenced_lease_options(&mut self) -> Options {
        let candidate = self.epoch.candidate();
        let retention = self.epoch.config.retention();
        let near = self.epoch.is_near(candidate);
        let expected = self.epoch.max_plausible();
        Options {
            fence: Some(Fence::Advance { candidate, retention }),
            near,
            expected,
            ..Options::default()
        }
    }

    #[inline]
    fn start_lease(&mut self, index: usize, lease: Lease, queue: Option<&Key>) {
        let epoch = &self.epoch;
        let owner = lease.owner();
        let counted = self.counted.take().unwrap_or_else(|| Counted::new(epoch.clone()));
        let mut driver = Driver::start(lease, epoch.clone(), counted, self.metrics_kind);
        if let Some(waiting) = &mut self.waiting {
            driver.listen(waiting.listening.take_if(|listening| listening.owner() == owner));
        }
        if self.leases.len() <= index {
            self.leases.resize_with(index + 1, || None);
        }
        let in_flight = queue.map(|queue| epoch.attempts.begin(queue));
        self.leases[index] = Some(RunningLease { driver, in_flight });
    }

    fn lease(&self, index: usize) -> Option<&Lease> {
        Some(self.leases.get(index)?.as_ref()?.driver.lease())
    }

    fn update_lease<T>(&mut self, index: usize, change: impl FnOnce(&mut Lease) -> T) -> Option<T> {
        let driver = &mut self.leases.get_mut(index)?.as_mut()?.driver;
        driver.take_answers();
        Some(driver.mutate(|lease, _| change(lease)))
    }

    fn drop_lease(&mut self, index: usize) {
        if let Some(running) = self.leases.get_mut(index) {
            *running = None;
        }
    }

    fn listen(&mut self, owner: Owner, key: &Key, node: NodeId) {
        let mailbox = Mailbox::new();
        let listening = Some(self.epoch.wakeups.listen(owner, key.clone(), mailbox.clone()));
        self.epoch.waiter_hints.note_contended(key, node);
        let first_holder = self.waiting.as_ref().map_or(FirstHolder::Unseen, |earlier| {
            earlier.mailbox.end();
            earlier.first_holder
        });
        let _counted = self.counted.take();
        let _gauge = metrics::Waiting::new();
        self.waiting =
            Some(Box::new(Waiting { mailbox, listening, first_holder, _counted, _gauge }));
    }

    fn stop_listening(&mut self) {
        if let Some(waiting) = &mut self.waiting {
            waiting.listening = None;
        }
    }

    fn send(
        &mut self,
        ToSend { node, call, operation, cleanup, .. }: ToSend,
    ) -> Result<ConnectionId, NotSent> {
        let mailbox = self.waiting.as_ref().ok_or(NotSent::Closed)?.mailbox.clone();
        self.epoch.send(
            node,
            Traffic::of(&operation),
            Box::new(Outgoing { operation, overwrite_ttl: None, cleanup, mailbox, call }),
        )
    }

    fn cohorts<T>(&mut self, change: impl FnOnce(&mut Cohorts) -> T) -> T {
        self.epoch.wakeups.change(change)
    }

    fn admission<T>(&mut self, change: impl FnOnce(&mut Admission) -> T) -> T {
        // A request that is in the backlog changes the admission only to stop waiting.
        self.epoch.backlog.change(self.ticket.take(), change)
    }

    fn query(&mut self, nodes: NodeSet, operation: Operation) {
        let quorum = self.epoch.quorum;
        let epoch = self.epoch.clone();
        let replied = move |replies: &[Reply]| {
            nodes == quorum.all() && quorum.is_reached_by(nodes_where(replies, Reply::is_an_answer))
        };
        self.query = Some(Box::pin(async move {
            Broadcast::operation(&epoch, nodes, &operation).until(replied).await
        }));
    }

    fn handle_event(&mut self, event: RequestEvent<'_>) {
        match event {
            RequestEvent::Queued { waiter, position, .. } => {
                self.handle_position(waiter.key(), position)
            }
            RequestEvent::QueueUnavailable(key, reply) => {
                tracing::debug!(
                    %key, %reply,
                    "no node keeps a queue, asking again at random moments"
                );
            }
            RequestEvent::StoodAside(key) => {
                tracing::debug!(%key, "no quorum is reachable, letting other waiters pass")
            }
            RequestEvent::QueueLeft => self.waiting = None,
            RequestEvent::Availability(availability) => {
                self.epoch.log_restart_delay_wait(availability, self.now())
            }
            RequestEvent::QueueEntered(_) => {}
        }
    }
}
