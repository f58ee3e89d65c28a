//! The in-memory implementation of a read lock's set of readers, as `reader.lua` stores it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Store, Stored, StoredValue, millis};
use crate::protocol::lock::message::{
    Holder, HolderValue, Key, MAX_READERS, Owner, ReaderAction, Reply,
};
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::primitives::owner::OwnerKind;

/// Each reader's expiry time, in milliseconds.
pub(super) type Members = BTreeMap<Owner, u64>;

impl Store {
    pub(super) fn reader(
        &mut self,
        key: &Key,
        owner: Owner,
        action: &ReaderAction,
        now: Instant,
    ) -> Reply {
        let holder = self.holder(key, now);
        let members = self.members(key, now);
        let is_shared = members.is_some();
        let count = members.as_ref().map_or(0, |members| members.len());
        let is_member = members.is_some_and(|members| members.contains_key(&owner));

        // A writer has the key, or another program's value is there. Only a claim learns its TTL.
        if !is_shared && let Some(holder) = holder {
            let is_claim = matches!(action, ReaderAction::Claim { .. });
            return Reply::Held(if is_claim {
                holder
            } else {
                Holder { remaining: None, ..holder }
            });
        }

        match action {
            // A member may repeat its claim, whatever has changed since.
            ReaderAction::Claim { ttl, .. } | ReaderAction::Extend { ttl } if is_member => {
                self.join(key, owner, *ttl, now)
            }
            ReaderAction::Claim { ttl, gate } => {
                if count >= MAX_READERS
                    && let Some(readers) = holder
                {
                    return Reply::Held(readers);
                }
                match gate.as_ref().and_then(|gate| self.writer_at(gate, now)) {
                    Some(writer) => Reply::Held(writer),
                    None => self.join(key, owner, *ttl, now),
                }
            }
            ReaderAction::Extend { .. } => Reply::Absent,
            ReaderAction::Release { asks } if is_member => {
                self.leave_readers(key, owner, *asks, now)
            }
            ReaderAction::Release { .. } => {
                // A set whose readers have all expired would still block writers.
                if is_shared && count == 0 {
                    self.entries.remove(key);
                }
                Reply::Absent
            }
        }
    }

    /// The writer that has the gate, and so keeps new readers out.
    fn writer_at(&mut self, gate: &Key, now: Instant) -> Option<Holder> {
        self.holder(gate, now).filter(|holder| {
            matches!(
                holder.value,
                HolderValue::Owner(owner) if OwnerKind::of(owner) == OwnerKind::Writer
            )
        })
    }

    /// Removes a member. The key lasts as long as its last reader.
    fn leave_readers(&mut self, key: &Key, owner: Owner, asks: bool, now: Instant) -> Reply {
        let last_deadline = self.members(key, now).and_then(|members| {
            members.remove(&owner);
            members.values().max().copied()
        });

        let Some(deadline) = last_deadline else {
            self.entries.remove(key);
            return if asks && self.is_awaited(key, now) { Reply::Awaited } else { Reply::Granted };
        };
        let remaining = deadline.saturating_sub(millis(now) + 1);
        self.set_ttl(key, Duration::from_millis(remaining.max(1)), now);
        Reply::Granted
    }

    /// The readers of a key that have not expired.
    pub fn readers(&mut self, key: &Key, now: Instant) -> Vec<Owner> {
        self.members(key, now).map(|members| members.keys().copied().collect()).unwrap_or_default()
    }

    /// The remaining TTL of `owner`'s read lock.
    pub fn reader_ttl(&mut self, key: &Key, owner: Owner, now: Instant) -> Option<Duration> {
        let deadline = self.members(key, now)?.get(&owner)?;
        Some(Duration::from_millis(deadline.saturating_sub(millis(now) + 1)))
    }

    pub(super) fn members(&mut self, key: &Key, now: Instant) -> Option<&mut Members> {
        let StoredValue::Readers(members) = &mut self.live(key, now)?.value else { return None };
        members.retain(|_, deadline| *deadline >= millis(now));
        Some(members)
    }

    pub(super) fn join(&mut self, key: &Key, owner: Owner, ttl: Ttl, now: Instant) -> Reply {
        let empty = Stored { value: StoredValue::Readers(Members::new()), expires: None };
        self.entries.entry(key.clone()).or_insert(empty).extend_ttl(ttl, now);
        if let Some(members) = self.members(key, now) {
            let deadline = members.entry(owner).or_default();
            *deadline = (millis(now.after(ttl.duration())) + 1).max(*deadline);
        }
        Reply::Granted
    }
}
