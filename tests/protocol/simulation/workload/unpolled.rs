//! Waiters whose future is kept and not polled: for some time, as in a `select!` whose other arm is
//! busy, or never again.
//!
//! Their messages wait in their mailboxes. Their client's other waiters must still make progress.

use redquorum::protocol::lock::message::Reply;

use super::task::State;
use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};

/// What a waiter has missed so far.
#[derive(Debug, Default)]
pub struct Unpolled {
    until: TrueTime,
    answers: Vec<(usize, Reply)>,
}

impl World {
    /// Whether nobody polls a waiter now.
    pub fn is_unpolled(&self, number: usize) -> bool {
        self.waiters[number].unpolled.until > self.now
    }

    /// A task stops polling its waiter's future.
    pub fn stop_polling(&mut self) {
        let waits = |number: &usize| {
            let waiter = &self.waiters[*number];
            !waiter.over
                && waiter.claim.is_none()
                && waiter.owner.is_some()
                && !self.is_unpolled(*number)
        };
        let waiting: Vec<usize> = (0..self.waiters.len()).filter(waits).collect();
        // Where others of the same client wait for the same key, it matters most.
        let is_with_others = |number: &usize| {
            let of = |number: usize| (self.waiters[number].client, self.waiters[number].key);
            waiting.iter().any(|other| other != number && of(*other) == of(*number))
        };
        let mut picked: Vec<usize> = waiting.iter().copied().filter(is_with_others).collect();
        if picked.is_empty() {
            picked = waiting;
        }
        if picked.is_empty() {
            return;
        }
        let number = self.draw.pick(&picked);
        if self.healed || self.draw.chance(300) {
            return self.leak(number);
        }
        let pause = self.draw.spread(MILLI, 4_000 * MILLI);
        note!(self, "w{number} is not polled for {} ms", pause / MILLI);
        self.counters.add(Seen::Unpolled);
        self.waiters[number].unpolled.until = self.now + pause;
        self.schedule(self.now + pause, Event::RequestTimer(self.waiters[number].task));
    }

    /// The future is leaked: never polled again and never dropped. Its client keeps running, so the
    /// queue treats it as live.
    fn leak(&mut self, number: usize) {
        note!(self, "w{number} is never polled again");
        self.counters.add(Seen::Leaked);
        self.waiters[number].over = true;
        let task = self.waiters[number].task;
        self.tasks[task].state = State::Done;
        let mut owners = self.waiters[number].owners.clone();
        for driver in self.tasks[task].acquiring.leases.iter().flatten() {
            let holder = &mut self.drivers[*driver];
            (holder.task, holder.dropped) = (None, true);
            owners.push(holder.owner);
        }
        for owner in owners {
            self.owners[owner].nodes.iter_mut().for_each(|node| node.left_to_ttl = true);
        }
    }

    /// Holds back a reply for a waiter whose future is not polled. Otherwise returns it.
    pub fn keep_answer(&mut self, number: usize, call: usize, reply: Reply) -> Option<Reply> {
        if !self.is_unpolled(number) {
            return Some(reply);
        }
        self.waiters[number].unpolled.answers.push((call, reply));
        None
    }

    /// A waiter's future is polled again, and first processes the messages that it missed.
    pub fn catch_up(&mut self, number: usize) {
        let since = std::mem::take(&mut self.waiters[number].unpolled);
        if since.until == 0 {
            return;
        }
        let (client, task) = (self.waiters[number].client, self.waiters[number].task);
        let now = self.client_now(client);
        self.tasks[task].polled_from = self.now;
        let waiter = &mut self.waiters[number];
        waiter.since = now;
        waiter.enters = waiter.enters.map(|_| now);
        for (call, reply) in since.answers {
            self.feed_waiter(number, call, reply);
        }
    }

    /// After the last fault, all futures that were not leaked are polled again.
    pub fn poll_all(&mut self) {
        for number in 0..self.waiters.len() {
            if self.is_unpolled(number) {
                self.waiters[number].unpolled.until = self.now;
                self.schedule(self.now, Event::RequestTimer(self.waiters[number].task));
            }
        }
    }
}
