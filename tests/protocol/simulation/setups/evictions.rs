//! The checks that follow a client's writes on a server that can evict, and the bugs in them.

use redquorum::protocol::lock::message::{NodeFault, Operation};
use redquorum::protocol::nodes::judge::Observation;
use redquorum::protocol::nodes::ledger::{
    Birth, DatedCount, EvictionCheck, EvictionReadings, Finding, Removed, ScriptError,
};
use redquorum::protocol::nodes::restart::{Id, Run};

use super::bugs::Bug;
use super::coverage::Seen;
use super::world::World;
use crate::simulation::node_client::LedgerTest;
use crate::simulation::server_side::{EvictingServer, eviction_settings, without_conflict};

/// An error that passes by itself, although it comes from a command that the server withholds.
const NO_REPLICAS: ScriptError<'static> =
    ScriptError { code: Some("ERR"), is_withheld: true, fault: NodeFault::WritesNeedReplicas };

impl World {
    fn falsify_birth(&self, birth: Birth) -> Birth {
        if self.has(Bug::IgnoresLedgersAge) {
            Birth::new(birth.at, u64::MAX / 2_000_000)
        } else if self.has(Bug::IgnoresLostLedger) {
            Birth { at: 0, ..birth }
        } else {
            birth
        }
    }

    pub fn falsify_evictions(&self, index: usize, observation: &mut Observation) {
        let reading = &mut observation.reading;
        reading.ledger = reading.ledger.map(|birth| self.falsify_birth(birth));
        let is_off = self.has(Bug::EndsLedgerWithEviction) && !self.settings.can_evict;
        let is_blind = self.has(Bug::IgnoresCountWithoutScript)
            && self.clients[index].task.judge.memory().evictions().is_script_refused();
        if self.has(Bug::IgnoresPolicyWithoutLimit) {
            reading.eviction_settings = Some(eviction_settings(self.settings.can_evict));
        }
        if self.has(Bug::TrustsHiddenPolicy) && self.settings.hides_policy {
            reading.eviction_settings = Some(eviction_settings(false));
        }
        if self.has(Bug::TrustsHiddenCount) && self.settings.hides_evictions {
            reading.evicted_keys = Some(0);
        }
        if is_off {
            reading.evicted_keys = Some(0);
            reading.ledger = None;
        }
        if self.has(Bug::TrustsDurableCache)
            && self.settings.disk.is_durable()
            && !self.settings.hides_run_id
        {
            // The judge would not forget the last run's evictions, so it is shown no restart.
            let uptime = Some(std::time::Duration::from_secs(86_400));
            reading.run = reading.run.map(|run| Run {
                id: run.id.and(Some(Id::of(b"first"))),
                uptime,
                ..run
            });
            reading.replication = Some(Id::of(b"first"));
        }
        if is_blind {
            reading.evicted_keys = None;
        }
    }

    /// Runs the script that follows a probe.
    pub fn test_ledger(&mut self, server: usize) -> LedgerTest {
        if self.draw.chance(30)
            || (self.settings.forbids_script() && self.has(Bug::AwaitsForbiddenScript))
        {
            return LedgerTest(Err(NO_REPLICAS), None);
        }
        if let Some(error) = self.settings.script_error {
            return LedgerTest(Err(error), self.date_evictions(server));
        }
        let server = &mut self.servers[server];
        let birth = server.store.touch_ledger(server.ledger_run(self.settings), self.now);
        LedgerTest(Ok(self.falsify_birth(birth)), None)
    }

    /// Reads the server's record of its evictions, and replaces one of another count.
    fn date_evictions(&mut self, server: usize) -> Option<DatedCount> {
        let trusts_any = self.has(Bug::TrustsOutdatedCount);
        let server = &mut self.servers[server];
        let record = server.dated_count;
        if record.is_none_or(|(count, _)| count != server.evicted_keys) {
            server.dated_count = Some((server.evicted_keys, self.now));
        }
        let (count, since) = record?;
        let count = if trusts_any { server.evicted_keys } else { count };
        Some(DatedCount { count, age: self.now.since(since) })
    }

    /// Makes the check behind an operation.
    pub fn check_evictions(
        &mut self,
        index: usize,
        server: usize,
        check: EvictionCheck,
        operation: &Operation,
    ) -> EvictionReadings {
        // Now and then the script fails, as after `SCRIPT FLUSH`.
        let fails =
            check.keeps_ledger && (self.settings.script_error.is_some() || self.draw.chance(30));
        let leaves_entry = operation.releases() && self.has(Bug::ReleaseLeavesEntry);
        let executed =
            EvictionCheck { keeps_ledger: check.keeps_ledger && !fails && !leaves_entry, ..check };

        let retention = self.clients[index].task.token_retention();
        let server = &mut self.servers[server];
        let (run, evicted_keys) = (server.ledger_run(self.settings), server.evicted_keys);
        let server = EvictingServer { store: &mut server.store, run, evicted_keys, now: self.now };
        let mut readings =
            EvictionReadings { check, ..server.read(executed, operation, retention) };
        if executed != check {
            readings.removed = vec![if fails { Removed::Unknown } else { Removed::Nothing }];
        }
        if check.reads_count && !self.has_healed && self.draw.chance(10) {
            readings.evicted_keys = None;
        }

        if readings.script.as_ref().is_some_and(|it| it.findings.contains(&Finding::Displaced)) {
            self.seen.insert(Seen::Displaced);
        }
        self.falsify_readings(&mut readings, operation);
        readings
    }

    fn falsify_readings(&self, readings: &mut EvictionReadings, operation: &Operation) {
        let ignores_count = if readings.check.keeps_ledger {
            Bug::ReadsNoCountBehindGrants
        } else {
            Bug::IgnoresCountWithoutScript
        };
        if self.has(ignores_count)
            || (self.has(Bug::TrustsHiddenCount) && self.settings.hides_evictions)
        {
            readings.evicted_keys = Some(0);
        }

        let Some(script) = &mut readings.script else { return };
        script.birth = self.falsify_birth(script.birth);
        for finding in &mut script.findings {
            let is_ignored = match finding {
                Finding::KeyGone => self.has(Bug::IgnoresEvictedGrant),
                Finding::Rival(_) if operation.owner().is_none() => {
                    self.has(Bug::InspectionIgnoresLedger)
                }
                Finding::Rival(_) => self.has(Bug::IgnoresRivalEntries),
                Finding::Token { .. } => self.has(Bug::KeepsNoTokens),
                _ => false,
            };
            if is_ignored {
                *finding = without_conflict(finding);
            } else if *finding == Finding::Displaced && self.has(Bug::IgnoresWaitersKey) {
                *finding = Finding::Restored;
            }
        }
    }
}
