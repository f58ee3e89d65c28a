//! Coordinates the waiters of one client: which of them polls, and which a wake-up is for.
//!
//! A client's waiters for one key on one node form a *cohort*. The member nearest the front of the
//! queue is the *leader*. The leader polls once a second for the whole cohort, so the other members
//! need no timer. Its polls are also the client's heartbeat. A leader that misses a poll is
//! replaced, since the application may have stopped driving its future.
//!
//! If the leader fails over to a lower-ranked node, the other members follow. When a higher-ranked
//! node recovers, the leader moves first, and the others follow once it has an entry or a
//! reservation there. The [`pacer`](crate::protocol::waiting::pacer) limits the rate at which they
//! move.
//!
//! Nothing here affects safety, and a lost signal is repaired by the next poll.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use crate::protocol::load::delay::Delay;
use crate::protocol::lock::in_doubt::{Cleanup, Doubt};
use crate::protocol::lock::lease::{End, Lease, QUEUE_TTL};
use crate::protocol::lock::message::{self, ClientId, Key, Operation, Owner};
use crate::protocol::lock::{Drift, Instant, NodeId, NodeSet, Ttl};
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::waiting::pacer::{EnqueuePacer, MAX_BURST, QueueRequest};
use crate::protocol::waiting::signal::Signal;
use crate::protocol::waiting::waiter::{POLL_INTERVAL, Waiter};

/// If a node reserves the key for a waiter that has already left, the client passes the key on to
/// the next waiter. This is the TTL of the next waiter's reservation.
const PASSED_ON_RESERVATION: Duration = Duration::from_millis(500);

/// Repeated wake-ups for one owner are ignored for this long, since each causes work for the client
/// and a node.
const WAKE_UP_REPEAT_INTERVAL: Duration = Duration::from_millis(100);

/// How many owners that have left a queue are remembered, to handle their late wake-ups. The oldest
/// are forgotten first.
const MAX_RETIRED_OWNERS: usize = 16_384;

/// The rate limit for wake-ups from one node. Wake-ups that the client expects are exempt.
const MAX_WAKE_UPS_PER_SECOND: u32 = 4_096;

/// A queue node's clock is checked for having stopped by comparing two readings at least this far
/// apart. The value is just under the poll interval.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(900);

/// One waiter, the leader, polls for all of a client's waiters on a key. It is replaced if its
/// poll, or its claim after a wake-up, is this late.
const LEADER_GRACE: Duration = Duration::from_millis(400);

/// When a client releases a key, it can wake its own next waiter without waiting for the queue
/// node's wake-up. It does so at most this many times in a row without hearing from the node.
/// Otherwise it would never notice if the node had reserved the key for another client's waiter
/// that re-entered further ahead.
const MAX_UNCONFIRMED_HAND_OVERS: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PollResult {
    /// The waiter's sort key in the queue, which is its arrival time.
    pub score: u64,
    /// Whether the node had dropped the entry, and this poll restored it.
    pub dropped: bool,
    /// The node's own time, in milliseconds since 1970.
    pub time: u64,
    /// The nodes that currently accept calls.
    pub usable: NodeSet,
    /// The owner directly ahead of this waiter: the previous entry in the queue, or the holder if
    /// this waiter is first.
    pub predecessor: Option<Owner>,
}

impl PollResult {
    /// Extracts the result from a node's reply.
    pub fn of(position: &message::Position, dropped: bool, usable: NodeSet) -> Self {
        let holder = match &position.holder {
            Some(message::Holder { value: message::HolderValue::Owner(owner), .. }) => Some(*owner),
            _ => None,
        };
        let predecessor = if position.before == 0 { holder } else { position.ahead };
        Self { score: position.score, dropped, time: position.time, usable, predecessor }
    }
}

/// The waiters of one client, divided into cohorts by key and node.
///
/// # Contract
///
/// A waiter is identified by its current owner; signals for an earlier one are discarded. After
/// each call, deliver the signals of [`Cohorts::poll_signal`] until there is none. Call
/// [`Cohorts::handle_timeout`] at [`Cohorts::poll_timeout`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cohorts {
    client: ClientId,
    owners: HashMap<Owner, OwnerState>,
    /// The non-empty cohorts, ordered so that the same events produce the same signals.
    cohorts: BTreeMap<CohortName, Cohort>,
    /// For each node on which this client has had a waiter: the rate limiter for entering that
    /// node's queues.
    pacers: BTreeMap<NodeId, EnqueuePacer>,
    burst: u32,
    clocks: BTreeMap<NodeId, NodeClock>,
    /// No cohort's leader can be overdue before this time. It is a lower bound, so that the timer
    /// need not be recomputed on every poll.
    overdue_from: Instant,
    signals: VecDeque<(Owner, Signal)>,
    retired: Retired,
    /// For each node: the start of the current one-second window of the wake-up rate limit, and the
    /// number of wake-ups accepted in that window.
    wake_up_windows: BTreeMap<NodeId, (Instant, u32)>,
    dropped: u64,
}

type CohortName = (NodeId, Key);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct OwnerState {
    /// The key that the owner waits for. `None` once the owner's last release has been handed to
    /// the nodes.
    listens: Option<Key>,
    /// From which node and when the last wake-up for this owner was accepted. A holder may be
    /// queued on several nodes.
    woken: Option<(NodeId, Instant)>,
    /// The cohort that the owner belongs to, and its position in the queue. This stays set for a
    /// leader that was removed from the cohort for being overdue.
    cohort: Option<(CohortName, u64)>,
    /// Whether the node may have dropped the owner's queue entry, so that the waiter has to poll.
    unconfirmed: bool,
    /// See [`PollResult::predecessor`].
    predecessor: Option<Owner>,
    /// Whether this owner was woken directly by a release of the same client, before the queue
    /// node's wake-up arrived.
    woken_early: bool,
    /// Set while the waiter stands aside: its score, and then the time at which it stood aside,
    /// give the order of return.
    aside: Option<(u64, Instant)>,
}

/// Owners that have recently left a queue. A node may still reserve the key for one of them, and
/// the client must then pass the key on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Retired {
    owners: HashMap<Owner, Former>,
    /// The owners, in the order in which they are to be forgotten.
    ends: VecDeque<(Instant, Owner)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Former {
    key: Key,
    /// For each node: when the client last passed on a reservation that the node had made for this
    /// owner.
    passed_on: BTreeMap<NodeId, Instant>,
    /// See [`OwnerState::woken_early`].
    woken_early: bool,
    /// Whether the owner's lease ended without a release, as in a transfer. Its key is then still
    /// in use and must not be passed on.
    keeps_key: bool,
}

impl Retired {
    fn insert(&mut self, owner: Owner, key: Key, woken_early: bool, now: Instant) {
        self.forget_before(now);
        if self.ends.len() >= MAX_RETIRED_OWNERS
            && let Some((_, earliest)) = self.ends.pop_front()
        {
            self.owners.remove(&earliest);
        }
        let former = Former { key, passed_on: BTreeMap::new(), woken_early, keeps_key: false };
        if self.owners.insert(owner, former).is_none() {
            self.ends.push_back((now.after(QUEUE_TTL), owner));
        }
    }

    fn forget_before(&mut self, now: Instant) {
        while let Some((_, owner)) = self.ends.front().filter(|(ends, _)| *ends < now) {
            self.owners.remove(owner);
            self.ends.pop_front();
        }
    }

    /// Whether the client should pass the key to the next waiter, now that `node` has reserved it
    /// for an owner that has left the queue. Repeated wake-ups for one owner are rate-limited.
    fn passes_on(&mut self, node: NodeId, owner: Owner, key: &Key, now: Instant) -> bool {
        self.forget_before(now);
        let Some(former) =
            self.owners.get_mut(&owner).filter(|former| wake_up_signal(&former.key, key).is_some())
        else {
            return false;
        };
        let is_new = former
            .passed_on
            .get(&node)
            .is_none_or(|last| now.since(*last) >= WAKE_UP_REPEAT_INTERVAL);
        if is_new {
            former.passed_on.insert(node, now);
        }
        is_new
    }
}

/// The last reading of a node's clock.
#[derive(Clone, PartialEq, Eq, Debug)]
struct NodeClock {
    time: u64,
    read: Instant,
    is_stopped: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Cohort {
    /// The waiters' queue positions and owners. The first member is the leader, which polls for all
    /// of them.
    members: BTreeSet<(u64, Owner)>,
    /// When the leader polls next.
    poll: Instant,
    /// When a member last sent a poll, which tells the node that this client is alive.
    heartbeat: Option<Instant>,
    /// When the leader was woken to claim the key. It is `None` if there was no wake-up, or the
    /// leader has polled or claimed since.
    woken: Option<Instant>,
    /// The nodes that are preferred over the cohort's current node as the host of this key's queue.
    better: NodeSet,
    /// The node to whose queue the members are moving, if they are.
    follows: Option<NodeId>,
    /// How many times in a row this client's own releases have woken the leader, without a wake-up
    /// from the queue node. See [`MAX_UNCONFIRMED_HAND_OVERS`].
    unconfirmed_hand_overs: u8,
}

impl Cohort {
    fn leader(&self) -> Option<Owner> {
        self.members.first().map(|(_, owner)| *owner)
    }

    /// The time by which the leader must poll or claim, or else be replaced. `None` if there is no
    /// other member to replace it.
    fn overdue(&self) -> Option<Instant> {
        let acts = self.woken.map_or(self.poll, |woken| woken.min(self.poll));
        (self.members.len() > 1).then(|| acts.after(LEADER_GRACE))
    }
}

impl Cohorts {
    pub fn new(client: ClientId) -> Self {
        let (owners, cohorts, signals) = Default::default();
        Self {
            client,
            owners,
            cohorts,
            pacers: BTreeMap::new(),
            burst: MAX_BURST,
            clocks: BTreeMap::new(),
            overdue_from: Instant::FAR_FUTURE,
            signals,
            retired: Retired::default(),
            wake_up_windows: BTreeMap::new(),
            dropped: 0,
        }
    }

    /// Overrides [`MAX_BURST`], so that tests need only a few waiters to exercise the pacer. Call
    /// it first.
    pub fn set_burst(&mut self, burst: u32) {
        self.burst = burst;
    }

    fn pacer(&mut self, node: NodeId) -> &mut EnqueuePacer {
        self.pacers.entry(node).or_insert_with(|| EnqueuePacer::new(self.burst))
    }

    /// Registers `owner` for wake-ups on `key`. Call it before the owner's first command is sent.
    pub fn listen(&mut self, owner: Owner, key: Key) {
        self.owners.entry(owner).or_default().listens = Some(key);
    }

    /// Unregisters `owner`, once its last release has been handed to the nodes.
    pub fn forget(&mut self, owner: Owner, now: Instant) {
        if let Some(state) = self.owners.get_mut(&owner) {
            if let Some(key) = state.listens.take() {
                self.retired.insert(owner, key, state.woken_early, now);
            }
            if state.cohort.is_none() {
                self.owners.remove(&owner);
            }
        }
    }

    /// Unregisters the owner of a lease that is over.
    ///
    /// A late wake-up for a former owner normally makes the client release the key for the next
    /// waiter. That must not happen if the lease ended without a release. Its key is then still
    /// needed, by the process that the lock was transferred to or until a minimum hold ends.
    pub fn forget_lease(&mut self, lease: &Lease, now: Instant) {
        self.forget(lease.owner(), now);
        if let Some(former) = self.retired.owners.get_mut(&lease.owner()) {
            former.keeps_key = lease.end() == Some(End::Transferred);
        }
    }

    /// Handles a node's message that it has reserved `key` for `owner`. If that owner has been
    /// released, returns a cleanup that hands the key to the next waiter.
    ///
    /// Anyone who may publish on the node can forge a wake-up. So a wake-up is accepted only if it
    /// names a current or recent owner of this client, and the key that this owner waits for.
    /// Wake-ups are also rate-limited per owner and per node. Rejected ones are dropped and
    /// [counted](Cohorts::dropped).
    #[must_use = "this cleanup passes the reservation on"]
    pub fn handle_wake_up(
        &mut self,
        node: NodeId,
        owner: Owner,
        key: Key,
        now: Instant,
    ) -> Option<Cleanup> {
        let (since, count) = self.wake_up_windows.entry(node).or_insert((now, 0));
        if now.since(*since) >= Duration::from_secs(1) {
            *since = now;
            *count = 0;
        }
        let is_over_limit = *count >= MAX_WAKE_UPS_PER_SECOND;

        if let Some(cohort) = self.cohorts.get_mut(&(node, key.clone())) {
            cohort.unconfirmed_hand_overs = 0;
        }
        if !self.expects_wake_up(owner) && is_over_limit {
            self.dropped += 1;
            return None;
        }

        let count = &mut self.wake_up_windows.entry(node).or_default().1;
        if let Some(state) = self.owners.get_mut(&owner)
            && let Some(awaited) = &state.listens
        {
            let is_new = state.woken.is_none_or(|(from, last)| {
                from != node || now.since(last) >= WAKE_UP_REPEAT_INTERVAL
            });
            let Some(signal) = wake_up_signal(awaited, &key).filter(|_| is_new) else {
                self.dropped += 1;
                return None;
            };
            *count += 1;
            state.woken = Some((node, now));
            self.wake(owner, signal, now);
            return None;
        }

        // No waiter listens for this owner, so its reservation may have to be passed on.
        if self.retired.owners.get(&owner).is_some_and(|former| former.keeps_key) {
            return None;
        }
        if !self.retired.passes_on(node, owner, &key, now) {
            self.dropped += 1;
            return None;
        }

        *count += 1;
        let life = Ttl::unchecked(QUEUE_TTL);
        let cleanup =
            Cleanup::new(node, key, owner, Doubt::known(now, life), life, Drift::default());
        Some(cleanup.in_queue(self.client, Ttl::unchecked(PASSED_ON_RESERVATION)))
    }

    /// Whether a wake-up for this owner is expected: it is the owner's first, and the owner may be
    /// at the front of its queue. Expected wake-ups are exempt from the rate limit.
    fn expects_wake_up(&mut self, owner: Owner) -> bool {
        let Some(state) = self.owners.get(&owner) else {
            return self
                .retired
                .owners
                .get_mut(&owner)
                .is_some_and(|former| std::mem::take(&mut former.woken_early));
        };
        let leads = |(name, _): &(CohortName, u64)| {
            self.cohorts.get(name).and_then(Cohort::leader) == Some(owner)
        };
        let is_one_of_many = matches!(
            OwnerKind::of(owner),
            OwnerKind::QueuedReader | OwnerKind::QueuedForPermit { .. }
        );
        state.woken.is_none()
            && (is_one_of_many || state.woken_early || state.cohort.as_ref().is_some_and(leads))
    }

    /// Sends a wake-up signal to a waiter. If that waiter polls for its cohort, it must claim the
    /// key within [`LEADER_GRACE`], or another member takes over.
    fn wake(&mut self, owner: Owner, signal: Signal, now: Instant) {
        if let Some((name, _)) = self.owners.get(&owner).and_then(|state| state.cohort.clone())
            && let Some(cohort) = self.cohorts.get_mut(&name)
            && cohort.leader() == Some(owner)
        {
            cohort.woken.get_or_insert(now);
            self.update_overdue(&name);
        }
        self.signals.push_back((owner, signal));
    }

    /// Wakes the waiter directly behind the owner `released`, if that waiter belongs to this
    /// client. Call this once the releases have been handed to the nodes. The waiter need not wait
    /// for the queue node's wake-up, because its claims follow the releases on the same
    /// connections.
    pub fn handle_release(&mut self, released: Owner, key: &Key, now: Instant) {
        let next = self.pacers.keys().find_map(|node| {
            let cohort = self.cohorts.get_mut(&(*node, key.clone()))?;
            let leader = cohort.leader()?;
            let state = self.owners.get_mut(&leader)?;
            let is_next =
                state.predecessor.take_if(|predecessor| *predecessor == released).is_some();
            (is_next && cohort.unconfirmed_hand_overs < MAX_UNCONFIRMED_HAND_OVERS).then(|| {
                cohort.unconfirmed_hand_overs += 1;
                state.woken_early = true;
                leader
            })
        });
        if let Some(next) = next {
            self.wake(next, Signal::Woken, now);
        }
    }

    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Records a poll that found `waiter` in the queue. Adds the waiter to its cohort, and tells it
    /// whether it is the leader, which polls for the whole cohort.
    ///
    /// The poll can also make this client's waiters for the key move or poll:
    ///
    /// - Cohorts on lower-ranked nodes move to this node.
    /// - A leader that has long been on a lower-ranked node retries the better nodes.
    /// - If the node had dropped the leader's entry, the other members poll in order until one
    ///   finds its entry intact. The entries behind that one are intact too, since a node drops
    ///   entries from the front.
    pub fn handle_poll(&mut self, waiter: &mut Waiter, result: PollResult, now: Instant) {
        let owner = waiter.owner();
        let better = waiter.better();
        let name = (waiter.node(), waiter.key().clone());
        let poll = waiter.poll_timeout().unwrap_or(Instant::FAR_FUTURE);
        let leads = self.upsert_member(&name, (result.score, owner), poll, better, now);
        waiter.set_leads(leads, poll);
        let was_unconfirmed = self.owners.get_mut(&owner).is_some_and(|state| {
            state.predecessor = result.predecessor;
            std::mem::take(&mut state.unconfirmed)
        });

        if self.is_clock_stopped(name.0, result.time, waiter.asked(), now) {
            if leads {
                self.signals.push_back((owner, Signal::Useless(name.0)));
            }
            return;
        }

        // Members that were about to leave this node stay.
        self.cohorts.entry(name.clone()).and_modify(|cohort| cohort.follows = None);
        self.gather_cohorts(name.0, &name.1, now);
        if leads && waiter.wants_back(now) {
            for node in better.filter(|node| result.usable.contains(*node)) {
                self.signals.push_back((owner, Signal::Usable(node)));
            }
        }

        if leads && result.dropped && !was_unconfirmed {
            self.set_unconfirmed(&name, (result.score, owner), true);
            self.send(&name, Some(owner), (name.0, QueueRequest::Poll), now);
        } else if !leads && !result.dropped && was_unconfirmed {
            self.set_unconfirmed(&name, (result.score, owner), false);
        }
    }

    /// Sets or clears the `unconfirmed` flag of the cohort's members behind `member`. A flagged
    /// member has to poll, because the node may have dropped its queue entry.
    fn set_unconfirmed(&mut self, name: &CohortName, member: (u64, Owner), unconfirmed: bool) {
        let behind = self
            .cohorts
            .get(name)
            .into_iter()
            .flat_map(|cohort| cohort.members.range(member..).skip(1));
        for (_, owner) in behind {
            self.owners.entry(*owner).and_modify(|state| state.unconfirmed = unconfirmed);
        }
    }

    /// Whether a node's clock has stopped, judging by the `time` in its reply to a poll sent at
    /// `asked`. Reservations never expire on such a node, so a hung client would block the queue.
    fn is_clock_stopped(&mut self, node: NodeId, time: u64, asked: Instant, now: Instant) -> bool {
        let clock =
            self.clocks.entry(node).or_insert(NodeClock { time, read: now, is_stopped: false });
        // Measure only up to the time at which the poll was sent. Measuring to the reply would make
        // the node's clock seem slow whenever the client reads a reply late.
        let passed = asked.since(clock.read);
        if passed >= CLOCK_CHECK_INTERVAL {
            let gained = Duration::from_millis(time.saturating_sub(clock.time));
            *clock = NodeClock { time, read: now, is_stopped: gained < passed / 2 };
        }
        clock.is_stopped
    }

    /// Tells this client's waiters for `key` on lower-ranked nodes to move to `node`, which has
    /// accepted one of them.
    fn gather_cohorts(&mut self, node: NodeId, key: &Key, now: Instant) {
        self.pacer(node);
        let others: NodeSet = self.pacers.keys().copied().filter(|other| *other != node).collect();
        for other in others {
            let name = (other, key.clone());
            if self.cohorts.get(&name).is_some_and(|cohort| cohort.better.contains(node)) {
                self.follow(&name, None, node, now);
            }
        }
    }

    /// Moves the members of a cohort, except `but`, to the node `to`.
    fn follow(&mut self, name: &CohortName, but: Option<Owner>, to: NodeId, now: Instant) {
        let Some(cohort) = self.cohorts.get_mut(name) else { return };
        if cohort.follows.replace(to) != Some(to) {
            self.send(name, but, (to, QueueRequest::Follow), now);
        }
    }

    /// Queues a rate-limited request for each member of a cohort, except `but`.
    fn send(
        &mut self,
        name: &CohortName,
        but: Option<Owner>,
        request: (NodeId, QueueRequest),
        now: Instant,
    ) {
        let members = self.cohorts.get(name).into_iter().flat_map(|cohort| &cohort.members);
        let (node, request) = request;
        let pacer = self.pacers.entry(node).or_insert_with(|| EnqueuePacer::new(self.burst));
        for (_, owner) in members.filter(|(_, owner)| Some(*owner) != but) {
            pacer.push(&name.1, *owner, request);
        }
        self.run_pacers(now);
    }

    /// Records a queue node's delay at the time of its reply.
    pub fn handle_delay(&mut self, node: NodeId, delay: Delay) {
        self.pacer(node).handle_delay(delay);
    }

    /// Whether the [registered](Cohorts::listen) `owner` may enter this node's queue immediately.
    /// If the rate limit forbids that, the owner gets a signal later.
    pub fn enter(&mut self, owner: Owner, node: NodeId, now: Instant) -> bool {
        let Some(key) = self.owners.get(&owner).and_then(|state| state.listens.clone()) else {
            return true;
        };
        let pacer = self.pacer(node);
        let at_once = pacer.enter_at_once(owner, now);
        if !at_once {
            pacer.push(&key, owner, QueueRequest::Enter);
        }
        at_once
    }

    /// Records that a waiter has sent a queue command. If the client receives wake-ups, one
    /// waiter's poll shows the node that all waiters of its cohort are alive.
    pub fn handle_send(&mut self, operation: &Operation, now: Instant) {
        if let Operation::Queue { owner, polls: false, .. } = operation
            && let Some((name, _)) = self.owners.get(owner).and_then(|state| state.cohort.as_ref())
            && let Some(cohort) = self.cohorts.get_mut(name)
        {
            cohort.heartbeat = Some(now);
        }
    }

    /// Signals the waiters whose rate-limited requests are due. Obsolete requests are skipped, and
    /// do not count against the rate.
    fn run_pacers(&mut self, now: Instant) {
        for (node, pacer) in self.pacers.iter_mut() {
            while let Some((owner, request)) = pacer.pop(now) {
                let Some(state) = self.owners.get(&owner) else { continue };
                let cohort = state.cohort.as_ref().and_then(|(name, _)| self.cohorts.get(name));
                let (is_needed, signal) = match request {
                    QueueRequest::Enter => (state.listens.is_some(), Signal::Enter(*node)),
                    QueueRequest::Follow => (
                        cohort.is_some_and(|cohort| cohort.follows == Some(*node)),
                        Signal::Enter(*node),
                    ),
                    QueueRequest::Poll => (cohort.is_some() && state.unconfirmed, Signal::Nudged),
                };
                if is_needed {
                    pacer.handle_sent(owner, now);
                    self.signals.push_back((owner, signal));
                }
            }
        }
    }

    /// Adds or updates a cohort's member, and returns whether that member is the leader.
    fn upsert_member(
        &mut self,
        name: &CohortName,
        member: (u64, Owner),
        poll: Instant,
        better: NodeSet,
        now: Instant,
    ) -> bool {
        let (score, owner) = member;
        let state = self.owners.entry(owner).or_default();
        let stays =
            state.cohort.as_ref().is_some_and(|(cohort, old)| cohort == name && *old == score);
        let earlier = if stays { None } else { state.cohort.replace((name.clone(), score)) };

        let cohort = self.cohorts.entry(name.clone()).or_default();
        let before = cohort.members.first().copied();
        cohort.members.insert(member);
        cohort.better = better;
        let leads = before.is_none_or(|first| first >= member);
        if leads {
            cohort.poll = poll;
            cohort.woken = None;
        }

        // After a donation, the displaced entry may be the waiter's own earlier one.
        if let Some((_, led)) = before.filter(|first| *first > member && first.1 != owner) {
            self.signals.push_back((led, Signal::Leads(None)));
        }
        if let Some((cohort, score)) = earlier {
            self.remove(&cohort, (score, owner), now);
        }
        self.update_overdue(name);
        leads
    }

    /// Records that the waiter that used `owner` is re-entering the queue on the node `to`, with a
    /// new owner. If it was its cohort's leader and is failing over to a lower-ranked node, the
    /// other members follow it.
    pub fn move_on(&mut self, owner: Owner, to: NodeId, now: Instant) {
        // This also applies to a former leader. A leader that waits for an unresponsive node
        // becomes overdue, and is replaced, before it fails over to the next node.
        if let Some((name, score)) = self.owners.get(&owner).and_then(|state| state.cohort.clone())
            && name.0 != to
            && let Some(cohort) = self.cohorts.get(&name)
            && cohort.members.first().is_some_and(|first| *first >= (score, owner))
            && !cohort.better.contains(to)
        {
            self.follow(&name, Some(owner), to, now);
        }
        self.leave(owner, now);
    }

    /// Records that `waiter` starts to claim the key, and so leaves its cohort. Its node evidently
    /// keeps a queue, so cohorts on lower-ranked nodes move there.
    pub fn handle_claim(&mut self, waiter: &Waiter, now: Instant) {
        self.leave(waiter.owner(), now);
        self.gather_cohorts(waiter.node(), waiter.key(), now);
    }

    /// Removes `owner` from its cohort, because it claims the key or gives up. If it was the
    /// leader, the next member takes over the polling.
    pub fn leave(&mut self, owner: Owner, now: Instant) {
        let Some(state) = self.owners.get_mut(&owner) else { return };
        let Some((name, score)) = state.cohort.take() else { return };
        if state.listens.is_none() {
            self.owners.remove(&owner);
        } else if state.woken.is_none()
            && !state.woken_early
            && let Some(cohort) = self.cohorts.get_mut(&name)
        {
            // The owner claims the key or gives up without a wake-up, so the node may have dropped
            // this client's queue entries. Forget the last poll, so that the next leader does not
            // postpone a poll that is due.
            cohort.heartbeat = None;
        }
        self.remove(&name, (score, owner), now);
    }

    fn remove(&mut self, name: &CohortName, member: (u64, Owner), now: Instant) {
        let Some(cohort) = self.cohorts.get_mut(name) else { return };
        let led = cohort.members.first() == Some(&member);
        cohort.members.remove(&member);
        // If the leaving leader has already sent the poll that was due, its successor waits a full
        // interval instead of repeating that poll.
        let poll = cohort
            .heartbeat
            .filter(|sent| *sent >= cohort.poll)
            .map_or(cohort.poll, |sent| sent.after(POLL_INTERVAL));
        if led {
            cohort.poll = poll.max(now);
            cohort.woken = None;
        }
        match cohort.members.first() {
            None => _ = self.cohorts.remove(name),
            Some((_, next)) if led => self.signals.push_back((*next, Signal::Leads(Some(poll)))),
            Some(_) => {}
        }
        self.update_overdue(name);
    }

    /// Replaces cohort leaders that are overdue, and signals the waiters whose rate-limited
    /// requests are due. A new leader polls at once. The replaced one rejoins its cohort when it
    /// next polls.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.overdue_from <= now {
            self.replace_leaders(now);
            let overdue = self.cohorts.values().filter_map(Cohort::overdue).min();
            self.overdue_from = overdue.unwrap_or(Instant::FAR_FUTURE);
        }
        self.run_pacers(now);
    }

    fn replace_leaders(&mut self, now: Instant) {
        for cohort in self.cohorts.values_mut() {
            if cohort.overdue().is_none_or(|overdue| now < overdue) {
                continue;
            }
            cohort.members.pop_first();
            cohort.poll = now;
            cohort.woken = None;
            let next = cohort.leader().into_iter();
            let signals = [Signal::Leads(Some(now)), Signal::Nudged];
            self.signals.extend(next.flat_map(|owner| signals.map(|signal| (owner, signal))));
        }
    }

    /// When a cohort's leader may be overdue, or the next rate-limited request is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let turns = self.pacers.values().filter_map(EnqueuePacer::due);
        turns.chain([self.overdue_from]).min().filter(|due| *due != Instant::FAR_FUTURE)
    }

    /// Updates the timer after a cohort's deadline has changed.
    fn update_overdue(&mut self, name: &CohortName) {
        let overdue = self.cohorts.get(name).and_then(Cohort::overdue);
        self.overdue_from =
            overdue.map_or(self.overdue_from, |overdue| overdue.min(self.overdue_from));
    }

    /// Records that a [registered](Cohorts::listen) waiter stands aside, until its owner is
    /// forgotten.
    pub fn stand_aside(&mut self, waiter: &Waiter, now: Instant) {
        if let Some(state) = self.owners.get_mut(&waiter.owner()) {
            state.aside = Some((waiter.score().unwrap_or(u64::MAX), now));
        }
    }

    /// Handles a node that has reconnected or replies again. The polling waiters (cohort leaders)
    /// that are queued there poll at once, since they may have missed wake-ups. Those on
    /// lower-ranked nodes move to it. Waiters that stand aside check whether the quorum is back.
    pub fn handle_usable(&mut self, node: NodeId) {
        let aside: BTreeSet<_> =
            self.owners.iter().filter_map(|(owner, state)| Some((state.aside?, *owner))).collect();
        self.signals.extend(aside.into_iter().map(|(_, owner)| (owner, Signal::Usable(node))));
        for ((at, _), cohort) in &self.cohorts {
            if *at == node || cohort.better.contains(node) {
                self.signals.extend(cohort.leader().map(|owner| (owner, Signal::Usable(node))));
            }
        }
    }

    /// The next signal to deliver, and to whom.
    pub fn poll_signal(&mut self) -> Option<(Owner, Signal)> {
        self.signals.pop_front()
    }
}

/// Converts a wake-up for `key` into the signal for a waiter that is queued for `awaited`. The two
/// keys must be equal, or `key` must be a slot of the semaphore whose queue is `awaited`. Otherwise
/// the result is `None`.
fn wake_up_signal(awaited: &Key, key: &Key) -> Option<Signal> {
    if !awaited.ends_with(message::PERMITS_SUFFIX) {
        return (awaited == key).then_some(Signal::Woken);
    }
    Semaphore::of_slot(key)
        .filter(|(queue, _)| queue == awaited)
        .map(|(_, slot)| Signal::Offered(slot))
}

#[cfg(test)]
mod tests;
