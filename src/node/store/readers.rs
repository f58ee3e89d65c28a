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
        let members =
            self.members(key, now).map(|members| (members.contains_key(&owner), members.len()));
        let (is_member, count) = members.unwrap_or_default();

        match (action, holder) {
            (ReaderAction::Claim { .. }, Some(holder))
                if members.is_none() || !is_member && count >= MAX_READERS =>
            {
                Reply::Held(holder)
            }
            (_, Some(holder)) if members.is_none() => {
                Reply::Held(Holder { remaining: None, ..holder })
            }
            (ReaderAction::Claim { ttl, gate }, _) => {
                let is_writer = |holder: &Holder| {
                    matches!(
                        holder.value,
                        HolderValue::Owner(owner) if OwnerKind::of(owner) == OwnerKind::Writer
                    )
                };
                match gate.as_ref().and_then(|gate| self.holder(gate, now)).filter(is_writer) {
                    Some(writer) if !is_member => Reply::Held(writer),
                    _ => self.join(key, owner, *ttl, now),
                }
            }
            (ReaderAction::Release { .. }, Some(_)) if count == 0 => {
                self.entries.remove(key);
                Reply::Absent
            }
            _ if !is_member => Reply::Absent,
            (ReaderAction::Extend { ttl }, _) => self.join(key, owner, *ttl, now),
            (ReaderAction::Release { asks }, _) if count == 1 => {
                self.entries.remove(key);
                if *asks && self.is_awaited(key, now) { Reply::Awaited } else { Reply::Granted }
            }
            (ReaderAction::Release { .. }, _) => {
                if let Some(members) = self.members(key, now) {
                    members.remove(&owner);
                    let latest = members
                        .values()
                        .max()
                        .map_or(0, |deadline| deadline.saturating_sub(millis(now) + 1));
                    self.set_ttl(key, Duration::from_millis(latest.max(1)), now);
                }
                Reply::Granted
            }
        }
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

    fn members(&mut self, key: &Key, now: Instant) -> Option<&mut Members> {
        let StoredValue::Readers(members) = &mut self.live(key, now)?.value else { return None };
        members.retain(|_, deadline| *deadline >= millis(now));
        Some(members)
    }

    fn join(&mut self, key: &Key, owner: Owner, ttl: Ttl, now: Instant) -> Reply {
        let empty = Stored { value: StoredValue::Readers(Members::new()), expires: None };
        self.entries.entry(key.clone()).or_insert(empty).extend_ttl(ttl, now);
        if let Some(members) = self.members(key, now) {
            let deadline = members.entry(owner).or_default();
            *deadline = (millis(now.after(ttl.duration())) + 1).max(*deadline);
        }
        Reply::Granted
    }
}
