//! How a waiter reacts to the reply to a poll, or to the lack of one.

use std::time::Duration;

use super::state::{Pacing, Poll, State};
use super::{Event, FOREIGN_HOLDER_POLL_INTERVAL, POLL_INTERVAL, STRAY_CLAIM_INTERVAL, Waiter};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{
    CallId, ConnectionId, Holder, HolderValue, NotSent, Position, Reply,
};

/// The poll interval of the first waiter in a queue if its client cannot receive wake-ups. The n-th
/// waiter uses n times this interval, up to 20 times.
const UNWOKEN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a poll that hit the limit for skipping dead entries, so that the server can run
/// other commands. Up to 1 ms of jitter is added.
pub(super) const UNFINISHED_POLL_PAUSE: Duration = Duration::from_millis(1);

/// How long a waiter stays with a node that is unreachable or refuses temporarily. It covers a
/// reconnection, which takes about 300 ms.
pub(super) const FAILOVER_GRACE: Duration = Duration::from_millis(400);

impl Waiter {
    /// Processes the reply to a poll.
    pub fn handle_reply(
        &mut self,
        call: CallId,
        connection: ConnectionId,
        reply: Reply,
        now: Instant,
    ) {
        if call < self.polls.first_of_owner {
            return;
        }
        if !matches!(reply, Reply::NotSent(_)) {
            self.own.doubt.answered(connection, &reply, now);
        }
        if call != self.polls.latest {
            return;
        }
        let State::Polling { poll, .. } = self.state else { return };

        match reply {
            Reply::Reserved | Reply::Offered { .. } | Reply::Queued(_) => {
                if let Some(earlier) = poll.earlier()
                    && !earlier.doubt.is_all_on(connection)
                {
                    // A command of the previous owner may still be in flight on another connection.
                    self.release(earlier);
                }

                self.node.misses = 0;
                if let Reply::Offered { slot, score } = reply {
                    self.accept_offer(slot);
                    self.score = score.or(self.score);
                }
                match reply {
                    Reply::Queued(position) => self.handle_position(*position, poll, now),
                    _ if poll != Poll::Plain => {
                        self.state = State::Reserved { until: now.after(self.retry_pause()) };
                    }
                    _ => self.claim(!self.is_outlasted()),
                }
            }
            Reply::NotSent(NotSent::Backlog) => {
                // The node's send backlog or poll window is full, but drains within a few round
                // trips.
                self.release_renamed(poll);
                let until = now.after(self.poll_interval() / 8);
                // An entry passes the rate limiter again. Thousands would otherwise return
                // together.
                let is_entry = poll == Poll::Plain && !self.own.doubt.is_written();
                self.state = if is_entry {
                    State::BackingOff { until }
                } else {
                    State::Queued { poll: until }
                };
            }
            Reply::QueueFull | Reply::SlotQueuesInUse | Reply::Forbidden(_) => {
                self.release_renamed(poll);
                self.unable(reply);
            }
            // A timeout, a lost connection or a busy server may be temporary.
            reply => self.missed(poll, reply, now),
        }
    }

    fn handle_position(&mut self, position: Position, poll: Poll, now: Instant) {
        let dropped = position.entered && self.node.had_entry && !poll.yields();
        if self.score.is_none() {
            self.note_first_position(&position, now.since(self.polls.sent), now);
        }
        self.score = Some(position.score);
        self.node.had_entry = true;
        if self.semaphore().is_some() {
            // A semaphore's waiter needs no backoff of its own. The queue waits before it offers a
            // failed slot again, and may offer a different one.
            self.failed_claims.count = 0;
        }

        let mut pause = if self.node.needs_polling {
            UNWOKEN_POLL_INTERVAL * position.before.saturating_add(1).min(20)
        } else {
            POLL_INTERVAL
        };
        pause = pause.min(self.poll_interval());

        let remaining = position.holder.as_ref().and_then(|holder| holder.remaining);
        // A withheld slot is reported like a held one, and is withheld for at most the length of an
        // offer.
        let is_held = !position.unfinished
            && remaining.is_none_or(|left| left > self.settings.hand_over.duration());
        if is_held && let Some(offers) = self.offers() {
            offers.withheld.clear();
        }
        if position.before <= 1 || self.has_withheld_slots() {
            // Add a millisecond, because a server still shows the key in the millisecond in which
            // it expires.
            pause = remaining
                .map_or(pause, |left| pause.min(left.saturating_add(Duration::from_millis(1))));
        }

        let foreign = position
            .holder
            .as_ref()
            .is_some_and(|holder| !matches!(holder.value, HolderValue::Owner(_)));
        if position.before == 0 && foreign {
            pause = pause.min(FOREIGN_HOLDER_POLL_INTERVAL);
        }

        let may_be_stray = |holder: &Holder| {
            holder.remaining.is_none() || matches!(holder.value, HolderValue::Foreign(_))
        };
        let is_stray = position.before == 0 && position.holder.as_ref().is_some_and(may_be_stray);
        self.stray_since = is_stray.then(|| self.stray_since.unwrap_or(now));
        if let Some(since) = self.stray_since {
            if now.since(since) >= STRAY_CLAIM_INTERVAL {
                self.stray_since = Some(now);
                if let Some(semaphore) = self.semaphore() {
                    let slot = semaphore.random_slot(self.draw(u64::MAX));
                    self.accept_offer(slot);
                }
                self.claim(false);
                return;
            }
            pause = pause.min(since.after(STRAY_CLAIM_INTERVAL).since(now));
        }

        if poll.yields() && position.holder.is_none() {
            pause = self.yield_pause(now.since(self.polls.sent));
        }
        if position.unfinished {
            pause = UNFINISHED_POLL_PAUSE + Duration::from_micros(self.draw(1_000));
        }

        // Always set the poll timer here. `Cohorts` clears it if another waiter of this client
        // polls for the key.
        self.state = State::Queued { poll: now.after(pause) };
        self.event = Some(Event::Queued { position, dropped });
    }

    /// Handles a poll that timed out, could not be sent or was refused temporarily. If the waiter
    /// already had an entry on the node, it retries there once. Otherwise it fails over to the next
    /// node in the ranking, or stops queueing if none is left.
    pub(super) fn missed(&mut self, poll: Poll, reply: Reply, now: Instant) {
        self.node.misses += 1;
        self.release_renamed(poll);
        if self.node.misses == 1 && self.node.had_entry {
            if poll != Poll::Plain {
                // This poll was to move the queue entry to a new owner, and the node did not
                // confirm that, so release both owners. That loses the reservation, but the waiter
                // keeps its position when it re-enters.
                self.leave();
                self.state = State::BackingOff { until: now.after(FAILOVER_GRACE) };
            } else {
                self.state = State::Queued { poll: now.after(FAILOVER_GRACE) };
            }
            return;
        }
        self.node.misses = 0;
        if self.node.is_last() {
            self.unable(reply);
        } else {
            self.go_to(self.node.rank + 1, Pacing::Needed);
        }
    }
}
