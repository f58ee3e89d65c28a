//! The keys of a job, and what the nodes' replies say about one period.

use std::time::Duration;

use super::history::{History, Run, hex, stored};
use crate::protocol::lock::fencing::Retention;
use crate::protocol::lock::message::{
    ATTEMPTS_SUFFIX, Auxiliary, DONE_SUFFIX, Data, HISTORY_SUFFIX, Key, Reply, auxiliary_key,
};
use crate::protocol::lock::{Instant, NodeSet, Quorum, Ttl};
use crate::protocol::primitives::nodes_where;

/// The longest period id, in bytes.
pub const MAX_PERIOD: usize = 128;

/// Added to a period's stored count of attempts once none is left, whatever the limit. The sum only
/// ever rises, like any count, and a client that does not know the offset finds its limit exceeded.
const CLOSED_OFFSET: u32 = 1_000_000_000;

/// The attempts that were made in a period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Attempts {
    pub(super) made: u32,
    /// Whether a failure has used up the rest.
    pub(super) is_closed: bool,
}

impl Attempts {
    fn decode(count: u32) -> Self {
        Self { made: count % CLOSED_OFFSET, is_closed: count >= CLOSED_OFFSET }
    }

    pub(super) fn encode(self) -> u32 {
        if self.is_closed { self.made.saturating_add(CLOSED_OFFSET) } else { self.made }
    }

    pub(super) fn are_used_up(self, limit: Option<u32>) -> bool {
        self.is_closed || limit.is_some_and(|limit| self.made >= limit)
    }
}

/// The key of a period's success record. The record's existence alone marks the period as done,
/// whatever its value, because a stored record may be just `1`.
pub fn record_key(key: &Key, prefix: &[u8], period: &[u8]) -> Key {
    period_key(key, prefix, period, DONE_SUFFIX)
}

/// The key of the record of a job's latest periods.
pub fn history_key(key: &Key, prefix: &[u8]) -> Key {
    auxiliary_key(key, prefix, HISTORY_SUFFIX)
}

/// The key of one of a period's records. The period ID is hex-encoded, so that different pairs of
/// lock name and ID never give the same key.
fn period_key(key: &Key, prefix: &[u8], period: &[u8], suffix: &[u8]) -> Key {
    auxiliary_key(key, prefix, &[b":", hex(period).as_bytes(), suffix].concat())
}

/// One request to some nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call {
    pub nodes: NodeSet,
    pub key: Key,
    pub request: Auxiliary,
}

/// The keys that one period reads and writes.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub(super) lock: Key,
    pub(super) done: Key,
    pub(super) attempts: Key,
    pub(super) history: Key,
}

impl Keys {
    pub(super) fn new(key: &Key, prefix: &[u8], period: &[u8]) -> Self {
        Self {
            lock: key.clone(),
            done: record_key(key, prefix, period),
            attempts: period_key(key, prefix, period, ATTEMPTS_SUFFIX),
            history: history_key(key, prefix),
        }
    }

    /// Returns the calls that read all of the period's records and their TTLs. [`Reading::new`]
    /// interprets the replies.
    pub(super) fn read(&self, nodes: NodeSet) -> Vec<Call> {
        let requests = [
            (&self.done, Auxiliary::ReadRecord),
            (&self.done, Auxiliary::ReadTtl),
            (&self.attempts, Auxiliary::ReadRecord),
            (&self.attempts, Auxiliary::ReadTtl),
            (&self.history, Auxiliary::ReadLongRecord),
            (&self.history, Auxiliary::ReadTtl),
        ];
        requests.map(|(key, request)| Call { nodes, key: key.clone(), request }).into()
    }
}

/// What the nodes know of a period's success.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Period {
    /// A node has the record. Only a finished job writes one, so one copy is proof.
    Done {
        /// The nodes that lack the success record.
        missing: NodeSet,
    },
    /// A quorum has no record.
    Due,
    /// Too few nodes replied.
    Unknown,
}

impl Period {
    /// Evaluates the replies to a read of the success record, one for each node.
    pub fn of(quorum: Quorum, replies: &[Reply]) -> Self {
        let missing = nodes_where(replies, |reply| *reply == Reply::Absent);
        if replies.iter().any(|reply| stored(reply).is_some()) {
            Self::Done { missing }
        } else if quorum.is_reached_by(missing) {
            Self::Due
        } else {
            Self::Unknown
        }
    }
}

/// Whether a quorum has confirmed a write.
pub fn is_recorded(quorum: Quorum, replies: &[Reply]) -> bool {
    quorum.is_reached_by(nodes_where(replies, Reply::is_granted))
}

/// Whether a quorum has replied to a read, with or without a record.
pub fn is_read(quorum: Quorum, replies: &[Reply]) -> bool {
    quorum.is_reached_by(nodes_where(replies, |reply| {
        *reply == Reply::Absent || stored(reply).is_some()
    }))
}

/// The latest successful run in the replies to a read of the success record.
pub fn success(replies: &[Reply]) -> Option<Run> {
    replies.iter().filter_map(|reply| Run::decode(stored(reply)?)).max_by_key(|run| run.started)
}

/// The attempt count in one node's reply; `None` if the node gave no valid count.
fn count(reply: &Reply) -> Option<u32> {
    match reply {
        Reply::Absent => Some(0),
        _ => str::from_utf8(stored(reply)?).ok()?.parse().ok(),
    }
}

/// Every node's replies to [`Keys::read`].
pub(super) struct Reading<'a> {
    pub(super) done: &'a [Reply],
    done_ttls: &'a [Reply],
    pub(super) counts: &'a [Reply],
    count_ttls: &'a [Reply],
    histories: &'a [Reply],
    history_ttls: &'a [Reply],
    /// The time since the read was sent. The reported TTLs may have shrunk by this much.
    age: Duration,
}

impl<'a> Reading<'a> {
    pub(super) fn new(replies: &'a [Vec<Reply>], age: Duration) -> Self {
        let [done, done_ttls, counts, count_ttls, histories, history_ttls] =
            std::array::from_fn(|call| replies.get(call).map_or(&[][..], Vec::as_slice));
        Self { done, done_ttls, counts, count_ttls, histories, history_ttls, age }
    }

    pub(super) fn attempts(&self) -> Attempts {
        Attempts::decode(self.highest_count())
    }

    fn highest_count(&self) -> u32 {
        self.counts.iter().filter_map(count).max().unwrap_or_default()
    }

    /// Whether a quorum has reported its attempt count.
    pub(super) fn is_counted(&self, quorum: Quorum) -> bool {
        quorum.is_reached_by(nodes_where(self.counts, |reply| count(reply).is_some()))
    }

    pub(super) fn history(&self) -> History {
        History::merge(self.histories)
    }

    /// For each of the job's records that exists, the time at which its longest-lived copy expires.
    pub(super) fn expiries(&self, keys: &Keys, now: Instant) -> Vec<(Key, Instant)> {
        let ttl =
            |reply: &Reply| if let Reply::Data(Data::Ttl(ttl)) = reply { Some(*ttl) } else { None };
        let expiry = |(key, replies): (&Key, &[Reply])| {
            let longest = replies.iter().filter_map(ttl).max()?;
            Some((key.clone(), now.after(longest.min(Retention::LONGEST))))
        };
        [
            (&keys.done, self.done_ttls),
            (&keys.attempts, self.count_ttls),
            (&keys.history, self.history_ttls),
        ]
        .into_iter()
        .filter_map(expiry)
        .collect()
    }

    /// The call that copies the success record to the nodes that lack it.
    pub(super) fn repair_success(&self, keys: &Keys, nodes: NodeSet) -> Option<Call> {
        let request = self.longest_copy(self.done, self.done_ttls)?;
        (!nodes.is_empty()).then(|| Call { nodes, key: keys.done.clone(), request })
    }

    /// The call that copies the history to these nodes, unless they have one.
    pub(super) fn copy_history(&self, keys: &Keys, nodes: NodeSet) -> Option<Call> {
        let request = self.longest_copy(self.histories, self.history_ttls)?;
        Some(Call { nodes, key: keys.history.clone(), request })
    }

    /// The write of the copy that lives longest, which is usually the newest.
    fn longest_copy(&self, values: &[Reply], ttls: &[Reply]) -> Option<Auxiliary> {
        let (value, ttl) = values
            .iter()
            .zip(ttls)
            .filter_map(|(reply, ttl)| Some((stored(reply)?.clone(), self.left(ttl)?)))
            .max_by_key(|(_, ttl)| ttl.duration())?;
        Some(Auxiliary::RestoreRecord { value, ttl })
    }

    /// The call that copies the highest attempt count to the nodes that have a lower one.
    pub(super) fn repair_count(&self, keys: &Keys) -> Option<Call> {
        let highest = self.highest_count();
        let nodes =
            nodes_where(self.counts, |reply| count(reply).is_some_and(|count| count < highest));
        self.copy_count(keys, nodes)
    }

    /// The call that copies the highest attempt count to these nodes.
    pub(super) fn copy_count(&self, keys: &Keys, nodes: NodeSet) -> Option<Call> {
        let highest = self.highest_count();
        let copies = self
            .counts
            .iter()
            .zip(self.count_ttls)
            .filter(|(reply, _)| count(reply) == Some(highest));
        let ttl = copies.filter_map(|(_, ttl)| self.left(ttl)).max_by_key(|ttl| ttl.duration())?;
        let request = Auxiliary::RaiseCount { count: highest, ttl };
        (!nodes.is_empty()).then(|| Call { nodes, key: keys.attempts.clone(), request })
    }

    /// The TTL for a copy of a record, given the reply with the original's TTL. The copy expires
    /// with the original: if copies got the full retention, they could renew each other forever.
    fn left(&self, reply: &Reply) -> Option<Ttl> {
        let Reply::Data(Data::Ttl(ttl)) = reply else { return None };
        let millis = u64::try_from(ttl.saturating_sub(self.age).as_millis()).ok()?;
        (millis > 0).then(|| Ttl::unchecked(Duration::from_millis(millis)))
    }
}
