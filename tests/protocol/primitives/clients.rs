//! The simulated clients. They carry out the protocol's decisions as the runtime does, but wait by retrying.

use std::cell::{RefCell, RefMut};
use std::future::poll_fn;
use std::task::Poll;

use redquorum::protocol::fencing::{Fence, Retention};
use redquorum::protocol::lease::{Asking, Event, Lease, Options, ToSend};
use redquorum::protocol::message::{
    Auxiliary, CallId, Data, HolderValue, Key, Operation, Owner, Reply, Unknown,
};
use redquorum::protocol::primitives::holder::{HolderRecord, Occupancy};
use redquorum::protocol::primitives::multi::{self, MultiAcquisition};
use redquorum::protocol::primitives::once::{self, Period};
use redquorum::protocol::primitives::revocation;
use redquorum::protocol::primitives::rw_lock::GateHolder;
use redquorum::protocol::primitives::slots::{self, SlotSearch};
use redquorum::protocol::quorum::Quorum;
use redquorum::protocol::time::Instant;
use redquorum::protocol::validity::Ttl;

use super::node::Claim;
use super::world::{Inbox, World};
use super::{Bug, Invariant, MAX_TTL, ms, terms};

/// All primitives meet on the first key.
const KEYS: [&str; 3] = ["a", "b", "c"];
const KEY: &str = KEYS[0];
const GATE: &str = "gate";
const PERMITS: usize = 2;

fn key(name: &str) -> Key {
    Key::new(name.as_bytes())
}

fn write_record(key: Key, value: &[u8]) -> Operation {
    Operation::Auxiliary {
        key,
        request: Auxiliary::WriteRecord { value: value.into(), ttl: Ttl::unchecked(100 * MAX_TTL) },
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Plain,
    Fenced,
    Gate(GateHolder),
    Reader { yields: bool },
}

#[derive(Clone, Copy)]
pub struct Client<'w> {
    pub id: usize,
    pub world: &'w RefCell<World>,
}

/// A lease with its calls in flight. It keeps the world's list of claims up to date.
struct Driver<'w> {
    client: Client<'w>,
    lease: Lease,
    is_reader: bool,
    inbox: Inbox,
}

impl Driver<'_> {
    fn claim(&self, until: Instant) -> Claim {
        Claim { key: self.lease.key().clone(), owner: self.lease.owner(), is_reader: self.is_reader, until }
    }

    fn mutate(&mut self, change: impl FnOnce(&mut Lease, Instant)) {
        let mut world = self.client.world();
        change(&mut self.lease, world.now);
        let until = self.lease.validity().map(|validity| validity.until()).unwrap_or_default();
        world.claims.insert(self.lease.owner(), (self.client.id, self.claim(until), Invariant::Exclusion));
        while let Some(send) = self.lease.poll_send() {
            let (node, call) = (send.node, send.call);
            self.lease.handle_sent(node, call, Ok(world.send(self.client.id, send, &self.inbox)), world.now);
        }
    }

    /// Whether the current round succeeds.
    async fn succeeds(&mut self) -> bool {
        loop {
            for answer in self.inbox.take() {
                self.mutate(|lease, now| lease.handle_answer(answer, now));
            }
            self.mutate(Lease::handle_timeout);
            if let Some(event) = self.lease.poll_event() {
                return matches!(event, Event::Held(_) | Event::Extended(_));
            }
            self.client.pause(1).await;
        }
    }

    async fn extend(&mut self) {
        let ttl = Ttl::unchecked(self.client.ttl());
        self.mutate(|lease, now| lease.extend(ttl, now));
        self.succeeds().await;
    }

    fn is_valid(&self) -> bool {
        self.lease.validity().is_some_and(|validity| validity.holds_at(self.client.now()))
    }
}

impl Drop for Driver<'_> {
    fn drop(&mut self) {
        self.mutate(Lease::abandon);
    }
}

impl<'w> Client<'w> {
    /// Client 0 takes only plain locks. The others mostly use the primitive that the seed selects.
    pub async fn run(self, seed: u64) {
        loop {
            self.pause(if self.id == 0 { 150 } else { 30 }).await;
            let choice = if self.random().is_multiple_of(4) { self.random().into() } else { seed };
            match choice % 9 {
                _ if self.id == 0 => self.work(self.try_once(KEY, Mode::Plain).await).await,
                0 | 1 => self.read().await,
                2 => {
                    self.work(self.all(&[(GATE, Mode::Gate(GateHolder::Writer)), (KEY, Mode::Plain)]).await)
                        .await
                }
                3 => self.lock_all().await,
                4 => self.permit().await,
                5 => self.once().await,
                6 => self.hold_at_least().await,
                7 => self.campaign().await,
                _ => self.revoke().await,
            }
        }
    }

    async fn read(self) {
        let mut reader = self.try_once(KEY, Mode::Reader { yields: true }).await;
        if reader.is_none() {
            reader = self
                .all(&[(GATE, Mode::Gate(GateHolder::Reader)), (KEY, Mode::Reader { yields: false })])
                .await
                .pop();
            self.saw("read through the gate", reader.is_some());
        }
        self.work(reader).await;
    }

    async fn lock_all(self) {
        let mut keys = KEYS.map(|name| (name, Mode::Plain)).to_vec();
        keys.remove(self.random() as usize % KEYS.len());
        let held = self.all(&keys).await;
        self.saw("all keys", !held.is_empty());
        self.work(held).await;
    }

    /// All of these keys, or none.
    async fn all(self, keys: &[(&str, Mode)]) -> Vec<Driver<'w>> {
        let deadline = self.now().after(MAX_TTL);
        let (mut plan, mut held) = (MultiAcquisition::new(keys.len(), deadline), Vec::new());
        loop {
            let step = plan.step(|_| self.random().is_multiple_of(4), self.now());
            let mut outcomes = Vec::new();
            match step.clone() {
                multi::Step::Try(range) => {
                    for mut driver in
                        keys[range].iter().map(|(name, mode)| self.start(name, *mode)).collect::<Vec<_>>()
                    {
                        outcomes.push(driver.succeeds().await.then_some(driver));
                    }
                }
                multi::Step::Wait(index) => outcomes.push(self.wait(keys[index], deadline).await),
                multi::Step::Done if held.iter().all(Driver::is_valid) => {
                    assert!(self.world().bug.is_some() || held.len() == keys.len());
                    return held;
                }
                multi::Step::Done => plan.handle_loss(self.now()),
                multi::Step::Fail => return Vec::new(),
            }
            plan.handle_outcome(&step, outcomes.iter().map(Option::is_some), self.now());
            held.extend(outcomes.into_iter().flatten());
            if !self.has(Bug::WaitsHoldingLaterKey) {
                held.truncate(plan.held());
            }
        }
    }

    async fn permit(self) {
        let deadline = self.now().after(MAX_TTL);
        let mut search = SlotSearch::new(PERMITS, deadline, false, self.random(), self.now());
        let (mut permit, mut queues) = (None, Vec::new());
        while permit.is_none() && self.now() < deadline {
            match search.next(self.now()) {
                slots::Step::Try(slot) => permit = self.try_once(KEYS[slot], Mode::Plain).await,
                slots::Step::Probe(slots) => {
                    let request = Auxiliary::Probe(slots.iter().map(|slot| key(KEYS[*slot])).collect());
                    let replies = self.ask(Operation::Auxiliary { key: key(KEY), request }).await;
                    search.handle_probe(&slots, self.quorum(), &replies, self.random());
                }
                slots::Step::Enqueue(slots) => queues = slots,
                slots::Step::Sleep(_) => {
                    self.pause(10).await;
                    permit =
                        self.try_once(KEYS[queues[self.random() as usize % queues.len()]], Mode::Plain).await;
                }
                slots::Step::Fail => return,
            }
        }
        self.saw("permit", permit.is_some());
        self.work(permit).await;
    }

    async fn once(self) {
        let period = self.now().as_nanos() / 100_000_000;
        let record = once::record_key(&key(KEY), b"", &period.to_be_bytes());
        let Some(lock) = self.try_once(KEY, Mode::Plain).await else { return };
        let replies =
            self.ask(Operation::Auxiliary { key: record.clone(), request: Auxiliary::ReadRecord }).await;
        let state = Period::of(self.quorum(), &replies);
        self.saw("already done", matches!(state, Period::Done { .. }));
        if state != Period::Due || !lock.is_valid() {
            return;
        }
        {
            let mut world = self.world();
            let may_run = world.has_restarts || !world.done.contains(&period);
            world.require(Invariant::RunsOnce, may_run);
        }
        while lock.is_valid() {
            let replies = self.ask(write_record(record.clone(), b"1"));
            if self.has(Bug::OnceReleasesBeforeRecord)
                || once::is_recorded(self.quorum(), &replies.await) && lock.is_valid()
            {
                self.world().done.insert(period);
                return;
            }
        }
    }

    /// Takes a minimum hold, and closes the client at once.
    async fn hold_at_least(self) {
        let Some(mut lock) = self.try_once(KEY, Mode::Plain).await else { return };
        let until = self.now().after(ms(30)).min(lock.lease.validity().unwrap().until());
        lock.lease.hold_until(until);
        let claim = lock.claim(until);
        if self.has(Bug::CloseReleasesMinimumHold) {
            lock.mutate(Lease::release);
        }
        drop(lock);
        self.world().claims.insert(claim.owner, (self.id, claim, Invariant::MinimumHold));
        self.saw("minimum hold", true);
    }

    /// Leads, or else observes the leader.
    async fn campaign(self) {
        if let Some(lock) = self.try_once(KEY, Mode::Fenced).await {
            let (owner, token) = (lock.lease.owner(), lock.lease.fencing_token());
            let term = token.unwrap().as_u64();
            let rises = self.world().terms.values().all(|earlier| *earlier < term);
            self.world().require(Invariant::TermsRise, rises);
            self.world().terms.insert(owner, term);
            let record = HolderRecord { token, acquired: 0, metadata: String::new() };
            drop(self.ask(write_record(key("holder"), &record.encode(owner))));
            return self.work([lock]).await;
        }
        let replies = self.ask(Operation::Inspect { key: key(KEY) }).await;
        let Occupancy::Held(HolderValue::Owner(owner)) = Occupancy::of(self.quorum(), &replies) else {
            return;
        };
        for reply in
            self.ask(Operation::Auxiliary { key: key("holder"), request: Auxiliary::ReadRecord }).await
        {
            let Reply::Data(Data::Record(stored)) = reply else { continue };
            let Some(record) = HolderRecord::decode(&stored, owner) else { continue };
            let is_right = self.world().terms.get(&owner).copied() == record.token.map(u64::from);
            self.world().require(Invariant::RightHolder, is_right);
            self.saw("leader seen", true);
        }
    }

    async fn revoke(self) {
        let replies = self.ask(Operation::Inspect { key: key(KEY) }).await;
        let Occupancy::Held(value) = Occupancy::of(self.quorum(), &replies) else { return };
        let Ok(target) = revocation::target(self.quorum(), &replies, &value.whole()) else { return };
        let replies =
            self.ask(Operation::Auxiliary { key: key(KEY), request: Auxiliary::Revoke(target) }).await;
        self.saw("revoked", revocation::free_in(self.quorum(), &replies).is_some());
    }

    /// Holds these locks for a while, extends them at times, and releases them.
    async fn work(self, held: impl IntoIterator<Item = Driver<'w>>) {
        let mut held: Vec<_> = held.into_iter().collect();
        while !held.is_empty() && !self.random().is_multiple_of(3) {
            self.pause(40).await;
            for driver in &mut held {
                driver.extend().await;
            }
        }
    }

    async fn wait(self, (name, mode): (&str, Mode), deadline: Instant) -> Option<Driver<'w>> {
        self.world().waits[self.id] = Some(key(name));
        let mut held = None;
        while held.is_none() && self.now() < deadline {
            self.pause(10).await;
            held = self.try_once(name, mode).await;
        }
        self.world().waits[self.id] = None;
        held
    }

    async fn try_once(self, name: &str, mode: Mode) -> Option<Driver<'w>> {
        let mut driver = self.start(name, mode);
        driver.succeeds().await.then_some(driver)
    }

    fn start(self, name: &str, mode: Mode) -> Driver<'w> {
        let random = u128::from(self.world().draw.next()).to_le_bytes();
        let owner =
            if let Mode::Gate(holder) = mode { holder.owner(random) } else { Owner::from_bytes(random) };
        let fence = Fence::Advance {
            candidate: self.now().as_nanos() / 1_000,
            retention: Retention::new(100 * MAX_TTL),
        };
        let options = Options { fence: (mode == Mode::Fenced).then_some(fence), ..Options::default() };
        let mut lease = Lease::acquire(
            terms(self.quorum(), self.ttl()),
            key(name),
            owner,
            Asking::Set,
            options,
            self.now(),
        );
        if let Mode::Reader { yields } = mode {
            lease.share(yields.then(|| key(GATE)));
        }
        let mut driver = Driver {
            client: self,
            lease,
            is_reader: matches!(mode, Mode::Reader { .. }),
            inbox: Inbox::default(),
        };
        driver.mutate(|_, _| {});
        driver
    }

    /// Sends an operation to all nodes now. The future yields the replies that arrive within a random time.
    fn ask(self, operation: Operation) -> impl Future<Output = Vec<Reply>> {
        let inbox = Inbox::default();
        for node in self.quorum().all() {
            self.world().send(
                self.id,
                ToSend { node, call: CallId(0), operation: operation.clone(), cleanup: None },
                &inbox,
            );
        }
        async move {
            self.pause(15).await;
            let mut replies = vec![Reply::Unknown(Unknown::Closed); self.quorum().places()];
            inbox.take().into_iter().for_each(|answer| replies[answer.node.index()] = answer.reply);
            replies
        }
    }

    /// Pauses for 1 to `most` milliseconds.
    async fn pause(self, most: u64) {
        let until = self.now().after(ms(1 + u64::from(self.random()) % most));
        poll_fn(|_| if self.now() < until { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    fn saw(self, what: &'static str, happened: bool) {
        self.world().seen.extend(happened.then_some(what));
    }

    fn world(self) -> RefMut<'w, World> {
        self.world.borrow_mut()
    }

    fn has(self, bug: Bug) -> bool {
        self.world().bug == Some(bug)
    }

    fn now(self) -> Instant {
        self.world().now
    }

    fn quorum(self) -> Quorum {
        self.world().quorum
    }

    fn random(self) -> u32 {
        self.world().draw.next() as u32
    }

    fn ttl(self) -> std::time::Duration {
        self.world().draw.pick(&[MAX_TTL / 4, MAX_TTL / 2, MAX_TTL])
    }
}
