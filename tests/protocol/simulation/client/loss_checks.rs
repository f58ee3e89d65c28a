//! What a client does for its locks after a node may have lost them: it checks each, and leaves
//! tombstones for those that are lost. Drives the shipped `LossWatch` and `Renewal`.

use std::time::Duration;

use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::in_doubt::{Cleanup, Leftover};
use redquorum::protocol::lock::lease::{Event as LeaseEvent, TOMBSTONE_CALL, ToSend};
use redquorum::protocol::lock::renewal::{Due, Renewal};

use super::leases::Driver;
use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Call, Purpose};
use crate::simulation::workload::task::State;

/// The checks of one lease, which run beside whatever its holder does.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    schedule: Renewal,
    timer: Option<TrueTime>,
}

impl World {
    /// Checks the client's locks if a connected node's verdict shows a new loss.
    pub fn watch_for_loss(&mut self, client: usize, node: usize) {
        if !self.plan.checks_locks || !self.is_usable(client, node) {
            return;
        }
        let (eligibility, now) =
            (self.last_verdict(client, node).eligibility, self.client_now(client));
        let link = self.link_of(client, node);
        let link = &mut self.links[link];
        let has_missed_locks = link.loss_watch.handle_connected(link.has_missed_lock);
        let server = link.task.verdict(Instant::default()).eligibility;
        if link.loss_watch.handle_verdicts(eligibility, server, now) || has_missed_locks {
            self.check_locks(client);
        }
    }

    pub fn check_locks(&mut self, client: usize) {
        // A round that started at the same clock reading may have come first.
        let seen = self.client_now(client).after(Duration::from_nanos(1));
        for task in 0..self.tasks.len() {
            let State::Holding(driver) = self.tasks[task].state else { continue };
            let Driver { client: own, ref lease, ref mut checks, .. } = self.drivers[driver];
            let is_ignored =
                self.injected_bug == Some(Bug::FurtherLossIgnored) && lease.end().is_some();
            if own != client || is_ignored {
                continue;
            }

            let schedule = Renewal::checks_only(lease.longest_ttl());
            checks.get_or_insert(Checks { schedule, timer: None }).schedule.handle_data_loss(seen);
            self.set_check_timer(driver);
        }
    }

    /// When the lease's next check or tombstone is due, if its holder still has the guard.
    fn check_due(&self, driver: usize) -> Option<TrueTime> {
        let Driver { client, task, ref lease, checks, .. } = self.drivers[driver];
        let Due::Extension(due) = checks?.schedule.due(lease) else { return None };
        (self.tasks[task?].state == State::Holding(driver)).then(|| self.client_when(client, due))
    }

    pub fn set_check_timer(&mut self, driver: usize) {
        let Some(at) = self.check_due(driver).map(|due| due.max(self.now)) else { return };
        let checks = self.drivers[driver].checks.as_mut().expect("a check is due");
        if checks.timer.replace(at) != Some(at) {
            self.schedule(at, Event::CheckTimer(driver));
        }
    }

    pub fn check_timer(&mut self, driver: usize) {
        let is_due = self.check_due(driver).is_some_and(|due| due <= self.now);
        let now = self.lease_now(driver);
        let Driver { lease, checks: Some(checks), interrupted, .. } = &mut self.drivers[driver]
        else {
            return;
        };
        checks.timer.take_if(|at| *at <= self.now);
        if !is_due || *interrupted {
            return self.set_check_timer(driver);
        }

        checks.schedule.extend(lease, now);
        note!(self, "o{} is checked", self.drivers[driver].owner);
        self.counters.add(Seen::CheckedAfterLoss);
        self.drain(driver);
    }

    pub fn tell_checks(&mut self, driver: usize, event: LeaseEvent) {
        let now = self.client_now(self.drivers[driver].client);
        if let Driver { lease, checks: Some(checks), .. } = &mut self.drivers[driver] {
            checks.schedule.handle_event(event, lease, self.draw.next() as u32, now);
        }
    }

    /// Makes a call that writes or deletes a lost lock's tombstone. It is part of no round.
    pub fn send_tombstone(&mut self, driver: usize, send: ToSend) {
        let ToSend { node, call, operation, cleanup } = send;
        let Driver { client, owner, .. } = self.drivers[driver];
        self.see_tombstone_sent(driver, &operation);

        let purpose = Purpose::Lease { driver, call };
        let admitted = self.send(client, node.index(), owner, operation, purpose, cleanup.clone());
        match (&admitted, cleanup) {
            (Ok(_), _) => self.ambush_tombstone(client, node.index()),
            (Err(_), Some(cleanup)) => self.retry_clearing(client, owner, cleanup),
            (Err(_), None) => {}
        }

        let now = self.lease_now(driver);
        self.drivers[driver].lease.handle_sent(node, call, admitted, now);
    }

    pub fn retry_clearing(&mut self, client: usize, owner: usize, cleanup: Cleanup) {
        debug_assert_eq!(cleanup.leftover(), Leftover::Tombstone);
        self.counters.add(Seen::ClearingRetried);
        if self.injected_bug != Some(Bug::FailedClearingIsForgotten) {
            self.take_on(client, owner, cleanup, true);
        }
    }

    pub fn tombstone_answered(&mut self, driver: usize, answer: Answer) {
        let Driver { owner, dropped, interrupted, .. } = self.drivers[driver];
        if answer.creates && answer.reply.is_granted() {
            self.owners[owner].nodes[answer.node.index()].last_granted = answer.read;
        }
        if dropped {
            return;
        }
        self.feed_lease(driver, answer);
        if !interrupted {
            self.drain(driver);
        }
    }
}

impl Call {
    /// Whether it writes or deletes a tombstone, or joins a lost lock's readers again.
    pub fn is_for_tombstone(&self) -> bool {
        matches!(self.purpose, Purpose::Lease { call: TOMBSTONE_CALL, .. })
    }
}
