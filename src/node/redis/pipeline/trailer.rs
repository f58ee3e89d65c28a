//! Ends each write with the readings that its calls need, and holds a reply back until the right
//! ones have followed it.
//!
//! That happens if the client learns of evictions from those very readings, or if the ledger's
//! script fails, as after `SCRIPT FLUSH`. The next write then makes up for it.

use std::sync::Arc;

use redis::Value;
use smallvec::SmallVec;

use super::{Pending, Pipeline};
use crate::node::Call;
use crate::node::redis::command::ledger::{Ledger, ScriptCall, read_script};
use crate::node::redis::probe::readback::{self, Readings, Trailer};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Operation, Reply};
use crate::protocol::nodes::ledger::{self, Birth, Finding};
use crate::protocol::nodes::restart::EvictionCheck;

/// A client can learn in turn that a server can evict, and that it has.
const MAX_HOLDS: u8 = 2;

/// The script looks for expired entries after so many steps, and on a connection's first write,
/// since a process may crash after that. It deletes up to twice as many.
const STEPS_PER_PRUNING: usize = 8;
const MAX_PRUNED: usize = 1_000;

/// A call whose reply waits for the readings of a later write.
pub(super) struct HeldBack {
    call: Call,
    reply: Reply,
    /// How many writes have failed to cover it.
    holds: u8,
}

/// What one connection keeps for its trailers.
pub(super) struct Trailers {
    /// The server's run ID, or nothing.
    pub(super) run_id: Arc<str>,
    is_script_loaded: bool,
    steps_since_pruning: usize,
    /// The replies that the next write must cover.
    held_back: Vec<HeldBack>,
    /// The check that has followed the write whose replies are being handled, and its findings.
    done: EvictionCheck,
    findings: Vec<(Operation, Finding)>,
}

impl Default for Trailers {
    fn default() -> Self {
        Self {
            run_id: Arc::default(),
            is_script_loaded: false,
            steps_since_pruning: STEPS_PER_PRUNING,
            held_back: Vec::new(),
            done: EvictionCheck::None,
            findings: Vec::new(),
        }
    }
}

impl Trailers {
    pub(super) fn holds_replies_back(&self) -> bool {
        !self.held_back.is_empty()
    }

    /// How many expired entries the script behind so many steps deletes.
    fn prunes(&mut self, steps: usize) -> usize {
        self.steps_since_pruning += steps;
        if steps == 0 || self.steps_since_pruning < STEPS_PER_PRUNING {
            return 0;
        }
        MAX_PRUNED.min(2 * std::mem::take(&mut self.steps_since_pruning))
    }
}

impl Pending {
    fn operation(&self) -> Option<&Operation> {
        match self {
            Self::Call(call, _) => call.operation(),
            Self::HeldBack(held) => held.call.operation(),
            _ => None,
        }
    }

    fn is_end(&self) -> bool {
        matches!(self, Self::EndOfWrite)
    }
}

impl Pipeline<'_> {
    /// Adds the commands that must follow those of the current write.
    pub(super) fn add_trailer(&mut self) -> Trailer {
        if self.trailers.holds_replies_back() {
            let held_back = self.trailers.held_back.drain(..);
            self.pending.extend(held_back.map(|held| Pending::HeldBack(Box::new(held))));
        }
        if !self.readback.is_needed() {
            return Trailer::default();
        }

        let start = self.pending.iter().rposition(Pending::is_end).map_or(0, |end| end + 1);
        let operations: SmallVec<_, 8> =
            self.pending.range(start..).filter_map(Pending::operation).collect();
        let readback = self.readback.behind(operations.iter().copied());
        let mut trailer = Trailer { readback, ..Trailer::default() };

        if readback.evictions == EvictionCheck::Ledger {
            let call = ScriptCall {
                is_loaded: self.trailers.is_script_loaded,
                prunes: self
                    .trailers
                    .prunes(operations.iter().flat_map(|it| ledger::steps(it)).count()),
                token_retention: ledger::token_retention(
                    self.settings.delay.map(|it| it.min_age()),
                ),
            };
            let ledger = Ledger { prefix: &self.settings.prefix, run_id: &self.trailers.run_id };
            // The removals come first, for a lock that passes on within this write.
            let (removal, script) = (ledger.remove(&operations), ledger.record(&operations, call));
            trailer.removes = removal.is_some();
            trailer.records = script.is_some();
            self.trailers.is_script_loaded |= trailer.records;
            for command in removal.into_iter().chain(script) {
                self.wire.next.add_command(command);
            }
        }
        for command in readback::commands(readback, &self.settings.prefix) {
            self.wire.next.add_command(command);
        }
        trailer
    }

    /// Takes what the ledger has replied to the oldest write, for that write's other replies.
    /// Returns the ledger's birth, if the script has run.
    pub(in crate::node::redis) fn handle_ledger(&mut self, readings: &Readings) -> Option<Birth> {
        let is_removed = matches!(readings.removed, None | Some(Value::Int(_)));
        let (birth, findings) = readings.recorded.as_ref().and_then(read_script).unzip();

        let write = self.pending.iter().take_while(|pending| !pending.is_end());
        let operations = write.filter_map(Pending::operation);
        let steps = operations.flat_map(|it| ledger::steps(it).map(move |_| it));
        let findings = findings.unwrap_or_default();
        let is_recorded = findings.len() == steps.clone().count();
        if is_recorded {
            let found = steps.zip(findings).filter_map(|(it, found)| Some((it, found?)));
            self.trailers.findings.extend(found.map(|(it, found)| (it.clone(), found)));
        }

        if is_removed && is_recorded {
            self.trailers.done = EvictionCheck::Ledger;
        } else {
            self.trailers.is_script_loaded = false;
            // Only a probe decides that the script cannot run, since one forbidden key fails it
            // too.
            self.wants_probe = true;
        }
        birth
    }

    /// Records the check, other than the ledger's, that has followed the oldest write.
    pub(in crate::node::redis) fn handle_check_done(&mut self, done: EvictionCheck) {
        self.trailers.done = done;
    }

    /// Finishes the replies that earlier writes have left to this one, and ends this one's cover.
    pub(super) fn end_replies(&mut self, at: Instant) {
        while matches!(self.pending.front(), Some(Pending::HeldBack(_)))
            && let Some(Pending::HeldBack(held)) = self.pending.pop_front()
        {
            let HeldBack { mut call, reply, holds } = *held;
            if let Some(reply) = self.covered(&mut call, reply, holds) {
                self.answer(&mut call, reply, at);
            }
        }
        self.trailers.done = EvictionCheck::None;
        self.trailers.findings.clear();
    }

    /// The reply as it counts. `None` if the call was taken, to wait for the next write.
    #[inline]
    pub(super) fn covered(&mut self, call: &mut Call, reply: Reply, holds: u8) -> Option<Reply> {
        if self.readback.evictions == EvictionCheck::None && self.trailers.findings.is_empty() {
            return Some(reply);
        }
        let Some(operation) = call.operation() else { return Some(reply) };
        let findings = self.trailers.findings.iter().filter(|(of, _)| of == operation);
        let reply =
            findings.fold(reply, |reply, (_, found)| ledger::weigh(operation, reply, found));
        if self.readback.is_met_by(self.trailers.done, operation, &reply) {
            return Some(reply);
        }

        if holds == MAX_HOLDS || !call.may_repeat() {
            return Some(ledger::uncovered());
        }
        self.trailers.held_back.push(HeldBack { call: call.take(), reply, holds: holds + 1 });
        None
    }

    /// The calls whose replies wait for a write that has not begun.
    pub(super) fn take_held_back(&mut self) -> impl Iterator<Item = Call> + use<> {
        std::mem::take(&mut self.trailers.held_back).into_iter().map(HeldBack::into_call)
    }
}

impl HeldBack {
    pub(super) fn into_call(self) -> Call {
        self.call
    }
}
