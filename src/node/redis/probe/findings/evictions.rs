//! Passes the judge what the replies show of a server's evictions and of its ledger.

use redis::{Cmd, Value};

use super::{Findings, observation};
use crate::node::redis::command::ledger::{Ledger, read_births, read_script};
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::readback::Readings;
use crate::node::redis::query::{Response, is_withheld};
use crate::protocol::lock::message::NodeFault;
use crate::protocol::nodes::ledger::Birth;
use crate::protocol::nodes::restart::{EvictionCheck, EvictionNews};

impl Findings {
    fn ledger<'a>(&'a self, prefix: &'a [u8]) -> Ledger<'a> {
        Ledger { prefix, run_id: self.run_id() }
    }

    /// The server's run ID, or nothing.
    pub(crate) fn run_id(&self) -> &str {
        self.server_info.run_id.as_deref().unwrap_or_default()
    }

    pub(super) fn report_eviction_hazards(&mut self) {
        let server = &self.server_info;
        if server.allows_eviction {
            let may_evict = observation::may_evict(server.eviction.as_deref(), server.max_memory);
            self.hazards.eviction_allowed(may_evict);
        } else {
            self.hazards.eviction(server.active_eviction());
        }
        if !self.may_need_ledger() {
            self.hazards.no_hash_tag(None);
        }
    }

    /// Whether the server has a ledger, or its next eviction would begin one.
    pub(crate) fn may_need_ledger(&self) -> bool {
        self.judge.readback().evictions != EvictionCheck::None
    }

    /// Applies the reply to a [`slot_test`](crate::node::redis::command::ledger::slot_test).
    pub(crate) fn handle_slot_test(&self, response: &Response, prefix: &[u8]) {
        let spans_slots = response.as_ref().is_err_and(|error| error.code() == Some("CROSSSLOT"));
        self.hazards.no_hash_tag(spans_slots.then_some(prefix));
    }

    /// The command that begins or touches the ledger, if the server needs one.
    pub(crate) fn test_ledger(&self, prefix: &[u8]) -> Option<Cmd> {
        let is_needed = self.judge.memory().evictions().have_begun() && !self.judge.is_replica();
        is_needed.then(|| self.ledger(prefix).test())
    }

    /// Applies the reply to [`Findings::test_ledger`].
    pub(crate) fn handle_ledger_test(&mut self, response: &Response) {
        // Redis 6.2 wraps the error of a script's command in one of its own.
        let is_foreign = response.as_ref().is_err_and(|it| it.to_string().contains("WRONGTYPE"));
        if std::mem::replace(&mut self.server_info.has_foreign_ledger, is_foreign) != is_foreign {
            self.publish(None);
        }

        match response {
            Ok(reply) => self.handle_birth(read_script(reply).map(|(birth, _)| birth)),
            Err(error) if is_lasting(error) => self.handle_news(EvictionNews::ScriptRefused),
            Err(_) => {}
        }
    }

    /// Applies the birth that the ledger's script has returned.
    pub(crate) fn handle_birth(&mut self, birth: Option<Birth>) {
        if let Some(birth) = birth {
            self.handle_news(EvictionNews::ScriptRan(birth));
        }
    }

    /// Applies the readings of a check that does not keep the ledger. Returns that check, unless it
    /// has failed.
    pub(crate) fn handle_eviction_check(
        &mut self,
        check: EvictionCheck,
        readings: &mut Readings,
        prefix: &[u8],
    ) -> EvictionCheck {
        let mut is_done = true;
        if let Some(reply) = readings.births.take() {
            // A client that may not read the ledger cannot keep it either, and goes by the count.
            let is_forbidden =
                matches!(&reply, Value::ServerError(error) if is_lasting(&error.clone().into()));
            let births = read_births(reply);
            is_done &= births.is_some() || is_forbidden;
            if births.is_some_and(|births| self.ledger(prefix).birth_in(&births).is_some()) {
                self.handle_news(EvictionNews::Ledger);
            }
        }
        if let Some(stats) = &readings.stats {
            let count = Info::evicted_keys_in(stats);
            is_done &= count.is_some() || check == EvictionCheck::Count;
            self.handle_news(EvictionNews::Count(count));
        }
        if is_done { check } else { EvictionCheck::None }
    }

    fn handle_news(&mut self, news: EvictionNews) {
        let now = self.clock.now();
        let cause = self.judge.handle_evictions(news, now);
        if self.server_info.evictions != self.judge.memory().evictions() {
            self.publish(cause);
            self.log.vote(self.judge.memory().eligibility(), cause, now);
        }
    }
}

/// Whether the error will not pass by itself. A script wraps the errors of its commands, so their
/// kind matters as well as their code.
fn is_lasting(error: &redis::RedisError) -> bool {
    let is_misplaced = matches!(error.code(), Some("CROSSSLOT" | "MOVED" | "WRONGTYPE"));
    is_misplaced || (is_withheld(error) && !NodeFault::of_error(error).stops_all_writes())
}
