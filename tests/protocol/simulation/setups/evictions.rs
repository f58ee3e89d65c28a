//! The checks that follow a client's writes on a server that can evict, and the bugs in them.

use redquorum::protocol::lock::message::{Operation, Reply};
use redquorum::protocol::nodes::judge::Observation;
use redquorum::protocol::nodes::ledger::{self, Birth, Finding};
use redquorum::protocol::nodes::restart::{EvictionCheck, EvictionNews, Id, Run};

use super::bugs::Bug;
use super::world::World;

impl World {
    fn tell(&mut self, index: usize, news: EvictionNews) {
        if self.clients[index].judge.handle_evictions(news, self.now).is_some() {
            self.note(format!("c{index} waits after {news:?}"));
        }
    }

    fn falsify_birth(&self, birth: Birth) -> Birth {
        if self.has(Bug::IgnoresLedgersAge) {
            Birth::new(birth.at, u64::MAX / 2_000_000)
        } else {
            birth
        }
    }

    pub fn falsify_evictions(&self, index: usize, observation: &mut Observation) {
        let reading = &mut observation.reading;
        reading.ledger = reading.ledger.map(|birth| self.falsify_birth(birth));
        let is_off = self.has(Bug::EndsLedgerWithEviction) && !self.settings.can_evict;
        let is_blind = self.has(Bug::IgnoresCountWithoutScript)
            && self.clients[index].judge.memory().evictions().delay_each_time();
        if is_off {
            reading.can_evict = Some(false);
            reading.evicted_keys = Some(0);
            reading.ledger = None;
        }
        if self.has(Bug::TrustsDurableCache)
            && self.settings.is_durable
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
    pub fn test_ledger(&mut self, index: usize, server: usize) {
        if !self.clients[index].judge.memory().evictions().have_begun() {
            return;
        }
        if self.settings.refuses_script {
            return self.tell(index, EvictionNews::ScriptRefused);
        }
        let server = &mut self.servers[server];
        let birth = server.store.touch_ledger(server.ledger_run(self.settings), self.now);
        self.tell(index, EvictionNews::ScriptRan(self.falsify_birth(birth)));
    }

    /// Makes the check behind an operation. Returns the reply as it counts.
    pub fn check_evictions(
        &mut self,
        index: usize,
        server: usize,
        check: EvictionCheck,
        operation: &Operation,
        mut reply: Reply,
    ) -> Reply {
        let run = self.servers[server].ledger_run(self.settings);
        let mut done = check;
        if check == EvictionCheck::Ledger && self.settings.refuses_script {
            done = EvictionCheck::None;
        } else if check == EvictionCheck::Ledger {
            reply = self.record(index, server, operation, reply);
        }

        let has_ledger = self.servers[server].store.birth(run, self.now).is_some();
        if check.reads_birth() && has_ledger && !self.has(Bug::ReadsNoBirthBehindWrites) {
            self.tell(index, EvictionNews::Ledger);
        }
        let skips_count = match check {
            EvictionCheck::Count => self.has(Bug::IgnoresCountWithoutScript),
            _ => self.has(Bug::ReadsNoCountBehindGrants),
        };
        if check.reads_count() && !skips_count {
            self.tell(index, EvictionNews::Count(Some(self.servers[server].evicted_keys)));
        }

        let needed = self.clients[index].judge.readback();
        let is_overlooked = check == EvictionCheck::None && self.has(Bug::CountsGrantBehindProbe);
        if needed.is_met_by(done, operation, &reply) || is_overlooked {
            return reply;
        }
        // The real client holds the reply back for a later write, which comes to the same.
        if needed.behind([operation]).evictions != check && self.draw.chance(500) {
            let later = needed.behind([operation]).evictions;
            return self.check_evictions(index, server, later, operation, reply);
        }
        ledger::uncovered()
    }

    fn record(
        &mut self,
        index: usize,
        server: usize,
        operation: &Operation,
        reply: Reply,
    ) -> Reply {
        if operation.releases() && self.has(Bug::ReleaseLeavesEntry) {
            return reply;
        }
        let retention =
            ledger::token_retention(self.clients[index].judge.rules().delay.map(|it| it.min_age()));
        let server = &mut self.servers[server];
        let run = server.ledger_run(self.settings);
        let (birth, findings) = server.store.record(run, operation, retention, self.now);
        if let Some(birth) = birth {
            self.tell(index, EvictionNews::ScriptRan(self.falsify_birth(birth)));
        }

        let is_heeded = |finding: &&Finding| {
            !self.has(match finding {
                Finding::KeyGone => Bug::IgnoresEvictedGrant,
                Finding::Rival(_) => Bug::IgnoresRivalEntries,
                Finding::Token { .. } => Bug::KeepsNoTokens,
            })
        };
        let findings = findings.iter().filter(is_heeded);
        findings.fold(reply, |reply, finding| ledger::weigh(operation, reply, finding))
    }
}
