//! Histories in which clients have many more requests than turns, with bursts and mass
//! cancellation, beside any fault.
//!
//! During the overload the attempts stay bounded, and no request waits while its client could
//! attempt. Afterwards every task must get its lock, as in any history.

use redquorum::protocol::load::admission::{Admission, PERIOD, Ticket};
use redquorum::protocol::request::Request;

use super::task::{State, Task};
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::engine::clock::MILLI;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};

impl Task {
    fn ticket(&self) -> Option<Ticket> {
        self.acquiring.request.as_ref().and_then(Request::ticket)
    }
}

impl World {
    pub fn begin_overload(&mut self) {
        let Some(limit) = self.plan.attempt_limit else { return };
        self.clients.iter_mut().for_each(|client| client.admission = Admission::with_limit(limit));
        self.schedule(20 * self.plan.latency, Event::Surge);
    }

    pub fn surge(&mut self) {
        if self.healed {
            return;
        }
        let cancels = self.draw.chance(300);
        let client = self.draw.below(self.clients.len() as u64) as usize;
        note!(self, "c{client}: {}", if cancels { "all callers give up" } else { "a burst" });
        if cancels {
            self.counters.add(Seen::MassCancellation);
        }
        let state = if cancels { State::Acquiring } else { State::Thinking };
        for task in 0..self.tasks.len() {
            if self.tasks[task].client == client && self.tasks[task].state == state {
                self.wake_after(task, 0);
            }
        }
        let pause = self.draw.spread(10 * self.plan.latency, 1_000 * MILLI);
        self.schedule(self.now + pause, Event::Surge);
    }

    /// Follows each change of a client's admission.
    pub fn wake_admitted(&mut self, client: usize) {
        while let Some(ticket) = self.clients[client].admission.poll_admitted() {
            self.schedule(self.now, Event::Admitted { client, ticket });
        }
        let Some(due) = self.clients[client].admission.poll_timeout() else { return };
        let at = self.client_when(client, due).max(self.now);
        if std::mem::replace(&mut self.clients[client].admission_timer, at) != at {
            self.schedule(at, Event::AdmissionTimer(client));
        }
    }

    pub fn admission_timer(&mut self, client: usize) {
        let now = self.client_now(client);
        if self.clients[client].admission_timer <= self.now {
            self.clients[client].admission_timer = u64::MAX;
        }
        self.clients[client].admission.handle_timeout(now);
        self.wake_admitted(client);
    }

    pub fn give_pass(&mut self, client: usize, ticket: Ticket) {
        let has_it = |task: &Task| task.client == client && task.ticket() == Some(ticket);
        let Some(task) = self.tasks.iter().position(has_it) else { return };
        self.counters.add(Seen::AdmittedFromBacklog);
        if self.clients[client].admission.is_overloaded(self.client_now(client)) {
            self.counters.add(Seen::AdmittedUnderOverload);
        }
        self.drive(task, |request, host| request.handle_admitted(host));
    }

    /// A caller gives up. The later waiters of its client with the same request each move up one
    /// place. Returns the task with the newest place, which is the one that leaves.
    pub fn pass_places_on(&mut self, leaving: usize) -> usize {
        let now = self.client_now(self.tasks[leaving].client);
        let place = |task: &Task| {
            let (request, waiter) = (task.acquiring.request.as_ref()?, task.acquiring.waiter?);
            let waits = task.state == State::Acquiring
                && now < task.acquiring.deadline
                && !self.is_unpolled(waiter);
            waits.then(|| (waiter, (task.client, request.spec().target.clone())))
        };
        let Some((own, kind)) = place(&self.tasks[leaving]).filter(|_| self.injected_bug.is_none())
        else {
            return leaving;
        };
        let mut members: Vec<(usize, usize)> = (0..self.tasks.len())
            .filter_map(|task| {
                place(&self.tasks[task])
                    .filter(|(_, other)| *other == kind)
                    .map(|(waiter, _)| (waiter, task))
            })
            .filter(|(waiter, _)| *waiter > own)
            .collect();
        members.sort_unstable();
        let mut ahead = leaving;
        for (_, task) in members {
            self.counters.add(Seen::PlaceInherited);
            let wait =
                self.tasks[task].acquiring.request.as_ref().map(Request::wait).expect("a member");
            self.tasks[ahead].acquiring.deadline = self.tasks[task].acquiring.deadline;
            self.tasks[ahead].acquiring.request.as_mut().expect("a member").change_caller(wait);
            self.schedule(self.now, Event::RequestTimer(ahead));
            ahead = task;
        }
        ahead
    }

    /// Checks the limit at each first attempt within a wait. Turns that may have lapsed do not
    /// count.
    pub fn see_admitted_attempt(&mut self, task: usize, index: usize, is_direct: bool) {
        let Task { client, ref acquiring, .. } = self.tasks[task];
        let Some(limit) = self.plan.attempt_limit else { return };
        let is_first =
            index == 0 && is_direct && acquiring.rounds[0].all == 1 && !acquiring.has_queued;
        let needs_turn = is_first && self.client_now(client) < acquiring.deadline;
        if index == 0 {
            self.tasks[task].acquiring.admitted_at = needs_turn.then_some(self.now);
        }
        let lapse = PERIOD.as_nanos() as u64 / 2;
        let is_fresh =
            |other: &Task| other.acquiring.admitted_at.is_some_and(|at| self.now - at < lapse);
        let others = self
            .tasks
            .iter()
            .enumerate()
            .filter(|(number, other)| *number != task && other.client == client);
        let in_flight =
            others.filter(|(_, other)| is_fresh(other) && self.is_attempting(other, 1)).count();
        let is_excused =
            !needs_turn || self.clients[client].slept > 0 || self.clients[client].paused_until > 0;
        let finding = require(is_excused || in_flight < limit as usize, || {
            format!("c{client} attempts beside {in_flight} others")
        });
        self.demand(Invariant::AttemptsAreBounded, finding);
    }

    /// While a client has a backlog, one of its requests attempts or is about to, or it waits for
    /// the nodes to catch up.
    pub fn see_backlogs(&mut self) {
        for client in 0..self.clients.len() {
            let admission = &self.clients[client].admission;
            let is_stopped =
                self.clients[client].dead || self.clients[client].paused_until >= self.now;
            let is_on_time = self.clients[client].admission_timer >= self.now;
            let awaits_timer = admission.has_unanswered_passes() && is_on_time;
            if admission.backlog() == 0 || is_stopped || awaits_timer {
                continue;
            }
            let is_busy = |task: &Task| {
                self.is_attempting(task, usize::MAX)
                    || task.state == State::Acquiring && task.acquiring.walks_away
                    || task.acquiring.query.is_some()
                    || task.acquiring.waiter.is_some()
                        && task.acquiring.deadline <= self.client_now(client)
                    || task.ticket().is_some_and(|ticket| admission.is_admitted(ticket))
            };
            let has_attempt = self.tasks.iter().any(|task| task.client == client && is_busy(task));
            let finding =
                require(has_attempt, || format!("c{client} has a backlog, but attempts nothing"));
            self.demand(Invariant::PassesAreUsed, finding);
        }
    }

    /// Whether one of a task's first `leases` is undecided.
    fn is_attempting(&self, task: &Task, leases: usize) -> bool {
        let mut leases = task
            .acquiring
            .leases
            .iter()
            .take(leases)
            .flatten()
            .map(|driver| &self.drivers[*driver].lease);
        task.state == State::Acquiring
            && leases.any(|lease| lease.validity().is_none() && lease.end().is_none())
    }
}
