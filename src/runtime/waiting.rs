//! Carries one waiter's messages: from waiting in the queue to holding the lock, or out of the queue.
//!
//! It decides nothing. Dropping it at any `await` leaves the queue, and undoes a claim that is under way.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rand::random;

use super::attempt::{NotAcquired, Request, failed, new_owner, no_use};
use super::driver::Driver;
use crate::metrics;
use crate::node;
use crate::protocol::acquire::{Acquisition, Step};
use crate::protocol::lease::{Asking, Event as LeaseEvent, Lease};
use crate::protocol::message::Place;
use crate::protocol::time::Instant;
use crate::protocol::wait_queue::group::Stand;
use crate::protocol::wait_queue::rank::{self, QueueNodes, Ranks};
use crate::protocol::wait_queue::waiter::{Event, QueueVote, Waiter, WaiterSettings};
use crate::registry::{Listening, Mailbox, News, Seat};
use crate::runtime::shared::{Counted, Shared};

/// After such a wait for a lock that this client holds itself, the log says so: the waiting task may be the holder.
const LONG_FOR_OWN_LOCK: Duration = Duration::from_secs(10);

/// A waiter and its calls in flight.
struct Queued<'a> {
    shared: &'a Arc<Shared>,
    request: &'a Request,
    queues: QueueNodes,
    waiter: Waiter,
    /// One for each owner: a released owner must not be sent again in another form.
    mailbox: Arc<Mailbox>,
    listening: Option<Listening>,
    seat: Option<Seat>,
    began: Instant,
    told_of_own_lock: bool,
    _waiting: metrics::Waiting,
}

/// Waits in the queue as long as the acquisition says so. Returns the held lock, if a claim brought it.
pub(super) async fn wait(
    shared: &Arc<Shared>,
    request: &Request,
    ranks: &Ranks,
    acquisition: &mut Acquisition,
) -> Result<Option<Box<(Driver, Counted)>>, NotAcquired> {
    // A closing client waits until this waiter has left the queue.
    let counted = Counted::new(shared.clone());
    if shared.closing.is_cancelled() {
        return Err(NotAcquired::Closed);
    }
    let mut in_queue = Queued::new(shared, request, ranks);
    while let Step::Queue { until } = acquisition.step() {
        in_queue.settle()?;
        match in_queue.waiter.poll_event() {
            // Boxed: thousands may wait in the queue, and few of them claim at a time.
            Some(Event::Claim(vote)) => {
                if let Some(driver) = Box::pin(in_queue.claim(vote, acquisition)).await? {
                    return Ok(Some(Box::new((driver, counted))));
                }
            }
            Some(Event::Queued { place, dropped }) => in_queue.stand(place, dropped, acquisition),
            Some(Event::Unable(reply)) => {
                tracing::debug!(key = %request.key, %reply, "no node keeps a queue, asking again at random moments");
                acquisition.handle_unable(&reply, random(), shared.clock.now());
            }
            None => in_queue.rest(until, acquisition).await?,
        }
    }
    Ok(None)
}

impl<'a> Queued<'a> {
    fn new(shared: &'a Arc<Shared>, request: &'a Request, ranks: &Ranks) -> Self {
        let slowest = shared.slowest();
        let worst = shared.worst_round_trip.worst().max(slowest.smoothed().unwrap_or_default());
        let settings = WaiterSettings {
            client: shared.wakeups.client(),
            hand_over: rank::hand_over(worst, request.terms.ttl),
            reply_timeout: request.terms.timeouts.adapted(slowest).reply,
            drift: request.terms.drift,
        };
        Self {
            shared,
            request,
            queues: shared.queues(ranks),
            waiter: Waiter::new(request.key.clone(), *ranks, settings, random()),
            mailbox: Mailbox::new(),
            listening: None,
            seat: None,
            began: shared.clock.now(),
            told_of_own_lock: false,
            _waiting: metrics::Waiting::new(),
        }
    }

    fn now(&self) -> Instant {
        self.shared.clock.now()
    }

    /// Hands the nodes the waiter's commands, and the waiter new owners.
    fn settle(&mut self) -> Result<(), NotAcquired> {
        self.pump();
        if let Some((node, waited)) = self.waiter.poll_missed() {
            self.shared.wakeups.took(node, waited);
        }
        while self.waiter.wants_owner() {
            let (owner, node) = (new_owner(self.request)?, self.waiter.node());
            // The earlier owner is never sent again, in any form.
            self.mailbox.end();
            self.mailbox = Mailbox::new();
            if let Some(seat) = self.seat.take() {
                seat.move_on(node);
            }
            let key = self.request.key.clone();
            self.listening = Some(self.shared.wakeups.listen(owner, key, self.mailbox.clone()));
            self.shared.contended_keys.note(&self.request.key, node);
            let at_once = !self.waiter.wants_turn() || self.shared.wakeups.enter(owner, node);
            self.waiter.supply(owner, self.is_deaf(), at_once, self.now());
            self.pump();
        }
        Ok(())
    }

    fn pump(&mut self) {
        while let Some(send) = self.waiter.poll_send() {
            let Some(node) = self.shared.nodes.get(send.node.index()) else { continue };
            let (operation, cleanup, mailbox) = (send.operation, send.cleanup, self.mailbox.clone());
            self.shared.wakeups.handle_send(&operation, self.now());
            let admitted = node.send(node::Outgoing { operation, cleanup, mailbox, call: send.call });
            if send.leaves {
                self.listening = None;
            }
            self.waiter.handle_sent(send.call, admitted, self.now());
        }
    }

    /// Waits for news, for the waiter's next moment, or for the end of the wait.
    async fn rest(&mut self, until: Instant, acquisition: &mut Acquisition) -> Result<(), NotAcquired> {
        let shared = self.shared;
        let due = self.waiter.poll_timeout().unwrap_or(Instant::FAR_FUTURE);
        tokio::select! {
            biased;
            why = no_use(shared) => return Err(why),
            news = poll_fn(|cx| self.mailbox.poll_news(cx)) => self.take(news),
            () = shared.clock.doze_until(due.min(until)) => {
                let now = shared.clock.now();
                acquisition.handle_timeout(now);
                if acquisition.step() == (Step::Queue { until }) {
                    self.refresh_waiter();
                    self.waiter.handle_timeout(now);
                }
            }
        }
        Ok(())
    }

    /// Tells the waiter what has changed since it entered: how the nodes rank, and whether its node can wake it.
    fn refresh_waiter(&mut self) {
        if let Some(ranks) = self.shared.ranks(&self.request.key) {
            self.waiter.rank_anew(ranks);
            self.queues = self.shared.queues(&ranks);
        }
        self.waiter.set_reply_timeout(self.request.terms.timeouts.adapted(self.shared.slowest()).reply);
        self.waiter.set_polls(self.is_deaf());
    }

    /// Whether wake-ups of the waiter's node do not reach the client.
    fn is_deaf(&self) -> bool {
        self.shared.nodes.get(self.waiter.node().index()).is_some_and(node::Node::is_deaf)
    }

    fn take(&mut self, news: News) {
        self.refresh_waiter();
        let now = self.now();
        for answer in news.answers {
            tracing::trace!(node = %answer.node, reply = %answer.reply, "queue");
            let took = self.waiter.handle_reply(answer.call, answer.connection, answer.reply, now);
            if let Some(took) = took {
                self.shared.worst_round_trip.note(took);
                self.shared.wakeups.took(answer.node, took);
            }
        }
        if let Some(signals) = news.signals {
            self.waiter.handle_signals(&signals, now);
        }
    }

    /// The waiter has a place in the queue, and in its client's group.
    fn stand(&mut self, place: Place, dropped: bool, acquisition: &mut Acquisition) {
        let (owner, wakeups) = (self.waiter.owner(), &self.shared.wakeups);
        self.shared.note_life(&self.request.key, place.holder.as_ref());
        self.tell_of_own_lock(&place);
        if place.entered {
            metrics::queue_position(place.before.saturating_add(1));
        }
        let usable = self.waiter.better().filter(|node| self.shared.is_usable(*node)).collect();
        self.seat.get_or_insert_with(|| wakeups.seat(owner));
        wakeups.stand(&mut self.waiter, Stand { score: place.score, dropped, time: place.time, usable });
        acquisition.handle_queued(self.waiter.node(), place.holder);
    }

    fn tell_of_own_lock(&mut self, place: &Place) {
        let waits_long = self.now().since(self.began) >= LONG_FOR_OWN_LOCK;
        let is_own = || place.holder.as_ref().is_some_and(|holder| self.shared.holds(&holder.value));
        if waits_long && !self.told_of_own_lock && is_own() {
            self.told_of_own_lock = true;
            tracing::info!(
                key = %self.request.key,
                "waiting for 10 s for a lock that this client holds itself: if the same task has it, the task waits for itself"
            );
        }
    }

    /// Claims all nodes under the waiter's owner.
    async fn claim(
        &mut self,
        vote: QueueVote,
        acquisition: &mut Acquisition,
    ) -> Result<Option<Driver>, NotAcquired> {
        self.seat = None;
        let (key, terms) = (self.request.key.clone(), self.request.terms.adapted(self.shared.slowest()));
        let options = self.request.options(self.shared, Some(self.queues), Some(vote));
        let lease = Lease::acquire(terms, key, self.waiter.owner(), Asking::Claim, options, self.now());
        let mut driver = Driver::start(lease, self.shared.clone(), self.request.metrics_kind);
        driver.listen(self.listening.take());
        let event = {
            let mut event = pin!(driver.event());
            tokio::select! {
                biased;
                // The wait ends with the client; the driver undoes the claim.
                why = no_use(self.shared) => return Err(why),
                event = &mut event => event,
            }
        };
        let LeaseEvent::Failed(failure) = event else { return Ok(Some(driver)) };
        self.refresh_waiter();
        let claim_failure = self.waiter.claim_failure(driver.lease().round());
        tracing::debug!(key = %self.request.key, %failure, "claim failed");
        let failed = failed(self.shared, &driver, failure);
        let doubt = driver.surrender();
        self.waiter.claim_failed(doubt, claim_failure, self.now());
        acquisition.handle_claim_failed(failed, self.now());
        if acquisition.awaits_undo() {
            driver.undone().await;
        }
        Ok(None)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.waiter.give_up();
        self.pump();
    }
}
