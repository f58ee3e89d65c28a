//! Waiting in the queue: drives the real `Waiter` as its contract says.
//!
//! It decides nothing. It sends the waiter's requests to the nodes, gives the waiter new owners, claims when the waiter says
//! so, and feeds the results back. The acquisition decides how long it stays (`task.rs`). The groups decide its part among
//! the other waiters of its client (`wakeups.rs`).

use redquorum::protocol::acquire::{Failed, Step};
use redquorum::protocol::lease::{Asking, Failure, Lease, Options};
use redquorum::protocol::message::{HolderValue, Operation, Place, Reply, Unknown};
use redquorum::protocol::quorum::{NodeId, NodeSet};
use redquorum::protocol::time::Instant;
use redquorum::protocol::wait_queue::group::Stand;
use redquorum::protocol::wait_queue::rank::{self, NodeName, QueueNodes, Ranks};
use redquorum::protocol::wait_queue::signal::Signals;
use redquorum::protocol::wait_queue::waiter::{Event as WaiterEvent, QueueVote, Waiter, WaiterSettings};

use super::bugs::Bug;
use super::client::Tenure;
use super::clock::TrueTime;
use super::counters::Seen;
use super::invariants::Invariant;
use super::network::{Purpose, connection_id};
use super::queue_invariants;
use super::trace::note;
use super::unpolled::Unpolled;
use super::world::{Event, World};

/// One waiter, and the state around it.
#[derive(Debug)]
pub struct Queued {
    pub waiter: Waiter,
    pub client: usize,
    pub task: usize,
    pub key: usize,
    queues: QueueNodes,
    /// The present owner, and all it ever had.
    pub owner: Option<usize>,
    pub owners: Vec<usize>,
    /// The mailbox that counts. There is one for each of its owners, so that messages for an earlier owner are lost.
    pub generation: u32,
    pub signals: Signals,
    /// Whether these messages give it a reason to look before its turn.
    pub urges: bool,
    /// The claim under way.
    pub claim: Option<usize>,
    /// It holds the lock, or has left.
    pub over: bool,
    timer: TrueTime,
    /// The last place that a node told it, and the node.
    pub place: Option<(usize, u64, u32)>,
    /// It got a reason to look before its turn.
    pub urged: bool,
    /// Nobody polls it.
    pub unpolled: Unpolled,
    /// The node at which it stands, or is about to.
    stands: usize,
    /// The time since which it waits for its turn to enter.
    pub enters: Option<Instant>,
    /// The time since which it is in the queue of its node, or will be.
    pub since: Instant,
}

impl World {
    /// The nodes that may keep the queue for a key, as a client knows them.
    pub fn ranks(&self, client: usize, key: usize) -> Ranks {
        let name = |node: usize| self.links[self.link_of(client, node)].name;
        let names: Vec<Option<NodeName>> = (0..self.nodes.len()).map(name).collect();
        rank::rank(self.keys[key].as_bytes(), &names, self.plan.quorums[client])
    }

    /// A client learns the name of a node.
    pub fn name_node(&mut self, link: usize, client: usize, node: usize) {
        let name = Some(self.nodes[node].name(self.links[link].other_marker));
        if self.links[link].name != name {
            self.links[link].name = name;
            self.clients[client].ranked = self.client_now(client);
        }
    }

    /// What a lease of this client has to know of the queues for a key. Nothing if it does not wait in one.
    pub fn queues(&self, client: usize, key: usize) -> Option<QueueNodes> {
        let id = self.clients[client].id;
        self.clients[client].in_queue.then(|| self.ranks(client, key).queues(id, self.plan.quorums[client]))
    }

    /// A task waits in the queue.
    pub fn stand_in_queue(&mut self, task: usize) -> usize {
        let (client, key) = (self.tasks[task].client, self.tasks[task].key);
        let (ranks, terms) = (self.ranks(client, key), self.plan.terms(client, self.tasks[task].ttl));
        let id = self.clients[client].id;
        let settings = WaiterSettings {
            client: id,
            hand_over: rank::hand_over(self.clients[client].pace, terms.ttl),
            reply_timeout: terms.timeouts.reply,
            drift: terms.drift,
        };
        let waiter = Waiter::new(self.keys[key].clone(), ranks, settings, self.draw.next());
        let number = self.waiters.len();
        note!(self, "c{client} task {task} waits in the queue for {} as w{number}", self.keys[key]);
        self.counters.add(Seen::WaitedInQueue);
        self.waiters.push(Queued {
            waiter,
            client,
            task,
            key,
            queues: ranks.queues(id, self.plan.quorums[client]),
            owner: None,
            owners: Vec::new(),
            generation: 0,
            signals: Signals::default(),
            urges: false,
            claim: None,
            over: false,
            timer: TrueTime::MAX,
            place: None,
            urged: false,
            unpolled: Unpolled::default(),
            stands: usize::MAX,
            enters: None,
            since: self.client_now(client),
        });
        number
    }

    /// Takes all outputs of a waiter until there are none, as its contract says.
    pub fn drive(&mut self, number: usize) {
        if self.waiters[number].over || self.waiters[number].claim.is_some() || self.is_unpolled(number) {
            return;
        }
        self.catch_up(number);
        if self.waiters[number].over || self.waiters[number].claim.is_some() {
            return;
        }
        loop {
            self.settle_waiter(number);
            match self.waiters[number].waiter.poll_event() {
                Some(WaiterEvent::Claim(vote)) => return self.claim(number, vote),
                Some(WaiterEvent::Queued { place, dropped }) => self.stand(number, place, dropped),
                Some(WaiterEvent::Unable(reply)) => {
                    self.counters.add(Seen::NoQueue);
                    let (task, reply) = (self.waiters[number].task, self.falsify_unable(reply));
                    self.tell_acquisition(task, |acquisition, random, now| {
                        acquisition.handle_unable(&reply, random, now);
                    });
                    self.leave_queue(number);
                    return self.advance(task);
                }
                None if !self.waiters[number].signals.is_empty() => self.take_signals(number),
                None => break,
            }
        }
        self.set_waiter_timer(number);
        self.see_where_it_stands(number);
    }

    /// Sends the waiter's requests to the nodes, and gives it new owners.
    fn settle_waiter(&mut self, number: usize) {
        self.pump_waiter(number);
        if let Some((node, waited)) = self.waiters[number].waiter.poll_missed() {
            self.clients[self.waiters[number].client].groups.took(node, waited);
        }
        while self.waiters[number].waiter.wants_owner() {
            let Queued { client, key, task, owner: earlier, .. } = self.waiters[number];
            let owner = match (self.broken, earlier) {
                (Some(Bug::HeadKeepsItsOwner), Some(earlier)) => earlier,
                _ => self.new_owner(client, key, Some(number)),
            };
            let (subject, node) = (self.owners[owner].owner, self.waiters[number].waiter.node());
            self.renew_mailbox(number);
            self.leave_group(number, Some(node));
            if let Some(earlier) = earlier {
                self.listen_no_more(client, earlier);
            }
            self.clients[client].groups.listen(subject, self.keys[key].clone());
            self.clients[client].contended_keys.note(&self.keys[key], node);
            let (deaf, now) = (self.is_deaf(client, node.index()), self.client_now(client));
            if self.waiters[number].stands != node.index() {
                (self.waiters[number].place, self.waiters[number].since) = (None, now);
            }
            self.waiters[number].stands = node.index();
            note!(self, "w{number} (task {task}) is o{owner} at {node}");
            let waiter = &mut self.waiters[number];
            waiter.owner = Some(owner);
            waiter.owners.push(owner);
            let at_once =
                !waiter.waiter.wants_turn() || self.clients[client].groups.enter(subject, node, now);
            waiter.waiter.supply(subject, deaf, at_once, now);
            waiter.enters = (!at_once).then_some(now);
            if !at_once {
                self.counters.add(Seen::WaitedForTurn);
                self.set_groups_timer(client);
            }
            self.pump_waiter(number);
        }
    }

    pub fn listen_no_more(&mut self, client: usize, owner: usize) {
        let now = self.client_now(client);
        self.clients[client].groups.forget(self.owners[owner].owner, now);
    }

    /// Whether wake-ups of a node do not reach a client.
    fn is_deaf(&self, client: usize, node: usize) -> bool {
        self.clients[client].deaf || self.nodes[node].forbids_wake_ups
    }

    /// A waiter learns what has changed since it entered.
    pub fn refresh_waiter(&mut self, number: usize) {
        let Queued { client, key, ref waiter, .. } = self.waiters[number];
        let (ranks, deaf) = (self.ranks(client, key), self.is_deaf(client, waiter.node().index()));
        if self.broken == Some(Bug::RanksAreKept) {
            return;
        }
        let (id, quorum) = (self.clients[client].id, self.plan.quorums[client]);
        let queued = &mut self.waiters[number];
        queued.waiter.rank_anew(ranks);
        queued.queues = ranks.queues(id, quorum);
        queued.waiter.set_polls(deaf);
    }

    fn pump_waiter(&mut self, number: usize) {
        while let Some(mut send) = self.waiters[number].waiter.poll_send() {
            let Queued { client, generation, .. } = self.waiters[number];
            let Some(owner) = send.operation.owner().and_then(|owner| self.owner_number(owner)) else {
                continue;
            };
            let (node, releases, owed) = (send.node, send.operation.releases(), send.cleanup.clone());
            if releases {
                self.owners[owner].retired = true;
                if self.broken == Some(Bug::LeavesWithoutRelease) {
                    continue;
                }
            }
            let now = self.client_now(client);
            self.clients[client].groups.handle_send(&send.operation, now);
            self.witness_poll(number, node.index(), &send.operation);
            self.falsify_poll(client, &mut send.operation);
            let purpose = Purpose::Line { waiter: number, call: send.call, generation };
            let admitted = self.send(client, node.index(), owner, send.operation, purpose, send.cleanup);
            if releases && owed.is_none() {
                self.owners[owner].nodes[node.index()].given_back = true;
            } else if releases {
                self.release_went(client, owner, node, owed, admitted.is_ok());
            }
            if send.leaves && self.broken != Some(Bug::ListensAfterRelease) {
                self.listen_no_more(client, owner);
            }
            self.waiters[number].waiter.handle_sent(send.call, admitted, now);
        }
    }

    /// An answer to a look.
    pub fn feed_waiter(&mut self, number: usize, call: usize, reply: Reply) {
        let Purpose::Line { call: name, generation, .. } = self.calls[call].purpose else { return };
        let Some(reply) = self.keep_answer(number, call, reply) else { return };
        let earlier = match &self.calls[call].operation {
            Operation::Queue { rename_from: Some(earlier), .. } => self.owner_number(*earlier),
            _ => None,
        };
        let (connection, node) = {
            let connection = self.calls[call].connection;
            (connection, self.connections[connection].node)
        };
        let taken_over = matches!(reply, Reply::Voted | Reply::Queued(_));
        let refused = reply.is_an_answer() || matches!(reply, Reply::Unknown(Unknown::Error(_)));
        self.tasks[self.waiters[number].task].refused |= refused && !taken_over;
        let waiter = &self.waiters[number];
        // While the waiter claims, its mailbox is not read. The mailbox of an earlier owner is gone.
        if waiter.over || waiter.claim.is_some() || waiter.generation != generation {
            return;
        }
        let client = waiter.client;
        self.refresh_waiter(number);
        let now = self.client_now(client);
        let took = self.waiters[number].waiter.handle_reply(name, connection_id(connection), reply, now);
        if let Some(took) = took {
            let pace = &mut self.clients[client].pace;
            *pace = rank::worst_of_late(*pace, took);
            self.clients[client].groups.took(NodeId::new(node), took);
        }
        self.drive(number);
        if let (true, Some(earlier)) = (taken_over, earlier) {
            self.taken_over(earlier, node, connection_id(connection));
        }
    }

    /// The waiter has a place: among those in the queue, and among those of its client.
    fn stand(&mut self, number: usize, place: Place, dropped: bool) {
        let (client, task, node) = {
            let waiter = &self.waiters[number];
            (waiter.client, waiter.task, waiter.waiter.node())
        };
        note!(self, "w{number} is {}. at {node}", place.before);
        if let Some(holder) = &place.holder
            && !matches!(holder.value, HolderValue::Owner(_))
        {
            self.counters.add(Seen::ForeignWaitedFor);
        }
        if dropped {
            self.counters.add(Seen::PlaceGivenBack);
        }
        let before = self.waiters[number].place.replace((node.index(), place.score, place.before));
        self.demand(
            Invariant::PlaceIsKept,
            queue_invariants::place_is_kept(before, node.index(), place.score),
        );
        let mut usable = NodeSet::EMPTY;
        for better in self.waiters[number].waiter.better() {
            if self.is_usable(client, better.index()) && self.broken != Some(Bug::NeverReturns) {
                usable.insert(better);
            }
        }
        let (now, poll) = (self.client_now(client), self.waiters[number].waiter.poll_timeout());
        let stand = Stand { score: place.score, dropped, time: place.time, usable };
        let waiter = &mut self.waiters[number].waiter;
        self.clients[client].groups.stand(waiter, stand, now);
        self.falsify_lead(number, poll);
        let urged = self.waiters[number].urged;
        self.deliver_signals(client, urged);
        self.tell_acquisition(task, |acquisition, _, _| acquisition.handle_queued(node, place.holder));
    }

    fn set_waiter_timer(&mut self, number: usize) {
        let waiter = &self.waiters[number];
        let due = waiter.waiter.poll_timeout().unwrap_or(Instant::FAR_FUTURE);
        let due = due.min(self.wait_until(waiter.task));
        if due == Instant::FAR_FUTURE {
            return;
        }
        let at = self.client_when(waiter.client, due).max(self.now);
        if at != waiter.timer {
            self.waiters[number].timer = at;
            // Timers end late, never early.
            let late = self.draw.between(0, self.plan.latency);
            self.schedule(at + late, Event::WaiterTimer(number));
        }
    }

    /// The time until which the acquisition of a task stays in the queue.
    fn wait_until(&self, task: usize) -> Instant {
        match self.tasks[task].step() {
            Some(Step::Queue { until }) => until,
            _ => Instant::FAR_FUTURE,
        }
    }

    pub fn waiter_timer(&mut self, number: usize) {
        let waiter = &mut self.waiters[number];
        if waiter.over || waiter.claim.is_some() {
            return;
        }
        waiter.timer = TrueTime::MAX;
        if self.is_unpolled(number) {
            return;
        }
        let waiter = &self.waiters[number];
        let (task, client) = (waiter.task, waiter.client);
        let now = self.client_now(client);
        self.tell_acquisition(task, |acquisition, _, now| acquisition.handle_timeout(now));
        if self.stays(number) {
            self.refresh_waiter(number);
            self.waiters[number].waiter.handle_timeout(now);
            self.drive(number);
        }
    }

    /// Whether the acquisition still waits in the queue. Otherwise the waiter leaves, and the next step begins.
    fn stays(&mut self, number: usize) -> bool {
        let task = self.waiters[number].task;
        if matches!(self.tasks[task].step(), Some(Step::Queue { .. })) {
            return true;
        }
        if self.has_vote(number) {
            self.counters.add(Seen::WaitOverAtHandOver);
        }
        self.leave_queue(number);
        self.advance(task);
        false
    }

    /// Claims all nodes under the waiter's owner.
    fn claim(&mut self, number: usize, vote: QueueVote) {
        let Queued { client, task, key, queues, owner, .. } = self.waiters[number];
        let Some(owner) = owner else { return };
        self.leave_group(number, None);
        self.see_attempt(task);
        let (subject, ttl) = (self.owners[owner].owner, self.tasks[task].ttl);
        let now = self.client_now(client);
        let fenced = self.draw_fence(client);
        let expected = fenced.expected;
        let options = Options { queues: Some(queues), vote: Some(vote), ..fenced };
        let terms = self.plan.terms(client, ttl);
        let lease = Lease::acquire(terms, self.keys[key].clone(), subject, Asking::Claim, options, now);
        let tenure = self.tenures.len();
        let mut holder = Tenure::new(lease, client, task, owner, ttl.as_millis(), self.now);
        holder.round.expected = expected.unwrap_or(u64::MAX);
        holder.waiter = Some(number);
        holder.patient = vote.patient;
        self.tenures.push(holder);
        self.waiters[number].claim = Some(tenure);
        note!(self, "w{number} claims as o{owner}{}", if vote.patient { ", patiently" } else { "" });
        self.drain(tenure);
        self.falsify_claim(tenure);
    }

    /// The claim is granted: the waiter has the lock.
    pub fn claim_granted(&mut self, number: usize) {
        self.counters.add(Seen::HandOverClaimed);
        let waiter = &mut self.waiters[number];
        (waiter.over, waiter.claim) = (true, None);
        self.grant_in_queue(number);
    }

    /// The claim failed. The waiter keeps its vote if this is the queue that counts.
    pub fn claim_failed(&mut self, number: usize, tenure: usize, failure: Failure) {
        let round = self.tenures[tenure].lease.round().clone();
        self.refresh_waiter(number);
        let mut claim_failure = self.waiters[number].waiter.claim_failure(&round);
        self.falsify_setback(&mut claim_failure);
        note!(self, "w{number}: {failure:?}, {claim_failure:?}");
        let doubt = self.tenures[tenure].lease.surrender().unwrap_or_default();
        self.tenures[tenure].dropped = true;
        let Queued { client, task, .. } = self.waiters[number];
        self.listen_no_more(client, self.tenures[tenure].owner);
        let now = self.client_now(client);
        self.waiters[number].claim = None;
        let waiter = &mut self.waiters[number].waiter;
        waiter.claim_failed(doubt, claim_failure, now);
        let kept = waiter.wants_owner();
        self.counters.add(match kept {
            true => Seen::VoteKept,
            false if claim_failure.best => Seen::GaveWay,
            false => Seen::VoteGivenBack,
        });
        self.see_failure(task, tenure);
        self.tell_acquisition(task, |acquisition, _, at| {
            acquisition.handle_claim_failed(Failed { failure, round, at }, at);
        });
        if self.stays(number) {
            self.drive(number);
        }
    }

    /// Leaves all queues. If a claim is under way, its lease undoes it.
    pub fn leave_queue(&mut self, number: usize) {
        self.witness_turn(number);
        self.waiters[number].waiter.give_up();
        self.pump_waiter(number);
        self.leave_group(number, None);
        let waiter = &mut self.waiters[number];
        waiter.over = true;
        let claimed = waiter.claim.take().is_some();
        let Queued { client, owner, .. } = self.waiters[number];
        if let (Some(owner), false) = (owner, claimed) {
            self.listen_no_more(client, owner);
        }
        self.witness_leaving(number, claimed);
    }

    /// Whether its node has given the waiter its vote by now.
    pub fn has_vote(&mut self, number: usize) -> bool {
        let waiter = &self.waiters[number];
        let (key, node) = (waiter.key, waiter.waiter.node().index());
        let Some(owner) = waiter.owner.map(|owner| self.owners[owner].owner) else { return false };
        self.nodes[node].carries(&self.keys[key], owner, self.now)
    }
}
