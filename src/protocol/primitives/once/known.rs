//! The records of jobs that a client has lately written or read.
//!
//! They serve only to be [written back](super::WriteBack). No job decides by them, so deleting a
//! record still makes its period due, and a record still ends at its expiry.

use std::collections::BTreeMap;

use super::records::{Call, Reading, is_read};
use super::{Context, Job, State};
use crate::protocol::lock::message::{Auxiliary, Key, Reply};
use crate::protocol::lock::{Instant, Ttl};

/// A client forgets the record that it has used least recently.
const MAX_KNOWN_RECORDS: usize = 1_024;

/// What a job has learnt of one record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Knowledge {
    /// This call writes it.
    Record(Call),
    Deleted(Key),
}

#[derive(Debug, Default)]
pub struct KnownRecords {
    records: BTreeMap<Key, Known>,
    /// The keys by their last use.
    by_use: BTreeMap<u64, Key>,
    uses: u64,
}

#[derive(Debug)]
struct Known {
    request: Auxiliary,
    /// When `request` had its whole TTL.
    since: Instant,
    last_use: u64,
}

impl KnownRecords {
    pub fn learn(&mut self, knowledge: Knowledge, now: Instant) {
        let Call { key, request, .. } = match knowledge {
            Knowledge::Record(call) => call,
            Knowledge::Deleted(key) => return self.forget(&key),
        };
        self.forget(&key);
        self.uses += 1;
        self.by_use.insert(self.uses, key.clone());
        self.records.insert(key, Known { request, since: now, last_use: self.uses });

        if self.records.len() > MAX_KNOWN_RECORDS
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.records.remove(&oldest);
        }
    }

    fn forget(&mut self, key: &Key) {
        if let Some(known) = self.records.remove(key) {
            self.by_use.remove(&known.last_use);
        }
    }

    /// The most recently used comes first.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.by_use.values().rev()
    }

    /// The write of a copy that expires with the original. `None` if that has expired.
    pub(super) fn copy(&self, key: &Key, now: Instant) -> Option<Auxiliary> {
        let known = self.records.get(key)?;
        without_overwriting(&known.request, |ttl| {
            let left = ttl.duration().checked_sub(now.since(known.since))?;
            (left.as_millis() > 0).then(|| Ttl::unchecked(left))
        })
    }
}

/// The form of a record's write that needs no lock, since it replaces no newer record.
pub(super) fn without_overwriting(
    request: &Auxiliary,
    ttl_of_copy: impl FnOnce(Ttl) -> Option<Ttl>,
) -> Option<Auxiliary> {
    match request {
        Auxiliary::RaiseCount { count, ttl } => {
            Some(Auxiliary::RaiseCount { count: *count, ttl: ttl_of_copy(*ttl)? })
        }
        Auxiliary::WriteRecord { value, ttl } | Auxiliary::RestoreRecord { value, ttl } => {
            Some(Auxiliary::RestoreRecord { value: value.clone(), ttl: ttl_of_copy(*ttl)? })
        }
        _ => None,
    }
}

impl Job {
    /// What the replies to the current batch show of the period's records. Call it before
    /// [`Job::handle_replies`].
    pub fn knowledge_in(&self, replies: &[Vec<Reply>], context: Context) -> Vec<Knowledge> {
        if !matches!(self.state, State::Peeking | State::Blocked | State::Reading { .. }) {
            return Vec::new();
        }
        let reading = Reading::new(replies, context.now.since(self.sent));
        let nodes = context.quorum.all();
        let mut calls = Vec::from_iter(reading.repair_success(&self.keys, nodes));

        // A count is believed only once its work has started. Before that, a failover may take the
        // attempt back, and its runner then asks again.
        let attempts = reading.attempts();
        let has_started = reading
            .history()
            .runs()
            .iter()
            .any(|run| run.period == self.params.period && run.attempt == attempts.made);
        if has_started && (self.params.max_attempts.is_some() || attempts.is_closed) {
            calls.extend(reading.copy_count(&self.keys, nodes));
            calls.extend(reading.copy_history(&self.keys, nodes));
        }
        let mut knowledge: Vec<_> = calls.into_iter().map(Knowledge::Record).collect();

        // A read without the lock may come between a loss and the write-back. A read under the lock
        // follows the restart delay.
        if matches!(self.state, State::Reading { .. }) {
            for (key, replies) in
                [(&self.keys.done, reading.done), (&self.keys.attempts, reading.counts)]
            {
                let has_copy = replies.iter().any(|reply| matches!(reply, Reply::Data(_)));
                if is_read(context.quorum, replies) && !has_copy {
                    knowledge.push(Knowledge::Deleted(key.clone()));
                }
            }
        }
        knowledge
    }

    /// The records of this caller's own attempt. Call it at [`Step::Start`](super::Step::Start),
    /// and after the work's result has been handled.
    pub fn own_knowledge(&self, context: Context) -> Vec<Knowledge> {
        let mut calls = Vec::new();
        if self.has_succeeded() {
            calls.push(self.success(context));
        }
        if self.params.max_attempts.is_some() || self.is_closed {
            calls.extend([self.count(context), self.log(context)]);
        }
        calls.into_iter().map(Knowledge::Record).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{at, ttl};
    use crate::protocol::lock::NodeSet;

    fn key(number: usize) -> Key {
        Key::new(number.to_string().into_bytes())
    }

    fn record(number: usize) -> Knowledge {
        let request = Auxiliary::WriteRecord { value: b"1"[..].into(), ttl: ttl(1_000) };
        Knowledge::Record(Call { nodes: NodeSet::EMPTY, key: key(number), request })
    }

    #[test]
    fn a_copy_replaces_nothing_and_expires_with_the_original() {
        let mut known = KnownRecords::default();
        known.learn(record(0), at(100));

        let copy = Auxiliary::RestoreRecord { value: b"1"[..].into(), ttl: ttl(600) };
        assert_eq!(known.copy(&key(0), at(500)), Some(copy));
        assert_eq!(known.copy(&key(0), at(1_100)), None);
    }

    #[test]
    fn the_record_that_was_used_least_recently_is_forgotten() {
        let mut known = KnownRecords::default();
        for number in (0..MAX_KNOWN_RECORDS).chain([0, MAX_KNOWN_RECORDS]) {
            known.learn(record(number), at(0));
        }

        assert_eq!(known.keys().count(), MAX_KNOWN_RECORDS);
        assert_eq!([0, 1, 2].map(|it| known.copy(&key(it), at(0)).is_some()), [true, false, true]);
    }
}
