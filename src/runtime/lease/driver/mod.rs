//! Carries one lease's calls and replies between the protocol and the nodes. The lease decides what
//! is sent. The driver adds only what needs the client: the wait for a minimum hold, the holder
//! record, and the wording of a loss.
//!
//! A driver moves from the request to a slot, which its guard shares with the renewal task.
//! Dropping it releases everything that may have been written. Cancellation needs nothing more,
//! because the node tasks finish the calls that they accepted, and each release carries its own
//! cleanup.

mod background;
mod extras;
mod loss_log;
mod record;
mod transfer;

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::task::coop::consume_budget;

use super::cause::{Cause, CauseKind};
use crate::clock::Clock;
use crate::metrics;
use crate::node::{Node, Outgoing};
use crate::protocol::load::admission::shedding::Traffic;
use crate::protocol::lock::lease::{End, Event, Lease, NotExtended, Released, ToSend};
use crate::protocol::lock::message::Operation;
use crate::protocol::lock::obstacle::Obstacle;
use crate::protocol::lock::round::{Round, Tally};
use crate::protocol::lock::{Instant, NodeId};
use crate::registry::{Answers, Listening, Mailbox};
use crate::runtime::epoch::timer::Timer;
use crate::runtime::epoch::watched::{LOSS_LEAD_TIME, Lost, Watched};
use crate::runtime::epoch::{Counted, Epoch};

/// A lease and its calls in flight. It is always boxed, since each lock moves it a dozen times.
pub(crate) struct Driver {
    lease: Lease,
    /// `None` while no call is in flight, to save memory.
    mailbox: Option<Arc<Mailbox>>,
    /// The accepted calls whose replies have not been processed.
    open_calls: u32,
    watched: Arc<Watched>,
    hold: metrics::Hold,
    /// When the lock was granted or resumed. Until then, when it was asked for.
    granted_at: Instant,
    /// Keeps an owner that has queued registered for wake-ups until its releases have been handed
    /// to the nodes.
    listening: Option<Box<Listening>>,
    extras: Option<Box<extras::Extras>>,
    /// Whether the lease's guard renews it automatically; `None` until it has a guard.
    pub(crate) is_renewed: Option<bool>,
    /// Whether a call that runs work returns without waiting for the release.
    pub(crate) releases_in_background: bool,
    pub(crate) omits_holder_name: bool,
    /// Whether the latest renewal started so late that missing replies are no sign of a node's
    /// failure.
    is_renewal_late: bool,
    /// Whether any renewal has started on schedule since the last confirmed one.
    has_tried_in_time: bool,
    epoch: Arc<Epoch>,
    /// Makes `close` wait for the lease.
    counted: Option<Counted>,
    is_registered: bool,
    is_loss_logged: bool,
    /// The cause that was logged with the loss. The evidence for it fades, such as a server's
    /// short uptime.
    loss_cause: Option<Box<Cause>>,
    /// Why the last extension failed.
    obstacle: Option<Obstacle>,
    /// A node on which another value kept an extension from its quorum, and which has lacked the
    /// key since.
    displaced_on: Option<NodeId>,
}

impl Driver {
    #[inline(always)]
    fn new(lease: Lease, hold: metrics::Hold, epoch: Arc<Epoch>) -> Box<Self> {
        Box::write(
            Box::new_uninit(),
            Self {
                granted_at: lease.round().started(),
                lease,
                mailbox: None,
                open_calls: 0,
                watched: Arc::default(),
                hold,
                listening: None,
                extras: None,
                is_renewed: None,
                releases_in_background: false,
                omits_holder_name: false,
                is_renewal_late: false,
                has_tried_in_time: false,
                counted: None,
                is_registered: false,
                is_loss_logged: false,
                loss_cause: None,
                obstacle: None,
                displaced_on: None,
                epoch,
            },
        )
    }

    /// Wraps a new lease, and sends its first round.
    #[inline(always)]
    pub(crate) fn start(
        lease: Lease,
        epoch: Arc<Epoch>,
        counted: Counted,
        kind: metrics::Kind,
    ) -> Box<Self> {
        let mut driver = Self::new(lease, metrics::Hold::new(kind), epoch);
        driver.counted = Some(counted);
        driver.pump();
        driver
    }

    /// Registers the lock as one that this client holds.
    pub(crate) fn register(&mut self) {
        self.is_registered = true;
        let key = self.lease.key().clone();
        self.epoch.open_work.register(self.lease.owner(), key, self.watched.clone());
    }

    fn mailbox(&mut self) -> Arc<Mailbox> {
        self.mailbox.get_or_insert_with(|| Mailbox::for_round(self.epoch.nodes.len())).clone()
    }

    /// Frees the mailbox if no call is in flight. The mailbox is what stops a write from being
    /// resent after a release (rule 2), but without calls in flight there is nothing to resend.
    pub(crate) fn free_mailbox(&mut self) {
        self.mailbox.take_if(|_| self.open_calls == 0);
    }

    pub(super) fn awaits_replies(&self) -> bool {
        self.open_calls > 0
    }

    /// Logs a step in the lock's life, with the value by which observers know its holder.
    pub(crate) fn log_step(&self, step: &str) {
        // A subscriber that panics during unwinding would abort the process.
        if !std::thread::panicking() {
            tracing::debug!(key = %self.lease.key(), holder = %self.lease.owner(), "{step}");
        }
    }

    /// A uniform number for the jitter of the lease's renewal.
    pub(super) fn jitter(&self) -> u32 {
        self.epoch.random.number() as u32
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The current round, including replies that are still in the mailbox.
    pub(crate) fn round(&self) -> Round {
        let mut round = self.lease.round().clone();
        if let Some(mailbox) = &self.mailbox {
            mailbox.peek(|answer| {
                if answer.call == self.lease.call() {
                    round.record(answer.node, self.lease.weighed(answer), answer.read);
                }
            });
        }
        round
    }

    pub(crate) fn is_on_single_group(&self) -> bool {
        self.epoch.nodes.len() == 1 && self.epoch.node_table.needs_confirmation(NodeId::new(0))
    }

    /// Records that the renewal task starts an extension.
    pub(super) fn note_renewal(&mut self, is_late: bool) {
        self.is_renewal_late = is_late;
        self.has_tried_in_time |= !is_late;
    }

    /// Why the last extension failed, or the present one is overdue.
    pub(crate) fn extension_failure(&self) -> Option<Cause> {
        if let Some(cause) = &self.loss_cause {
            return Some(Cause::clone(cause));
        }

        let round = self.lease.round();
        if let Some(failover) = super::cause::lost_in_failover(round, &self.epoch) {
            return Some(failover);
        }
        if let Some(eviction) =
            super::cause::lost_in_eviction(round, self.lease.owner(), &self.epoch)
        {
            return Some(eviction);
        }
        let waited = self.epoch.clock.now().since(round.started());
        let is_overdue = round.tally() == Tally::Pending && waited > self.epoch.timeouts().reply;
        let obstacle = self.obstacle.or_else(|| self.unanswered_obstacle().filter(|_| is_overdue));
        let has_expired = self.watched.lost_by(self.epoch.clock.now()) == Some(Lost::Expired);

        let (kind, mut explanation) = if let Some(obstacle) = obstacle {
            super::cause::describe_with_outage(obstacle, round, &self.epoch)
        } else if !has_expired || self.is_renewed != Some(true) {
            return None;
        } else if self.has_tried_in_time {
            let observed = "a renewal started in time, but this client saw no quorum confirm it";
            (CauseKind::Other, observed.into())
        } else {
            let observed = "no renewal was sent in time, because this process was paused, blocked or overloaded";
            (CauseKind::Other, observed.into())
        };
        if let Some(node) = self.displaced_on {
            explanation =
                explanation.followed_by(format_args!(", and another client has the key on {node}"));
        }
        Some(Cause::new(kind, explanation))
    }

    /// The obstacle of an extension that is still undecided.
    fn unanswered_obstacle(&self) -> Option<Obstacle> {
        Obstacle::of(self.lease.round()).filter(|_| !self.is_renewal_late)
    }

    /// The lease's validity, as published to its guard and watchers.
    pub(crate) fn watched(&self) -> &Arc<Watched> {
        &self.watched
    }

    /// Keeps the owner registered for wake-ups until the acquire fails or the driver is dropped.
    pub(crate) fn listen(&mut self, listening: Option<Listening>) {
        self.listening = listening.map(Box::new);
    }

    /// Changes the lease, and sends its commands.
    pub(crate) fn mutate<T>(&mut self, change: impl FnOnce(&mut Lease, &Clock) -> T) -> T {
        let result = change(&mut self.lease, &self.epoch.clock);
        self.pump();
        result
    }

    /// Starts the release. [`Event::Released`] follows.
    pub(crate) fn release(&mut self) {
        let loss = self.take_loss();
        self.end(Lease::release);
        // Only now, so that a subscriber that panics cannot prevent the release.
        if let Some(loss) = loss {
            self.log_late_loss(loss);
        }
        self.log_step("releasing");
    }

    fn end(&mut self, end: fn(&mut Lease, Instant)) {
        let was_held = self.lease.validity().is_some();
        if was_held && let Some(ranks) = self.epoch.ranks(self.lease.key()) {
            self.lease.note_queues(self.epoch.queues(&ranks));
            self.epoch
                .waiter_hints
                .possible_waiters
                .lock()
                .releasing(self.lease.key(), ranks.set());
        }
        self.mutate(|lease, clock| end(lease, clock.now()));
        let (Epoch { waiter_hints, wakeups, clock, .. }, lease) = (&*self.epoch, &self.lease);
        if was_held && lease.makes_way_for_the_next() && waiter_hints.is_contended(lease.key()) {
            wakeups
                .change(|cohorts| cohorts.handle_release(lease.owner(), lease.key(), clock.now()));
        }
    }

    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        let event = self.lease.poll_event()?;
        self.hold.happened(event, || self.epoch.clock.now());

        match event {
            Event::Held(_) => self.granted_at = self.epoch.clock.now(),
            Event::Extended(_) => {
                self.has_tried_in_time = false;
                self.obstacle = None;
                self.displaced_on = None;
                self.renew_record();
                self.log_step("renewed");
            }
            Event::Released(released) => self.log_step(match released {
                Released::Confirmed => "released",
                Released::Gone | Released::TakenOver => "ended before its release",
                Released::Unconfirmed => "release not confirmed, trying again",
            }),
            Event::NotExtended(NotExtended::Unconfirmed | NotExtended::Lost) => {
                let round = self.lease.round();
                // One tombstone ends the lock, whatever the other nodes do.
                let is_revoked = round.is_revoked(self.lease.owner());
                self.obstacle = if is_revoked { None } else { Obstacle::of(round) };
                // Rivals come and go, so this round may have met none.
                self.displaced_on
                    .take_if(|node| (round.with_key() | round.revoked()).contains(*node));
                self.displaced_on = (round.held() - round.revoked()).next().or(self.displaced_on);
            }
            // An extension that was still unanswered when the validity ended.
            Event::NotExtended(NotExtended::Expired)
                if self.lease.round().tally() != Tally::Reached =>
            {
                self.obstacle = self.obstacle.or(self.unanswered_obstacle());
            }
            // Retire the owner even if no undo was sent: its waiter continues with a new one (rule
            // 2).
            Event::Failed(_) if self.lease.end().is_some() => self.listening = None,
            _ => {}
        }

        if matches!(event, Event::NotExtended(NotExtended::Lost | NotExtended::Expired)) {
            self.log_loss();
        }
        Some(event)
    }

    /// Processes replies. Ready with the lease's event, or with `None` after replies that caused
    /// none.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        if let Some(event) = self.poll_event() {
            return Poll::Ready(Some(event));
        }
        self.poll_replies(cx).map(|()| self.poll_event())
    }

    /// Processes replies; pending if there were none.
    pub(crate) fn poll_replies(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(mailbox) = &self.mailbox else { return Poll::Pending };
        let mut answers = Answers::new();
        ready!(mailbox.poll_replies(cx, || self.lease.deferrable_grants(), &mut answers));
        self.handle(&mut answers);
        Poll::Ready(())
    }

    /// Call this once [`Lease::poll_timeout`] has passed.
    pub(crate) fn handle_timeout(&mut self) {
        self.take_answers();
        self.mutate(|lease, clock| lease.handle_timeout(clock.now()));
    }

    /// Waits for the next event of the lease.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future loses nothing: the calls continue, and a later `event` processes their
    /// replies.
    pub(crate) async fn event(&mut self) -> Event {
        // If no node is reachable, the event is ready immediately. Yield, so that a retry loop
        // cannot starve the tasks that reconnect.
        consume_budget().await;
        let clock = self.epoch.clock.clone();
        loop {
            let due = self.lease.poll_timeout();
            let timer = Timer::new(due, due == self.lease.reply_deadline());
            tokio::select! {
                biased;
                event = poll_fn(|cx| self.poll(cx)) => if let Some(event) = event {
                    return event;
                },
                () = timer.wait(&clock) => self.handle_timeout(),
            }
        }
    }

    /// Processes the replies that have arrived, without waiting.
    pub(crate) fn take_answers(&mut self) {
        let Some(mailbox) = self.mailbox.as_ref().filter(|mailbox| mailbox.has_answers()) else {
            return;
        };
        self.handle(&mut mailbox.take());
    }

    fn handle(&mut self, answers: &mut Answers) {
        // Use the time of processing, not of arrival: the validity must hold when the caller gets
        // the lock (rule 1).
        let now = self.epoch.clock.now();
        for answer in answers.drain(..) {
            self.open_calls = self.open_calls.saturating_sub(1);
            let node = answer.node;
            let key = self.lease.key();
            tracing::debug!(%node, %key, reply = %self.lease.weighed(&answer), "vote");
            self.lease.handle_answer(answer, now);
            if self.lease.has_unsent() {
                self.pump();
            }
        }
        self.pump();
    }

    /// Publishes the lease's state, and then hands its pending calls to the nodes. In this order,
    /// the holder learns that the lock has ended before any release is sent (rule 8).
    fn pump(&mut self) {
        self.watched.publish(&self.lease);
        self.hold.see(&self.lease, LOSS_LEAD_TIME, || self.epoch.clock.now());
        if !self.lease.may_resend_writes()
            && let Some(mailbox) = &self.mailbox
        {
            mailbox.end();
        }

        // Read the clock once for all calls. The send time of the later calls is then slightly
        // early, by far less than a cleanup's margin.
        let mut now = None;
        while let Some(ToSend { node: id, call, mut operation, cleanup }) = self.lease.poll_send() {
            let mailbox = self.mailbox();
            let Some(node) = self.epoch.nodes.get(id.index()) else { continue };
            if let Operation::Queue { key, owner, polls, .. } = &mut operation {
                *polls = node.needs_polling();
                // The holder needs no wake-up. But after its release, a late one must pass the key
                // on.
                let listen =
                    || Box::new(self.epoch.wakeups.listen(*owner, key.clone(), Mailbox::new()));
                self.listening.get_or_insert_with(listen);
            }

            let overwrite_ttl = Some(self.lease.overwrite_ttl());
            let traffic = Traffic::of_lease(&self.lease, &operation);
            let outgoing = Box::write(
                Box::new_uninit(),
                Outgoing { operation, overwrite_ttl, cleanup, mailbox, call },
            );
            let accepted = self.epoch.send(id, traffic, outgoing);
            self.open_calls += u32::from(accepted.is_ok());
            let now = *now.get_or_insert_with(|| self.epoch.clock.now());
            self.lease.handle_sent(id, call, accepted, now);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.take_answers();
        if self.watched.is_cut_off() {
            self.leave_to_expire();
        }
        if self.extras.is_some() {
            self.postpone_release();
        }
        if self.is_registered
            && self.lease.validity().is_some()
            && self.epoch.nodes.iter().any(Node::has_ended)
        {
            self.report_unreleased();
        }

        let loss = self.take_loss();
        let was_held = self.lease.validity().is_some();
        if self.lease.end() != Some(End::Released) {
            self.end(Lease::abandon);
        }
        if self.listening.is_some() {
            let now = self.epoch.clock.now();
            self.epoch.wakeups.change(|cohorts| cohorts.forget_lease(&self.lease, now));
        }

        // Only now may `close` stop waiting for the lease, as its releases have been handed to the
        // nodes.
        if self.is_registered {
            self.epoch.open_work.held.lock().remove(&self.lease.owner());
        }
        self.counted = None;

        if let Some(loss) = loss {
            self.log_late_loss(loss);
        }
        if was_held {
            self.log_step("releasing");
        }
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").field("lease", &self.lease).finish_non_exhaustive()
    }
}
