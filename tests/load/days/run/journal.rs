//! Records which client had which key on which node, from what the nodes execute.

use std::collections::HashMap;

use redquorum::protocol::lock::message::{Holder, HolderValue, Key, Operation, Owner};

use crate::history::{NEVER, Poll, StoredKey, Time, Tombstone};

#[derive(Default)]
pub struct Journal {
    pub keys: Vec<StoredKey>,
    pub tombstones: Vec<Tombstone>,
    pub polls: Vec<Poll>,
    pub commands: u64,
    clients: HashMap<Owner, usize>,
    /// See [`StoredKey::polled`].
    last_polls: HashMap<(usize, Owner), Time>,
    /// See [`StoredKey::released`].
    releases: HashMap<Owner, Time>,
    /// The indices in `keys` of each owner that has not been released.
    unreleased: HashMap<Owner, Vec<usize>>,
    /// For each node and key, its present value and that value's index in `keys`.
    present: HashMap<(usize, Key), (HolderValue, usize)>,
}

impl Journal {
    /// Records that `node` has executed an operation of `client`, after which its key has `holder`.
    pub fn record(
        &mut self,
        client: usize,
        node: usize,
        operation: &Operation,
        holder: Option<Holder>,
        now: Time,
    ) {
        self.commands += 1;
        if operation.tombstone_owner().is_some() {
            return self.record_tombstone(node, text(operation.key()), holder, now);
        }
        let Some(owner) = operation.owner() else { return };
        self.record_owner(client, owner, operation, now);
        if let Operation::Queue { key, .. } = operation {
            self.last_polls.insert((node, owner), now);
            self.polls.push(Poll { key: text(key), node, client, at: now });
        }

        if self.update_present_key(node, owner, operation, holder.as_ref(), now) {
            return;
        }
        if let Some(holder) = holder {
            self.add_key(node, operation, holder, now);
        }
    }

    /// Ends the key's earlier tombstone, and begins the one that it has now, if any.
    fn record_tombstone(&mut self, node: usize, key: String, holder: Option<Holder>, now: Time) {
        for earlier in self.tombstones.iter_mut().filter(|it| it.node == node && it.key == key) {
            earlier.during.end = earlier.during.end.min(now);
        }
        if let Some(holder) = holder.filter(|holder| holder.value.revoked().is_some()) {
            self.tombstones.push(Tombstone { key, node, during: now..expiry(&holder, now) });
        }
    }

    /// Records whose the owner is, and when it was first released.
    fn record_owner(&mut self, client: usize, owner: Owner, operation: &Operation, now: Time) {
        if operation.creates() {
            self.clients.insert(owner, client);
        }
        if operation.releases() {
            self.releases.entry(owner).or_insert(now);
            for index in self.unreleased.remove(&owner).unwrap_or_default() {
                self.keys[index].released = now;
            }
        }
    }

    /// Prolongs or ends the value that the key had before. Returns whether it still has it.
    fn update_present_key(
        &mut self,
        node: usize,
        owner: Owner,
        operation: &Operation,
        holder: Option<&Holder>,
        now: Time,
    ) -> bool {
        let place = (node, operation.key().clone());
        let Some((value, index)) = self.present.get(&place) else { return false };
        let stored = &mut self.keys[*index];

        let unchanged = holder.filter(|holder| holder.value == *value && now <= stored.during.end);
        let Some(holder) = unchanged else {
            stored.during.end = stored.during.end.min(now);
            self.present.remove(&place);
            return false;
        };

        stored.during.end = expiry(holder, now);
        if !may_reserve(operation) && *value == HolderValue::Owner(owner) {
            stored.claimed = stored.claimed.min(now);
        }
        true
    }

    /// Records the new value that `operation` has left under its key.
    fn add_key(&mut self, node: usize, operation: &Operation, holder: Holder, now: Time) {
        let is_reservation = may_reserve(operation);
        let mut stored = StoredKey {
            key: text(operation.key()),
            node,
            client: None,
            polled: None,
            claimed: if is_reservation { NEVER } else { now },
            released: NEVER,
            during: now..expiry(&holder, now),
        };

        if let HolderValue::Owner(owner) = holder.value {
            stored.client = Some(self.clients[&owner]);
            if is_reservation {
                stored.polled = self.last_polls.get(&(node, owner)).copied();
            }
            match self.releases.get(&owner) {
                Some(at) => stored.released = *at,
                None => self.unreleased.entry(owner).or_default().push(self.keys.len()),
            }
        }

        self.present.insert((node, operation.key().clone()), (holder.value, self.keys.len()));
        self.keys.push(stored);
    }

    pub fn wipe(&mut self, node: usize, now: Time) {
        self.present.retain(|(other, _), _| *other != node);
        for key in self.keys.iter_mut().filter(|key| key.node == node) {
            key.during.end = key.during.end.min(now);
        }
    }
}

/// Whether a value that the operation writes is a reservation, which its waiter has yet to claim.
fn may_reserve(operation: &Operation) -> bool {
    matches!(operation, Operation::Queue { .. } | Operation::HandOver { .. })
}

fn expiry(holder: &Holder, now: Time) -> Time {
    holder.remaining.map_or(NEVER, |left| now + left)
}

fn text(key: &Key) -> String {
    String::from_utf8_lossy(key.as_bytes()).into_owned()
}
