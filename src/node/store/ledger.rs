//! The [ledger](crate::protocol::nodes::ledger) of a server that evicts keys, as `ledger.lua` keeps
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Store, millis};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Holder, HolderValue, Key, Operation, READERS, ReaderAction};
use crate::protocol::nodes::ledger::{Birth, Finding, Party, Step, removal, steps};

/// All times are in milliseconds, and deadlines are inclusive.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Ledger {
    /// When it began in each run of the server.
    births: BTreeMap<u64, u64>,
    deadlines: BTreeMap<(Key, Party), u64>,
    /// Each key's highest token, and its deadline.
    tokens: BTreeMap<Key, (u64, u64)>,
}

impl Store {
    /// The birth of the ledger in this run of the server, if it has begun.
    pub fn birth(&self, run: u64, now: Instant) -> Option<Birth> {
        self.ledger.births.get(&run).map(|born| Birth::new(*born, millis(now)))
    }

    /// Begins the ledger unless this run has one, and deletes the expired entries.
    pub fn touch_ledger(&mut self, run: u64, now: Instant) -> Birth {
        let Ledger { births, deadlines, tokens } = &mut self.ledger;
        let now = millis(now);
        deadlines.retain(|_, deadline| now <= *deadline);
        tokens.retain(|_, (_, deadline)| now <= *deadline);

        let born = births.entry(run).or_insert(now);
        *born = now.min(*born);
        Birth::new(*born, now)
    }

    /// Updates the ledger behind an operation. Returns its birth if the script has run, and the
    /// findings.
    pub fn record(
        &mut self,
        run: u64,
        operation: &Operation,
        token_retention: Duration,
        now: Instant,
    ) -> (Option<Birth>, Vec<Finding>) {
        let key = operation.key();
        if let Some(party) = removal(operation) {
            self.ledger.deadlines.remove(&(key.clone(), party));
        }
        let birth = steps(operation).next().map(|_| self.touch_ledger(run, now));
        let findings =
            steps(operation).filter_map(|step| self.step(key, step, token_retention, now));
        (birth, findings.collect())
    }

    /// Deletes the ledger, as an eviction does.
    pub fn remove_ledger(&mut self) {
        self.ledger = Ledger::default();
    }

    fn step(
        &mut self,
        key: &Key,
        step: Step,
        retention: Duration,
        now: Instant,
    ) -> Option<Finding> {
        match step {
            Step::Query => self.rival(key, None, now),
            Step::Grant { party, .. } | Step::Extend { party, .. } | Step::Token { party, .. }
                if !self.has_key(key, party, now) =>
            {
                Some(Finding::KeyGone)
            }
            Step::Grant { party, ttl } | Step::Extend { party, ttl } => {
                let rival = self.rival(key, Some(party), now);
                if rival.is_none() {
                    let deadline = self.ledger.deadlines.entry((key.clone(), party)).or_default();
                    *deadline = (millis(now) + ttl.as_millis() + 1).max(*deadline);
                } else if matches!(step, Step::Grant { .. }) {
                    self.take_back(key, party, now);
                }
                rival
            }
            Step::Token { least, .. } => {
                let before = self.ledger.tokens.get(key).map_or(0, |(token, _)| *token);
                let counter = self.counter(key, now).map_or(0, |counter| counter.number);
                let token = before.max(least).max(counter);
                if token > before {
                    self.ledger
                        .tokens
                        .insert(key.clone(), (token, millis(now.after(retention)) + 1));
                }
                Some(Finding::Token { before, now: token })
            }
        }
    }

    fn has_key(&mut self, key: &Key, party: Party, now: Instant) -> bool {
        if party.is_reader {
            return self
                .members(key, now)
                .is_some_and(|members| members.contains_key(&party.owner));
        }
        self.holder(key, now).is_some_and(|holder| holder.value == HolderValue::Owner(party.owner))
    }

    /// Readers are no rivals of a reader.
    fn rival(&self, key: &Key, party: Option<Party>, now: Instant) -> Option<Finding> {
        let is_reader = party.is_some_and(|party| party.is_reader);
        let is_rival = |other: Party| Some(other) != party && !(is_reader && other.is_reader);
        let mut entries = self.ledger.deadlines.iter();
        let ((_, other), deadline) =
            entries.find(|((of, other), _)| of == key && is_rival(*other))?;

        let value = if other.is_reader {
            HolderValue::read(READERS)
        } else {
            HolderValue::Owner(other.owner)
        };
        let remaining = Some(Duration::from_millis(deadline - millis(now)));
        Some(Finding::Rival(Holder { value, remaining }))
    }

    fn take_back(&mut self, key: &Key, party: Party, now: Instant) {
        if party.is_reader {
            self.reader(key, party.owner, &ReaderAction::Release { asks: false }, now);
        } else {
            self.remove(key);
        }
    }
}
