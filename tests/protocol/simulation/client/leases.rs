//! One client: drives the real `Lease`s as their contract says, on a clock of its own.
//!
//! It decides only what the runtime would: it takes outputs, hands them to a node, and feeds back
//! the results. Its cleanups are in `cleanups.rs`.

use redquorum::protocol::load::admission::Admission;
use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::holder_view::HolderView;
use redquorum::protocol::lock::in_doubt::{Cleanup, CleanupQueue};
use redquorum::protocol::lock::lease::{End, Event as LeaseEvent, Lease, TOMBSTONE_CALL, ToSend};
use redquorum::protocol::lock::message::{ClientId, Key, NotSent, Operation, Reply};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Quorum};
use redquorum::protocol::nodes::restart::ClientClock;
use redquorum::protocol::waiting::cohort::Cohorts;
use redquorum::protocol::waiting::contended_keys::ContendedKeys;
use redquorum::protocol::waiting::possible_waiters::PossibleWaiters;

use super::loss_checks::Checks;
use super::wakeups::client_id;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::checks::witness::{CleanupWitness, RoundKind, RoundWitness};
use crate::simulation::checks::{queue_invariants, request_invariants};
use crate::simulation::engine::clock::{Clock, TrueTime};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Purpose, connection_id};
use crate::simulation::workload::primitives::exclusive_form;
use crate::simulation::workload::task::State;
use crate::simulation::workload::transfers::Parts;

#[derive(Debug)]
pub struct Client {
    /// The monotonic clock, which keeps running while the client is paused.
    pub clock: Clock,
    /// The offset of its wall clock from that clock. Only an injected bug uses it.
    pub wall_shift: i64,
    /// The total time for which it has been paused.
    pub slept: u64,
    pub paused_until: TrueTime,
    /// While a pause of its clock is undetected: when that ended, and the nodes that it has probed
    /// since.
    pub unnoticed_pause: Option<(TrueTime, NodeSet)>,
    /// Its evidence of such pauses.
    pub client_clock: ClientClock,
    /// Whether its waiters wait in the queue.
    pub in_queue: bool,
    /// Whether it gets no wake-ups, and has to poll.
    pub deaf: bool,
    /// When a node's name last changed, which may have changed the ranking.
    pub ranked: Instant,
    /// When it last advanced its clock, to make up for a pause.
    pub clock_advanced: Instant,
    /// Its process was killed.
    pub dead: bool,
    /// Its id in the queues.
    pub id: ClientId,
    /// Its waiters, and their keys.
    pub cohorts: Cohorts,
    pub contended_keys: ContendedKeys,
    pub possible_waiters: PossibleWaiters,
    pub admission: Admission,
    pub admission_timer: TrueTime,
    pub cleanup_queue: CleanupQueue,
    /// The time for which the cleanup queue's timer is set.
    pub cleanup_timer: TrueTime,
    pub cohorts_timer: TrueTime,
    /// Every cleanup that it ever queued, by its ID in the cleanup queue.
    pub cleanups: Vec<CleanupWitness>,
    /// The cleanups that have neither been settled nor expired.
    pub pending_cleanups: Vec<usize>,
}

impl Client {
    pub fn new(clock: Clock, number: usize, in_queue: bool, deaf: bool, quorum: Quorum) -> Self {
        let id = client_id(number);
        let mut cohorts = Cohorts::new(id);
        // A simulated client has few waiters, so lower the burst to exercise the pacer.
        cohorts.set_burst(number as u32 % 3);
        Self {
            clock,
            wall_shift: 0,
            slept: 0,
            paused_until: 0,
            unnoticed_pause: None,
            client_clock: ClientClock::new(quorum),
            in_queue,
            deaf,
            ranked: Instant::default(),
            clock_advanced: Instant::default(),
            dead: false,
            id,
            cohorts,
            contended_keys: ContendedKeys::default(),
            possible_waiters: PossibleWaiters::default(),
            admission: Admission::default(),
            admission_timer: TrueTime::MAX,
            cleanup_queue: CleanupQueue::default(),
            cleanup_timer: TrueTime::MAX,
            cohorts_timer: TrueTime::MAX,
            cleanups: Vec::new(),
            pending_cleanups: Vec::new(),
        }
    }
}

/// One lease, and its holder's view of it.
#[derive(Debug)]
pub struct Driver {
    pub lease: Lease,
    pub client: usize,
    /// The task that gets its events. `None` once the lease was abandoned.
    pub task: Option<usize>,
    pub owner: usize,
    /// The waiter whose claim it is, if it began in the queue.
    pub waiter: Option<usize>,
    /// The queue that it bypasses, if it is an attempt.
    pub bypasses: Option<Key>,
    /// The parts from which it is resumed, if it was not acquired.
    pub parts: Option<Parts>,
    /// What its holder has been told, and whether that includes a loss.
    pub view: HolderView,
    pub loss_reported: bool,
    /// `None` until its client has seen a loss of data.
    pub checks: Option<Checks>,
    /// The end of its `max_hold`, counted from the success of its request.
    pub max_hold: Option<Instant>,
    /// The end of its minimum hold, during which it excludes others even if it is abandoned.
    pub min_hold: Option<Instant>,
    /// The client's waiters have been told of its release.
    announced: bool,
    /// Whether it retries refusing nodes.
    pub patient: bool,
    pub ttl_millis: u64,
    /// When its acquire began.
    pub began: TrueTime,
    /// The lease needs a second round for its token.
    pub raises: bool,
    pub round: RoundWitness,
    /// The time until which the holder acts. `None` if it does not act.
    pub valid_until: Option<Instant>,
    /// The latest deadline that its guard has shown, until that is released, dropped or
    /// transferred.
    pub shown_until: Option<Instant>,
    /// Whether a node has lost its data while too few others had this lease's key.
    pub has_lost_its_quorum: bool,
    /// It gets no more input: its driver was dropped.
    pub dropped: bool,
    /// Whether its client was paused in the middle of its sends.
    pub interrupted: bool,
    /// Whether it is finishing sends that it decided on before its client was paused.
    pub resuming: bool,
    timer: TrueTime,
    /// Replies that an injected bug holds back.
    pub withheld: Vec<Answer>,
}

impl Driver {
    pub fn new(
        lease: Lease,
        client: usize,
        task: usize,
        owner: usize,
        ttl_millis: u64,
        began: TrueTime,
    ) -> Self {
        Self {
            lease,
            client,
            task: Some(task),
            owner,
            waiter: None,
            bypasses: None,
            parts: None,
            view: HolderView::default(),
            loss_reported: false,
            checks: None,
            max_hold: None,
            min_hold: None,
            announced: false,
            patient: false,
            ttl_millis,
            began,
            raises: false,
            round: RoundWitness::unstarted(),
            valid_until: None,
            shown_until: None,
            has_lost_its_quorum: false,
            dropped: false,
            interrupted: false,
            resuming: false,
            timer: TrueTime::MAX,
            withheld: Vec::new(),
        }
    }
}

impl World {
    /// Takes all outputs of a lease, as its contract says: first the sends, then the event, until
    /// there are none. A client may be stopped in the middle, or its caller may go away.
    pub fn drain(&mut self, driver: usize) {
        self.drivers[driver].resuming = std::mem::take(&mut self.drivers[driver].interrupted);
        loop {
            self.see_validity(driver);
            while let Some(mut send) = self.drivers[driver].lease.poll_send() {
                if send.call == TOMBSTONE_CALL {
                    self.send_tombstone(driver, send);
                    continue;
                }
                self.use_overwrite_ttl(driver, &mut send.operation);
                if self.injected_bug == Some(Bug::AsksTwice) {
                    self.hand_over(driver, send.clone());
                }
                self.hand_over(driver, send);
                if self.draw.chance(1) && self.interrupt(driver) {
                    return;
                }
            }
            self.drivers[driver].resuming = false;
            self.see_validity(driver);
            self.announce_release(driver);
            match self.drivers[driver].lease.poll_event() {
                Some(event) => self.happened(driver, event),
                None => break,
            }
        }
        self.check_drained(driver);
        self.stop_listening(driver);
        self.set_lease_timer(driver);
        self.set_check_timer(driver);
    }

    /// Injects a fault between two sends, at random. Returns whether the client is now paused.
    fn interrupt(&mut self, driver: usize) -> bool {
        let holder = &self.drivers[driver];
        let client = holder.client;
        if self.owners[holder.owner].retired
            || self.healed
            || self.plan.calm
            || self.plan.only_a_minority_fails
            || self.plan.has_short_delays
        {
            return false;
        }
        if self.draw.chance(500) {
            self.counters.add(Seen::AbandonedMidFanOut);
            self.abandon(driver);
            return false;
        }
        self.counters.add(Seen::PausedMidFanOut);
        self.drivers[driver].interrupted = true;
        let longest = self.plan.restart_delay();
        let pause = self.draw.spread(self.plan.latency, longest);
        self.pause(client, pause);
        self.schedule(self.now, Event::Drain(driver));
        true
    }

    /// The future or guard is dropped: open requests become cleanups, and no task listens to the
    /// lease.
    pub fn abandon(&mut self, driver: usize) {
        note!(self, "o{} is abandoned", self.drivers[driver].owner);
        self.note_queues(driver);
        let now = self.lease_now(driver);
        self.drivers[driver].shown_until = None;
        self.await_clearing(driver);
        self.drivers[driver].lease.abandon(now);
        self.see_validity(driver);
        match self.drivers[driver].task.take() {
            Some(task) if self.tasks[task].state == State::Acquiring => {
                self.tasks[task].acquiring.walks_away = true;
                self.schedule(self.now, Event::RequestTimer(task));
            }
            Some(task) => {
                // A guard for several keys is dropped as a whole.
                if let State::Holding(last) = self.tasks[task].state
                    && last != driver
                {
                    self.drop_driver(last);
                }
                self.forget_lease(task);
            }
            None => {}
        }
    }

    /// Once the releases of a lock have been sent, the next waiter may claim if it belongs to the
    /// same client.
    fn announce_release(&mut self, driver: usize) {
        let Driver { client, ref lease, ref mut announced, .. } = self.drivers[driver];
        let is_contended = self.clients[client].contended_keys.contains(lease.key());
        if lease.makes_way_for_the_next() && !std::mem::replace(announced, true) && is_contended {
            let (owner, key, now) = (lease.owner(), lease.key().clone(), self.client_now(client));
            self.clients[client].cohorts.handle_release(owner, &key, now);
            if self.deliver_signals(client, false) {
                self.counters.add(Seen::HandedOverWithinClient);
            }
        }
    }

    /// Updates the queue nodes before a release: a node's name may have changed, and with it the
    /// ranking.
    pub fn note_queues(&mut self, driver: usize) {
        let Driver { client, owner, ref lease, .. } = self.drivers[driver];
        let key = self.owners[owner].key;
        if let (Some(_), Some(queues)) = (lease.validity(), self.queues(client, key)) {
            self.drivers[driver].lease.note_queues(queues);
            self.clients[client].possible_waiters.releasing(&self.keys[key], queues.nodes);
        }
    }

    /// The client listens for an owner that waited in the queue until its releases have been handed
    /// to the nodes.
    fn stop_listening(&mut self, driver: usize) {
        let Driver { waiter, client, owner, ref lease, .. } = self.drivers[driver];
        let listens = waiter.is_some() || self.owners[owner].has_queued_as_holder;
        if listens && lease.end().is_some() && !lease.keeps_keys() {
            let now = self.client_now(client);
            match self.injected_bug {
                Some(Bug::TransferredOwnerIsRetired) => {
                    self.clients[client].cohorts.forget(lease.owner(), now)
                }
                _ => self.clients[client].cohorts.forget_lease(lease, now),
            }
        }
    }

    fn check_drained(&mut self, driver: usize) {
        let holder = &self.drivers[driver];
        if self.owners[holder.owner].retired {
            let record = &self.owners[holder.owner];
            let gave_back = record.nodes.iter().any(|node| node.given_back);
            // A waiter that gave up its reservation still has to leave the queue. It sends that
            // request when it ends. After a failed claim, the waiter is responsible for its queue
            // node. That is checked when it leaves.
            let is_the_waiters = holder.waiter.is_some_and(|waiter| !self.waiters[waiter].over);
            if !gave_back && !is_the_waiters {
                self.demand(
                    Invariant::ReleaseReachesEveryWrite,
                    invariants::release_reaches_every_write(record),
                );
            }
        } else if !holder.dropped
            && holder.min_hold.is_none()
            && holder.round.kind != RoundKind::Release
        {
            let quorum = self.plan.quorums[holder.client];
            // A resume that has failed still awaits the replies that could prove a loss.
            let is_resuming = holder.parts.is_some() && holder.lease.validity().is_none();
            let undenied = quorum.all() - holder.lease.round().denied();
            let may_prove_loss = is_resuming
                && quorum.may_hold(undenied)
                && !quorum.may_hold(undenied & holder.round.answered);
            if !may_prove_loss {
                self.demand(
                    Invariant::DecidedAtOnce,
                    invariants::decided_at_once(&holder.round, quorum),
                );
            }
        }
    }

    fn set_lease_timer(&mut self, driver: usize) {
        let holder = &self.drivers[driver];
        let Some(deadline) = holder.lease.poll_timeout() else { return };
        let at = self.client_when(holder.client, deadline).max(self.now);
        if at != holder.timer {
            self.drivers[driver].timer = at;
            // Timers end late, never early.
            let late = self.draw.between(0, self.plan.latency);
            self.schedule(at + late, Event::LeaseTimer(driver));
        }
    }

    pub fn lease_timer(&mut self, driver: usize) {
        if self.drivers[driver].dropped || self.drivers[driver].interrupted {
            return;
        }
        let now = self.lease_now(driver);
        let waiting = self.drivers[driver].lease.poll_timeout();
        if waiting.is_some_and(|deadline| deadline <= now) {
            note!(self, "o{}: no more waiting", self.drivers[driver].owner);
            if self.drivers[driver].lease.reply_deadline().is_some_and(|deadline| deadline <= now) {
                self.falsify_timeout(driver);
                let holder = &mut self.drivers[driver];
                holder.round.answered = self.plan.quorums[holder.client].all();
            }
            self.drivers[driver].lease.handle_timeout(now);
        }
        self.drivers[driver].timer = TrueTime::MAX;
        self.drain(driver);
    }

    /// Makes one call of a lease.
    fn hand_over(&mut self, driver: usize, send: ToSend) {
        let ToSend { node, call, mut operation, cleanup } = send;
        let Driver { client, owner, .. } = self.drivers[driver];
        self.witness_call(driver, node, call, &exclusive_form(&operation));
        let finding = invariants::extension_covers_validity(
            &exclusive_form(&operation),
            self.lease_now(driver),
            self.drivers[driver].valid_until,
        );
        self.demand(Invariant::ExtensionNeverShortens, finding);
        if self.skips_raise(&operation) {
            return self.grant_falsely(driver, node);
        }
        if self.swallows_heal(driver, &operation) {
            return;
        }
        if let Operation::Queue { polls, .. } = &mut operation {
            *polls = self.clients[client].deaf || self.servers[node.index()].forbids_wake_ups;
            self.listen_as_holder(driver);
        }
        let releases = operation.releases();
        if releases {
            self.witness_release(driver, node, cleanup.as_ref());
            self.falsify_release_in_queue(driver, &mut operation);
            if let (Some(waiter), Some(End::Released)) =
                (self.drivers[driver].waiter, self.drivers[driver].lease.end())
                && self.waiters[waiter].node == node.index()
            {
                self.demand(
                    Invariant::OwnQueueIsServed,
                    queue_invariants::own_queue_is_served(&operation, node),
                );
            }
            self.falsify_undo(driver, &mut operation);
            if self.swallows_release(owner, node) {
                return;
            }
        }
        let pending_cleanup = cleanup.clone();
        let purpose = Purpose::Lease { driver, call };
        // Half of the releases are in no batch. There the hand-over replaces a release script.
        if owner.is_multiple_of(2)
            && !self.servers[node.index()].deletes_natively
            && let Some(hand_over) = pending_cleanup
                .as_ref()
                .and_then(|pending_cleanup| pending_cleanup.hand_over_for(&operation))
        {
            self.counters.add(Seen::HandOverReplacedRelease);
            operation = hand_over;
        }
        let admitted = self.send(client, node.index(), owner, operation, purpose, cleanup);
        let (now, went) = (self.lease_now(driver), admitted.is_ok());
        if !releases && matches!(admitted, Err(NotSent::Down(_) | NotSent::Suspect)) {
            self.drivers[driver].round.cut_off.insert(node);
        }
        self.drivers[driver].lease.handle_sent(node, call, admitted, now);
        if releases {
            self.release_went(client, owner, node, pending_cleanup, went);
            self.falsify_release(driver, node, call);
        } else if !went && call == self.drivers[driver].round.call {
            self.drivers[driver].round.answered.insert(node);
        }
    }

    /// A holder enters a queue. It is no waiter there, even if it was one before.
    fn listen_as_holder(&mut self, driver: usize) {
        let Driver { client, owner, ref lease, .. } = self.drivers[driver];
        self.counters.add(Seen::HolderQueued);
        self.clients[client].cohorts.listen(lease.owner(), lease.key().clone());
        self.owners[owner].has_queued_as_holder = true;
        if let Some(waiter) = self.owners[owner].waiter.take() {
            self.queue_records
                .iter_mut()
                .for_each(|queue| queue.waiting.retain(|other| *other != waiter));
        }
    }

    /// A release that was sent carries its cleanup with it. If it could not be sent, the cleanup
    /// goes to the cleanup queue (rule 3). A release without a cleanup had nothing to delete.
    pub fn release_went(
        &mut self,
        client: usize,
        owner: usize,
        node: NodeId,
        pending_cleanup: Option<Cleanup>,
        went: bool,
    ) {
        let Some(cleanup) = pending_cleanup else {
            self.owners[owner].nodes[node.index()].released = true;
            return self.settle(owner, node.index());
        };
        if went {
            self.owners[owner].nodes[node.index()].released = true;
            return;
        }
        self.counters.add(Seen::ReleaseNotSent);
        if self.injected_bug != Some(Bug::CleanupForgottenAtDoor) {
            self.push(client, owner, cleanup);
        }
    }

    /// Feeds the result of a call back: first to its cleanup, which lives longer than the lease,
    /// then to the lease.
    pub fn deliver(&mut self, client: usize, node: usize, call: usize, reply: Reply) {
        let connection = connection_id(self.calls[call].connection);
        let owner = self.calls[call].owner;
        let operation = self.calls[call].operation.name();
        note!(self, "c{client} ← {}: {operation} o{owner}: {reply:?}", NodeId::new(node));
        self.connections[self.calls[call].connection]
            .set_batching
            .handle_reply(&self.calls[call].operation, &reply);
        if let Some(cleanup) = self.calls[call].cleanup.take() {
            let weighed = cleanup.weighed(&reply, self.verdict(client, node).for_held_keys());
            self.release_answered(client, call, cleanup, &weighed);
        }
        self.note_queue(client, node, call, &reply);
        match self.calls[call].purpose {
            Purpose::Settlement { cleanup } => {
                let eligibility = self.verdict(client, node).for_held_keys();
                let weighed =
                    self.clients[client].cleanup_queue.weighed(cleanup, reply, eligibility);
                self.settlement_answered(client, cleanup, connection, weighed)
            }
            Purpose::Lease { driver, .. } => self.feed(driver, node, call, reply),
            Purpose::Line { waiter, .. } => self.feed_waiter(waiter, call, reply),
            Purpose::Broadcast { number, index } => {
                self.broadcast_answered(number, index, call, reply)
            }
            Purpose::Nobody => {}
        }
    }

    /// Feeds a reply to its lease, if the lease still has a driver.
    fn feed(&mut self, driver: usize, node: usize, call: usize, reply: Reply) {
        let Purpose::Lease { call: number, .. } = self.calls[call].purpose else { return };
        if self.drivers[driver].lease.end() == Some(End::Transferred) {
            // The owner's record may be another client's by now.
            return;
        }
        let client = self.drivers[driver].client;
        let answer = Answer {
            node: NodeId::new(node),
            call: number,
            connection: connection_id(self.calls[call].connection),
            creates: self.calls[call].operation.creates(),
            reply,
            eligibility: self.verdict(client, node).for_reply_to(&self.calls[call].operation),
            read: self.client_now(client),
        };
        if number == TOMBSTONE_CALL {
            return self.tombstone_answered(driver, answer);
        }

        let weighed = self.drivers[driver].lease.weighed(&answer);
        self.see_group_reply(driver, call, &weighed);
        let told = if let Reply::Fenced(number) = answer.reply { number.as_u64() } else { 0 };
        self.witness_reply(driver, node, call, &weighed, told);
        let answer = self.falsify_answer(driver, call, answer, &weighed);
        if self.drivers[driver].dropped {
            return;
        }
        if let Some(answer) = answer {
            self.feed_lease(driver, answer);
        }
        self.falsify_round(driver);
        if !self.drivers[driver].interrupted {
            self.drain(driver);
        }
        if let Some(task) =
            self.drivers[driver].task.filter(|task| self.tasks[*task].state == State::Acquiring)
        {
            self.tell_request(task, driver, None);
        } else if let Some(task) =
            self.drivers[driver].task.filter(|_| self.plan.only_a_minority_fails)
        {
            self.schedule_renewal(task, driver);
        }
    }

    pub fn feed_lease(&mut self, driver: usize, answer: Answer) {
        let now = self.lease_now(driver);
        self.drivers[driver].lease.handle_answer(answer, now);
    }

    /// Notes what the lease says about its validity, and checks it whenever it begins or grows.
    fn see_validity(&mut self, driver: usize) {
        let holder = &mut self.drivers[driver];
        if self.injected_bug == Some(Bug::LossIsTakenBack)
            && holder.lease.validity().map(|validity| validity.until()) > holder.valid_until
        {
            holder.view = HolderView::default();
        }
        holder.view.follow(&holder.lease);
        holder.shown_until =
            holder.shown_until.max(holder.view.validity().map(|validity| validity.until()));
        let finding = request_invariants::loss_is_final(
            holder.loss_reported,
            holder.view.validity().is_some(),
        );
        self.demand(Invariant::LossIsFinal, finding);
        let holder = &self.drivers[driver];
        if holder.min_hold.is_some() {
            return;
        }
        let (told, before) = (holder.lease.validity(), holder.valid_until);
        let Some(until) = self.falsify_validity(driver, told.map(|validity| validity.until()))
        else {
            self.drivers[driver].valid_until = None;
            return self.holders.retain(|other| *other != driver);
        };
        if before == Some(until) {
            return;
        }
        let now = self.client_now(self.drivers[driver].client);
        self.drivers[driver].valid_until = Some(until);
        match before {
            None => {
                self.holders.push(driver);
                if self.drivers[driver].parts.is_some() {
                    self.see_continuity(driver);
                }
            }
            Some(old) => {
                self.demand(
                    Invariant::ExpiredIsNotExtended,
                    invariants::expired_is_not_extended(now, old),
                );
                self.demand(
                    Invariant::ExtensionNeverShortens,
                    invariants::extension_never_shortens(old, until),
                );
            }
        }
        let finding = invariants::hold_is_limited(self.drivers[driver].max_hold, until);
        self.demand(Invariant::HoldIsLimited, finding);
        let finding = invariants::validity_is_covered(self, driver, until);
        self.demand(Invariant::ValidityIsCovered, finding);
        self.demand(Invariant::MutualExclusion, invariants::mutual_exclusion(self, driver));
        self.demand(Invariant::ShownDeadlineHolds, invariants::shown_deadline_holds(self, driver));
    }

    /// A guard reports no extension, and no valid lock, after a loss or its deadline.
    fn see_result_for_holder(&mut self, driver: usize, event: LeaseEvent) {
        let Driver { client, view, loss_reported, valid_until, .. } = self.drivers[driver];
        let now = self.client_now(client);
        let is_extended = view.extension_result(Some(event), now).is_ok();
        self.demand(
            Invariant::LossIsFinal,
            request_invariants::loss_is_final(loss_reported, is_extended),
        );

        let has_ended = valid_until.is_none_or(|until| until <= now);
        let is_valid = view.lost_by(now).is_none();
        self.demand(Invariant::LossIsFinal, request_invariants::loss_is_final(has_ended, is_valid));
    }

    /// Compares the verdict of a round with the nodes' real replies.
    fn happened(&mut self, driver: usize, event: LeaseEvent) {
        self.drivers[driver].round.decided = true;
        let holder = &self.drivers[driver];
        let (round, quorum) = (holder.round, self.plan.quorums[holder.client]);
        note!(self, "c{} o{}: {event:?}", holder.client, holder.owner);
        self.see_result_for_holder(driver, event);

        let holder = &self.drivers[driver];
        let is_resumed = matches!(event, LeaseEvent::Held(_)) && holder.parts.is_some();
        match event {
            LeaseEvent::Held(validity) if !is_resumed => {
                let now = self.client_now(holder.client);
                let finding =
                    invariants::minimum_validity(now, validity.until(), holder.ttl_millis);
                self.demand(Invariant::MinimumValidity, finding);
                self.demand(
                    Invariant::OnlyGrantsCount,
                    invariants::only_grants_count(&round, quorum),
                );
                let owner = self.drivers[driver].owner;
                let finding = queue_invariants::not_held_when_released(&self.owners[owner], owner);
                self.demand(Invariant::OwnerIsRetired, finding);
                self.judge_token(driver);
                if !self.is_excused(self.drivers[driver].client) {
                    self.last_holders[self.owners[owner].key] = Some(owner);
                }
                self.owners[owner].holder_at_grant = self.last_holders[self.owners[owner].key];
            }
            LeaseEvent::Failed(_) if holder.raises => self.counters.add(Seen::RaiseFailed),
            LeaseEvent::Extended(_) | LeaseEvent::Held(_) => {
                self.see_not_revoked(driver);
                self.judge_carried_token(driver);
                self.demand(
                    Invariant::StillHeldByQuorum,
                    invariants::still_held_by_quorum(&round, quorum),
                );
                let witness = &self.owners[self.drivers[driver].owner];
                let finding = invariants::forgotten_votes_end(self, witness, &round, quorum);
                self.demand(Invariant::ForgottenVotesEnd, finding);
            }
            _ => {}
        }
        self.tell_checks(driver, event);
        self.tell_task(driver, event);
    }
}
