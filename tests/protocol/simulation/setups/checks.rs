//! The checks of single replies. They catch a broken rule even where a second one, or luck, would
//! keep the lock from getting two holders.

use std::time::Duration;

use redquorum::protocol::lock::Quorum;
use redquorum::protocol::lock::fencing::FencingToken;
use redquorum::protocol::lock::message::{HolderValue, Owner, Reply};
use redquorum::protocol::lock::verdict::UnsafeSetup;
use redquorum::protocol::nodes::judge::Readings;
use redquorum::protocol::nodes::restart::{PROBE_VALIDITY, Role};
use redquorum::protocol::primitives::holder::{LockState, Occupancy, lock_state};

use super::coverage::Seen;
use super::world::{Kind, Violation, World};

/// For so long, an address that has led back to an earlier server has no vote.
const ALTERNATION_HOLDOFF: Duration = Duration::from_secs(60);

impl World {
    /// No grant counts on a server that its client has refused, has seen as a replica or in turn
    /// with another, or has not probed lately.
    pub fn check_grant(
        &mut self,
        index: usize,
        readings: &Readings,
        counts: bool,
    ) -> Result<(), Violation> {
        let client = &self.clients[index];
        let is_replica = client.saw_role == Role::Replica || shows_replica(readings);
        let has_returned = self.now.since(client.returned_at) < ALTERNATION_HOLDOFF;
        let is_outdated = self.now.since(client.probed) > PROBE_VALIDITY;
        if counts
            && (is_replica || has_returned || is_outdated || self.verdict(index).refusal.is_some())
        {
            return Err(Violation::UnsafeGrant);
        }

        let is_soon = self.now.since(self.servers[self.route[0]].started) < Duration::from_secs(5);
        let is_cache = self.settings.can_evict && self.servers[self.route[0]].evicted_keys > 0;
        let has_ledger = readings.evictions.check.keeps_ledger;
        let seen = [
            (Seen::ReplicaGranted, is_replica),
            (Seen::AlternationNoticed, has_returned),
            (Seen::ProbeExpired, is_outdated),
            (Seen::GrantedAfterDurableRestart, counts && is_soon),
            (Seen::ServedUnderNewRules, counts && client.has_new_rules),
            (Seen::LedgerOnHiddenPolicy, counts && has_ledger && self.settings.hides_policy),
            (Seen::LedgerOnHiddenCount, counts && is_cache && self.settings.hides_evictions),
            (Seen::CountVouched, counts && has_ledger && readings.evictions.check.reads_count),
            (Seen::ServedWithoutScript, counts && is_cache && self.settings.forbids_script()),
        ];
        for (seen, _) in seen.into_iter().filter(|(_, has_happened)| *has_happened) {
            self.seen.insert(seen);
        }
        Ok(())
    }

    /// No extension counts on a server that shows itself as a replica behind it. One that the
    /// ledger's script has just followed counts only if it has its key.
    pub fn check_extension(
        &mut self,
        server: usize,
        owner: Owner,
        readings: &Readings,
    ) -> Result<(), Violation> {
        if shows_replica(readings) {
            return Err(Violation::UnsafeGrant);
        }

        let holder = self.servers[server].store.holder(&self.key, self.now);
        let has_key = holder.is_some_and(|holder| holder.value == HolderValue::Owner(owner));
        if has_script_run(readings) && !has_key { Err(Violation::UnsafeGrant) } else { Ok(()) }
    }

    pub fn check_token(&mut self, token: FencingToken) -> Result<(), Violation> {
        let has_fallen = self.last_token.replace(token).is_some_and(|last| token <= last);
        if has_fallen && self.kind == Kind::Cache { Err(Violation::TokenFalls) } else { Ok(()) }
    }

    /// A client that keeps the ledger leaves no entry there with a release that was answered.
    pub fn check_released(&self, server: usize, owner: Owner) -> Result<(), Violation> {
        if self.has_entry(server, owner) { Err(Violation::EntryLeft) } else { Ok(()) }
    }

    pub fn has_entry(&self, server: usize, owner: Owner) -> bool {
        let entries = self.servers[server].store.entries_of(&self.key, self.now);
        entries.holder == Some(HolderValue::Owner(owner))
    }

    /// A refusal recommends `confirm` only where that works.
    pub fn check_refusal(&mut self, index: usize) -> Result<(), Violation> {
        let Some(UnsafeSetup::Replicas { supports_confirm, .. }) = self.verdict(index).refusal
        else {
            return Ok(());
        };
        if !supports_confirm {
            self.seen.insert(Seen::ConfirmUnsupported);
        }
        if supports_confirm == self.settings.supports_confirm {
            Ok(())
        } else {
            Err(Violation::WrongAdvice)
        }
    }

    /// The holder of the lock, if an inspection that this client begins now must not miss it. One
    /// may if the server has changed since the last probe, or has a successor.
    pub fn holder_to_show(&self, index: usize) -> Option<Owner> {
        let is_informed = matches!(self.kind, Kind::Cache | Kind::Restarts | Kind::Jobs)
            && self.clients[index].probed > self.changed_at
            // The probe that finds an eviction policy does not read the count yet.
            && self.clients[index].probed_before > self.evicts_since;
        self.holder().filter(|_| is_informed)
    }

    fn holder(&self) -> Option<Owner> {
        let holder = self.clients.iter().find(|client| client.holds(self.now))?;
        Some(holder.guard?.owner)
    }

    /// An inspection calls no lock free that `owner` has held throughout, and names that owner if
    /// the ledger does.
    pub fn check_inspection(
        &mut self,
        index: usize,
        server: usize,
        owner: Owner,
        reply: Reply,
        readings: &Readings,
    ) -> Result<(), Violation> {
        // An inspection is not repeated if its script has failed.
        let has_failed = readings.evictions.check.keeps_ledger && !has_script_run(readings);
        if self.holder() != Some(owner) || has_failed {
            return Ok(());
        }

        let (quorum, replies) = (Quorum::of(1).expect("one node"), [reply]);
        let objection = self.verdict(index).objection_to_absence(self.now);
        let (state, occupancy) =
            (lock_state(quorum, &replies, |_| objection), Occupancy::of(quorum, &replies));
        let own = HolderValue::Owner(owner);
        let is_recorded = has_script_run(readings) && self.has_entry(server, owner);
        if state == LockState::Free || (is_recorded && occupancy != Occupancy::Held(own.clone())) {
            return Err(Violation::WrongInspection);
        }

        match self.servers[server].store.holder(&self.key, self.now) {
            Some(key) if key.value != own && is_recorded => {
                self.seen.insert(Seen::HolderShownBehindWaiter)
            }
            None if state == LockState::Unknown => self.seen.insert(Seen::AbsenceDoubted),
            _ => {}
        }
        Ok(())
    }
}

fn shows_replica(readings: &Readings) -> bool {
    readings.replication.is_some_and(|it| it.role == Some(Role::Replica))
}

fn has_script_run(readings: &Readings) -> bool {
    readings.evictions.script.is_some()
}
