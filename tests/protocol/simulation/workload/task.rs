//! The work of users: acquire, hold, extend, release, and give up at any moment. After the last
//! fault, each must get its lock.

use redquorum::protocol::lock::lease::{
    End, Event as LeaseEvent, NotExtended, Released, TransferHealing,
};
use redquorum::protocol::lock::renewal::{Due, Renewal};
use redquorum::protocol::request::{Retries, Target};

use super::jobs::JobRun;
use super::transfers::Parts;
use crate::features::Feature;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::witness::RoundKind;
use crate::simulation::client::acquiring::Acquiring;
use crate::simulation::client::follow_ups::Extension;
use crate::simulation::client::leases::Driver;
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::draw::PerMille;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{ClientIndex, DriverId, Event, OwnerIndex, TaskId, World};
use crate::simulation::injection::bugs::Bug;

/// How often a holder renews on schedule, and how often one that does not extends by hand.
const RENEWS: PerMille = PerMille(300);
const EXTENDS_BY_HAND: PerMille = PerMille(250);

/// How often a renewal is so late that it races with the report of the loss.
const RENEWS_LATE: PerMille = PerMille(100);

/// How often an extension by hand is only a check, as after a suspected loss of data.
const CHECKS_LEASE: PerMille = PerMille(150);

/// How often a holder drops its guard instead of releasing, and how often that has a minimum hold.
const DROPS_GUARD: PerMille = PerMille(250);
const HAS_MINIMUM_HOLD: PerMille = PerMille(200);

/// How often a dropped guard takes its lease along, so that the lease sees no more replies.
const DROPS_DRIVER: PerMille = PerMille(700);

/// How long a holder works before its next action.
#[derive(Clone, Copy)]
enum Work {
    Brief,
    WithinValidity,
    UntilTheDeadline,
    BeyondTheDeadline,
}

/// The share of each kind of work. They add up to a thousand.
const WORK_SHARES: [(Work, PerMille); 4] = [
    (Work::Brief, PerMille(680)),
    (Work::WithinValidity, PerMille(120)),
    (Work::UntilTheDeadline, PerMille(110)),
    (Work::BeyondTheDeadline, PerMille(90)),
];

/// The state of a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum State {
    #[default]
    Thinking,
    Acquiring,
    Holding(DriverId),
    Releasing {
        driver: DriverId,
        was_valid: bool,
    },
    HealingForTransfer {
        driver: DriverId,
        healing: TransferHealing,
    },
    /// It waits for its writes to be answered, at most until the deadline.
    Transferring {
        driver: DriverId,
        deadline: TrueTime,
    },
    Resuming(DriverId),
    /// Its job is at any step but the acquire and the release.
    RunningJob,
    Done,
}

/// One task of one client.
#[derive(Debug, Default)]
pub struct Task {
    pub client: ClientIndex,
    pub state: State,
    /// Its current or last request.
    pub acquiring: Acquiring,
    pub reads: bool,
    /// The leases that it holds beside the one that it extends.
    others: Vec<DriverId>,
    extensions_left: u64,
    /// Its last explicit extension.
    pub extension: Option<Extension>,
    /// A lock that it is to resume next.
    pub parts: Option<Parts>,
    pub job: Option<Box<JobRun>>,
    /// The number of pieces of work that it has ended. Replies for an earlier one are ignored.
    pub cycle: u32,
    /// Set if its lock is renewed automatically.
    pub renewal: Option<Renewal>,
    /// When it releases a lock that it renews on schedule.
    pub holds_until: TrueTime,
    /// Since when it is polled again.
    pub polled_from: TrueTime,
    /// The generation of its timer. A timer event with an older one is ignored.
    alarm: u32,
    /// Whether it has acquired and released a lock after the last fault.
    pub has_acquired: bool,
    /// For injected bugs: the owner of the last attempt, and whether the request is learning of a
    /// failed claim.
    pub last_owner: Option<OwnerIndex>,
    pub handles_failed_claim: bool,
}

impl Task {
    pub fn new(client: ClientIndex) -> Self {
        Self { client, ..Self::default() }
    }

    pub fn is_done(&self) -> bool {
        self.state == State::Done
    }
}

impl World {
    /// Replaces the task's timer with one after this pause, or cancels it.
    pub fn wake_after(&mut self, task: TaskId, pause: impl Into<Option<u64>>) {
        self.tasks[task].alarm += 1;
        if let Some(pause) = pause.into() {
            self.schedule(self.now + pause, Event::Task { task, alarm: self.tasks[task].alarm });
        }
    }

    pub fn wake(&mut self, task: TaskId, alarm: u32) {
        if self.tasks[task].alarm != alarm {
            return;
        }
        match self.tasks[task].state {
            State::Thinking => self.start_request(task),
            State::Acquiring => self.drop_request(task),
            State::Holding(driver) => self.act_as_holder(task, driver),
            State::Transferring { driver, deadline } => self.transfer(task, driver, deadline),
            State::HealingForTransfer { driver, healing } => {
                self.heal_for_transfer(task, driver, healing)
            }
            State::Resuming(driver) => self.drop_guard(driver),
            State::RunningJob => self.job_timer(task),
            State::Releasing { driver, .. } => {
                self.counters.add(Seen::ReleaseAbandoned);
                self.drop_guard(driver);
            }
            State::Done => {}
        }
    }

    /// The task pauses for a while. After the last fault, it ends once it had its lock.
    pub fn think(&mut self, task: TaskId) {
        self.drop_others(task);
        self.drop_job(task);
        self.tasks[task].cycle += 1;

        if self.healed && self.tasks[task].has_acquired {
            self.tasks[task].state = State::Done;
            self.all_in_at = self.now;
            return;
        }

        self.tasks[task].state = State::Thinking;
        let pause = self.draw.below(self.plan.think);
        self.wake_after(task, pause);
    }

    fn drop_others(&mut self, task: TaskId) {
        std::mem::take(&mut self.tasks[task].others)
            .into_iter()
            .for_each(|driver| self.drop_driver(driver));
    }

    /// An event of a lease reaches its task.
    pub fn tell_task(&mut self, driver: DriverId, event: LeaseEvent) {
        let Some(task) = self.drivers[driver].task else { return };
        match (self.tasks[task].state, event) {
            (State::Acquiring, _) => self.tell_request(task, driver, Some(event)),
            (State::Resuming(_), _) => self.resume_ended(task, driver, event),
            (State::HealingForTransfer { .. } | State::Transferring { .. }, _) => {}
            _ if self.tasks[task].others.contains(&driver) => {}
            (_, LeaseEvent::Extended(_)) => {
                self.counters.add(Seen::Extended);
                self.plan_renewal(task, driver, event);
            }
            (_, LeaseEvent::NotExtended(NotExtended::Unconfirmed)) => {
                self.counters.add(Seen::ExtensionUnconfirmed);
                if let Some(extension) = &mut self.tasks[task].extension {
                    extension.has_failed = true;
                    self.wake_after(task, 0);
                }
                self.plan_renewal(task, driver, event);
            }
            (_, LeaseEvent::NotExtended(why)) => {
                let lost = why == NotExtended::Lost;
                self.counters.add(if lost { Seen::ExtensionLost } else { Seen::ExtensionTooLate });
                if self.drivers[driver].lease.end() == Some(End::MaxHoldReached) {
                    self.counters.add(Seen::MaxHoldReached);
                }
                self.see_survival(driver, event);
                if self.drivers[driver].lease.keeps_keys() {
                    self.work_after_loss(task, driver)
                } else {
                    self.forget_lease(task)
                }
            }
            (state, LeaseEvent::Released(how)) => {
                if how != Released::Confirmed {
                    self.see_survival(driver, event);
                }
                self.follow_up_release(
                    driver,
                    how,
                    matches!(state, State::Releasing { was_valid: true, .. }),
                );
                self.released(task, how);
            }
            (_, LeaseEvent::Held(_) | LeaseEvent::Failed(_)) => {}
        }
    }

    /// The holder was told of a loss. It may keep its guard, and work until any deadline that it
    /// has seen.
    fn work_after_loss(&mut self, task: TaskId, driver: DriverId) {
        self.counters.add(Seen::WorkedAfterLoss);
        self.lost_early.push(driver);
        if self.injected_bug == Some(Bug::LossReleasesKeys) {
            let now = self.lease_now(driver);
            self.drivers[driver].lease.abandon(now);
        }

        let actor = &mut self.tasks[task];
        (actor.extensions_left, actor.extension, actor.renewal) = (0, None, None);

        let until = self.client_when(
            self.tasks[task].client,
            self.drivers[driver].shown_until.unwrap_or_default(),
        );
        let work = until.saturating_sub(self.now) / self.draw.pick(&[1, 1, 10]);
        self.tasks[task].holds_until = self.now + work;
        self.wake_after(task, work);
    }

    /// The request has succeeded with these leases.
    pub fn begin_to_hold(&mut self, task: TaskId, mut leases: Vec<DriverId>) {
        let driver = leases.pop().expect("a lease");
        self.counters.add(Seen::Granted);
        let now = self.client_now(self.tasks[task].client);
        let holder = &mut self.drivers[driver];
        // No resume asks for one.
        let max_hold = self.plan.max_hold.filter(|_| holder.parts.is_none());
        holder.max_hold = max_hold.map(|max_hold| now.after(max_hold));

        let Driver { ref round, client, .. } = self.drivers[driver];
        let readers = self
            .holders
            .iter()
            .filter(|holder| self.owners[self.drivers[**holder].owner].is_reader);
        let seen = [
            (
                Seen::HeldWithSilentNode,
                !(self.plan.quorums[client].all() - round.answered).is_empty(),
            ),
            (Seen::SeveralKeysHeld, !leases.is_empty()),
            (Seen::TwoReaders, readers.count() > 1),
        ];
        seen.into_iter()
            .filter(|(_, happened)| *happened)
            .for_each(|(seen, _)| self.counters.add(seen));

        // The other leases are not extended, and a lock that expires disturbs the order.
        let may_extend = !self.healed && (leases.is_empty() || !self.plan.calm);
        let renews = self.draw.happens(RENEWS) && (may_extend || self.healed);
        let extends = may_extend && (renews || self.draw.happens(EXTENDS_BY_HAND));
        let extensions = if extends { self.draw.between(1, if renews { 8 } else { 2 }) } else { 0 };
        let renewal = self.new_renewal(driver);

        let actor = &mut self.tasks[task];
        actor.extension = None;
        actor.renewal = renews.then_some(renewal);
        (actor.state, actor.others, actor.extensions_left) =
            (State::Holding(driver), leases, extensions);

        if self.plan.only_a_minority_fails && !self.healed {
            return self.hold_renewed(task, driver);
        }
        let hold = self.hold_time(task, driver);
        self.wake_after(task, hold);
    }

    pub fn new_renewal(&mut self, driver: DriverId) -> Renewal {
        let (random, lease) = (self.draw.next() as u32, &self.drivers[driver].lease);
        if self.plan.heals_early && self.injected_bug != Some(Bug::RaceWinnerHealsLate) {
            Renewal::new(lease, lease.longest_ttl(), random)
        } else {
            Renewal::within_request(lease, random)
        }
    }

    /// After the verdict on an extension of a renewed lock: plans the next one, unless the holder
    /// is about to release.
    fn plan_renewal(&mut self, task: TaskId, driver: DriverId, event: LeaseEvent) {
        let (random, now) = (self.draw.next() as u32, self.client_now(self.tasks[task].client));
        let Driver { lease, view, .. } = &self.drivers[driver];
        let Some(renewal) = &mut self.tasks[task].renewal else { return };
        renewal.handle_event(event, lease, random, now);

        if view.is_outlived_by(lease, now) {
            self.counters.add(Seen::ExtendedAfterLoss);
            self.drivers[driver].lease.forfeit();
            self.work_after_loss(task, driver);
        } else if self.plan.only_a_minority_fails {
            self.schedule_renewal(task, driver);
        } else if self.tasks[task].extensions_left > 0 {
            let pause = self.hold_time(task, driver);
            self.wake_after(task, pause);
        }
    }

    /// The holder is told of the loss of a lock that ends within a round trip.
    pub fn report_loss(&mut self, driver: DriverId) {
        let soon = std::time::Duration::from_nanos(2 * self.plan.latency);
        let deadline = self.client_now(self.drivers[driver].client).after(soon);
        let holder = &mut self.drivers[driver];
        holder.loss_reported |= holder.view.expire_by(deadline).is_some();
    }

    /// The time until the holder does something again. It is mostly short, and at times up to the
    /// end of validity or beyond.
    pub fn hold_time(&mut self, task: TaskId, driver: DriverId) -> u64 {
        let holder = &self.drivers[driver];
        let until =
            holder.valid_until.map_or(self.now, |until| self.client_when(holder.client, until));
        let left = until.saturating_sub(self.now);
        let round_trip = 2 * self.plan.latency;

        if let (Some(renewal), false) = (self.tasks[task].renewal, self.healed)
            && let Due::Extension(due) = renewal.due(&holder.lease)
        {
            if !self.plan.calm && self.draw.happens(RENEWS_LATE) {
                self.schedule(self.now + left.saturating_sub(round_trip), Event::LossAlarm(driver));
                return left.saturating_sub(round_trip + self.draw.below(round_trip));
            }
            return self.client_when(holder.client, due).saturating_sub(self.now).min(left);
        }

        let is_long = self.plan.has_short_delays && holder.client == 0;
        match self.draw.weighted(&WORK_SHARES) {
            _ if self.healed => self.draw.below(round_trip),
            _ if is_long => self.long_hold_time(left),
            Work::Brief => self.draw.below(2 * round_trip),
            // A holder that lets its lock expire counts as hung. So no holder does that while the
            // order is checked.
            _ if self.plan.calm => self.draw.below(left / 2 + 1),
            Work::WithinValidity => self.draw.below(left + 1),
            Work::UntilTheDeadline => left.saturating_sub(self.draw.below(round_trip)),
            Work::BeyondTheDeadline => left + self.draw.below(left + 1),
        }
    }

    fn act_as_holder(&mut self, task: TaskId, driver: DriverId) {
        if self.plan.only_a_minority_fails {
            return self.renew(task, driver);
        }

        let holder = &self.drivers[driver];
        let now = self.client_now(holder.client);
        let valid = holder.valid_until.is_some_and(|until| now < until);
        if !valid && self.clients[holder.client].paused_until == self.now {
            self.counters.add(Seen::PausedBeyondValidity);
        }

        if let Some(extension) =
            self.tasks[task].extension.take().filter(|extension| extension.has_failed)
        {
            return self.retry_extension(task, driver, extension);
        }
        if self.tasks[task].extensions_left > 0 {
            self.tasks[task].extensions_left -= 1;
            return self.extend(task, driver);
        }

        let is_plain = matches!(self.tasks[task].acquiring.target, Some(Target::Lock(_)))
            || holder.parts.is_some();
        if is_plain
            && !self.healed
            && !holder.loss_reported
            && self.draw.happens(self.plan.transfers)
        {
            return self.prepare_transfer(task, driver);
        }

        if self.draw.happens(DROPS_GUARD) && !self.healed {
            // Without its guard, a lock is not checked, and leaves no tombstone.
            let may_hold = valid && !self.plan.calm && !self.plan.has_short_delays;
            if may_hold && self.draw.happens(HAS_MINIMUM_HOLD) {
                self.hold_at_least(driver);
            }
            return self.drop_guard(driver);
        }
        self.release(task, driver);
    }

    pub fn release(&mut self, task: TaskId, driver: DriverId) {
        note!(self, "task {task} releases o{}", self.drivers[driver].owner);
        let was_valid =
            self.drivers[driver].valid_until > Some(self.client_now(self.tasks[task].client));
        self.tasks[task].state = State::Releasing { driver, was_valid };

        self.note_queues(driver);
        let now = self.lease_now(driver);
        self.drivers[driver].shown_until = None;
        self.await_clearing(driver);
        self.drivers[driver].lease.release(now);

        self.grow_impatient(task, 4 * self.plan.latency);
        self.drain(driver);
        self.drop_others(task);
    }

    /// Gives a lock a minimum hold that outlasts its guard.
    fn hold_at_least(&mut self, driver: DriverId) {
        self.counters.add(Seen::MinimumHold);
        let holder = &mut self.drivers[driver];
        holder.min_hold = holder.valid_until;
        self.features[self.owners[holder.owner].key].insert(Feature::MinimumHold);
        if self.injected_bug != Some(Bug::CloseReleasesMinimumHold) {
            holder.lease.hold_until(holder.valid_until.unwrap_or_default());
        }
        self.owners[holder.owner].nodes.iter_mut().for_each(|node| node.left_to_ttl = true);
    }

    fn extend(&mut self, task: TaskId, driver: DriverId) {
        let ttl = self.draw.pick(&self.plan.ttls_of(self.tasks[task].client));
        let ttl =
            self.tasks[task].renewal.map_or(ttl, |_| self.drivers[driver].lease.longest_ttl());
        note!(
            self,
            "task {task} extends o{} by {} ms",
            self.drivers[driver].owner,
            ttl.as_millis()
        );

        if self.drivers[driver].round.kind == RoundKind::Extend
            && !self.drivers[driver].round.decided
        {
            self.counters.add(Seen::ExtensionReplaced);
        }
        let record = &mut self.owners[self.drivers[driver].owner];
        record.longest_ttl = record.longest_ttl.max(ttl.as_millis());

        if self.tasks[task].renewal.is_none() {
            let again = self.hold_time(task, driver);
            self.wake_after(task, again);
        } else if self.tasks[task].extensions_left == 0 {
            // It releases while its last extension may still be under way.
            let again = self.draw.below(4 * self.plan.latency);
            self.wake_after(task, again);
        } else {
            // The task goes on after the verdict.
            self.tasks[task].alarm += 1;
        }

        let now = self.lease_now(driver);
        // A client checks its leases whenever it suspects data loss, which may be at any moment.
        let is_check = self.draw.happens(CHECKS_LEASE);
        let lease = &mut self.drivers[driver].lease;
        match &mut self.tasks[task].renewal {
            Some(renewal) => renewal.extend(lease, now),
            None if is_check => lease.check(now),
            None => {
                lease.extend(ttl, now);
                self.tasks[task].extension =
                    Some(Extension { ttl, retries: Retries::default(), has_failed: false });
            }
        }
        self.drain(driver);
    }

    fn released(&mut self, task: TaskId, how: Released) {
        self.counters.add(match how {
            Released::Confirmed => Seen::ReleaseConfirmed,
            Released::Gone => Seen::ReleaseGone,
            Released::TakenOver => Seen::ReleaseTakenOver,
            Released::Unconfirmed => Seen::ReleaseUnconfirmed,
        });
        self.tasks[task].has_acquired |= self.healed;
        self.forget_lease(task);
    }

    /// Drops a lease without notifying its task.
    pub fn drop_driver(&mut self, driver: DriverId) {
        self.drivers[driver].task = None;
        self.drop_guard(driver);
    }

    pub fn drop_guard(&mut self, driver: DriverId) {
        self.abandon(driver);
        self.drain(driver);
        self.drivers[driver].dropped = self.draw.happens(DROPS_DRIVER);
    }

    /// A task whose lease was abandoned goes on with its next work.
    pub fn forget_lease(&mut self, task: TaskId) {
        self.tasks[task].last_owner = None;
        self.think(task);
    }
}
