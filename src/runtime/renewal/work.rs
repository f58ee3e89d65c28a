//! The renewal task: its timers, and the batching of extensions.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use rand::random;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{LeaseId, Order, Orders, RenewedLease};
use crate::clock::Clock;
use crate::node::{Node, Outgoing};
use crate::protocol::answer::Answer;
use crate::protocol::lease::{Event, NotExtended};
use crate::protocol::message::{
    CallId, Extension, Extensions, MAX_BATCH_EXTENSIONS, Operation, ReaderAction, Reply,
};
use crate::protocol::quorum::NodeId;
use crate::protocol::renewal::{Due, Renewal};
use crate::protocol::time::Instant;
use crate::registry::Mailbox;
use crate::runtime::driver::Driver;
use crate::runtime::loss::Lost;

/// The most undecided extensions: about half of a node's admission limit for releases, so that those always find room. At a
/// round trip of 10 ms this allows 200,000 a second.
pub(crate) const MAX_EXTENSIONS_IN_FLIGHT: usize = 2_000;

/// The most extensions started in one pass, before yielding to other tasks.
const MAX_STARTS_PER_PASS: usize = 4 * MAX_BATCH_EXTENSIONS;

/// When a new lease's mailbox is first freed. By then the slower nodes have usually replied.
const FREE_MAILBOX_AFTER: Duration = Duration::from_millis(10);

/// The interval between further tries to free it, while replies are outstanding.
const FREE_MAILBOX_RETRY: Duration = Duration::from_millis(250);

/// Renews leases until the client shuts down.
pub(crate) async fn run(
    nodes: Arc<[Node]>,
    Orders(mut orders): Orders,
    clock: Clock,
    shutdown: CancellationToken,
) {
    let mut work = Work {
        nodes,
        clock,
        mailbox: Mailbox::new(),
        leases: HashMap::new(),
        due: BTreeSet::new(),
        in_flight: BTreeSet::new(),
        batches: HashMap::new(),
        next_batch: CallId::default(),
        result_senders: HashMap::new(),
        mailboxes_to_free: VecDeque::new(),
        mailbox_retries: VecDeque::new(),
        closed: false,
    };
    loop {
        // Process orders and replies first, so that neither a released lease nor a just-confirmed one is extended.
        while let Ok(order) = orders.try_recv() {
            work.take_order(order);
        }
        work.take_answers();
        if work.pass() {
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
            () = poll_fn(|cx| work.mailbox.poll_any(cx)) => {}
            () = work.clock.sleep_until(wake), if wake != Instant::FAR_FUTURE => {}
        }
    }
}

/// The state of the renewal task.
struct Work {
    nodes: Arc<[Node]>,
    clock: Clock,
    mailbox: Arc<Mailbox>,
    leases: HashMap<LeaseId, Renewing>,
    /// Leases that wait for their next extension, or for their end.
    due: BTreeSet<(Instant, LeaseId)>,
    /// Leases that wait for the verdict on an extension, with its deadline.
    in_flight: BTreeSet<(Instant, LeaseId)>,
    /// The leases and call IDs in each batch, in order.
    batches: HashMap<CallId, Vec<(LeaseId, CallId)>>,
    next_batch: CallId,
    /// Where the results of explicit extensions go.
    result_senders: HashMap<LeaseId, oneshot::Sender<Event>>,
    /// New leases whose mailbox is still to be freed, and when. `mailbox_retries` has those that need another try.
    mailboxes_to_free: VecDeque<(Instant, LeaseId)>,
    mailbox_retries: VecDeque<(Instant, LeaseId)>,
    closed: bool,
}

struct Renewing {
    renewed: Arc<RenewedLease>,
    schedule: Renewal,
    waits_for: Due,
}

/// Releases a lease that is still valid although its holder was told that it had expired. Returns whether it did so.
fn give_up(driver: &mut Driver, now: Instant) -> bool {
    let gives_up = driver.watched().term().is_outlived_by(driver.lease(), now);
    if gives_up {
        tracing::warn!(key = %driver.lease().key(), "a kept lock was extended too late: its holder had been told of the loss, so it is released");
        driver.abandon();
    }
    gives_up
}

fn log(event: Event, driver: &Driver, now: Instant) {
    let key = driver.lease().key();
    match event {
        Event::NotExtended(NotExtended::Unconfirmed) => {
            tracing::debug!(%key, "extension not confirmed, trying again")
        }
        Event::NotExtended(NotExtended::Lost | NotExtended::Expired) => {
            let why = driver.watched().lost_by(now).unwrap_or(Lost::Expired);
            tracing::warn!(%key, %why, "kept lock lost");
        }
        _ => {}
    }
}

impl Work {
    fn take_order(&mut self, order: Order) {
        match order {
            Order::Renew { id, renewed, schedule } => {
                self.leases.insert(id, Renewing { renewed, schedule, waits_for: Due::Nothing });
                self.mailboxes_to_free.push_back((self.clock.now().after(FREE_MAILBOX_AFTER), id));
                if self.closed {
                    return self.end(id);
                }
                self.process_event(id);
            }
            Order::Extend { id, ttl, result_sender } => {
                if let Some(entry) = self.leases.get_mut(&id) {
                    entry.schedule.request(ttl);
                    self.result_senders.insert(id, result_sender);
                    self.process_event(id);
                }
            }
            Order::GiveBack { id, done } => {
                self.forget(id);
                let _ = done.send(());
            }
            Order::Release { id } => {
                if let Some(entry) = self.forget(id) {
                    drop(entry.renewed.lock().take());
                    drop(entry.renewed.take_count());
                }
            }
            Order::Close { any } => {
                self.closed = true;
                let ids: Vec<_> = self.leases.keys().copied().collect();
                let _ = any.send(!ids.is_empty());
                ids.into_iter().for_each(|id| self.end(id));
            }
        }
    }

    fn forget(&mut self, id: LeaseId) -> Option<Renewing> {
        self.reschedule(id, Due::Nothing);
        self.result_senders.remove(&id);
        self.leases.remove(&id)
    }

    /// Releases a lease because the client is closing. The entry stays, so that its guard can learn the reason.
    fn end(&mut self, id: LeaseId) {
        self.reschedule(id, Due::Nothing);
        self.result_senders.remove(&id);
        let Some(entry) = self.leases.get(&id) else { return };
        if let Some(driver) = entry.renewed.lock().as_mut() {
            driver.watched().over(Lost::Closed);
            driver.abandon();
        }
        drop(entry.renewed.take_count());
    }

    /// Splits the replies to batches among their leases.
    fn take_answers(&mut self) {
        for answer in self.mailbox.take() {
            let Some(batch) = self.batches.remove(&answer.call) else { continue };
            for (index, (id, call)) in batch.into_iter().enumerate() {
                let reply = match &answer.reply {
                    Reply::Each(replies) => replies.get(index).cloned(),
                    reply => Some(reply.clone()),
                };
                if let (Some(entry), Some(reply)) = (self.leases.get(&id), reply) {
                    if let Some(driver) = entry.renewed.lock().as_mut() {
                        driver.answered(Answer { call, reply, ..answer });
                    }
                    self.process_event(id);
                }
            }
        }
    }

    /// Times out overdue rounds and starts the extensions that are due. Returns whether more are due.
    fn pass(&mut self) -> bool {
        let now = self.clock.now();
        while let Some((_, id)) = self.in_flight.first().copied().filter(|(at, _)| *at <= now) {
            self.reschedule(id, Due::Nothing);
            if let Some(entry) = self.leases.get(&id)
                && let Some(driver) = entry.renewed.lock().as_mut()
            {
                driver.mutate(|lease, _| entry.schedule.handle_timeout(lease, now));
            }
            self.process_event(id);
        }
        let is_due = |queue: &VecDeque<(Instant, LeaseId)>| queue.front().is_some_and(|(at, _)| *at <= now);
        while let Some((_, id)) = match is_due(&self.mailboxes_to_free) {
            true => self.mailboxes_to_free.pop_front(),
            false if is_due(&self.mailbox_retries) => self.mailbox_retries.pop_front(),
            false => None,
        } {
            self.free_mailbox(id, now);
        }
        let mut batches = BTreeMap::new();
        let (mut begun, mut first) = (0, true);
        while begun < MAX_STARTS_PER_PASS && self.in_flight.len() < MAX_EXTENSIONS_IN_FLIGHT {
            let Some((due, id)) = self.due.first().copied() else { break };
            let joins = self.leases.get(&id).is_some_and(|entry| entry.schedule.may_join(now));
            // Leases that are nearly due may join a batch, but only one that is due starts it.
            if due > now && (first || !joins) {
                break;
            }
            first = false;
            begun += 1;
            self.begin(id, now, &mut batches);
        }
        self.send(batches);
        begun == MAX_STARTS_PER_PASS
    }

    /// Frees a lease's mailbox once its acquire has had all replies.
    fn free_mailbox(&mut self, id: LeaseId, now: Instant) {
        let Some(entry) = self.leases.get(&id) else { return };
        let is_freed = entry.renewed.lock().as_mut().is_none_or(Driver::free_mailbox);
        if !is_freed {
            self.mailbox_retries.push_back((now.after(FREE_MAILBOX_RETRY), id));
        }
        self.process_event(id);
    }

    /// Starts one extension, and adds its commands to the batches.
    fn begin(&mut self, id: LeaseId, now: Instant, batches: &mut Batches) {
        let Some(entry) = self.leases.get_mut(&id) else { return };
        if let Some(driver) = entry.renewed.lock().as_mut() {
            if give_up(driver, now) {
                // No event will follow, so drop the channel on which a guard may be waiting.
                self.result_senders.remove(&id);
            } else {
                let extend = |lease: &mut _| entry.schedule.extend(lease, now);
                driver.extend_in_batch(extend, |send| {
                    let (is_reader, extension) = match send.operation {
                        Operation::Extend { key, owner, ttl, carry } => {
                            (false, Extension { key, owner, ttl, carry })
                        }
                        Operation::Reader { key, owner, action: ReaderAction::Extend { ttl } } => {
                            (true, Extension { key, owner, ttl, carry: None })
                        }
                        _ => return,
                    };
                    batches.entry((send.node, is_reader)).or_default().push((id, send.call, extension));
                });
            }
        }
        self.process_event(id);
    }

    /// Sends each node its extensions, in as few calls as possible.
    fn send(&mut self, batches: Batches) {
        let mut sent = Vec::new();
        for ((node, is_reader), batch) in batches {
            let Some(handle) = self.nodes.get(node.index()) else { continue };
            let mut batch = batch.into_iter();
            loop {
                let (calls, extensions): (Vec<_>, Vec<_>) = batch
                    .by_ref()
                    .take(if is_reader { 1 } else { MAX_BATCH_EXTENSIONS })
                    .map(|(id, call, extension)| ((id, call), extension))
                    .unzip();
                let Some(operation) = batch_operation(extensions, is_reader) else { break };
                let number = self.next_batch;
                self.next_batch = CallId(number.0 + 1);
                self.batches.insert(number, calls.clone());
                let mailbox = self.mailbox.clone();
                let admitted = handle.send(Outgoing { operation, cleanup: None, mailbox, call: number });
                if admitted.is_err() {
                    self.batches.remove(&number);
                }
                sent.push((node, calls, admitted));
            }
        }
        // Report admitted calls first. A refused one may decide the round, after which the lease would not record the
        // others.
        sent.sort_by_key(|(_, _, admitted)| admitted.is_err());
        for (node, calls, admitted) in sent {
            for (id, call) in calls {
                if let Some(entry) = self.leases.get(&id)
                    && let Some(driver) = entry.renewed.lock().as_mut()
                {
                    driver.sent(node, call, admitted.clone());
                }
                self.process_event(id);
            }
        }
    }

    /// Handles a lease's pending event, and reschedules it.
    fn process_event(&mut self, id: LeaseId) {
        let Some(entry) = self.leases.get_mut(&id) else { return };
        let Renewing { renewed, schedule, .. } = entry;
        let mut renewed = renewed.lock();
        let waits_for = match renewed.as_mut() {
            Some(driver) => {
                if give_up(driver, self.clock.now()) {
                    self.result_senders.remove(&id);
                }
                if let Some(event) = driver.poll_event() {
                    let now = self.clock.now();
                    log(event, driver, now);
                    if schedule.handle_event(event, driver.lease(), random(), now)
                        && let Some(result_sender) = self.result_senders.remove(&id)
                    {
                        let _ = result_sender.send(event);
                    }
                }
                schedule.due(driver.lease())
            }
            None => Due::Nothing,
        };
        drop(renewed);
        self.reschedule(id, waits_for);
    }

    /// Replaces what a lease is scheduled for.
    fn reschedule(&mut self, id: LeaseId, waits_for: Due) {
        let Some(entry) = self.leases.get_mut(&id).filter(|entry| entry.waits_for != waits_for) else {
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

    /// The task's next timeout.
    fn next_timeout(&self) -> Instant {
        let due = self.due.first().filter(|_| self.in_flight.len() < MAX_EXTENSIONS_IN_FLIGHT);
        let moments = due
            .into_iter()
            .chain(self.in_flight.first())
            .chain(self.mailboxes_to_free.front())
            .chain(self.mailbox_retries.front())
            .map(|(at, _)| *at);
        moments.min().unwrap_or(Instant::FAR_FUTURE)
    }
}

/// The extensions to send, keyed by node and by whether the leases are readers. Readers' extensions cannot be batched.
type Batches = BTreeMap<(NodeId, bool), Vec<(LeaseId, CallId, Extension)>>;

/// The operation for one batch; `None` if it is empty.
fn batch_operation(mut extensions: Vec<Extension>, is_reader: bool) -> Option<Operation> {
    if is_reader {
        let Extension { key, owner, ttl, .. } = extensions.pop()?;
        return Some(Operation::Reader { key, owner, action: ReaderAction::Extend { ttl } });
    }
    if extensions.len() == 1 {
        return extensions.pop().map(Operation::from);
    }
    Extensions::new(extensions).map(|extensions| Operation::ExtendAll { extensions })
}
