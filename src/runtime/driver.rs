//! Carries one lease's messages between the protocol and the nodes.
//!
//! A driver has one owner at a time, and moves: from the acquire future to the guard, or to the renewal and back. It decides
//! nothing. Dropping it at any `await` releases everything that was set. That one `Drop` implements cancel safety: the nodes
//! own every call that they admitted, and the cleanups travel with the releases.

mod expiry;
mod extras;

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::task::coop::consume_budget;

use super::alarm::EARLY;
use super::loss::Watched;
use super::timer::Timer;
use crate::clock::Clock;
use crate::metrics;
use crate::node::Outgoing;
use crate::protocol::answer::Answer;
use crate::protocol::lease::{End, Event, Lease, ToSend};
use crate::protocol::message::{CallId, ConnectionId, NotSent};
use crate::protocol::quorum::NodeId;
use crate::protocol::round::Round;
use crate::protocol::time::Instant;
use crate::registry::{Listening, Mailbox};
use crate::runtime::shared::Shared;

/// A lease and its calls in flight.
pub(crate) struct Driver {
    lease: Box<Lease>,
    /// None while the lease has no call under way.
    mailbox: Option<Arc<Mailbox>>,
    watched: Arc<Watched>,
    hold: metrics::Hold,
    /// If the owner waited in the queue: the client listens for it until its releases have been handed to the nodes.
    listening: Option<Box<Listening>>,
    extras: Option<Box<extras::Extras>>,
    /// `None` until the lease has a guard.
    pub(crate) is_renewed: Option<bool>,
    shared: Arc<Shared>,
}

impl Driver {
    /// Starts what the lease wants started.
    pub(crate) fn start(lease: Lease, shared: Arc<Shared>, kind: metrics::Kind) -> Self {
        let (lease, watched, hold) = (Box::new(lease), Arc::default(), metrics::Hold::new(kind));
        let mut driver = Self {
            lease,
            mailbox: Some(Mailbox::new()),
            watched,
            hold,
            listening: None,
            extras: None,
            is_renewed: None,
            shared,
        };
        driver.pump();
        driver
    }

    fn mailbox(&mut self) -> Arc<Mailbox> {
        self.mailbox.get_or_insert_with(Mailbox::new).clone()
    }

    /// Takes in the answers. If no call with this mailbox is left, it gives the mailbox up and returns true. Then no call is
    /// left either that could be sent in a second form after a release (rule 2).
    pub(crate) fn rest(&mut self) -> bool {
        // A call drops the mailbox after it has delivered its answer. Taking an answer in may start more calls.
        let alone = |mailbox: &Arc<Mailbox>| Arc::strong_count(mailbox) == 1;
        let idle = self.mailbox.as_ref().is_none_or(alone);
        self.take_answers();
        if idle && self.mailbox.as_ref().is_none_or(alone) {
            self.mailbox = None;
        }
        self.mailbox.is_none()
    }

    /// The lease, read-only.
    pub(crate) fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The current round with all answers so far, taken in or not.
    pub(crate) fn round(&self) -> Round {
        let mut round = self.lease.round().clone();
        if let Some(mailbox) = &self.mailbox {
            mailbox.look(|answer| {
                if answer.call == self.lease.call() {
                    round.record(answer.node, self.lease.weighed(answer), answer.read);
                }
            });
        }
        round
    }

    /// The term of the lease, for its watchers.
    pub(crate) fn watched(&self) -> &Arc<Watched> {
        &self.watched
    }

    /// Keeps listening for the owner as long as the driver lives.
    pub(crate) fn listen(&mut self, listening: Option<Listening>) {
        self.listening = listening.map(Box::new);
    }

    /// Changes the lease, and sends its commands.
    pub(crate) fn mutate<T>(&mut self, change: impl FnOnce(&mut Lease, &Clock) -> T) -> T {
        let result = change(&mut self.lease, &self.shared.clock);
        self.pump();
        result
    }

    /// Starts the release. [`Event::Released`] follows.
    pub(crate) fn release(&mut self) {
        self.end(Lease::release);
    }

    /// Releases without an event, in any state.
    pub(crate) fn abandon(&mut self) {
        self.end(Lease::abandon);
    }

    fn end(&mut self, end: fn(&mut Lease, Instant)) {
        let was_held = self.lease.validity().is_some();
        if was_held && let Some(ranks) = self.shared.ranks(self.lease.key()) {
            self.lease.note_queues(self.shared.queues(&ranks));
        }
        self.mutate(|lease, clock| end(lease, clock.now()));
        let (Shared { contended_keys, wakeups, clock, .. }, lease) = (&*self.shared, &self.lease);
        if was_held && lease.end() == Some(End::Released) && contended_keys.contains(lease.key()) {
            wakeups.change(|groups| groups.handle_release(lease.owner(), lease.key(), clock.now()));
        }
    }

    /// Starts an extension whose commands go to `batch`, to be sent with those of other leases. Their results come back through
    /// [`Driver::sent`] and [`Driver::answered`].
    pub(crate) fn extend_in_batch(&mut self, extend: impl FnOnce(&mut Lease), batch: impl FnMut(ToSend)) {
        self.rest();
        extend(&mut self.lease);
        self.pump_but(Some(batch));
    }

    /// Whether a node admitted a bundled command.
    pub(crate) fn sent(&mut self, node: NodeId, call: CallId, admitted: Result<ConnectionId, NotSent>) {
        self.mutate(|lease, clock| lease.handle_sent(node, call, admitted, clock.now()));
    }

    /// The answer to a bundled command.
    pub(crate) fn answered(&mut self, answer: Answer) {
        self.mutate(|lease, clock| lease.handle_answer(answer, clock.now()));
    }

    /// What happened, once.
    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        let event = self.lease.poll_event()?;
        self.hold.happened(event, || self.shared.clock.now());
        match event {
            Event::Extended(_) => self.publish(),
            // Even without an undo, the owner must not be sent again: its waiter moves on to a new one.
            Event::Failed(_) if self.lease.end().is_some() => {
                self.mailbox().end();
                self.listening = None;
            }
            _ => {}
        }
        Some(event)
    }

    /// Takes in replies. Ready with the lease's event, or with `None` after replies that caused none.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        if let Some(event) = self.poll_event() {
            return Poll::Ready(Some(event));
        }
        let Some(mailbox) = &self.mailbox else { return Poll::Pending };
        // After the verdict any reply may complete an undo.
        let deferrable = self.lease.deferrable_grants().filter(|_| self.lease.poll_timeout().is_some());
        let mut answers = Vec::new();
        ready!(mailbox.poll_round(cx, deferrable, &mut answers));
        self.handle(&mut answers);
        Poll::Ready(self.poll_event())
    }

    /// The time of [`Lease::poll_timeout`] has come.
    pub(crate) fn handle_timeout(&mut self) {
        self.take_answers();
        self.mutate(|lease, clock| lease.handle_timeout(clock.now()));
    }

    /// Waits for the next event of the lease.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future loses nothing: the calls go on, and a later `event` takes up their answers.
    pub(crate) async fn event(&mut self) -> Event {
        // If no node can be asked, the event is there at once. A loop of such calls must let the tasks run that connect again.
        consume_budget().await;
        let clock = self.shared.clock.clone();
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

    /// Waits until every set and claim has been answered, or until the deadline.
    ///
    /// # Cancellation safety
    ///
    /// As with [`Driver::event`].
    pub(crate) async fn answered_by(&mut self, deadline: Instant) {
        let (mailbox, clock) = (self.mailbox(), self.shared.clock.clone());
        let mut over = pin!(clock.sleep_until(deadline));
        self.take_answers();
        let mut answers = Vec::new();
        while !self.lease.is_answered() {
            tokio::select! {
                biased;
                () = poll_fn(|cx| mailbox.poll_take(cx, &mut answers)) => self.handle(&mut answers),
                () = &mut over => return,
            }
        }
    }

    /// Takes in what has been answered, without waiting.
    pub(crate) fn take_answers(&mut self) {
        if let Some(mailbox) = &self.mailbox {
            let mut answers = mailbox.take();
            self.handle(&mut answers);
        }
    }

    fn handle(&mut self, answers: &mut Vec<Answer>) {
        if answers.is_empty() {
            return;
        }
        // The moment of reading, not of arrival: the validity is checked after the last needed reply was read (rule 1).
        let now = self.shared.clock.now();
        for answer in answers.drain(..) {
            let (node, key) = (answer.node, self.lease.key());
            tracing::debug!(%node, %key, reply = %self.lease.weighed(&answer), "vote");
            self.lease.handle_answer(answer, now);
            if self.lease.has_unsent() {
                self.pump();
            }
        }
        self.pump();
    }

    /// Informs the watchers, and then hands the nodes everything that the lease wants sent.
    fn pump(&mut self) {
        self.pump_but(None::<fn(ToSend)>);
    }

    /// The same, but extensions of the key's life are given to `bundle`, if there is one.
    fn pump_but(&mut self, mut bundle: Option<impl FnMut(ToSend)>) {
        self.watched.tell(&self.lease);
        self.hold.see(&self.lease, EARLY, || self.shared.clock.now());
        // Reuse one clock reading for commands that go out together. For the last of them it is too early by far less than
        // the margin of a cleanup.
        let mut now = None;
        while let Some(send) = self.lease.poll_send() {
            if let Some(bundle) = bundle.as_mut().filter(|_| send.operation.extends()) {
                bundle(send);
                continue;
            }
            let mailbox = self.mailbox();
            let Some(node) = self.shared.nodes.get(send.node.index()) else { continue };
            let (operation, cleanup) = (send.operation, send.cleanup);
            let admitted = node.send(Outgoing { operation, cleanup, mailbox, call: send.call });
            let now = *now.get_or_insert_with(|| self.shared.clock.now());
            self.lease.handle_sent(send.node, send.call, admitted, now);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.take_answers();
        if self.extras.is_some() {
            self.postpone_release();
        }
        let lapse = self.unreported_lapse();
        self.abandon();
        lapse.inspect(|why| self.report_lapse(*why));
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").field("lease", &self.lease).finish_non_exhaustive()
    }
}
