//! Extends a held lease, and detects the lock's loss: rule 7.

use std::time::Duration;

use super::tombstones::Tombstones;
use super::{End, Event, Lease, NotExtended, Phase, Purpose};
use crate::protocol::lock::{Instant, NodeSet, Ttl, Validity, renewal};

impl Lease {
    /// The longest TTL ever requested for the key.
    pub fn longest_ttl(&self) -> Ttl {
        self.longest_ttl
    }

    /// The TTL that the current round and its heals set on a node without scripts, which overwrites
    /// the key's TTL.
    ///
    /// Such a command can arrive after a transfer, when another process relies on a whole TTL. So
    /// it is never below the lock's own TTL. Nor is it a remainder: a round that only covers the
    /// remaining validity repeats the TTL of the round before.
    pub fn overwrite_ttl(&self) -> Ttl {
        if let Purpose::Extend { overwrite, .. } = self.request {
            overwrite
        } else {
            self.params.ttl
        }
    }

    /// Starts an extension on all nodes; [`Event::Extended`] or [`Event::NotExtended`] follows. An
    /// undecided earlier extension is abandoned, and its replies are ignored.
    ///
    /// The TTL that is sent covers at least the remaining validity, even if `ttl` is shorter. A
    /// node without scripts overwrites the key's TTL, so a shorter one could expire the key while
    /// the holder relies on it.
    ///
    /// An expired lease is never revived (rule 7).
    pub fn extend(&mut self, ttl: Ttl, now: Instant) {
        match self.phase {
            Phase::Held(validity) if validity.holds_at(now) => {
                let left = validity.ttl_from(now, self.params.drift).min(self.longest_ttl);
                self.longest_ttl = self.longest_ttl.max(ttl);
                let sent = ttl.max(left);
                let whole = if ttl < left { self.overwrite_ttl() } else { self.params.ttl };
                self.begin(Purpose::Extend { asked: ttl, sent, overwrite: sent.max(whole) }, now);
            }
            Phase::Over(End::Lost | End::TakenOver) => self.lose(NotExtended::Lost),
            _ => self.lose(NotExtended::Expired),
        }
    }

    /// Starts a check: an extension that asks only for the remaining validity. Like any extension,
    /// it restores missing keys and detects a lost lock, but it does not move the deadline.
    pub fn check(&mut self, now: Instant) {
        self.extend(Ttl::unchecked(Duration::ZERO), now);
    }

    /// When an undecided extension stops waiting for replies.
    ///
    /// It can succeed until the validity ends, so it gives up earlier only if a retry could do
    /// without the pending nodes. It then leaves half of the validity for that retry.
    pub(super) fn extension_deadline(&self, validity: Validity) -> Instant {
        if !self.params.quorum.is_reached_without(self.round.pending()) {
            return validity.until();
        }
        let started = self.round.started();
        let timeouts = self.params.timeouts;
        let mut wait = validity.remaining(started) / 2;
        if !self.round.denied().is_empty() && self.may_heal_with(self.round.with_key()) {
            // Healing begins only after the round, and the holder's queue entry lapses unless a
            // heal renews it.
            wait = wait.min(timeouts.longest());
        }
        // The timeouts date from the acquire, and the network may have slowed down since.
        let shortest = timeouts.reply.max(self.round.time_of_last_grant().saturating_mul(2));
        started.after(wait.max(shortest)).min(validity.until())
    }

    /// The same with a timeout that the user has set. It gives way to the TTL, so that a renewal
    /// can be repeated.
    pub(super) fn fixed_extension_deadline(&self) -> Instant {
        let longest = renewal::longest_timeout(self.longest_ttl, self.params.drift);
        self.round.started().after(self.params.timeouts.reply.min(longest))
    }

    pub(super) fn extended(&mut self, asked: Ttl, now: Instant) {
        let Phase::Held(old) = self.phase else { return };
        // The Q-th reply must be read before the old deadline. After that deadline, another client
        // may hold the lock on the nodes that replied earlier.
        if !old.holds_at(now) {
            return self.lose(NotExtended::Expired);
        }
        if self.is_lost() {
            return self.lose_to_denial(now);
        }
        let new = Validity::new(self.round.started(), asked, self.params.drift);
        let validity = old.max(new).until_at_most(self.limit);
        self.confirmed_limit = self.limit;
        self.phase = Phase::Held(validity);
        self.event = Some(Event::Extended(validity));
        self.heal();
    }

    /// Handles a reply that arrives after the round was decided. It may call for a heal, or prove
    /// that the lock is lost.
    pub(super) fn straggler(&mut self, now: Instant) {
        let is_valid = self.validity().is_some_and(|validity| validity.holds_at(now));
        if !is_valid || !matches!(self.request, Purpose::Extend { .. } | Purpose::Resume { .. }) {
            return;
        }
        if self.is_lost() {
            self.lose_to_denial(now);
        } else {
            self.heal();
        }
    }

    pub(super) fn not_extended(&mut self, now: Instant) {
        let Phase::Held(old) = self.phase else { return };
        if !old.holds_at(now) {
            self.lose(NotExtended::Expired);
        } else if self.is_lost() {
            self.lose_to_denial(now);
        } else {
            self.event = Some(Event::NotExtended(NotExtended::Unconfirmed));
            self.heal();
        }
    }

    /// Whether the replies of this round show that the lock is lost.
    ///
    /// A denial counts even from a node in its restart delay, since a rival may use another library
    /// that has none.
    fn is_lost(&self) -> bool {
        self.is_denied() || self.is_revoked()
    }

    /// One tombstone is enough. The other nodes may be down or have missed the revocation, and the
    /// lease would heal this one once the tombstone has expired.
    fn is_revoked(&self) -> bool {
        self.round.is_revoked(self.owner)
    }

    /// Ends a lease that is still valid, although its holder has been told that it expired. Its
    /// keys stay until [`Lease::release`] or [`Lease::abandon`], because the holder was told
    /// shortly before the deadline.
    pub fn forfeit(&mut self) {
        if self.validity().is_some() {
            self.end_without_release(End::Expired);
        }
    }

    /// Ends a valid lease that the nodes deny. A revoked one has its tombstones already.
    fn lose_to_denial(&mut self, now: Instant) {
        if let Some(validity) = self.validity().filter(|_| !self.is_revoked()) {
            self.tombstones = Some(Box::new(Tombstones::new(validity, now)));
        }
        self.lose(NotExtended::Lost);
    }

    /// Ends the lease. The keys of a lost lock stay until it is released, because its holder may go
    /// on working until any deadline that it has seen (rule 8). Even an expiry can be early, if the
    /// client has advanced its clock after a pause.
    fn lose(&mut self, reason: NotExtended) {
        match (reason, self.phase) {
            (_, Phase::Over(_)) => {}
            (NotExtended::Lost, _) if self.is_revoked() || self.looks_taken_over() => {
                self.end_without_release(End::TakenOver)
            }
            (NotExtended::Lost, _) => self.end_without_release(End::Lost),
            _ if self.ends_at_max_hold() => self.start_undo(End::MaxHoldReached),
            _ if self.ends_at_limit() => self.start_undo(End::Expired),
            _ => self.end_without_release(End::Expired),
        }
        self.event = Some(Event::NotExtended(reason));
    }

    pub(super) fn end_without_release(&mut self, end: End) {
        self.phase = Phase::Over(end);
        self.unsent = NodeSet::EMPTY;
        self.healing.due = NodeSet::EMPTY;
        self.event = None;
    }
}
