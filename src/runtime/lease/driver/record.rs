//! The record that tells observers who holds a lock: a request's metadata, or the client's name.
//!
//! A record has a key of its own, and is written again after each extension. No lock depends on it.
//!
//! The client writes its name after each confirmed extension, and not at the grant, so a short lock
//! costs nothing. The record's time is that of the grant or the resume, not that of the write.
//!
//! A scheduled job's lock gets no name. The CLI takes a job for dead if its lock names somebody
//! else than the runner in its history.
//!
//! Extensions share their commands, but each record needs its own. With thousands of locks, the
//! names could delay the renewals until locks expire. So a node gets no names while it is
//! congested. Nor does it while a backlog delays its replies by over 400 ms. A record lasts one
//! TTL, so it outlives a skipped write.

use std::sync::Arc;

use super::Driver;
use crate::protocol::lock::message::{Auxiliary, Data, HOLDER_SUFFIX, Key, Reply, auxiliary_key};
use crate::protocol::primitives::holder::HolderRecord;
use crate::runtime::query::broadcast::Broadcast;

pub(super) struct Record {
    key: Key,
    value: Arc<[u8]>,
    kind: RecordKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordKind {
    Metadata,
    /// The request has this key, but still waits for another.
    Waiting,
    HolderName,
}

impl Driver {
    /// Publishes the holder's metadata, now and after each extension.
    pub(crate) fn describe(&mut self, metadata: &str) {
        self.set_record(self.new_record(RecordKind::Metadata, metadata));
    }

    /// Publishes that the key's request still waits for another key, unless that has been done.
    pub(crate) fn describe_as_waiting(&mut self, metadata: Option<&str>) {
        if self.record().is_none() {
            let text = metadata.unwrap_or(&self.epoch.config.holder_name);
            self.set_record(self.new_record(RecordKind::Waiting, text));
        }
    }

    /// Writes the record again after an extension. A lock that has none gets the client's name.
    pub(super) fn renew_record(&mut self) {
        let name = &self.epoch.config.holder_name;
        // A writer's gate has no guard. Nobody reads its record, or that of a shared key.
        let is_exclusive_guard = self.is_renewed.is_some() && !self.lease.is_reader();

        if let Some(record) = self.record() {
            self.publish(record);
        } else if is_exclusive_guard && !self.omits_holder_name && !name.is_empty() {
            self.set_record(self.new_record(RecordKind::HolderName, name));
        }
    }

    /// Overwrites the published record, if any, with a placeholder that matches no owner.
    pub(crate) fn withdraw_description(&mut self) -> Option<Broadcast<'_>> {
        let record = self.extras.as_mut()?.record.take()?;
        let write = Auxiliary::WriteRecord { value: (*b"-").into(), ttl: self.lease.longest_ttl() };
        Some(Broadcast::send(&self.epoch, self.epoch.quorum.all(), &record.key, write))
    }

    /// Withdraws the client's name before a transfer, and waits a moment for the nodes. The name
    /// would lead to the wrong process, and the next holder could adopt it as metadata.
    pub(super) async fn withdraw_name(&mut self) {
        if self.record().is_none_or(|record| record.kind != RecordKind::HolderName) {
            return;
        }

        let epoch = self.epoch.clone();
        let Some(withdrawal) = self.withdraw_description() else { return };
        tokio::select! {
            biased;
            _ = withdrawal.all() => {}
            () = epoch.clock.pause(epoch.timeouts().reply) => {}
        }
    }

    /// Reads the record that another process stored for this owner, and keeps publishing it.
    pub(crate) async fn adopt_record(&mut self) {
        let owner = self.lease.owner();
        let find = |replies: &[Reply]| {
            replies.iter().find_map(|reply| match reply {
                Reply::Data(Data::Record(stored)) => {
                    HolderRecord::decode(stored, owner).map(|_| stored.clone())
                }
                _ => None,
            })
        };

        let key = self.record_key();
        let read =
            Broadcast::send(&self.epoch, self.epoch.quorum.all(), &key, Auxiliary::ReadRecord);
        let replies = read.until(|replies| find(replies).is_some()).await;
        if let Some(value) = find(&replies) {
            self.set_record(Record { key, value, kind: RecordKind::Metadata });
        }
    }

    fn record(&self) -> Option<&Record> {
        self.extras.as_ref()?.record.as_ref()
    }

    fn record_key(&self) -> Key {
        auxiliary_key(self.lease.key(), &self.epoch.config.prefix, HOLDER_SUFFIX)
    }

    fn new_record(&self, kind: RecordKind, text: &str) -> Record {
        let clock = &self.epoch.clock;
        let held_micros = clock.now().since(self.granted_at).as_micros() as u64;
        let content = HolderRecord {
            token: self.lease.fencing_token(),
            acquired: clock.wall_micros().saturating_sub(held_micros) / 1_000,
            metadata: text.to_owned(),
            is_waiting: kind == RecordKind::Waiting,
        };
        Record { key: self.record_key(), value: content.encode(self.lease.owner()).into(), kind }
    }

    fn set_record(&mut self, record: Record) {
        self.publish(&record);
        self.extras.get_or_insert_default().record = Some(record);
    }

    fn publish(&self, Record { key, value, kind }: &Record) {
        let write = Auxiliary::WriteRecord { value: value.clone(), ttl: self.lease.longest_ttl() };
        if *kind == RecordKind::HolderName {
            Broadcast::send_dispensable(&self.epoch, key, write);
        } else {
            Broadcast::send(&self.epoch, self.epoch.quorum.all(), key, write);
        }
    }
}
