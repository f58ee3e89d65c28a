//! The renewal task: its leases, what each of them waits for, and the calls that carry their extensions.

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
    CallId, Extension, Extensions, MOST_EXTENSIONS, Operation, ReaderAction, Reply,
};
use crate::protocol::quorum::NodeId;
use crate::protocol::renewal::{Due, Renewal};
use crate::protocol::time::Instant;
use crate::registry::Mailbox;
use crate::runtime::driver::Driver;
use crate::runtime::loss::Lost;

/// Most extensions without a verdict: half of the calls that a node admits for commands that create nothing. So releases
/// always find room. At a round trip of 10 ms that is 200 000 in a second.
pub(crate) const MOST_UNDER_WAY: usize = 2_000;

/// Most extensions that are begun in one go, before other tasks get their turn.
const MOST_AT_ONCE: usize = 4 * MOST_EXTENSIONS;

/// By then the nodes that a new lease did not wait for have usually answered.
const FRESH: Duration = Duration::from_millis(10);

/// Otherwise it is looked at again after this, until their connections are given up.
const STALE: Duration = Duration::from_millis(250);

/// Keeps leases until the client is gone.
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
        under_way: BTreeSet::new(),
        bundles: HashMap::new(),
        next_bundle: CallId::default(),
        asked: HashMap::new(),
        fresh: VecDeque::new(),
        stale: VecDeque::new(),
        closed: false,
    };
    loop {
        // First take in releases and answers: a released lease must not be extended, and a confirmed one not again.
        while let Ok(order) = orders.try_recv() {
            work.take_order(order);
        }
        work.take_answers();
        if work.pass() {
            tokio::task::yield_now().await;
            continue;
        }
        let wake = work.wake();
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

/// The renewal's leases and calls.
struct Work {
    nodes: Arc<[Node]>,
    clock: Clock,
    mailbox: Arc<Mailbox>,
    leases: HashMap<LeaseId, Renewing>,
    /// Leases that wait for their next extension, or for their end.
    due: BTreeSet<(Instant, LeaseId)>,
    /// Leases that wait for the verdict on an extension, with its deadline.
    under_way: BTreeSet<(Instant, LeaseId)>,
    /// Whose commands a call carries, in their order.
    bundles: HashMap<CallId, Vec<(LeaseId, CallId)>>,
    next_bundle: CallId,
    /// Where the results of explicit extensions go.
    asked: HashMap<LeaseId, oneshot::Sender<Event>>,
    /// Leases that may still get answers to their acquire or healing, and when to look.
    fresh: VecDeque<(Instant, LeaseId)>,
    stale: VecDeque<(Instant, LeaseId)>,
    closed: bool,
}

struct Renewing {
    kept: Arc<RenewedLease>,
    keep: Renewal,
    waits: Due,
}

/// Releases a lease that has outlived its term. Returns whether it did so.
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
            Order::Keep { id, kept, keep } => {
                self.leases.insert(id, Renewing { kept, keep, waits: Due::Nothing });
                self.fresh.push_back((self.clock.now().after(FRESH), id));
                if self.closed {
                    return self.end(id);
                }
                self.settle(id);
            }
            Order::Extend { id, ttl, told } => {
                if let Some(entry) = self.leases.get_mut(&id) {
                    entry.keep.request(ttl);
                    self.asked.insert(id, told);
                    self.settle(id);
                }
            }
            Order::GiveBack { id, given } => {
                self.forget(id);
                let _ = given.send(());
            }
            Order::LetGo { id } => {
                if let Some(entry) = self.forget(id) {
                    drop(entry.kept.lock().take());
                    drop(entry.kept.take_count());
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
        self.wait(id, Due::Nothing);
        self.asked.remove(&id);
        self.leases.remove(&id)
    }

    /// Ends a lease because the client closes. Its guard may still ask what became of it.
    fn end(&mut self, id: LeaseId) {
        self.wait(id, Due::Nothing);
        self.asked.remove(&id);
        let Some(entry) = self.leases.get(&id) else { return };
        if let Some(driver) = entry.kept.lock().as_mut() {
            driver.watched().over(Lost::Closed);
            driver.abandon();
        }
        drop(entry.kept.take_count());
    }

    /// Gives each answer to its lease.
    fn take_answers(&mut self) {
        for answer in self.mailbox.take() {
            let Some(bundle) = self.bundles.remove(&answer.call) else { continue };
            for (index, (id, call)) in bundle.into_iter().enumerate() {
                let reply = match &answer.reply {
                    Reply::Each(replies) => replies.get(index).cloned(),
                    reply => Some(reply.clone()),
                };
                if let (Some(entry), Some(reply)) = (self.leases.get(&id), reply) {
                    if let Some(driver) = entry.kept.lock().as_mut() {
                        driver.answered(Answer { call, reply, ..answer });
                    }
                    self.settle(id);
                }
            }
        }
    }

    /// Begins the extensions that are due and ends the rounds that waited long enough. Returns whether there is more to do
    /// at once.
    fn pass(&mut self) -> bool {
        let now = self.clock.now();
        while let Some((_, id)) = self.under_way.first().copied().filter(|(at, _)| *at <= now) {
            self.wait(id, Due::Nothing);
            if let Some(entry) = self.leases.get(&id)
                && let Some(driver) = entry.kept.lock().as_mut()
            {
                driver.mutate(|lease, _| entry.keep.handle_timeout(lease, now));
            }
            self.settle(id);
        }
        let is_due = |queue: &VecDeque<(Instant, LeaseId)>| queue.front().is_some_and(|(at, _)| *at <= now);
        while let Some((_, id)) = match is_due(&self.fresh) {
            true => self.fresh.pop_front(),
            false if is_due(&self.stale) => self.stale.pop_front(),
            false => None,
        } {
            self.rest(id, now);
        }
        let mut bundles = BTreeMap::new();
        let (mut begun, mut first) = (0, true);
        while begun < MOST_AT_ONCE && self.under_way.len() < MOST_UNDER_WAY {
            let Some((due, id)) = self.due.first().copied() else { break };
            let joins = self.leases.get(&id).is_some_and(|entry| entry.keep.may_join(now));
            // At least one lease must be due before others join.
            if due > now && (first || !joins) {
                break;
            }
            first = false;
            begun += 1;
            self.begin(id, now, &mut bundles);
        }
        self.send(bundles);
        begun == MOST_AT_ONCE
    }

    /// Frees the memory that a lease needs only while its first answers come in.
    fn rest(&mut self, id: LeaseId, now: Instant) {
        let Some(entry) = self.leases.get(&id) else { return };
        let rests = entry.kept.lock().as_mut().is_none_or(Driver::rest);
        if !rests {
            self.stale.push_back((now.after(STALE), id));
        }
        self.settle(id);
    }

    /// Begins one extension.
    fn begin(&mut self, id: LeaseId, now: Instant, bundles: &mut Bundles) {
        let Some(entry) = self.leases.get_mut(&id) else { return };
        if let Some(driver) = entry.kept.lock().as_mut() {
            if give_up(driver, now) {
                // No event follows. Without its channel the guard asks no longer.
                self.asked.remove(&id);
            } else {
                let extend = |lease: &mut _| entry.keep.extend(lease, now);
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
                    bundles.entry((send.node, is_reader)).or_default().push((id, send.call, extension));
                });
            }
        }
        self.settle(id);
    }

    /// Hands each node the extensions that go to it, as few calls as possible.
    fn send(&mut self, bundles: Bundles) {
        let mut sent = Vec::new();
        for ((node, is_reader), bundle) in bundles {
            let Some(door) = self.nodes.get(node.index()) else { continue };
            let mut bundle = bundle.into_iter();
            loop {
                let (calls, extensions): (Vec<_>, Vec<_>) = bundle
                    .by_ref()
                    .take(if is_reader { 1 } else { MOST_EXTENSIONS })
                    .map(|(id, call, extension)| ((id, call), extension))
                    .unzip();
                let Some(operation) = together(extensions, is_reader) else { break };
                let number = self.next_bundle;
                self.next_bundle = CallId(number.0 + 1);
                self.bundles.insert(number, calls.clone());
                let mailbox = self.mailbox.clone();
                let admitted = door.send(Outgoing { operation, cleanup: None, mailbox, call: number });
                if admitted.is_err() {
                    self.bundles.remove(&number);
                }
                sent.push((node, calls, admitted));
            }
        }
        // Admitted commands first: a refused one may decide the round, and then the lease no longer knows these calls.
        sent.sort_by_key(|(_, _, admitted)| admitted.is_err());
        for (node, calls, admitted) in sent {
            for (id, call) in calls {
                if let Some(entry) = self.leases.get(&id)
                    && let Some(driver) = entry.kept.lock().as_mut()
                {
                    driver.sent(node, call, admitted.clone());
                }
                self.settle(id);
            }
        }
    }

    /// Takes up what happened to a lease, and lets it wait for what comes next.
    fn settle(&mut self, id: LeaseId) {
        let Some(entry) = self.leases.get_mut(&id) else { return };
        let Renewing { kept, keep, .. } = entry;
        let mut kept = kept.lock();
        let waits = match kept.as_mut() {
            Some(driver) => {
                if give_up(driver, self.clock.now()) {
                    self.asked.remove(&id);
                }
                if let Some(event) = driver.poll_event() {
                    let now = self.clock.now();
                    log(event, driver, now);
                    if keep.handle_event(event, driver.lease(), random(), now)
                        && let Some(told) = self.asked.remove(&id)
                    {
                        let _ = told.send(event);
                    }
                }
                keep.due(driver.lease())
            }
            None => Due::Nothing,
        };
        drop(kept);
        self.wait(id, waits);
    }

    /// Lets a lease wait for this, and for nothing else.
    fn wait(&mut self, id: LeaseId, waits: Due) {
        let Some(entry) = self.leases.get_mut(&id).filter(|entry| entry.waits != waits) else { return };
        match std::mem::replace(&mut entry.waits, waits) {
            Due::Extension(at) => self.due.remove(&(at, id)),
            Due::Verdict(at) => self.under_way.remove(&(at, id)),
            Due::Nothing => false,
        };
        match waits {
            Due::Extension(at) => self.due.insert((at, id)),
            Due::Verdict(at) => self.under_way.insert((at, id)),
            Due::Nothing => false,
        };
    }

    /// The next moment with something to do, if nothing happens before.
    fn wake(&self) -> Instant {
        let due = self.due.first().filter(|_| self.under_way.len() < MOST_UNDER_WAY);
        let moments = due
            .into_iter()
            .chain(self.under_way.first())
            .chain(self.fresh.front())
            .chain(self.stale.front())
            .map(|(at, _)| *at);
        moments.min().unwrap_or(Instant::FAR_FUTURE)
    }
}

/// Extensions on their way to nodes, with their leases. Those of readers are apart, because each needs its own call.
type Bundles = BTreeMap<(NodeId, bool), Vec<(LeaseId, CallId, Extension)>>;

/// One operation for all of these; `None` for none.
fn together(mut extensions: Vec<Extension>, is_reader: bool) -> Option<Operation> {
    if is_reader {
        let Extension { key, owner, ttl, .. } = extensions.pop()?;
        return Some(Operation::Reader { key, owner, action: ReaderAction::Extend { ttl } });
    }
    if extensions.len() == 1 {
        return extensions.pop().map(Operation::from);
    }
    Extensions::new(extensions).map(|extensions| Operation::ExtendAll { extensions })
}
