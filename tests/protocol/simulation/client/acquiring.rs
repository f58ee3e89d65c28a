//! A task while it acquires: drives the shipped `Request`, and checks what it does.

use std::collections::VecDeque;
use std::time::Duration;

use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::lease::{Event as LeaseEvent, Failure};
use redquorum::protocol::lock::message::{HolderValue, Key, NotSent, Operation, Reply, Unknown};
use redquorum::protocol::lock::wait::Wait;
use redquorum::protocol::lock::{Instant, NodeId, NodeSet};
use redquorum::protocol::nodes::restart::Eligibility;
use redquorum::protocol::request::{AdmissionState, Outcome, Request, Spec, Target};
use redquorum::protocol::waiting::backoff::Backoff;
use redquorum::protocol::waiting::contended_keys::MAX_DIRECT_ATTEMPTS;
use redquorum::protocol::waiting::strategy::{Availability, End};

use super::host::Actor;
use super::leases::Driver;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::checks::{queue_invariants, request_invariants};
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::draw::PerMille;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;

/// What the pauses after split votes may add up to, however near the nodes are.
const SHORTEST_SPLIT_PAUSES: Duration = Duration::from_millis(70);
use crate::simulation::nodes::network::{Link, Purpose, connection_id};
use crate::simulation::workload::task::{State, Task};

/// One request and what is recorded about it.
#[derive(Debug, Default)]
pub struct Acquiring {
    /// `None` while one of its methods runs.
    pub request: Option<Request>,
    pub target: Option<Target>,
    /// The lease of each driver.
    pub leases: Vec<Option<usize>>,
    /// Leases that an injected bug hides from the request.
    pub forgotten: Vec<usize>,
    pub waiter: Option<usize>,
    /// The owner that the host listens for.
    pub listens: Option<usize>,
    /// What the leases have reported, and the request has not taken yet.
    inbox: VecDeque<(usize, Option<LeaseEvent>)>,
    /// The query in flight, and its nodes.
    pub query: Option<(NodeSet, Operation)>,
    /// How often it has read the keys of its rivals: after a split vote, or from a queue.
    pub rival_checks: u32,
    /// The highest plausible fencing counter for the next lease.
    pub expected: Option<u64>,
    timer: Option<TrueTime>,
    /// The caller drops the future at the next opportunity.
    pub walks_away: bool,
    /// Whether the request may wait, and until when on its client's clock. This is recorded apart
    /// from the request's own data.
    pub waits: bool,
    pub deadline: Instant,
    /// Until when it may ask again, because the queue node has shown a key that a waiter may be
    /// claiming.
    pub may_ask_until: Instant,
    /// The attempts and claims of each lease, how many of them were not immediate retries, and how
    /// many of those began after the deadline.
    pub rounds: [Rounds; 3],
    /// The number of rounds of any kind that began after the deadline.
    pub overtime: u32,
    pub has_queued: bool,
    /// How often it went on to the next queue node after its wait, because the last one gave it no
    /// position.
    pub late_entries: u32,
    /// When its first attempt began, if that needed a turn.
    pub admitted_at: Option<TrueTime>,
    /// Whether a queue has refused it.
    pub refused: bool,
    /// Whether a quorum reported exhausted fencing counters.
    pub spent: bool,
    /// Whether a quorum refused its last attempt, so that it must wait in the queue next.
    pub must_queue: bool,
    /// Whether its first attempt failed only on connections that have recovered, so that it must
    /// retry immediately.
    must_retry: bool,
    /// Whether its last attempt failed while [`World::needs_young_node`].
    needed_young_node: bool,
    /// Whether one of its claims needed a second round for its token.
    pub raises: bool,
    /// When an extension of one of its early keys last ended.
    extension_ended: Option<TrueTime>,
}

/// The rounds for one key of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rounds {
    pub all: u32,
    pub fresh: u32,
    pub late: u32,
    pub late_retries: u32,
    /// Whether the last round failed on broken connections.
    pub was_cut_off: bool,
    /// Whether the last round failed without a majority for any one owner.
    pub was_split: bool,
    /// The attempts after such a round that had no time to queue. They count neither as fresh nor
    /// as late.
    pub split_retries: u32,
    /// Whether the request has dropped a lease that it had won.
    pub was_won: bool,
    /// Whether a try has entered this key's queue after such a round.
    pub has_yielded: bool,
}

impl Acquiring {
    /// The rounds that a key may need beyond one, without time to wait: one for each slot of a
    /// semaphore, an attempt after a claim that proved nothing, one that was won but yielded, and
    /// one beside each round for an earlier key.
    pub fn extra_rounds(&self, index: usize) -> u32 {
        let slots = if let Some(Target::Permit(semaphore)) = &self.target {
            semaphore.slots().len() as u32
        } else {
            0
        };
        let beside_earlier_keys: u32 = self.rounds[..index].iter().map(|rounds| rounds.all).sum();
        slots
            + u32::from(self.has_queued)
            + u32::from(self.rounds[index].has_yielded)
            + beside_earlier_keys
    }
}

impl World {
    /// A task begins its next piece of work.
    pub fn start_request(&mut self, task: usize) {
        if let Some(parts) = self.tasks[task].parts.take() {
            self.resume(task, parts);
        } else if !self.healed && self.draw.happens(self.plan.jobs) {
            self.begin_job(task);
        } else {
            let queues = self.clients[self.tasks[task].client].in_queue;
            let waits = self.healed
                || self.draw.happens(if queues { self.plan.waits } else { PerMille(700) });
            let target = self.draw_target(self.tasks[task].client);
            self.request(task, target, waits);
        }
    }

    /// A task starts to acquire a lock.
    pub fn request(&mut self, task: usize, target: Target, waits: bool) {
        let client = self.tasks[task].client;
        let queues = self.clients[client].in_queue;
        let limited = waits && !self.healed && !self.injected_bug.is_some_and(Bug::is_about_moving);
        let limit = Duration::from_nanos(self.draw.spread(MILLI, self.plan.wait));
        let now = self.client_now(client);
        let (wait, deadline) = match (waits, limited && self.draw.chance(800)) {
            (false, _) => (Wait::No, now),
            (true, true) => (Wait::AtMost(limit), now.after(limit)),
            (true, false) => (Wait::Unlimited, Instant::FAR_FUTURE),
        };
        let ttl = self.draw_lock_ttl(client);
        let reads = matches!(target, Target::Read { .. });
        let least = Duration::from_nanos(4 * self.plan.latency.max(MILLI));
        let spec = Spec {
            target: target.clone(),
            params: self.plan.params(client, ttl),
            wait: if waits && self.injected_bug == Some(Bug::WaitsOn) {
                Wait::Unlimited
            } else {
                wait
            },
            queues,
            backoff: Backoff::new(least, self.plan.backoff),
            fenced: !reads,
            max_hold: self.plan.max_hold.filter(|_| self.injected_bug != Some(Bug::MaxHoldIgnored)),
            contended: false,
            is_job: false,
        };
        let acquiring = Acquiring { target: Some(target), waits, deadline, ..Acquiring::default() };
        let actor = &mut self.tasks[task];
        (actor.state, actor.acquiring, actor.reads, actor.polled_from) =
            (State::Acquiring, acquiring, reads, 0);
        let request = Request::start(AdmissionState::None, spec, now, &mut self.actor(task));
        self.drain_request(task, request);
    }

    pub fn actor(&mut self, task: usize) -> Actor<'_> {
        Actor { client: self.tasks[task].client, world: self, task }
    }

    /// Gives a request one input and all that has accumulated for it, unless its future is not
    /// being polled.
    pub fn drive(&mut self, task: usize, input: impl FnOnce(&mut Request, &mut Actor<'_>)) {
        let Task { state, ref acquiring, .. } = self.tasks[task];
        if state != State::Acquiring
            || acquiring.waiter.is_some_and(|waiter| self.is_unpolled(waiter))
        {
            return;
        }
        if let Some(waiter) = acquiring.waiter {
            self.catch_up(waiter);
        }
        let Some(mut request) = self.tasks[task].acquiring.request.take() else { return };
        input(&mut request, &mut self.actor(task));
        self.drain_request(task, request);
    }

    fn drain_request(&mut self, task: usize, mut request: Request) {
        loop {
            let waiter = self.tasks[task].acquiring.waiter;
            if self.tasks[task].acquiring.walks_away {
                request.abandon(&mut self.actor(task));
                return self.forget_lease(task);
            } else if let Some(outcome) = request.poll_outcome() {
                return self.finish(task, request, outcome);
            } else if let Some((driver, event)) = self.tasks[task].acquiring.inbox.pop_front() {
                self.handle_lease(task, &mut request, driver, event);
            } else if let Some(waiter) =
                waiter.filter(|waiter| !self.waiters[*waiter].signals.is_empty())
            {
                let queued = &mut self.waiters[waiter];
                let (signals, node) = (std::mem::take(&mut queued.signals), queued.node);
                queued.urged |= std::mem::take(&mut queued.urges);
                request.handle_queue([], Some(&signals), &mut self.actor(task));
                if self.waiters[waiter].node != node {
                    self.counters.add(Seen::MovedToBetterNode);
                }
            } else {
                break;
            }
        }
        if let Some(waiter) =
            self.tasks[task].acquiring.waiter.filter(|waiter| self.waiters[*waiter].claim.is_none())
        {
            self.see_where_it_stands(waiter);
            self.demand(
                Invariant::NoDeadlock,
                request_invariants::holds_only_earlier_keys(self, task, waiter),
            );
            if self.waiters[waiter].enters.is_some() {
                self.counters.add(Seen::WaitedForTurn);
            }
        }
        if let Some(due) =
            request.poll_timeout(&self.actor(task)).filter(|due| *due != Instant::FAR_FUTURE)
        {
            let at = self.client_when(self.tasks[task].client, due).max(self.now);
            if self.tasks[task].acquiring.timer.replace(at) != Some(at) {
                // Timers end late, never early.
                let late = self.draw.between(0, self.plan.latency);
                self.schedule(at + late, Event::RequestTimer(task));
            }
        }
        self.tasks[task].acquiring.request = Some(request);
    }

    pub fn request_timer(&mut self, task: usize) {
        // A timer that was replaced still fires, and must not set the later one a second time.
        self.tasks[task].acquiring.timer.take_if(|at| *at <= self.now);
        let waiter = self.tasks[task]
            .acquiring
            .waiter
            .filter(|waiter| self.waiters[*waiter].claim.is_none());
        let has_vote = waiter.is_some_and(|waiter| self.has_vote(waiter));
        self.drive(task, |request, host| request.handle_timeout(host));
        if has_vote && waiter.is_some_and(|waiter| self.waiters[waiter].over) {
            self.counters.add(Seen::WaitOverAtHandOver);
        }
    }

    /// A lease of a request has had replies, and possibly an event.
    pub fn tell_request(&mut self, task: usize, driver: usize, event: Option<LeaseEvent>) {
        self.tasks[task].acquiring.inbox.push_back((driver, event));
        self.drive(task, |_, _| {});
    }

    fn handle_lease(
        &mut self,
        task: usize,
        request: &mut Request,
        driver: usize,
        event: Option<LeaseEvent>,
    ) {
        let Acquiring { ref leases, waiter, .. } = self.tasks[task].acquiring;
        let Some(index) = leases.iter().position(|lease| *lease == Some(driver)) else { return };
        let claimant = waiter.filter(|waiter| self.waiters[*waiter].claim == Some(driver));
        match (event, claimant) {
            (Some(LeaseEvent::Held(_)), Some(waiter)) => self.grant_in_queue(waiter),
            (Some(LeaseEvent::Held(_)), None) => {
                self.grant_beside_the_queue(self.owners[self.drivers[driver].owner].key);
            }
            (Some(LeaseEvent::Failed(failure)), _) => {
                self.see_failure(task, index, driver, failure)
            }
            (Some(LeaseEvent::Extended(_)), _) => self.counters.add(Seen::EarlyKeyExtended),
            _ => {}
        }
        if let Some(LeaseEvent::Extended(_) | LeaseEvent::NotExtended(_)) = event {
            self.tasks[task].acquiring.extension_ended = Some(self.now);
        }
        let failed = claimant.filter(|_| matches!(event, Some(LeaseEvent::Failed(_))));
        if let Some(waiter) = failed {
            self.waiters[waiter].claim = None;
            self.falsify_failed_claim(driver);
        }
        self.tasks[task].handles_failed_claim = failed.is_some();
        let owner = failed.and_then(|waiter| self.waiters[waiter].owner);
        request.handle_lease(index, event, &mut self.actor(task));
        self.tasks[task].handles_failed_claim = false;
        if failed
            .is_some_and(|waiter| !self.waiters[waiter].over && self.waiters[waiter].owner == owner)
        {
            self.counters.add(Seen::GaveWay);
        }
        let must_retry = std::mem::take(&mut self.tasks[task].acquiring.must_retry);
        self.demand(
            Invariant::LostConnectionIsRetried,
            request_invariants::retries_at_once(must_retry),
        );
    }

    /// The reply to a waiter's command.
    pub fn feed_waiter(&mut self, number: usize, call: usize, reply: Reply) {
        let Purpose::Line { call: name, generation, .. } = self.calls[call].purpose else { return };
        let Some(reply) = self.keep_answer(number, call, reply) else { return };
        let earlier = match &self.calls[call].operation {
            Operation::Queue { rename_from: Some(earlier), .. } => self.owner_number(*earlier),
            _ => None,
        };
        let (node, connection) =
            (self.connections[self.calls[call].connection].node, self.calls[call].connection);
        let taken_over =
            matches!(reply, Reply::Reserved | Reply::Offered { .. } | Reply::Queued(_));
        let refused = reply.is_an_answer() || matches!(reply, Reply::Unknown(Unknown::Error(_)));
        let waiter = &self.waiters[number];
        if waiter.over || waiter.generation != generation {
            return;
        }
        let (task, claims, connection) =
            (waiter.task, waiter.claim.is_some(), connection_id(connection));
        self.tasks[task].acquiring.refused |= refused && !taken_over;
        let answer = Answer {
            node: NodeId::new(node),
            call: name,
            connection,
            creates: self.calls[call].operation.creates(),
            reply: self.falsify_unable(reply),
            eligibility: Eligibility::COUNTS,
            read: self.client_now(self.tasks[task].client),
        };
        self.drive(task, |request, host| request.handle_queue([answer], None, host));
        if let (true, Some(earlier)) = (taken_over && !claims, earlier) {
            self.taken_over(earlier, node, connection);
        }
    }

    /// The replies to a probe of a semaphore's slots, or to a check of rivals.
    pub fn answer_query(&mut self, task: usize) {
        let Some((nodes, query)) = self.tasks[task].acquiring.query.take() else { return };
        let first = self.link_of(self.tasks[task].client, 0);
        let reply = |(node, link): (usize, &Link)| match &mut self.servers[link.server] {
            server if server.answers() && nodes.contains(NodeId::new(node)) => {
                server.store.execute(&query, server.clock.at(self.now))
            }
            _ => Reply::NotSent(NotSent::Suspect),
        };
        let replies: Vec<_> =
            self.links[first..first + self.plan.nodes].iter().enumerate().map(reply).collect();
        let checks_rivals = matches!(query, Operation::Inspect { .. });
        self.counters.add(if checks_rivals { Seen::RivalsChecked } else { Seen::SlotsProbed });
        let attempts = self.drivers.len();
        self.drive(task, |request, host| request.handle_query(&replies, host));
        if self.injected_bug == Some(Bug::FreeSlotIsGrant) && self.drivers.len() > attempts {
            let quorum = self.plan.quorums[self.tasks[task].client];
            quorum.all().for_each(|node| self.grant_falsely(attempts, node));
            self.drain(attempts);
        }
    }

    /// The caller may drop the future within this time.
    pub fn grow_impatient(&mut self, task: usize, within: u64) {
        let patience = (!self.healed && self.draw.happens(self.plan.impatience))
            .then(|| self.draw.spread(self.plan.latency / 4, within));
        self.wake_after(task, patience);
    }

    /// The caller drops the future.
    pub fn drop_request(&mut self, task: usize) {
        let task = self.pass_places_on(task);
        note!(self, "task {task} drops its request");
        let waiter = self.tasks[task].acquiring.waiter;
        let seen = match waiter {
            None => Seen::AbandonedMidRound,
            Some(waiter) if self.waiters[waiter].claim.is_some() => Seen::DroppedWhileClaiming,
            Some(waiter) if self.has_vote(waiter) => Seen::DroppedAtHandOver,
            Some(_) => Seen::DroppedInQueue,
        };
        self.counters.add(seen);
        self.tasks[task].acquiring.walks_away = true;
        if let Some(request) = self.tasks[task].acquiring.request.take() {
            self.drain_request(task, request);
        }
    }

    /// A waiter may be dropped just when the key is reserved for it.
    pub fn strike_at_hand_over(&mut self, owner: usize) {
        let Some(waiter) = self.owners[owner].waiter.map(|waiter| &self.waiters[waiter]) else {
            return;
        };
        let (task, over) = (waiter.task, waiter.over);
        if !self.healed && !over && self.draw.happens(self.plan.bad_timing) {
            let soon = self.draw.below(8 * self.plan.latency);
            self.wake_after(task, Some(soon));
        }
    }

    fn finish(&mut self, task: usize, mut request: Request, outcome: Outcome) {
        self.see_wait_end(task);
        let Outcome::Failed { end, .. } = outcome else {
            let leases: Vec<_> = std::mem::take(&mut self.tasks[task].acquiring.leases)
                .into_iter()
                .flatten()
                .collect();
            self.see_features(task, &leases);
            if self.tasks[task].job.is_some() {
                return self.job_locked(task, leases[0]);
            }
            return self.begin_to_hold(task, leases);
        };
        let End { last, waited, .. } = &end;
        note!(self, "task {task} gives up after {waited:?}: {:?}", last.failure);
        self.demand(
            Invariant::FailureAwaitsUndo,
            request_invariants::failure_awaits_undo(self, task),
        );
        request.abandon(&mut self.actor(task));
        if last.is_overload() {
            self.counters.add(Seen::FailedByOverload);
        }
        let is_final = waited.is_none() && last.is_final();
        self.counters.add(match waited {
            Some(_) => Seen::TimedOut,
            None if is_final => Seen::TokensExhausted,
            None if self.tasks[task].acquiring.waits => Seen::GuardOutlastsWait,
            None => Seen::AskedOnceInVain,
        });
        if is_final && self.injected_bug == Some(Bug::GoesOnAfterTheEnd) {
            let now = self.client_now(self.tasks[task].client);
            Request::start(
                AdmissionState::None,
                request.spec().clone(),
                now,
                &mut self.actor(task),
            )
            .abandon(&mut self.actor(task));
        }
        if self.tasks[task].job.is_some() {
            return self.job_not_locked(task, &end);
        }
        // Waiting is useless here, so the task counts as served.
        self.tasks[task].has_acquired |= self.healed && is_final;
        self.think(task);
    }

    /// Records a round for lease `index`: a direct attempt that bypasses a queue, or a claim.
    pub fn see_attempt(&mut self, task: usize, index: usize, bypassed: Option<&Key>) {
        let client = self.tasks[task].client;
        let now = self.client_now(client);
        let is_crowded = bypassed
            .is_some_and(|queue| self.attempts_in_flight(client, queue) >= MAX_DIRECT_ATTEMPTS);
        let acquiring = &mut self.tasks[task].acquiring;
        let (rounds, is_late) = (&mut acquiring.rounds[index], now >= acquiring.deadline);
        let is_retry = std::mem::take(&mut rounds.was_cut_off);
        let follows_split = std::mem::take(&mut rounds.was_split) && is_late;
        let is_fresh = !is_retry && !follows_split;
        rounds.all += 1;
        rounds.fresh += u32::from(is_fresh);
        rounds.late += u32::from(is_fresh && is_late && acquiring.waits);
        rounds.late_retries += u32::from(is_retry && is_late && !follows_split);
        rounds.split_retries += u32::from(follows_split);
        acquiring.overtime += u32::from(is_late);
        if follows_split {
            self.counters.add(Seen::RetriedAfterSplit);
        }
        if is_retry {
            acquiring.must_retry = false;
            self.counters.add(Seen::RetriedAtOnce);
        }
        let had_to_sleep = std::mem::take(&mut acquiring.needed_young_node) && is_fresh && !is_late;
        let acquiring = &self.tasks[task].acquiring;
        let may_queue = self.clients[client].in_queue && !is_late;
        let findings = [
            (Invariant::AsksNoMore, invariants::asks_no_more(acquiring, index)),
            (Invariant::ContentionQueues, invariants::contention_queues(acquiring)),
            (
                Invariant::CrowdQueues,
                request_invariants::crowd_queues(acquiring, is_crowded && may_queue),
            ),
            (
                Invariant::SleepsBesideRefusedNode,
                request_invariants::sleeps_beside_refused_node(
                    had_to_sleep,
                    self.needs_young_node(client),
                ),
            ),
            (Invariant::WaitEndsInTime, request_invariants::one_late_attempt(acquiring, index)),
        ];
        findings.into_iter().for_each(|(invariant, finding)| self.demand(invariant, finding));
    }

    /// A task has entered a queue.
    pub fn see_queue_entry(&mut self, task: usize, waiter: usize) {
        let acquiring = &mut self.tasks[task].acquiring;
        (acquiring.waiter, acquiring.must_queue, acquiring.has_queued) =
            (Some(waiter), false, true);
        // The request still has its leases for the earlier keys.
        let index = acquiring.leases.iter().take_while(|lease| lease.is_some()).count();
        // A request whose wait has ended before its admission is a try too.
        if let Some(rounds) = acquiring.rounds.get_mut(index)
            && rounds.was_won
            && (!acquiring.waits || rounds.late > 0)
        {
            rounds.has_yielded = true;
            self.counters.add(Seen::TryYielded);
        }
        if acquiring.rounds[0].all == 0 {
            self.counters.add(Seen::HintedIntoQueue);
        }
        if matches!(self.tasks[task].acquiring.target, Some(Target::Permit(_)))
            && !self.waiters[waiter].takes_turns
        {
            self.counters.add(Seen::WaitedInSlotQueue);
        }
        self.grow_impatient(task, 1_500 * MILLI);
    }

    pub fn see_availability(&mut self, availability: Availability) {
        if availability != Availability::Open {
            self.counters.add(Seen::GuardSleptOut);
        }
    }

    /// A round has failed. What the request must do next follows from the nodes' real replies.
    fn see_failure(&mut self, task: usize, index: usize, driver: usize, failure: Failure) {
        let Driver { round, client, ref lease, ref bypasses, .. } = self.drivers[driver];
        let majority = lease.round().majority_holder();
        if matches!(majority, Some(HolderValue::Foreign(_))) {
            self.counters.add(Seen::ForeignHolder);
        }
        self.counters.add(match failure {
            Failure::Contended if majority.is_none() => Seen::SplitVote,
            Failure::Contended => Seen::Contended,
            Failure::Unavailable => Seen::Unavailable,
            Failure::TooYoung { .. } => Seen::FailedByRestartDelay,
            Failure::Exhausted { .. } => Seen::Exhausted,
        });
        let (quorum, now, is_attempt) =
            (self.plan.quorums[client], self.client_now(client), bypasses.is_some());
        let back: NodeSet =
            round.cut_off.filter(|node| self.is_usable(client, node.index())).collect();
        let can_succeed = !back.is_empty()
            && quorum.is_reached_by(back | lease.round().granted())
            && !self.drivers[driver].raises;
        let queues = self.clients[client].in_queue;
        let may_be_stale = |node: NodeId| match self.verdict(client, node.index()).for_held_keys() {
            Eligibility::Confirmed { from, .. } => lease.round().started() < from,
            other => other == Eligibility::Unconfirmed,
        };
        let has_holder =
            quorum.is_reached_by(round.held) && !lease.round().held().all(may_be_stale);
        let value = |node| match lease.round().vote(node)?.reply? {
            Reply::Held(holder) => {
                Some(&holder.value).filter(|value| **value != HolderValue::Unnamed)
            }
            _ => None,
        };
        let voters = quorum.all().filter(|node| {
            self.verdict(client, node.index()).counts_grant(lease.round().started())
        });
        let voters: NodeSet = voters.collect();
        let has_one_holder = voters.filter_map(value).any(|held| {
            quorum.is_reached_by(voters.filter(|node| value(*node) == Some(held)).collect())
        });
        let needs_young_node =
            matches!(failure, Failure::TooYoung { .. }) && self.needs_young_node(client);
        if needs_young_node {
            self.counters.add(Seen::FailedBesideRefusedNode);
        }
        let acquiring = &mut self.tasks[task].acquiring;
        // With several keys, other parts of the request have rounds of their own.
        let is_single = acquiring.target.as_ref().is_some_and(|target| target.leases() == 1);
        acquiring.rounds[index].was_cut_off = is_attempt && lease.round().cut_off().is_some();
        // A rival that has lost the first key may have all of a later one.
        let is_later_key = index > 0 && matches!(acquiring.target, Some(Target::All(_)));
        let may_be_losers = is_later_key && acquiring.rounds[index].split_retries == 0;
        let is_split = failure == Failure::Contended && (!has_one_holder || may_be_losers);
        acquiring.rounds[index].was_split = is_split;
        let may_settle_split =
            is_split && acquiring.deadline <= now.after(self.plan.timeouts().longest());
        let must_go_on = is_single && is_attempt && !may_settle_split;
        acquiring.must_retry = must_go_on && can_succeed && acquiring.rounds[index].all == 1;
        acquiring.needed_young_node = must_go_on && needs_young_node;
        acquiring.spent |=
            is_single && quorum.is_reached_by(round.spent) && round.uncounted.is_empty();
        acquiring.must_queue =
            must_go_on && has_holder && queues && !acquiring.refused && now < acquiring.deadline;
    }

    /// Checks that a wait, successful or not, ended in time.
    fn see_wait_end(&mut self, task: usize) {
        let Task { client, polled_from, ref acquiring, .. } = self.tasks[task];
        let deadline = acquiring.deadline.max(acquiring.may_ask_until);
        if deadline == Instant::FAR_FUTURE {
            return;
        }
        // A round may have begun just before the deadline. A fencing token doubles each round, and
        // the undo or the extension of early keys follows. Each may wait for suspect nodes.
        let rounds = (1 + acquiring.overtime) * if acquiring.raises { 2 } else { 1 } + 1;
        let rounds =
            rounds + u32::from(acquiring.target.as_ref().is_some_and(|target| target.leases() > 1));
        // The first poll of a queue is awaited, and so are the last votes of a split and the pauses
        // after it.
        let splits: u32 = acquiring.rounds.iter().map(|rounds| rounds.split_retries).sum();
        let splits = splits + acquiring.rival_checks;
        let rounds = rounds + u32::from(acquiring.has_queued) + acquiring.late_entries + 2 * splits;
        // A single attempt may first wait for its turn.
        let rounds = rounds + u32::from(self.plan.attempt_limit.is_some() && !acquiring.waits);
        // Timers fire late. After the last fault, the latency is a quarter of what it was when they
        // were set.
        let timers = u64::from(if self.healed { 16 } else { 4 } * rounds);
        let slack = rounds * self.plan.timeouts().longest()
            + Duration::from_nanos(timers * self.plan.latency);
        let slack = slack + if splits > 0 { SHORTEST_SPLIT_PAUSES } else { Duration::ZERO };
        // The last extension of early keys waits for slow nodes for as long as those keys are
        // valid.
        let has_extended = acquiring.extension_ended == Some(self.now);
        let slack =
            slack + if has_extended { self.plan.longest_ttl().duration() } else { Duration::ZERO };
        let ended = self.client_when(client, deadline);
        // A clock that is advanced after a pause may jump past the deadline.
        let resumed = self.clients[client].paused_until.max(polled_from);
        let excused = resumed + slack.as_nanos() as u64 >= ended
            || self.clients[client].client_clock.paused().is_some();
        let now = self.client_now(client);
        self.demand(
            Invariant::WaitEndsInTime,
            queue_invariants::wait_ends_in_time(now, deadline, slack, excused),
        );
    }
}
