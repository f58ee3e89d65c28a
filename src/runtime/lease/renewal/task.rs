//! The renewal task: it wakes each auto-renewed lease for its replies and its timers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::Span;

use super::{Fresh, IN_RENEWAL_TASK, LeaseId, Order, Orders, Slot};
use crate::clock::Clock;
use crate::node::redis::MAX_BATCH;
use crate::node::{Cork, Node};
use crate::protocol::lock::lease::{Event, NotExtended};
use crate::protocol::lock::renewal::{Due, Renewal};
use crate::protocol::lock::{Instant, QuickMap};
use crate::runtime::epoch::watched::Lost;
use crate::runtime::lease::driver::Driver;
use crate::sync::Mutex;

/// The most undecided extensions: about half of a node's limit for releases, so that those always
/// find room. At a round trip of 10 ms this allows 200,000 a second.
const MAX_EXTENSIONS_IN_FLIGHT: usize = 2_000;

/// The most extensions that start together. With several batches for each wake-up, the client and
/// the nodes work on warm caches and need fewer system calls. More than four save no further CPU
/// time, and would delay other calls.
const MAX_EXTENSIONS_PER_PASS: usize = 4 * MAX_BATCH;

/// The most orders, and the most leases with replies, between two passes. Callers on other threads
/// can send orders faster than this task takes them, and must not keep it from renewing, or the
/// node tasks from running.
const MAX_INPUTS_PER_PASS: usize = 1_024;

/// Renews leases until the client shuts down.
pub(crate) async fn run(
    nodes: Arc<[Node]>,
    orders: Orders,
    clock: Clock,
    shutdown: CancellationToken,
) {
    IN_RENEWAL_TASK.scope((), work(nodes, orders, clock, shutdown)).await;
}

async fn work(nodes: Arc<[Node]>, orders: Orders, clock: Clock, shutdown: CancellationToken) {
    let Orders { receiver: mut orders, fresh } = orders;
    let (replied, mut with_replies) = mpsc::unbounded_channel();
    let mut work = Work {
        nodes,
        clock,
        replied,
        fresh,
        leases: QuickMap::default(),
        due: BTreeSet::new(),
        in_flight: BTreeSet::new(),
        result_senders: QuickMap::default(),
        closed: false,
    };

    loop {
        // Process orders and replies first, so that neither a released lease nor a just-confirmed
        // one is extended.
        let mut taken = 0;
        for order in std::iter::from_fn(|| orders.try_recv().ok()).take(MAX_INPUTS_PER_PASS) {
            work.take_order(order);
            taken += 1;
        }
        for id in std::iter::from_fn(|| with_replies.try_recv().ok()).take(MAX_INPUTS_PER_PASS) {
            work.process(id);
            taken += 1;
        }

        if work.pass() || taken >= MAX_INPUTS_PER_PASS {
            tokio::task::yield_now().await;
            continue;
        }

        let wake = work.next_timeout();
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            order = orders.recv() => match order {
                Some(order) => work.take_order(order),
                None => return,
            },
            Some(id) = with_replies.recv() => work.process(id),
            () = work.clock.sleep_until(wake), if wake != Instant::FAR_FUTURE => {}
        }
    }
}

struct Work {
    nodes: Arc<[Node]>,
    clock: Clock,
    /// Where a [`ReplyWaker`] reports its lease.
    replied: mpsc::UnboundedSender<LeaseId>,
    fresh: Arc<Mutex<Fresh>>,
    /// Boxed, because a hash table has up to twice as many places as entries.
    leases: QuickMap<LeaseId, Box<Renewing>>,
    /// Leases that wait for their next extension, or for their end.
    due: BTreeSet<(Instant, LeaseId)>,
    /// Leases that wait for the verdict on an extension, with its deadline.
    in_flight: BTreeSet<(Instant, LeaseId)>,
    /// Where the results of explicit extensions go.
    result_senders: QuickMap<LeaseId, oneshot::Sender<Event>>,
    closed: bool,
}

struct Renewing {
    slot: Arc<Slot>,
    schedule: Renewal,
    waits_for: Due,
    /// The span of the latest extension, until all its replies have been handled.
    span: Span,
}

impl Renewing {
    fn new(slot: Arc<Slot>, schedule: Renewal) -> Box<Self> {
        Box::new(Self { slot, schedule, waits_for: Due::Nothing, span: Span::none() })
    }
}

/// Tells the task which lease has new replies.
struct ReplyWaker(LeaseId, mpsc::UnboundedSender<LeaseId>);

impl Wake for ReplyWaker {
    fn wake(self: Arc<Self>) {
        let _ = self.1.send(self.0);
    }
}

/// Stops renewing a lease that is still valid although its holder was told that it had expired.
/// Returns whether it did so.
fn give_up(driver: &mut Driver, now: Instant) -> bool {
    let gives_up = driver.watched().view().is_outlived_by(driver.lease(), now);
    if gives_up {
        driver.mutate(|lease, _| lease.forfeit());
    }
    gives_up
}

impl Work {
    fn adopt_fresh_leases(&mut self) {
        let fresh = std::mem::take(&mut *self.fresh.lock());
        let mut oldest_first = Vec::from_iter(fresh.leases);
        oldest_first.sort_unstable_by_key(|(id, _)| *id);
        for (id, (slot, mut schedule)) in oldest_first {
            if let Some(driver) =
                slot.driver.lock().as_ref().filter(|driver| driver.is_on_single_group())
            {
                schedule.hasten(driver.lease(), self.leases.len() + 1, driver.jitter());
            }
            self.leases.insert(id, Renewing::new(slot, schedule));
            if self.closed { self.end(id) } else { self.process(id) }
        }
    }

    fn take_order(&mut self, order: Order) {
        // Any other order may concern a fresh lease.
        if self.closed || !matches!(order, Order::Reschedule | Order::Release { .. }) {
            self.adopt_fresh_leases();
        }

        match order {
            Order::Reschedule => {}
            Order::Extend { id, ttl, result_sender } => {
                if let Some(entry) = self.leases.get_mut(&id) {
                    entry.schedule.request(ttl);
                    self.result_senders.insert(id, result_sender);
                    self.process(id);
                }
            }
            Order::Check { slot, seen } => self.check(slot, seen),
            Order::CheckAll { unrenewed: mut slots, seen } => {
                slots.extend(self.renewed());
                slots.into_iter().for_each(|slot| self.check(slot, seen));
            }
            Order::Ping(sender) => drop(sender),
            Order::Release { id } => {
                self.unschedule(id);
                if let Some(entry) = self.leases.remove(&id) {
                    let driver = entry.slot.driver.lock().take();
                    drop(driver);
                }
            }
            Order::Close { any } => {
                self.closed = true;
                let ids: Vec<_> = self.renewed().iter().map(|slot| slot.id).collect();
                ids.iter().for_each(|id| self.end(*id));
                let _ = any.send(!ids.is_empty());
            }
        }
    }

    /// The auto-renewed leases, oldest first. The table's own order differs from run to run.
    fn renewed(&self) -> Vec<Arc<Slot>> {
        let slots = self.leases.values().map(|entry| &entry.slot);
        let mut renewed: Vec<_> = slots.filter(|slot| slot.is_renewed).cloned().collect();
        renewed.sort_unstable_by_key(|slot| slot.id);
        renewed
    }

    /// Schedules a check. A lease that is not renewed stays with the task from now on, so that late
    /// replies are handled.
    fn check(&mut self, slot: Arc<Slot>, seen: Instant) {
        let id = slot.id;
        if !slot.is_renewed {
            // If the guard is using the driver, it repeats the order afterwards.
            let Some(ttl) = slot.driver.lock().as_ref().map(|driver| driver.lease().longest_ttl())
            else {
                return;
            };
            let schedule = Renewal::checks_only(ttl);
            self.leases.entry(id).or_insert_with(|| Renewing::new(slot, schedule));
        }
        if let Some(entry) = self.leases.get_mut(&id) {
            entry.schedule.handle_data_loss(seen);
            self.process(id);
        }
    }

    fn unschedule(&mut self, id: LeaseId) {
        self.reschedule(id, Due::Nothing);
        self.result_senders.remove(&id);
    }

    /// Stops renewing a lease because the client is closing, and tells its holder. As after any
    /// loss, the keys stay until the guard goes (rule 8).
    fn end(&mut self, id: LeaseId) {
        self.unschedule(id);
        let Some(entry) = self.leases.remove(&id) else { return };
        if let Some(driver) = entry.slot.driver.lock().as_mut() {
            driver.watched().end(Lost::Closed);
        }
    }

    /// Times out overdue rounds and starts the next extensions. Returns whether more may be due.
    fn pass(&mut self) -> bool {
        let now = self.clock.now();
        if self.adoption_due() <= now {
            self.adopt_fresh_leases();
        }

        while let Some((_, id)) = self.in_flight.first().copied().filter(|(at, _)| *at <= now) {
            self.reschedule(id, Due::Nothing);
            if let Some(entry) = self.leases.get(&id)
                && let Some(driver) = entry.slot.driver.lock().as_mut()
            {
                let _entered = entry.span.enter();
                driver.take_answers();
                driver.mutate(|lease, _| entry.schedule.handle_timeout(lease, now));
            }
            self.process(id);
        }

        // Leases that are nearly due may join a batch, but only one that is due starts it.
        if self.due.first().is_none_or(|(at, _)| *at > now) {
            return false;
        }
        let may_start = |(at, id): &&(Instant, LeaseId)| {
            self.leases.get(id).is_some_and(|entry| entry.schedule.may_join(*at, now))
        };
        let room = MAX_EXTENSIONS_IN_FLIGHT
            .saturating_sub(self.in_flight.len())
            .min(MAX_EXTENSIONS_PER_PASS);
        let batch: Vec<LeaseId> =
            self.due.iter().take_while(may_start).take(room).map(|(_, id)| *id).collect();

        let cork = Cork::new(&self.nodes);
        for id in &batch {
            if let Some(entry) = self.leases.get_mut(id)
                && let Some(driver) = entry.slot.driver.lock().as_mut()
                && !driver.watched().view().is_outlived_by(driver.lease(), now)
            {
                entry.span =
                    tracing::debug_span!(parent: None, "extend", key = %driver.lease().key());
                driver.note_renewal(entry.schedule.is_late(driver.lease(), now));
                driver.mutate(|lease, _| entry.schedule.extend(lease, now));
            }
        }
        drop(cork);

        batch.iter().for_each(|id| self.process(*id));
        batch.len() == MAX_EXTENSIONS_PER_PASS
    }

    /// Handles a lease's replies and its event, and reschedules it.
    fn process(&mut self, id: LeaseId) {
        let leases = self.leases.len();
        let Some(Renewing { slot, schedule, span, .. }) = self.leases.get_mut(&id).map(Box::as_mut)
        else {
            return;
        };

        let waits_for = slot.driver.lock().as_mut().map_or(Due::Nothing, |driver| {
            let _entered = span.clone().entered();
            let waker = Waker::from(Arc::new(ReplyWaker(id, self.replied.clone())));
            while driver.poll_replies(&mut Context::from_waker(&waker)).is_ready() {}
            let now = self.clock.now();
            if give_up(driver, now) {
                // No event will follow, so drop the channel on which a guard may be waiting.
                self.result_senders.remove(&id);
            }

            if let Some(event) = driver.poll_event() {
                if event == Event::NotExtended(NotExtended::Unconfirmed) {
                    tracing::debug!(
                        key = %driver.lease().key(),
                        "extension not confirmed, trying again"
                    );
                }
                if schedule.handle_event(event, driver.lease(), driver.jitter(), now)
                    && let Some(result_sender) = self.result_senders.remove(&id)
                {
                    let _ = result_sender.send(event);
                }
                if driver.is_on_single_group() {
                    schedule.hasten(driver.lease(), leases, driver.jitter());
                }
            }

            // Late replies can end a lease without an event.
            if driver.lease().end().is_some() {
                driver.log_loss();
            }
            if !driver.awaits_replies() {
                *span = Span::none();
            }
            driver.free_mailbox();
            schedule.due(driver.lease())
        });
        self.reschedule(id, waits_for);
    }

    /// Replaces what a lease is scheduled for.
    fn reschedule(&mut self, id: LeaseId, waits_for: Due) {
        let Some(entry) = self.leases.get_mut(&id).filter(|entry| entry.waits_for != waits_for)
        else {
            return;
        };
        match std::mem::replace(&mut entry.waits_for, waits_for) {
            Due::Extension(at) => self.due.remove(&(at, id)),
            Due::Verdict(at) => self.in_flight.remove(&(at, id)),
            Due::Nothing => false,
        };
        match waits_for {
            Due::Extension(at) => self.due.insert((at, id)),
            Due::Verdict(at) => self.in_flight.insert((at, id)),
            Due::Nothing => false,
        };
    }

    fn next_timeout(&self) -> Instant {
        let due = self.due.first().filter(|_| self.in_flight.len() < MAX_EXTENSIONS_IN_FLIGHT);
        due.into_iter()
            .chain(self.in_flight.first())
            .map(|(at, _)| *at)
            .fold(self.adoption_due(), Instant::min)
    }

    fn adoption_due(&self) -> Instant {
        self.fresh.lock().due.unwrap_or(Instant::FAR_FUTURE)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// The task yields after a pass, so the passes of a full channel are counted by its polls.
    #[tokio::test]
    async fn a_flood_of_orders_does_not_postpone_the_next_pass() {
        let clock = Clock::Tokio(tokio::time::Instant::now());
        let (renewer, orders) = super::super::Renewer::channel(clock.clone());
        let ping = |_| {
            let (sender, answer) = oneshot::channel();
            renewer.order(Order::Ping(sender));
            answer
        };
        let mut answers: Vec<_> = (0..10 * MAX_INPUTS_PER_PASS).map(ping).collect();
        let mut task = Box::pin(run(Arc::new([]), orders, clock, CancellationToken::new()));

        assert_eq!((&mut task).now_or_never(), None);

        answers.retain_mut(|answer| answer.try_recv() == Err(oneshot::error::TryRecvError::Closed));
        assert_eq!(answers.len(), MAX_INPUTS_PER_PASS);
    }
}
