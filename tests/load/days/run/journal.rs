//! Records which client had which key on which node, from what the nodes execute.

use std::collections::HashMap;

use redquorum::protocol::lock::message::{Holder, HolderValue, Key, Operation, Owner};

use crate::history::{NEVER, Poll, StoredKey, Time};

#[derive(Default)]
pub struct Journal {
    pub keys: Vec<StoredKey>,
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
    pub fn record(
        &mut self,
        client: usize,
        node: usize,
        operation: &Operation,
        holder: Option<Holder>,
        now: Time,
    ) {
        self.commands += 1;
        let Some(owner) = operation.owner() else { return };
        if operation.creates() {
            self.clients.insert(owner, client);
        }
        if operation.releases() {
            self.releases.entry(owner).or_insert(now);
            for index in self.unreleased.remove(&owner).unwrap_or_default() {
                self.keys[index].released = now;
            }
        }
        if let Operation::Queue { key, .. } = operation {
            self.last_polls.insert((node, owner), now);
            self.polls.push(Poll {
                key: String::from_utf8_lossy(key.as_bytes()).into_owned(),
                node,
                client,
                at: now,
            });
        }
        let is_queues = matches!(operation, Operation::Queue { .. } | Operation::HandOver { .. });
        let place = (node, operation.key().clone());
        let expires =
            holder.as_ref().and_then(|holder| holder.remaining).map_or(NEVER, |left| now + left);
        if let Some((value, index)) = self.present.get(&place) {
            let stored = &mut self.keys[*index];
            if now <= stored.during.end
                && holder.as_ref().is_some_and(|holder| holder.value == *value)
            {
                stored.during.end = expires;
                if !is_queues && *value == HolderValue::Owner(owner) {
                    stored.claimed = stored.claimed.min(now);
                }
                return;
            }
            stored.during.end = stored.during.end.min(now);
            self.present.remove(&place);
        }
        let Some(Holder { value, .. }) = holder else { return };
        let mut client = None;
        let mut polled = None;
        let mut released = NEVER;
        if let HolderValue::Owner(owner) = value {
            client = Some(self.clients[&owner]);
            if is_queues {
                polled = self.last_polls.get(&(node, owner)).copied();
            }
            match self.releases.get(&owner) {
                Some(at) => released = *at,
                None => self.unreleased.entry(owner).or_default().push(self.keys.len()),
            }
        }
        let key = String::from_utf8_lossy(operation.key().as_bytes()).into_owned();
        self.present.insert(place, (value, self.keys.len()));
        self.keys.push(StoredKey {
            key,
            node,
            client,
            polled,
            claimed: if is_queues { NEVER } else { now },
            released,
            during: now..expires,
        });
    }

    pub fn wipe(&mut self, node: usize, now: Time) {
        self.present.retain(|(other, _), _| *other != node);
        for key in self.keys.iter_mut().filter(|key| key.node == node) {
            key.during.end = key.during.end.min(now);
        }
    }
}
