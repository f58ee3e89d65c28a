//! The in-memory implementation of the auxiliary operations: records, revocation, existence checks
//! and scans.

use std::sync::Arc;
use std::time::Duration;

use super::{Store, StoredValue, millis};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{
    Auxiliary, Data, Found, HOLDER_SUFFIX, Holder, HolderValue, Key, Reply, Scanned, TOMBSTONE,
    auxiliary_key, tombstone,
};

impl Store {
    pub(super) fn auxiliary(&mut self, key: &Key, request: &Auxiliary, now: Instant) -> Reply {
        match request {
            Auxiliary::WriteRecord { value, ttl } => {
                self.records
                    .insert(key.clone(), (value.clone(), millis(now.after(ttl.duration()))));
                Reply::Granted
            }
            Auxiliary::RestoreRecord { value, ttl } => match self.stored_record(key, now) {
                Some(_) => Reply::Granted,
                None => self.auxiliary(
                    key,
                    &Auxiliary::WriteRecord { value: value.clone(), ttl: *ttl },
                    now,
                ),
            },
            Auxiliary::RaiseCount { count, ttl } => {
                let stored = self
                    .stored_record(key, now)
                    .and_then(|text| str::from_utf8(&text).ok()?.parse().ok());
                let value = stored.unwrap_or(0).max(*count).to_string().into_bytes().into();
                let ttl = self.record_ttl(key, now).unwrap_or_default().max(ttl.duration());
                self.records.insert(key.clone(), (value, millis(now.after(ttl))));
                Reply::Granted
            }
            Auxiliary::ReadTtl => {
                self.record_ttl(key, now).map(Data::Ttl).map_or(Reply::Absent, Reply::Data)
            }
            Auxiliary::ReadRecord | Auxiliary::ReadLongRecord => {
                self.stored_record(key, now).map(Data::Record).map_or(Reply::Absent, Reply::Data)
            }
            Auxiliary::AwaitReplicas { value } => {
                let is_lock = self
                    .holder(key, now)
                    .is_some_and(|holder| holder.value == HolderValue::read(value));
                let has_value = is_lock || self.stored_record(key, now).as_ref() == Some(value);
                if has_value { Reply::Granted } else { Reply::Absent }
            }
            Auxiliary::CountReaders => {
                Reply::Data(Data::Readers(self.readers(key, now).len() as u32))
            }
            Auxiliary::Revoke(value) => self.revoke(key, value, now),
            Auxiliary::SetTombstone { owner, ttl } => match self.holder(key, now) {
                Some(holder) if holder.value == HolderValue::tombstone_of(*owner) => Reply::Granted,
                Some(holder) => Reply::Held(Holder { remaining: None, ..holder }),
                None => {
                    self.put_foreign(key, &tombstone(*owner), Some(ttl.duration()), now);
                    Reply::Granted
                }
            },
            Auxiliary::ClearTombstone(owner) => {
                let revoked = self.holder(key, now).and_then(|holder| holder.value.revoked());
                let is_ours = revoked == Some(HolderValue::Owner(*owner));
                if is_ours && self.remove(key) { Reply::Granted } else { Reply::NotOurs }
            }
            Auxiliary::LeaveQueue { owner, client } => {
                self.leave_queue(key, (*owner, *client), now)
            }
            Auxiliary::DonateTurn { owner, client, score } => {
                self.donate_turn(key, (*owner, *client), *score, now)
            }
            Auxiliary::Probe(keys) => Reply::Data(Data::Taken(
                keys.iter().map(|key| self.live(key, now).is_some()).collect(),
            )),
            Auxiliary::ProbeQueue => self.probe_queue(key, None, now),
            Auxiliary::ProbeOffer(slot) => self.probe_queue(key, Some(*slot), now),
            Auxiliary::Scan { pattern, .. } => {
                let mut keys = self.keys(now);
                keys.retain(|each| {
                    each.strip_prefix(key.as_bytes()).is_some_and(|name| matches(pattern, name))
                });
                let locks =
                    keys.into_iter().filter_map(|each| self.scanned(each, key, now)).collect();
                Reply::Data(Data::Page { cursor: 0, locks })
            }
        }
    }

    /// Deletes a record, as an operator may.
    pub fn remove_record(&mut self, key: &Key) {
        self.records.remove(key);
    }

    fn stored_record(&self, key: &Key, now: Instant) -> Option<Arc<[u8]>> {
        let (value, expires) = self.records.get(key)?;
        (millis(now) <= *expires).then(|| value.clone())
    }

    fn record_ttl(&self, key: &Key, now: Instant) -> Option<Duration> {
        self.records.get(key)?.1.checked_sub(millis(now)).map(Duration::from_millis)
    }

    fn revoke(&mut self, key: &Key, value: &[u8], now: Instant) -> Reply {
        let Some(entry) = self.live(key, now) else { return Reply::Absent };
        let held = entry.holder();
        let tombstone = [TOMBSTONE, value].concat();
        match entry.remaining(now) {
            Some(remaining) if [value, &tombstone].map(HolderValue::read).contains(&held) => {
                entry.value = StoredValue::Foreign(tombstone.into());
                Reply::Data(Data::Revoked(remaining))
            }
            _ => Reply::Held(Holder { value: held, remaining: None }),
        }
    }

    fn scanned(&mut self, key: Key, prefix: &[u8], now: Instant) -> Option<Scanned> {
        let holder = self.holder(&key, now).filter(|Holder { value, .. }| {
            matches!(value, HolderValue::Owner(_)) || value.is_shared() || value.revoked().is_some()
        })?;
        let found = Found { holder: Some(holder), waiting: self.waiting(&key, now) as u32 };
        let record = self.stored_record(&auxiliary_key(&key, prefix, HOLDER_SUFFIX), now);
        Some(Scanned { key, found, record })
    }
}

/// Whether a name matches a pattern with the wildcards `*` and `?`.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    // `matched[n]` is whether the pattern so far matches the first `n` bytes of the name.
    let mut matched: Vec<_> = (0..=name.len()).map(|length| length == 0).collect();
    for symbol in pattern {
        if *symbol == b'*' {
            let first = matched.iter().position(|matched| *matched).unwrap_or(matched.len());
            matched[first..].fill(true);
        } else {
            let longer = name
                .iter()
                .zip(&matched)
                .map(|(byte, matched)| *matched && [*byte, b'?'].contains(symbol));
            matched = [false].into_iter().chain(longer).collect();
        }
    }
    matched[name.len()]
}
