//! One holder with the shipped lease, renewal and cleanups, on nodes that forget its lock. A rival
//! with a third of its TTL or less would take the lock as soon as it could.

use std::collections::VecDeque;
use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::eligibility::Eligibility;
use redquorum::protocol::lock::in_doubt::{Cleanup, CleanupId, CleanupQueue, Leftover};
use redquorum::protocol::lock::lease::{Asking, Lease, Options, Params, TOMBSTONE_CALL, ToSend};
use redquorum::protocol::lock::message::{
    Auxiliary, CallId, ConnectionId, HolderValue, Key, Operation, Owner, ReaderAction, Reply,
    Unknown,
};
use redquorum::protocol::lock::renewal::{Due, Renewal};
use redquorum::protocol::lock::{Drift, Instant, NodeId, NodeSet, Quorum, Timeouts, Ttl};
use redquorum::protocol::nodes::restart::RestartDelay;
use redquorum::protocol::primitives::long_lock::outlasting_ttl;

use crate::simulation::engine::draw::Draw;

const TTLS: [Duration; 3] = [SHORT_TTL, SHORT_TTL, LONG_TTL];
const SHORT_TTL: Duration = Duration::from_secs(9);
const LONG_TTL: Duration = Duration::from_secs(30);
const DEFAULT_TTL: Duration = Duration::from_secs(10);
const RIVALS_DELAY: Duration = Duration::from_secs(3);
const TICK: Duration = Duration::from_millis(20);

/// For so long after a loss, waiters take the key and connections break.
const TURMOIL: Duration = Duration::from_millis(400);

/// By then the holder's cleanups have reached every node.
const CLEANUP_TIME: Duration = Duration::from_secs(3);

const HOLDER: Owner = Owner::from_bytes([1; 16]);
const WAITER: Owner = Owner::from_bytes([2; 16]);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Violation {
    TwoHolders,
    KeyLeft,
    /// A copy of a lost lock's parts could resume it.
    LockRevived,
    KeyOverwritten,
    /// A key that an operator has deleted got a tombstone.
    DeletionUndone,
    /// A default rival would wait for a lost lock's TTL, even if its holder stops sooner.
    TakenForLongLock,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    NoTombstone,
    RefusalIsFinal,
    FurtherLossIgnored,
    TombstoneEndsEarly,
    TombstoneIsOwnKey,
    TombstoneOverwrites,
    TombstoneIsNotCleared,
    FailedClearingIsForgotten,
    DeletionCountsAsLoss,
    RejoinIsNotRenewed,
    RejoinIsLong,
}

pub const BUGS: &[(Bug, Violation)] = &[
    (Bug::NoTombstone, Violation::TwoHolders),
    (Bug::RefusalIsFinal, Violation::TwoHolders),
    (Bug::FurtherLossIgnored, Violation::TwoHolders),
    (Bug::TombstoneEndsEarly, Violation::TwoHolders),
    (Bug::TombstoneIsOwnKey, Violation::LockRevived),
    (Bug::TombstoneOverwrites, Violation::KeyOverwritten),
    (Bug::TombstoneIsNotCleared, Violation::KeyLeft),
    (Bug::FailedClearingIsForgotten, Violation::KeyLeft),
    (Bug::DeletionCountsAsLoss, Violation::DeletionUndone),
    (Bug::RejoinIsNotRenewed, Violation::TwoHolders),
    (Bug::RejoinIsLong, Violation::TakenForLongLock),
];

#[derive(Default)]
struct Node {
    store: Store,
    lost_at: Option<Instant>,
    connection: u64,
    in_flight: VecDeque<Call>,
}

struct Call {
    operation: Operation,
    sender: Sender,
    /// When it reaches the node, or then its reply the client.
    arrives: Instant,
    reply: Option<Reply>,
}

enum Sender {
    Lease(CallId, Option<Cleanup>),
    Janitor(CleanupId),
}

struct World {
    draw: Draw,
    bug: Option<Bug>,
    now: Instant,
    key: Key,
    ttl: Duration,
    quorum: Quorum,
    nodes: Vec<Node>,
    lease: Lease,
    renewal: Option<Renewal>,
    cleanups: CleanupQueue,
    /// The latest deadline that the holder has seen. It works until then, or until `stops_at`.
    shown_until: Instant,
    stops_at: Instant,
    has_stopped: bool,
    /// When the client will see the losses so far.
    notices: Vec<Instant>,
    turmoil_until: Instant,
    /// Whether an operator deletes the key instead, and no node loses its data.
    is_deleted: bool,
}

pub fn run(seed: u64, bug: Option<Bug>) -> Result<(), Violation> {
    let mut world = World::new(seed, bug);
    while world.now < world.stops_at.after(CLEANUP_TIME) {
        world.now = world.now.after(TICK);
        world.strike();
        world.drive_lease();
        world.drive_cleanups();
        for node in world.quorum.all() {
            world.carry(node)?;
        }
        world.check()?;
    }

    let (key, now) = (&world.key, world.now);
    let has_key = world.nodes.iter_mut().any(|node| node.store.holder(key, now).is_some());
    if has_key { Err(Violation::KeyLeft) } else { Ok(()) }
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut draw = Draw::new(seed);
        let quorum = Quorum::of(draw.pick(&[1, 1, 3, 5])).expect("some nodes");
        let ttl = draw.pick(&TTLS);
        let params = Params {
            quorum,
            ttl: Ttl::unchecked(ttl),
            drift: Drift::default(),
            min_validity: ttl / 10,
            timeouts: Timeouts { reply: Duration::from_millis(400), limit: None },
        };
        let (key, now) = (Key::new(*b"k"), Instant::default().after(ttl));
        let mut lease =
            Lease::acquire(params, key.clone(), HOLDER, Asking::Set, Options::default(), now);
        if draw.chance(300) {
            lease.share(None);
        }

        Self {
            bug,
            now,
            key,
            ttl,
            quorum,
            nodes: quorum.all().map(|_| Node::default()).collect(),
            lease,
            renewal: None,
            cleanups: CleanupQueue::default(),
            shown_until: Instant::default(),
            stops_at: now.after(Duration::from_millis(draw.between(1_000, 2_200 * ttl.as_secs()))),
            has_stopped: false,
            notices: Vec::new(),
            turmoil_until: Instant::default(),
            is_deleted: draw.chance(100),
            draw,
        }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn soon(&mut self, most_millis: u64) -> Instant {
        self.now.after(Duration::from_millis(self.draw.below(most_millis)))
    }

    fn strike(&mut self) {
        let is_held = self.renewal.is_some() && !self.has_stopped;
        // Some losses must be further apart than a reader joins for.
        if is_held && self.draw.chance(if self.ttl == LONG_TTL { 2 } else { 5 }) {
            self.lose_key();
        }
        if self.now >= self.turmoil_until {
            return;
        }

        let node = NodeId::new(self.draw.below(self.nodes.len() as u64) as usize);
        if self.draw.chance(100) {
            self.break_connection(node);
        } else if is_held && self.draw.chance(200) {
            let (key, ttl) = (self.key.clone(), Ttl::unchecked(TURMOIL));
            let reservation = Operation::Set { key, owner: WAITER, ttl };
            self.nodes[node.index()].store.execute(&reservation, self.now);
        }
    }

    fn lose_key(&mut self) {
        let share = if self.is_deleted { 1_000 } else { self.draw.pick(&[400, 1_000]) };
        for node in &mut self.nodes {
            if self.draw.chance(share) {
                node.store.wipe();
                node.lost_at = (!self.is_deleted).then_some(self.now);
            }
        }

        let is_ignored = self.has(Bug::FurtherLossIgnored) && self.lease.end().is_some();
        if !is_ignored && (!self.is_deleted || self.has(Bug::DeletionCountsAsLoss)) {
            let notice = self.soon(300);
            self.notices.push(notice);
        }
        self.turmoil_until = self.now.after(TURMOIL);
    }

    /// The calls that have not reached the node yet are lost.
    fn break_connection(&mut self, node: NodeId) {
        for call in std::mem::take(&mut self.nodes[node.index()].in_flight) {
            self.answer(node, call, Reply::Unknown(Unknown::ConnectionLost("reset".into())));
        }
        self.nodes[node.index()].connection += 1;
    }

    /// Does what a guard and the renewal task do.
    fn drive_lease(&mut self) {
        let now = self.now;
        if now >= self.stops_at && !std::mem::replace(&mut self.has_stopped, true) {
            if self.draw.chance(500) {
                self.lease.release(now)
            } else {
                self.lease.abandon(now)
            }
            self.turmoil_until = now.after(TURMOIL);
        }

        if let Some(renewal) = self.renewal.as_mut().filter(|_| !self.has_stopped) {
            if self.notices.extract_if(.., |at| *at <= now).count() > 0 {
                renewal.handle_data_loss(now);
            }
            match renewal.due(&self.lease) {
                Due::Extension(at) if at <= now => renewal.extend(&mut self.lease, now),
                Due::Verdict(at) if at <= now => renewal.handle_timeout(&mut self.lease, now),
                _ => {}
            }
        }
        self.drain_lease();
    }

    fn drain_lease(&mut self) {
        while let Some(ToSend { node, call, operation, cleanup }) = self.lease.poll_send() {
            let connection = self.send(node, operation, Sender::Lease(call, cleanup));
            self.lease.handle_sent(node, call, Ok(connection), self.now);
        }

        let Some(event) = self.lease.poll_event() else { return };
        let random = self.draw.next() as u32;
        match &mut self.renewal {
            Some(renewal) => _ = renewal.handle_event(event, &self.lease, random, self.now),
            None => {
                self.renewal = Some(Renewal::new(&self.lease, Ttl::unchecked(self.ttl), random))
            }
        }
        if let Some(validity) = self.lease.validity() {
            self.shown_until = validity.until();
        }
    }

    fn drive_cleanups(&mut self) {
        while let Some(settlement) = self.cleanups.poll_send(self.now) {
            self.send(settlement.node, settlement.operation, Sender::Janitor(settlement.cleanup));
        }
    }

    fn send(&mut self, node: NodeId, operation: Operation, sender: Sender) -> ConnectionId {
        let arrives = self.soon(60);
        let node = &mut self.nodes[node.index()];
        node.in_flight.push_back(Call { operation, sender, arrives, reply: None });
        ConnectionId(node.connection + 1)
    }

    /// Executes and answers the calls that have arrived, in order.
    fn carry(&mut self, node: NodeId) -> Result<(), Violation> {
        let mut calls = std::mem::take(&mut self.nodes[node.index()].in_flight);
        for call in calls.iter_mut().filter(|call| call.reply.is_none()) {
            if call.arrives > self.now {
                break;
            }
            call.reply = Some(self.execute(node, call)?);
            call.arrives = self.soon(60);
        }

        let now = self.now;
        let is_answered = |call: &mut Call| call.reply.is_some() && call.arrives <= now;
        let answered: Vec<_> = std::iter::from_fn(|| calls.pop_front_if(is_answered)).collect();
        self.nodes[node.index()].in_flight = calls;
        for mut call in answered {
            let reply = call.reply.take().expect("executed");
            self.answer(node, call, reply);
            self.drain_lease();
        }
        Ok(())
    }

    fn execute(&mut self, node: NodeId, call: &Call) -> Result<Reply, Violation> {
        let is_of_tombstone = matches!(call.sender, Sender::Lease(TOMBSTONE_CALL, _));
        let is_write = is_of_tombstone && call.operation.creates();
        if is_write && self.is_deleted {
            return Err(Violation::DeletionUndone);
        }

        let (key, now) = (self.key.clone(), self.now);
        let store = &mut self.nodes[node.index()].store;
        let waits = |store: &mut Store| {
            store.holder(&key, now).is_some_and(|it| it.value == HolderValue::Owner(WAITER))
        };
        let has_waited = waits(store);
        let reply = match self.bug {
            Some(bug) if is_of_tombstone => execute_falsely(bug, store, &call.operation, now),
            _ => store.execute(&call.operation, now),
        };
        if has_waited && !waits(store) { Err(Violation::KeyOverwritten) } else { Ok(reply) }
    }

    fn answer(&mut self, node: NodeId, call: Call, reply: Reply) {
        let Node { lost_at, connection, .. } = self.nodes[node.index()];
        let (connection, now) = (ConnectionId(connection + 1), self.now);
        let (number, cleanup) = match call.sender {
            Sender::Lease(number, cleanup) => (number, cleanup),
            Sender::Janitor(id) => return self.cleanups.handle_reply(id, connection, &reply, now),
        };

        if let Some(cleanup) = cleanup.and_then(|it| it.after(connection, &reply, now))
            && !(cleanup.leftover() == Leftover::Tombstone
                && self.has(Bug::FailedClearingIsForgotten))
        {
            self.cleanups.push(cleanup, now);
        }
        let eligibility = Eligibility::CountsFrom(lost_at.map_or_default(|at| at.after(self.ttl)));
        let creates = call.operation.creates();
        let answer =
            Answer { node, call: number, connection, creates, reply, eligibility, read: now };
        self.lease.handle_answer(answer, now);
    }

    fn check(&mut self) -> Result<(), Violation> {
        let (mut free, mut with_owner) = (NodeSet::EMPTY, NodeSet::EMPTY);
        for (id, node) in self.quorum.all().zip(&mut self.nodes) {
            let votes = node.lost_at.is_none_or(|at| self.now.since(at) > RIVALS_DELAY);
            match node.store.holder(&self.key, self.now).map(|holder| holder.value) {
                None if votes => free.insert(id),
                Some(HolderValue::Owner(HOLDER)) => with_owner.insert(id),
                _ => {}
            }
        }

        let works = !self.has_stopped && self.now < self.shown_until;
        if works && !self.is_deleted && self.quorum.is_reached_by(free) {
            return Err(Violation::TwoHolders);
        }
        // With several nodes, a heal may still have been under way at the loss.
        let is_lost = works && self.lease.end().is_some();
        if is_lost && self.nodes.len() == 1 && !with_owner.is_empty() {
            return Err(Violation::LockRevived);
        }
        if is_lost && self.nodes.len() == 1 && self.shows_long_lock() {
            return Err(Violation::TakenForLongLock);
        }
        Ok(())
    }

    fn shows_long_lock(&mut self) -> bool {
        let delay = RestartDelay::new(Ttl::unchecked(DEFAULT_TTL), Drift::default());
        let holder = self.nodes[0].store.holder(&self.key, self.now);
        holder.is_some_and(|holder| outlasting_ttl(&holder, delay).is_some())
    }
}

/// Executes the write or the deletion of a tombstone.
fn execute_falsely(bug: Bug, store: &mut Store, operation: &Operation, now: Instant) -> Reply {
    if let Operation::Reader { key, owner, action: ReaderAction::Claim { .. } } = operation {
        if bug == Bug::RejoinIsNotRenewed && store.reader_ttl(key, *owner, now).is_some() {
            return Reply::Granted;
        }
        if bug == Bug::RejoinIsLong {
            let action = ReaderAction::Claim { ttl: Ttl::unchecked(LONG_TTL), gate: None };
            return store
                .execute(&Operation::Reader { key: key.clone(), owner: *owner, action }, now);
        }
    }
    let Operation::Auxiliary { key, request } = operation else {
        return store.execute(operation, now);
    };
    let key = key.clone();
    match (bug, request) {
        (Bug::NoTombstone, _) | (Bug::TombstoneIsNotCleared, Auxiliary::ClearTombstone(_)) => {
            Reply::Granted
        }
        (Bug::RefusalIsFinal, Auxiliary::SetTombstone { .. }) => {
            store.execute(operation, now);
            Reply::Granted
        }
        (Bug::TombstoneEndsEarly, &Auxiliary::SetTombstone { owner, ttl }) => {
            let ttl = Ttl::unchecked(ttl.duration() * 9 / 10);
            let request = Auxiliary::SetTombstone { owner, ttl };
            store.execute(&Operation::Auxiliary { key, request }, now)
        }
        (Bug::TombstoneIsOwnKey, &Auxiliary::SetTombstone { owner, ttl }) => {
            store.execute(&Operation::Set { key, owner, ttl }, now)
        }
        (Bug::TombstoneOverwrites, Auxiliary::SetTombstone { .. }) => {
            store.remove(&key);
            store.execute(operation, now)
        }
        _ => store.execute(operation, now),
    }
}
