//! Writes a client's [`KnownRecords`] to a node that has lost its data. That node grants no lock
//! for a restart delay, so no job finds its period due before they are back.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::KnownRecords;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{CallId, Key, Operation, Reply};

/// So few leave the node's connection room for the renewals.
const MAX_IN_FLIGHT: usize = 128;

/// The bounds of the pause after a failed write, which grows with the time since the loss.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The records that one node has yet to confirm.
///
/// # Contract
///
/// After each `handle_*`, and at [`poll_timeout`](Self::poll_timeout), call
/// [`poll_send`](Self::poll_send) until it returns `None`. Each call must get one reply.
#[derive(Debug, Default)]
pub struct WriteBack {
    lacking: VecDeque<Key>,
    in_flight: BTreeMap<CallId, Key>,
    calls: u64,
    lost_at: Instant,
    paused_until: Instant,
}

impl WriteBack {
    /// Begins again with all records, since those that were confirmed may have been lost too.
    pub fn handle_loss(&mut self, known: &KnownRecords, now: Instant) {
        let lacking = known.keys().cloned().collect();
        *self = Self { lacking, calls: self.calls, lost_at: now, ..Self::default() };
    }

    pub fn poll_send(&mut self, known: &KnownRecords, now: Instant) -> Option<(CallId, Operation)> {
        while self.poll_timeout()? <= now {
            let key = self.lacking.pop_front()?;
            if let Some(request) = known.copy(&key, now) {
                self.calls += 1;
                self.in_flight.insert(CallId(self.calls), key.clone());
                return Some((CallId(self.calls), Operation::Auxiliary { key, request }));
            }
        }
        None
    }

    /// A write is repeated until the node confirms or forbids it, or its record expires.
    pub fn handle_reply(&mut self, call: CallId, reply: &Reply, now: Instant) {
        let Some(key) = self.in_flight.remove(&call) else { return };
        if !matches!(reply, Reply::Granted | Reply::Forbidden(_)) {
            self.lacking.push_back(key);
            let pause = now.since(self.lost_at).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
            self.paused_until = now.after(pause);
        }
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        let has_room = self.in_flight.len() < MAX_IN_FLIGHT;
        (has_room && !self.lacking.is_empty()).then_some(self.paused_until)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Call, Knowledge};
    use super::*;
    use crate::protocol::fixtures::{at, ttl};
    use crate::protocol::lock::NodeSet;
    use crate::protocol::lock::message::Auxiliary;

    fn known(count: usize) -> KnownRecords {
        let mut known = KnownRecords::default();
        for number in 0..count {
            let key = Key::new(number.to_string().into_bytes());
            let request = Auxiliary::RaiseCount { count: 1, ttl: ttl(60_000) };
            known.learn(Knowledge::Record(Call { nodes: NodeSet::EMPTY, key, request }), at(0));
        }
        known
    }

    fn drain(write_back: &mut WriteBack, known: &KnownRecords, now: Instant) -> Vec<CallId> {
        std::iter::from_fn(|| write_back.poll_send(known, now)).map(|(call, _)| call).collect()
    }

    #[test]
    fn a_failed_write_is_repeated_after_a_pause() {
        let (known, mut write_back) = (known(2), WriteBack::default());
        assert_eq!(drain(&mut write_back, &known, at(0)), []);

        write_back.handle_loss(&known, at(10));
        let calls = drain(&mut write_back, &known, at(10));
        write_back.handle_reply(calls[0], &Reply::Granted, at(11));
        write_back.handle_reply(calls[1], &Reply::Refused("LOADING".into()), at(11));

        assert_eq!(drain(&mut write_back, &known, at(11)), []);
        assert_eq!(write_back.poll_timeout(), Some(at(61)));
        assert_eq!(drain(&mut write_back, &known, at(61)).len(), 1);
    }

    #[test]
    fn only_some_writes_are_in_flight_and_a_further_loss_repeats_all() {
        let (known, mut write_back) = (known(MAX_IN_FLIGHT + 1), WriteBack::default());
        for _ in 0..2 {
            write_back.handle_loss(&known, at(0));
            let calls = drain(&mut write_back, &known, at(0));
            assert_eq!(calls.len(), MAX_IN_FLIGHT);

            write_back.handle_reply(calls[0], &Reply::Granted, at(1));
            assert_eq!(drain(&mut write_back, &known, at(1)).len(), 1);
        }
    }
}
