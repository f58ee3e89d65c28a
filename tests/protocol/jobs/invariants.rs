//! What must hold for each period, judged from what the clients did. Times are in milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use redquorum::protocol::lock::message::Key;
use redquorum::protocol::primitives::once::End;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invariant {
    /// Within a retention, a period starts no more often than its limit allows.
    StartsWithinLimit,
    /// Within a retention, nothing starts after a success that was confirmed under the lock.
    NoStartAfterSuccess,
    /// A period is skipped only after a success, or after as many attempts as its limit allows.
    SkipsHaveAReason,
    /// No record outlives its retention by more than its writes were under way.
    RecordsExpire,
    /// Without faults, a period is run or skipped.
    Progress,
}

#[derive(Default)]
struct Period {
    /// When the lock of each start was granted. Its record is younger.
    starts: Vec<u64>,
    /// The clients that have tried to record a start.
    attempts: BTreeSet<usize>,
    has_succeeded: bool,
    done_until: u64,
}

#[derive(Default)]
pub struct Witness {
    limit: Option<u32>,
    retention: u64,
    periods: BTreeMap<u8, Period>,
    /// When each record must be gone.
    horizons: BTreeMap<Key, u64>,
    pub violation: Option<Invariant>,
    /// The kinds of event that have occurred.
    pub seen: BTreeSet<&'static str>,
}

impl Witness {
    pub fn new(limit: Option<u32>, retention: u64) -> Self {
        Self { limit, retention, ..Self::default() }
    }

    fn require(&mut self, invariant: Invariant, holds: bool) {
        self.violation = self.violation.or((!holds).then_some(invariant));
    }

    pub fn attempt(&mut self, period: u8, client: usize) {
        self.periods.entry(period).or_default().attempts.insert(client);
    }

    pub fn start(&mut self, period: u8, locked_at: u64, now: u64) {
        let period = self.periods.entry(period).or_default();
        let earlier = period.starts.iter().filter(|at| *at + self.retention > now).count();
        let is_due = now >= period.done_until;
        period.starts.push(locked_at);
        self.require(Invariant::NoStartAfterSuccess, is_due);
        self.require(
            Invariant::StartsWithinLimit,
            self.limit.is_none_or(|limit| earlier < limit as usize),
        );
        self.seen.insert("start");
    }

    pub fn success(&mut self, period: u8) {
        self.periods.entry(period).or_default().has_succeeded = true;
    }

    /// A quorum has confirmed the success of work that ended at this time, and the lock is still
    /// valid.
    pub fn confirmed(&mut self, period: u8, ended_at: u64) {
        self.periods.entry(period).or_default().done_until = ended_at + self.retention;
    }

    pub fn end(&mut self, period: u8, end: &End, has_faults: bool) {
        let period = self.periods.entry(period).or_default();
        let is_used_up = self.limit.is_some_and(|limit| period.attempts.len() >= limit as usize);
        let (name, invariant, holds) = match end {
            End::AlreadyDone => ("done", Invariant::SkipsHaveAReason, period.has_succeeded),
            End::Exhausted { .. } => ("exhausted", Invariant::SkipsHaveAReason, is_used_up),
            End::InProgress => ("in progress", Invariant::Progress, has_faults),
            End::Unknown(_) => ("unknown", Invariant::Progress, has_faults),
            End::StartUnrecorded(_) => ("start unrecorded", Invariant::Progress, has_faults),
            End::Finished { .. } => return,
        };
        self.seen.insert(name);
        self.require(invariant, holds);
    }

    /// A node has executed a write, and the record now `expires`. `repair_took` is set if the
    /// writer only copied it.
    pub fn write(&mut self, key: &Key, expires: u64, repair_took: Option<u64>, now: u64) {
        let horizon = self.horizons.entry(key.clone()).or_default();
        *horizon = repair_took.map_or((*horizon).max(now + self.retention), |took| *horizon + took);
        let holds = expires <= *horizon;
        self.require(Invariant::RecordsExpire, holds);
        self.seen.extend(repair_took.map(|_| "repair"));
    }
}
