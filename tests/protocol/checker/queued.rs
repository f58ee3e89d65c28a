//! One client in the wait queue: drives the real `Waiter` and `Groups` by their contracts, as the simulation does.
//!
//! It has no policy. When it enters, leaves, hears a wake-up or dies is chosen by the search.

use std::fmt;
use std::time::Duration;

use redquorum::protocol::lease::{Asking, Lease, Options};
use redquorum::protocol::message::{CallId, ClientId, ConnectionId, Owner, Reply};
use redquorum::protocol::quorum::NodeId;
use redquorum::protocol::time::Instant;
use redquorum::protocol::wait_queue::group::{Groups, Stand};
use redquorum::protocol::wait_queue::rank::{self, NodeName, QueueNodes, Ranks};
use redquorum::protocol::wait_queue::signal::Signals;
use redquorum::protocol::wait_queue::waiter::{Event, Waiter, WaiterSettings};

use super::client::{Client, Effects};
use super::coverage::Seen;
use super::scope::{NODES, Scope, number_of};
use super::wire::{Call, Purpose};
use crate::simulation::invariants::{Invariant, require};

/// A client's part in the queue.
#[derive(Clone, Debug)]
pub struct Queued {
    /// While it waits, or claims.
    pub waiter: Option<Waiter>,
    groups: OwnGroups,
    /// How many owners it had.
    owners: u8,
    /// The last owner whose late wake-up was answered by a release, and when. The next one within a short time needs
    /// none.
    answered: Option<(Owner, Instant)>,
    /// It was given a vote by the answer to a look, and not by a wake-up.
    found: bool,
}

/// The groups of a client, made when they are needed.
#[derive(Clone, Debug)]
struct OwnGroups {
    client: ClientId,
    groups: Option<Unordered<Groups>>,
}

impl OwnGroups {
    fn get(&mut self) -> &mut Groups {
        &mut self.groups.get_or_insert_with(|| Unordered(Groups::new(self.client))).0
    }
}

impl Scope {
    pub fn client_id(client: u8) -> ClientId {
        ClientId::from_bytes([client; 16])
    }

    pub fn ranks(&self) -> Ranks {
        let names: [_; NODES] = std::array::from_fn(|node| Some(NodeName::of(&[node as u8])));
        rank::rank(&self.key(), &names, self.quorum())
    }

    /// What a lease has to know of the queue, if there is one.
    pub fn queues(&self, client: u8) -> Option<QueueNodes> {
        self.queue.then(|| self.ranks().queues(Self::client_id(client), self.quorum()))
    }

    /// Whether this node keeps the queue: as long as it is well, no client waits at another one.
    pub fn keeps_queue(&self, node: usize) -> bool {
        self.queue && self.ranks().as_slice().first() == Some(&NodeId::new(node))
    }
}

impl Queued {
    pub fn new(client: u8) -> Self {
        let groups = OwnGroups { client: Scope::client_id(client), groups: None };
        Self { waiter: None, groups, owners: 0, answered: None, found: false }
    }

    /// The owner that waits, or claims.
    pub fn owner(&self) -> Option<Owner> {
        self.waiter.as_ref().map(Waiter::owner)
    }
}

impl Client {
    /// Enters the queue.
    pub(super) fn stand_in_queue(&mut self, scope: &Scope, effects: &mut Effects) {
        effects.tell(|| format!("{} enters the queue", self.name()));
        let settings = WaiterSettings {
            client: Scope::client_id(self.number),
            hand_over: rank::hand_over(Duration::ZERO, scope.ttl()),
            // It does not go to another node: that is the simulation's.
            reply_timeout: Duration::from_secs(3_600),
            drift: scope.terms().drift,
        };
        let waiter = Waiter::new(scope.key(), scope.ranks(), settings, self.number.into());
        self.queued.waiter = Some(waiter);
    }

    /// Takes all that the waiter has to give. Returns whether it claims, so that there is a new lease.
    pub(super) fn drive(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) -> bool {
        if self.lease.is_some() {
            return false;
        }
        loop {
            self.supply(scope, now, effects);
            let Some(waiter) = &mut self.queued.waiter else { return false };
            match waiter.poll_event() {
                Some(Event::Claim(vote)) => {
                    let owner = waiter.owner();
                    effects.tell(|| format!("{} claims the lock", self.name()));
                    self.queued.groups.get().leave(owner, now);
                    let queues = scope.queues(self.number);
                    let options = Options { queues, vote: Some(vote), ..Options::default() };
                    let claim =
                        Lease::acquire(scope.terms(), scope.key(), owner, Asking::Claim, options, now);
                    self.lease = Some(claim);
                    return true;
                }
                Some(Event::Queued { place, dropped }) => {
                    let stand =
                        Stand { score: place.score, dropped, time: place.time, usable: Default::default() };
                    self.queued.groups.get().stand(waiter, stand, now);
                    self.take_signals(now);
                }
                Some(Event::Unable(_)) => {
                    self.queued.waiter = None;
                    return false;
                }
                None => return false,
            }
        }
    }

    /// Sends what the waiter sends, and gives it new owners.
    fn supply(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) {
        self.pump(scope, now, effects);
        while let Some(waiter) = self.queued.waiter.as_mut().filter(|waiter| waiter.wants_owner()) {
            let (earlier, node) = (waiter.owner(), waiter.node());
            let keeps = scope.keeps_owner() && self.queued.owners > 0;
            let owner = if keeps { earlier } else { scope.owner(self.number, self.queued.owners) };
            let groups = self.queued.groups.get();
            if self.queued.owners > 0 {
                groups.move_on(earlier, node, now);
                groups.forget(earlier, now);
            }
            self.queued.owners += 1;
            groups.listen(owner, scope.key());
            let at_once = !waiter.wants_turn() || groups.enter(owner, node, now);
            waiter.supply(owner, false, at_once, now);
            self.pump(scope, now, effects);
        }
    }

    fn pump(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) {
        while let Some(send) = self.queued.waiter.as_mut().and_then(Waiter::poll_send) {
            let releases = send.operation.releases();
            let owner = send.operation.owner().unwrap_or(Owner::from_bytes([0; 16]));
            let retired = self.witness.released & (1 << number_of(owner)) != 0;
            let name = send.operation.name();
            effects.demand(
                Invariant::OwnerIsRetired,
                require(releases || !retired, || format!("{} sends {name} after its release", self.name())),
            );
            if releases {
                self.witness.released |= 1 << number_of(owner);
                if scope.leaves_without_release() {
                    continue;
                }
            }
            let call = Call {
                connection: ConnectionId::default(),
                purpose: if releases { Purpose::Release } else { Purpose::Poll(send.call) },
                operation: send.operation,
                cleanup: send.cleanup,
            };
            let admitted = self.send(send.node, call, effects);
            if send.leaves {
                self.queued.groups.get().forget(owner, now);
            }
            if let Some(waiter) = &mut self.queued.waiter {
                waiter.handle_sent(send.call, admitted, now);
            }
        }
    }

    fn take_signals(&mut self, now: Instant) {
        let mut signals = Signals::default();
        while let Some((owner, signal)) = self.queued.groups.get().poll_signal() {
            if self.queued.owner() == Some(owner) {
                signals.add(signal);
            }
        }
        if let Some(waiter) = &mut self.queued.waiter
            && !signals.is_empty()
        {
            waiter.handle_signals(&signals, now);
        }
    }

    /// The answer to a look. While the waiter claims, it reads none.
    pub(super) fn hear_poll(&mut self, call: CallId, connection: ConnectionId, reply: &Reply, now: Instant) {
        if let (Some(waiter), None) = (&mut self.queued.waiter, &self.lease) {
            self.queued.found = *reply == Reply::Voted;
            waiter.handle_reply(call, connection, reply.clone(), now);
        }
    }

    /// A node says that it has given its vote to an owner of this client.
    pub(super) fn wake(
        &mut self,
        scope: &Scope,
        node: NodeId,
        owner: Owner,
        now: Instant,
        effects: &mut Effects,
    ) {
        effects.tell(|| format!("{} hears of {node}: you have my vote", self.name()));
        let owed = self.queued.groups.get().handle_wake_up(node, owner, scope.key(), now);
        let owed = owed.filter(|_| !scope.ignores_stale_wake_ups());
        let released = self.witness.released & (1 << number_of(owner)) != 0;
        effects.demand(
            Invariant::StaleWakeUpIsAnswered,
            require(!released || owed.is_some() || self.queued.answered == Some((owner, now)), || {
                format!("{} keeps a vote that it cannot use", self.name())
            }),
        );
        if let Some(cleanup) = owed {
            effects.sights.add(Seen::StaleWakeUp);
            self.queued.answered = Some((owner, now));
            self.cleanup_queue.owe(cleanup, now);
        }
        self.queued.found = false;
        self.take_signals(now);
    }

    /// Time went by: the waiter looks again, if it is to.
    pub(super) fn poll_again(&mut self, scope: &Scope, now: Instant) {
        if scope.never_polls() {
            return;
        }
        self.queued.groups.get().handle_timeout(now);
        self.take_signals(now);
        if let (Some(waiter), None) = (&mut self.queued.waiter, &self.lease) {
            waiter.handle_timeout(now);
        }
    }

    /// The future is dropped: the waiter leaves.
    pub(super) fn leave_queue(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) {
        if let Some(waiter) = &mut self.queued.waiter {
            waiter.give_up();
            let owner = waiter.owner();
            self.pump(scope, now, effects);
            self.queued.groups.get().leave(owner, now);
            self.queued.waiter = None;
        }
    }

    /// Its lease is over: a claim failed, or a lock was let go.
    pub(super) fn claim_is_over(&mut self, mut lease: Lease, now: Instant, effects: &mut Effects) {
        let Some(waiter) = &mut self.queued.waiter else {
            return self.queued.groups.get().forget(lease.owner(), now);
        };
        let failure = waiter.claim_failure(lease.round());
        let doubt = lease.surrender().unwrap_or_default();
        self.queued.groups.get().forget(lease.owner(), now);
        waiter.claim_failed(doubt, failure, now);
        if waiter.wants_owner() {
            effects.sights.add(Seen::VoteKept);
        }
    }

    /// It has the lock, and waits no more.
    pub(super) fn claim_is_granted(&mut self, effects: &mut Effects) {
        if self.queued.waiter.take().is_some() {
            effects.sights.add(if self.queued.found { Seen::VoteFound } else { Seen::HandedOver });
        }
    }
}

/// A value with hash maps, which print the same things in any order: here each `{…}` is sorted.
#[derive(Clone)]
pub struct Unordered<T>(pub T);

impl<T: fmt::Debug> fmt::Debug for Unordered<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // What was before each bracket that is open, and the parts in it so far.
        let mut open: Vec<(String, Vec<String>)> = Vec::new();
        let mut part = String::new();
        for sign in format!("{:?}", self.0).chars() {
            match sign {
                '{' | '[' | '(' => {
                    part.push(sign);
                    open.push((std::mem::take(&mut part), Vec::new()));
                }
                ',' => {
                    if let Some((_, parts)) = open.last_mut() {
                        parts.push(std::mem::take(&mut part));
                    }
                }
                '}' | ']' | ')' => {
                    let (before, mut parts) = open.pop().unwrap_or_default();
                    parts.push(std::mem::replace(&mut part, before));
                    if sign == '}' {
                        parts.iter_mut().for_each(|part| *part = part.trim().to_owned());
                        parts.sort_unstable();
                    }
                    part.push_str(&parts.join(","));
                    part.push(sign);
                }
                _ => part.push(sign),
            }
        }
        f.write_str(&part)
    }
}
