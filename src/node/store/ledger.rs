//! The [ledger](crate::protocol::nodes::ledger) of a server that evicts keys, as `ledger.lua` keeps
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Store, StoredValue, millis};
use crate::protocol::lock::message::{
    Holder, HolderValue, Key, Operation, Owner, READERS, ReaderAction,
};
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::nodes::ledger::{Birth, Finding, Party, Removed, Step, removal, steps};

/// All times are in milliseconds, and deadlines are inclusive.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Ledger {
    /// When it began in each run of the server.
    births: BTreeMap<u64, u64>,
    entries: BTreeMap<(Key, Party), Entry>,
    /// Each key's highest token, and its deadline.
    tokens: BTreeMap<Key, (u64, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Entry {
    deadline: u64,
    is_revoked: bool,
}

impl Entry {
    fn remaining(self, now: Instant) -> Duration {
        Duration::from_millis(self.deadline.saturating_sub(millis(now)))
    }

    /// What its exclusive holder stores in the key.
    fn value_of(self, owner: Owner) -> HolderValue {
        if self.is_revoked { HolderValue::tombstone_of(owner) } else { HolderValue::Owner(owner) }
    }
}

/// What the ledger has found beside one operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recorded {
    /// `None` if the operation removes no entry.
    pub removed: Option<Removed>,
    /// `None` if the script has not run.
    pub birth: Option<Birth>,
    /// One for each step.
    pub findings: Vec<Finding>,
}

/// The live entries of one key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Entries {
    /// The exclusive holder's owner, or its tombstone if the entry is revoked.
    pub holder: Option<HolderValue>,
    pub readers: Vec<Owner>,
}

impl Store {
    /// Who relies on the key, by the ledger.
    pub fn entries_of(&self, key: &Key, now: Instant) -> Entries {
        let mut entries = Entries::default();
        for ((of, party), entry) in &self.ledger.entries {
            if of != key || entry.deadline < millis(now) {
                continue;
            }
            if party.is_reader {
                entries.readers.push(party.owner);
            } else {
                entries.holder = Some(entry.value_of(party.owner));
            }
        }
        entries
    }

    /// The birth of the ledger in this run of the server, if it has begun.
    pub fn birth(&self, run: u64, now: Instant) -> Option<Birth> {
        self.ledger.births.get(&run).map(|born| Birth::new(*born, millis(now)))
    }

    /// Begins the ledger unless this run has one, and deletes the expired entries.
    pub fn touch_ledger(&mut self, run: u64, now: Instant) -> Birth {
        let Ledger { births, entries, tokens } = &mut self.ledger;
        let now = millis(now);
        entries.retain(|_, entry| now <= entry.deadline);
        tokens.retain(|_, (_, deadline)| now <= *deadline);

        let born = births.entry(run).or_insert(now);
        *born = now.min(*born);
        Birth::new(*born, now)
    }

    /// Begins the ledger with an entry for each holder, as if clients had always kept it.
    pub fn record_holders(&mut self, run: u64, now: Instant) {
        self.touch_ledger(run, now);
        for key in self.keys(now) {
            let Some(Holder { value, remaining: Some(left) }) = self.holder(&key, now) else {
                continue;
            };
            for owner in self.readers(&key, now) {
                let left = self.reader_ttl(&key, owner, now).unwrap_or_default();
                self.add_entry(&key, Party { owner, is_reader: true }, Ttl::unchecked(left), now);
            }
            let revoked = value.revoked();
            if let HolderValue::Owner(owner) = revoked.as_ref().unwrap_or(&value) {
                let entry =
                    self.add_entry(&key, Party::exclusive(*owner), Ttl::unchecked(left), now);
                entry.is_revoked = revoked.is_some();
            }
        }
    }

    /// Updates the ledger behind an operation.
    pub fn record(
        &mut self,
        run: u64,
        operation: &Operation,
        token_retention: Duration,
        now: Instant,
    ) -> Recorded {
        let key = operation.key();
        let removed = removal(operation).map(|party| {
            match self.ledger.entries.remove(&(key.clone(), party)) {
                Some(Entry { is_revoked: true, .. }) => Removed::RevokedEntry,
                Some(_) => Removed::Entry,
                None => Removed::Nothing,
            }
        });
        let birth = steps(operation).next().map(|_| self.touch_ledger(run, now));
        let findings = steps(operation).map(|step| self.step(key, step, token_retention, now));
        Recorded { removed, birth, findings: findings.collect() }
    }

    /// Deletes the ledger, as an eviction does.
    pub fn remove_ledger(&mut self) {
        self.ledger = Ledger::default();
    }

    fn step(&mut self, key: &Key, step: Step, retention: Duration, now: Instant) -> Finding {
        match step {
            Step::Query => self.rival(key, None, now).map_or(Finding::NoConflict, Finding::Rival),
            Step::Grant { party, .. } | Step::Token { party, .. }
                if !self.has_key(key, party, now) =>
            {
                Finding::KeyGone
            }
            Step::Tombstone { owner, .. } if !self.has_tombstone(key, owner, now) => {
                Finding::KeyGone
            }
            Step::Grant { party, ttl } => self.record_grant(key, party, ttl, now),
            Step::Tombstone { owner, ttl } => self.record_tombstone(key, owner, ttl, now),
            Step::Extend { party, ttl } => self.record_extension(key, party, ttl, now),
            Step::Revoke(owner) => self.record_revocation(key, owner, now),
            Step::Token { least, .. } => self.record_token(key, least, retention, now),
        }
    }

    fn record_grant(&mut self, key: &Key, party: Party, ttl: Ttl, now: Instant) -> Finding {
        if let Some(rival) = self.rival(key, Some(party), now) {
            return self.yield_to(key, party, rival, now);
        }
        self.add_entry(key, party, ttl, now);
        Finding::NoConflict
    }

    fn record_tombstone(&mut self, key: &Key, owner: Owner, ttl: Ttl, now: Instant) -> Finding {
        let party = Party::exclusive(owner);
        let rival = self.rival(key, Some(party), now);
        if let Some(rival) = rival.filter(|it| it.value != HolderValue::tombstone_of(owner)) {
            return self.yield_to(key, party, rival, now);
        }
        self.add_entry(key, party, ttl, now).is_revoked = true;
        Finding::NoConflict
    }

    fn record_extension(&mut self, key: &Key, party: Party, ttl: Ttl, now: Instant) -> Finding {
        if let Some(rival) = self.rival(key, Some(party), now) {
            return Finding::Rival(rival);
        }
        if self.has_key(key, party, now) {
            self.add_entry(key, party, ttl, now);
            return Finding::NoConflict;
        }

        let Some(entry) = self.ledger.entries.get(&(key.clone(), party)) else {
            return Finding::KeyGone;
        };
        let left = entry.remaining(now).max(ttl.duration());
        if self.holder(key, now).is_some_and(|it| !(party.is_reader && it.value.is_shared())) {
            return Finding::Displaced;
        }
        if party.is_reader {
            self.join(key, party.owner, Ttl::unchecked(left), now);
        } else {
            self.restore(key, &HolderValue::Owner(party.owner), left, now);
        }
        self.add_entry(key, party, ttl, now);
        Finding::Restored
    }

    fn record_revocation(&mut self, key: &Key, owner: Owner, now: Instant) -> Finding {
        let party = Party::exclusive(owner);
        let Some(entry) = self.ledger.entries.get_mut(&(key.clone(), party)) else {
            return Finding::NoConflict;
        };
        entry.is_revoked = true;
        let left = entry.remaining(now);

        if self.has_key(key, party, now) {
            self.remove(key);
        }
        self.restore(key, &HolderValue::tombstone_of(owner), left, now);
        Finding::Revoked(left)
    }

    fn record_token(
        &mut self,
        key: &Key,
        least: u64,
        retention: Duration,
        now: Instant,
    ) -> Finding {
        let before = self.ledger.tokens.get(key).map_or(0, |(token, _)| *token);
        let counter = self.counter(key, now).map_or(0, |counter| counter.number);
        let token = before.max(least).max(counter);
        if token > before {
            self.ledger.tokens.insert(key.clone(), (token, millis(now.after(retention)) + 1));
        }
        Finding::Token { before, now: token }
    }

    fn add_entry(&mut self, key: &Key, party: Party, ttl: Ttl, now: Instant) -> &mut Entry {
        let entry = self.ledger.entries.entry((key.clone(), party)).or_default();
        entry.deadline = entry.deadline.max(millis(now) + ttl.as_millis() + 1);
        entry
    }

    fn has_tombstone(&mut self, key: &Key, owner: Owner, now: Instant) -> bool {
        self.holder(key, now).is_some_and(|it| it.value == HolderValue::tombstone_of(owner))
    }

    fn has_key(&mut self, key: &Key, party: Party, now: Instant) -> bool {
        if party.is_reader {
            return self
                .members(key, now)
                .is_some_and(|members| members.contains_key(&party.owner));
        }
        self.holder(key, now).is_some_and(|holder| holder.value == HolderValue::Owner(party.owner))
    }

    /// Readers are no rivals of a reader, but a revoked entry is one of its own holder.
    fn rival(&self, key: &Key, party: Option<Party>, now: Instant) -> Option<Holder> {
        let is_reader = party.is_some_and(|party| party.is_reader);
        let is_rival = |other: Party| Some(other) != party && !(is_reader && other.is_reader);
        let ((_, other), entry) = self
            .ledger
            .entries
            .iter()
            .find(|((of, other), entry)| of == key && (entry.is_revoked || is_rival(*other)))?;

        let value =
            if other.is_reader { HolderValue::read(READERS) } else { entry.value_of(other.owner) };
        Some(Holder { value, remaining: Some(entry.remaining(now)) })
    }

    /// Takes a grant back, and restores the key of an exclusive rival.
    fn yield_to(&mut self, key: &Key, party: Party, rival: Holder, now: Instant) -> Finding {
        if party.is_reader {
            self.reader(key, party.owner, &ReaderAction::Release { asks: false }, now);
        } else {
            self.remove(key);
        }
        if !rival.value.is_shared() {
            self.restore(key, &rival.value, rival.remaining.unwrap_or_default(), now);
        }
        Finding::Rival(rival)
    }

    /// Writes an owner or a tombstone, unless the key exists.
    fn restore(&mut self, key: &Key, value: &HolderValue, left: Duration, now: Instant) {
        let value = match value {
            _ if self.live(key, now).is_some() => return,
            HolderValue::Owner(owner) => StoredValue::Owner(*owner),
            HolderValue::Foreign(tombstone) => StoredValue::Foreign(tombstone.clone()),
            HolderValue::NotALock | HolderValue::Unnamed => return,
        };
        self.insert(key, value, Some(left + Duration::from_millis(1)), now);
    }
}
