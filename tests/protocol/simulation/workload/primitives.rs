//! The primitives in a history: its keys, what its tasks ask for, and how readers and revoked locks
//! are observed.

use std::borrow::Cow;
use std::ops::Range;

use redquorum::node::store::Store;
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{
    GATE_SUFFIX, Holder, HolderValue, Key, Operation, Owner, ReaderAction, auxiliary_key,
};
use redquorum::protocol::primitives::owner::OwnerKind;
use redquorum::protocol::primitives::slots::Semaphore;
use redquorum::protocol::request::Target;

use crate::simulation::injection::bugs::Bug;

use super::task::State;
use crate::features::Feature;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::checks::request_invariants;
use crate::simulation::engine::draw::Draw;
use crate::simulation::engine::world::World;

/// What the tasks of a history mostly ask for. The rest of their requests are for one or two of the
/// same keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Primitive {
    Lock,
    /// Two or three keys.
    Multi,
    /// This many permits.
    Semaphore(usize),
    ReadWrite,
}

impl Primitive {
    pub fn draw(draw: &mut Draw, injected_bug: Option<Bug>) -> Self {
        let semaphore = Self::Semaphore(draw.pick(&[1, 2, 2, 3, 4]));
        let any = draw.pick(&[
            Self::Lock,
            Self::Lock,
            Self::Lock,
            Self::Multi,
            semaphore,
            Self::ReadWrite,
        ]);
        injected_bug.map_or(any, Bug::primitive)
    }

    /// The keys of the history, in the order in which requests take them. A semaphore's queue comes
    /// last.
    pub fn keys(self, plain: usize) -> Vec<Key> {
        let named =
            |count| (0..count).map(|key| Key::new(format!("k{key}").into_bytes())).collect();
        match self {
            Self::Lock => named(plain),
            Self::Multi => named(3),
            Self::Semaphore(permits) => {
                let semaphore = Semaphore::new(b"s", permits).expect("a few permits");
                semaphore
                    .slots()
                    .map(|slot| semaphore.slot(slot))
                    .chain([semaphore.queue().clone()])
                    .collect()
            }
            Self::ReadWrite => {
                vec![
                    auxiliary_key(&Key::new(*b"k"), b"", GATE_SUFFIX),
                    Key::new(*b"k"),
                    Key::new(*b"k0"),
                ]
            }
        }
    }
}

/// The exclusive operation that corresponds to a reader's operation.
pub fn exclusive_form(operation: &Operation) -> Cow<'_, Operation> {
    let Operation::Reader { key, owner, action } = operation else {
        return Cow::Borrowed(operation);
    };
    let (key, owner) = (key.clone(), *owner);
    Cow::Owned(match *action {
        ReaderAction::Claim { ttl, .. } => Operation::Claim { key, owner, ttl, fence: None },
        ReaderAction::Extend { ttl } => Operation::Extend { key, owner, ttl, carry: None },
        ReaderAction::Release { asks } => Operation::Release { key, owner, asks },
    })
}

/// The holder of a key as it concerns `owner`: to one of its readers, a shared key is that
/// reader's.
pub fn holder_for(store: &mut Store, key: &Key, owner: Owner, now: Instant) -> Option<Holder> {
    let holder = store.holder(key, now)?;
    Some(match store.reader_ttl(key, owner, now) {
        Some(ttl) => {
            Holder { value: HolderValue::Owner(owner), remaining: holder.remaining.min(Some(ttl)) }
        }
        None => holder,
    })
}

/// Whether the operation is the claim of a new reader, while a writer has the `gate`.
pub fn meets_writer(store: &mut Store, operation: &Operation, gate: &Key, now: Instant) -> bool {
    let Operation::Reader { key, owner, action: ReaderAction::Claim { .. } } = operation else {
        return false;
    };
    let holder = store.holder(gate, now).map(|holder| holder.value);
    matches!(holder, Some(HolderValue::Owner(writer)) if OwnerKind::of(writer) == OwnerKind::Writer)
        && store.reader_ttl(key, *owner, now).is_none()
}

pub fn carries(store: &mut Store, key: &Key, owner: Owner, now: Instant) -> bool {
    holder_for(store, key, owner, now)
        .is_some_and(|holder| holder.value == HolderValue::Owner(owner))
}

impl World {
    /// The keys that a plain or multi-key lock may name.
    fn plain_keys(&self) -> Range<usize> {
        match self.plan.primitive {
            Primitive::Lock | Primitive::Multi => 0..self.keys.len(),
            Primitive::Semaphore(permits) => 0..permits,
            Primitive::ReadWrite => 1..self.keys.len(),
        }
    }

    pub fn draw_plain_key(&mut self) -> usize {
        let keys = self.plain_keys();
        keys.start + self.draw.below(keys.len() as u64) as usize
    }

    /// What a task requests next. Plain locks bypass a primitive's ordering, so calm histories do
    /// not mix them in.
    pub fn draw_target(&mut self, client: usize) -> Target {
        let is_plain = !self.plan.calm && !self.healed && self.draw.chance(200);
        let plain = self.draw_plain_key();
        let has_next = self.plain_keys().contains(&(plain + 1));
        let key = |number: usize| self.keys[number].clone();
        match self.plan.primitive {
            Primitive::Lock => Target::Lock(key(plain)),
            // Nothing checks a request's first keys while it waits for its last.
            Primitive::ReadWrite if self.plan.has_short_delays && client == 0 => {
                Target::Read { key: key(1), gate: key(0) }
            }
            _ if is_plain && has_next && self.draw.chance(300) => {
                Target::All([key(plain), key(plain + 1)].into())
            }
            _ if is_plain => Target::Lock(key(plain)),
            Primitive::Multi => {
                let left_out = self.draw.below(4) as usize;
                Target::All((0..3).filter(|number| *number != left_out).map(key).collect())
            }
            Primitive::Semaphore(permits) => {
                Target::Permit(Semaphore::new(b"s", permits).expect("a few permits"))
            }
            Primitive::ReadWrite if self.draw.chance(650) => {
                Target::Read { key: key(1), gate: key(0) }
            }
            Primitive::ReadWrite => Target::Write { key: key(1), gate: key(0) },
        }
    }

    /// Records the features of a request that has succeeded with these leases.
    pub fn see_features(&mut self, task: usize, leases: &[usize]) {
        let target = &self.tasks[task].acquiring.target;
        for holder in leases.iter().map(|driver| &self.drivers[*driver]) {
            let used = [
                (Feature::Queue, holder.waiter.is_some()),
                (Feature::MultiKey, matches!(target, Some(Target::All(_)))),
                (Feature::Semaphore, matches!(target, Some(Target::Permit(_)))),
                (
                    Feature::ReadWrite,
                    matches!(target, Some(Target::Read { .. } | Target::Write { .. })),
                ),
                (Feature::Fencing, holder.lease.fencing_token().is_some()),
                (Feature::NodeChange, self.plan.changes_nodes()),
                (Feature::ReplicatedGroup, self.groups.has_failed_over),
            ];
            let features = &mut self.features[self.owners[holder.owner].key];
            used.into_iter()
                .filter(|(_, is_used)| *is_used)
                .for_each(|(feature, _)| features.insert(feature));
        }
    }

    /// The valid leases of other owners whose keys this node keeps until their deadlines.
    pub fn protected_by(&mut self, server: usize, subject: Option<usize>) -> Vec<usize> {
        let mut holders = self.holders.clone();
        holders.retain(|driver| {
            let holder = &self.drivers[*driver];
            let (record, now) = (&self.owners[holder.owner], self.now);
            let end =
                self.clients[holder.client].clock.when(holder.valid_until.unwrap_or_default());
            let kept = self.servers[server].keeps_until(&self.keys[record.key], record.owner, now);
            Some(holder.owner) != subject && now < end && kept.is_some_and(|kept| kept >= end)
        });
        holders
    }

    /// Checks that neither a reader nor a revocation removed a key that another valid lease relies
    /// on.
    pub fn see_still_protected(&mut self, server: usize, subject: Option<usize>, before: &[usize]) {
        let after = self.protected_by(server, subject);
        let finding = require(before.iter().all(|driver| after.contains(driver)), || {
            format!("s{server} protected the leases {before:?}, and now {after:?}")
        });
        self.demand(Invariant::OthersAreUntouched, finding);
    }

    /// Checks after each event that no permit stays free while a task waits for one.
    pub fn see_free_permits(&mut self) {
        let (Primitive::Semaphore(permits), true) = (self.plan.primitive, self.plan.calm) else {
            return;
        };
        let waits =
            self.tasks.iter().any(|task| task.state == State::Acquiring && task.acquiring.waits);
        let idle_since = self.permit_idle_since.filter(|(_, grants)| *grants == self.grants());
        if let Some((since, _)) = idle_since {
            let latency = self.plan.latency * if self.healed { 4 } else { 1 };
            self.demand(
                Invariant::FreePermitIsTaken,
                request_invariants::free_permit_is_taken(self.now - since, latency),
            );
        }
        let is_idle = waits && self.holders.len() < permits;
        self.permit_idle_since = is_idle.then(|| idle_since.unwrap_or((self.now, self.grants())));
    }
}
