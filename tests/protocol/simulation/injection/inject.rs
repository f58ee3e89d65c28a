//! The effects of the injected bugs of `bugs.rs`: on the clocks, on the protocol's input, and on
//! its commands.
//!
//! All of them act at the boundary of the protocol. Without an injected bug, every function here
//! returns its input.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::in_doubt::{Cleanup, Leftover};
use redquorum::protocol::lock::lease::End;
use redquorum::protocol::lock::message::{
    CallId, ConnectionId, NotSent, Operation, Owner, ReaderAction, Reply,
};
use redquorum::protocol::lock::{Drift, Instant, NodeId, NodeSet, Ttl};
use redquorum::protocol::nodes::restart::{Eligibility, Reading, Run};

use super::bugs::Bug;
use super::inject_queue::keep_queue_falsely;
use crate::simulation::checks::witness::RoundKind;
use crate::simulation::client::fencing::count_falsely;
use crate::simulation::client::leases::Driver;
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::world::World;
use crate::simulation::nodes::network::Purpose;

/// The factor by which the cleanup queue's clock is slowed under `CleanupsNeverEnd`.
const SLOWLY: u64 = 1_000;

impl World {
    /// The current time, as the client sees it.
    #[inline]
    pub fn client_now(&self, client: usize) -> Instant {
        let client = &self.clients[client];
        let now = client.clock.at(self.now);
        match self.injected_bug {
            Some(Bug::WallClock) => shifted(now, client.wall_shift),
            Some(Bug::ClockSleeps) => shifted(now, -(client.slept as i64)),
            _ => now,
        }
    }

    /// The true moment at which the client's clock will show `reading`, if it is not stepped
    /// before.
    pub fn client_when(&self, client: usize, reading: Instant) -> TrueTime {
        let client = &self.clients[client];
        match self.injected_bug {
            Some(Bug::WallClock) => client.clock.when(shifted(reading, -client.wall_shift)),
            Some(Bug::ClockSleeps) => client.clock.when(shifted(reading, client.slept as i64)),
            _ => client.clock.when(reading),
        }
    }

    /// The result of a probe, as the client sees it.
    pub fn falsify_reading(&self, reading: Reading) -> Reading {
        match self.injected_bug {
            Some(Bug::OlderStateUnnoticed) => {
                Reading { probe_count: reading.probe_count.map(|_| u64::MAX), ..reading }
            }
            Some(Bug::ReplicaIsRestart) => {
                let just_started = |run| Run { uptime: Some(Duration::ZERO), ..run };
                Reading { run: reading.run.map(just_started), former: None, ..reading }
            }
            Some(Bug::CopyUnnoticed) => Reading { has_served: Some(true), ..reading },
            _ => reading,
        }
    }

    /// The time that a lease is given.
    pub fn lease_now(&self, driver: usize) -> Instant {
        let holder = &self.drivers[driver];
        let now = self.client_now(holder.client);
        match (self.injected_bug, holder.valid_until) {
            (Some(Bug::ExpiredRevived), Some(until)) if until <= now => {
                Instant::from_nanos(until.as_nanos() - 1)
            }
            (Some(Bug::ValidityUnchecked), None) if holder.round.kind == RoundKind::Acquire => {
                holder.round.started_locally.max(Instant::from_nanos(1))
            }
            _ => now,
        }
    }

    /// The time that a cleanup queue is given.
    pub fn cleanup_now(&self, client: usize) -> Instant {
        let now = self.client_now(client);
        match self.injected_bug {
            Some(Bug::CleanupsNeverEnd) => Instant::from_nanos(now.as_nanos() / SLOWLY),
            Some(Bug::CleanupsEndEarly) => now.after(self.plan.longest_ttl().duration() * 2),
            _ => now,
        }
    }

    /// The true moment at which the cleanup queue will get `reading`.
    pub fn cleanup_when(&self, client: usize, reading: Instant) -> TrueTime {
        match self.injected_bug {
            Some(Bug::CleanupsNeverEnd) => {
                let reading = Instant::from_nanos(reading.as_nanos().saturating_mul(SLOWLY));
                self.client_when(client, reading).min(self.now + self.plan.restart_delay())
            }
            _ => self.client_when(client, reading),
        }
    }

    /// The end of validity, as the holder sees it.
    pub fn falsify_validity(&self, driver: usize, told: Option<Instant>) -> Option<Instant> {
        let holder = &self.drivers[driver];
        match self.injected_bug {
            Some(Bug::ValidityFromReplies) if holder.valid_until.is_none() => {
                let took = self.client_now(holder.client).since(holder.round.started_locally);
                told.map(|until| until.after(took))
            }
            Some(Bug::ValidityFromReplies) => told.and(holder.valid_until),
            // The same message again changes nothing.
            Some(Bug::ExtensionFromReplies) if holder.valid_until.is_some() => told.map(|until| {
                let took = self.client_now(holder.client).since(holder.round.started_locally);
                let news = Some(until) > holder.valid_until;
                if news { until.after(took) } else { holder.valid_until.unwrap_or(until) }
            }),
            Some(Bug::ValidAfterRelease) => told.or(holder.valid_until),
            Some(Bug::ExtensionShortens) if holder.valid_until.is_some() => told.map(|until| {
                until.min(holder.round.started_locally.after(self.plan.ttls[0].duration() / 2))
            }),
            _ => told,
        }
    }

    /// The reply that a lease gets, with the weight of its grant. `None` if it gets none.
    pub fn falsify_answer(
        &mut self,
        driver: usize,
        call: usize,
        answer: Answer,
        weighed: &Reply,
    ) -> Option<Answer> {
        let absent = matches!(self.calls[call].operation, Operation::Extend { .. })
            && *weighed == Reply::Absent;
        let granted = Answer { reply: Reply::Granted, eligibility: Eligibility::COUNTS, ..answer };
        match self.injected_bug {
            Some(Bug::UnknownCounts) if matches!(weighed, Reply::Unknown(_)) => Some(granted),
            Some(Bug::AbsentCounts) if absent => Some(granted),
            Some(Bug::HealedVotes)
                if matches!(self.calls[call].operation, Operation::Extend { .. }) =>
            {
                Some(Answer { eligibility: Eligibility::COUNTS, ..answer })
            }
            Some(Bug::HealsAfterRelease | Bug::HealsExpired | Bug::HealsAtOnce) if absent => {
                self.heal_regardless(driver, answer.node.index(), call);
                Some(answer)
            }
            Some(Bug::ReaderCountsRestartedNode)
                if self.owners[self.calls[call].owner].is_reader =>
            {
                Some(Answer { eligibility: Eligibility::COUNTS, ..answer })
            }
            Some(Bug::WaitsForAll) => self.withhold(driver, answer),
            _ => Some(answer),
        }
    }

    /// The owner that an injected bug uses again in place of a new one.
    pub fn reused_owner(&self, task: usize) -> Option<usize> {
        match (self.injected_bug?, self.tasks[task].acquiring.waiter) {
            (Bug::OwnerReused, None) => self.tasks[task].last_owner,
            (Bug::HeadKeepsItsOwner, Some(waiter)) => self.waiters[waiter].owner,
            _ => None,
        }
    }

    /// The cleanup that the cleanup queue gets. It is unchanged, unless an injected bug treats
    /// silence as a reply.
    pub fn falsify_cleanup(&self, cleanup: Cleanup, now: Instant) -> Cleanup {
        match (self.injected_bug, cleanup.leftover()) {
            (Some(Bug::ReaderCleanupIsExclusive), Leftover::Reader) => {
                cleanup.removing(Leftover::Key)
            }
            (Some(Bug::CleanupsEndInSilence), _) => cleanup
                .clone()
                .after(ConnectionId(u64::MAX), &Reply::Absent, now)
                .unwrap_or(cleanup),
            _ => cleanup,
        }
    }

    /// Whether a reply counts as one that settles a cleanup.
    pub fn settles_falsely(&self, reply: &Reply) -> bool {
        match self.injected_bug {
            Some(Bug::DenialSettles) => reply.denies_ownership(),
            Some(Bug::HandOverForgotten) => *reply == Reply::Awaited,
            _ => false,
        }
    }

    /// The reason that a cleanup queue is given when its retry was not sent.
    pub fn falsify_refusal(&self, refusal: NotSent) -> NotSent {
        match (self.injected_bug, refusal) {
            (Some(Bug::FullNodeWaits), NotSent::Backlog) => NotSent::Suspect,
            (_, refusal) => refusal,
        }
    }

    /// Whether a release is not sent at all.
    pub fn swallows_release(&self, owner: usize, node: NodeId) -> bool {
        let said_yes = self.owners[owner].nodes[node.index()].heard_grant;
        self.injected_bug == Some(Bug::UndoOnlyGrants) && !said_yes
    }

    /// Whether a heal is not sent at all.
    pub fn swallows_heal(&self, driver: usize, operation: &Operation) -> bool {
        let Driver { round, client, .. } = self.drivers[driver];
        let is_heal = operation.creates() && round.kind == RoundKind::Extend;
        self.injected_bug == Some(Bug::HealsOnlyIfConfirmed)
            && is_heal
            && !self.plan.quorums[client].is_reached_by(round.granted)
    }

    /// Called before a timeout. The injected bug counts nodes that have not replied as grants.
    pub fn falsify_timeout(&mut self, driver: usize) {
        if self.injected_bug == Some(Bug::UnknownCounts) {
            let Driver { round, client, .. } = self.drivers[driver];
            for node in self.plan.quorums[client].all() - round.answered {
                self.grant_falsely(driver, node);
            }
        }
    }

    /// Called after a reply. The injected bug treats one grant too few as a quorum.
    pub fn falsify_round(&mut self, driver: usize) {
        let Driver { round, client, .. } = self.drivers[driver];
        let (granted, quorum) = (round.granted, self.plan.quorums[client]);
        let one_short = !granted.is_empty() && !quorum.is_reached_by(granted);
        let acquiring = round.kind == RoundKind::Acquire && !round.decided;
        if self.injected_bug == Some(Bug::QuorumLessOne) && acquiring && one_short {
            let suffices =
                |node: &NodeId| quorum.is_reached_by(granted | NodeSet::from_iter([*node]));
            if let Some(node) = (quorum.all() - round.answered).find(suffices) {
                self.grant_falsely(driver, node);
            }
        }
    }

    pub fn grant_falsely(&mut self, driver: usize, node: NodeId) {
        let now = self.lease_now(driver);
        let Driver { lease, round, .. } = &mut self.drivers[driver];
        lease.handle_answer(
            Answer {
                node,
                call: round.call,
                connection: ConnectionId(0),
                creates: false,
                reply: Reply::Granted,
                eligibility: Eligibility::COUNTS,
                read: now,
            },
            now,
        );
    }

    fn heal_regardless(&mut self, driver: usize, node: usize, call: usize) {
        let (owner, client) = (self.drivers[driver].owner, self.drivers[driver].client);
        let over = match self.injected_bug {
            Some(Bug::HealsAfterRelease) => self.owners[owner].retired,
            Some(Bug::HealsAtOnce) => !self.drivers[driver].round.decided,
            _ => self.drivers[driver]
                .valid_until
                .is_some_and(|until| until <= self.client_now(client)),
        };
        if over {
            let key = self.calls[call].operation.key().clone();
            let claim = Operation::Claim {
                key,
                owner: self.owners[owner].owner,
                ttl: self.plan.longest_ttl(),
                fence: None,
            };
            let purpose = self.calls[call].purpose;
            let _ = self.send(client, node, owner, claim, purpose, None);
        }
    }

    /// Called after a release was handed to a node. The injected bug follows it with an extension.
    pub fn falsify_release(&mut self, driver: usize, node: NodeId, call: CallId) {
        let Driver { client, owner, ref lease, .. } = self.drivers[driver];
        if self.injected_bug == Some(Bug::ExtendsAfterRelease) && lease.end() == Some(End::Released)
        {
            let (key, ttl) = (lease.key().clone(), self.plan.longest_ttl());
            let extension =
                Operation::Extend { key, owner: self.owners[owner].owner, ttl, carry: None };
            let _ = self.send(
                client,
                node.index(),
                owner,
                extension,
                Purpose::Lease { driver, call },
                None,
            );
        }
    }

    /// Holds back the replies to an acquire until all nodes have replied.
    fn withhold(&mut self, driver: usize, answer: Answer) -> Option<Answer> {
        let holder = &mut self.drivers[driver];
        if holder.round.kind != RoundKind::Acquire {
            return Some(answer);
        }
        holder.withheld.push(answer);
        if (self.plan.quorums[holder.client].all() - holder.round.answered).is_empty() {
            for answer in std::mem::take(&mut holder.withheld) {
                self.feed_lease(driver, answer);
            }
        }
        None
    }
}

/// Executes an operation as a node with this bug would. `ttls` are those that clients ask for, the
/// shortest first, and `released` is an owner that has already been released.
pub fn execute(
    bug: Option<Bug>,
    store: &mut Store,
    operation: &Operation,
    ttls: &[Ttl; 3],
    released: Option<Owner>,
    local: Instant,
) -> Reply {
    execute_falsely(bug, store, operation, local)
        .or_else(|| keep_queue_falsely(bug, store, operation, released, local))
        .or_else(|| share_falsely(bug, store, operation, local))
        .or_else(|| count_falsely(bug, store, operation, local))
        .or_else(|| give_life_falsely(bug, ttls, store, operation, local))
        .unwrap_or_else(|| store.execute(operation, local))
}

/// Executes an operation as an injected bug would. `None` if no bug affects it.
fn execute_falsely(
    bug: Option<Bug>,
    store: &mut Store,
    operation: &Operation,
    local: Instant,
) -> Option<Reply> {
    match (bug?, operation) {
        (Bug::BlindDelete, Operation::Release { key, .. }) => {
            Some(if store.remove(key) { Reply::Granted } else { Reply::Absent })
        }
        (
            Bug::ReaderIgnoresGate,
            Operation::Reader { key, owner, action: ReaderAction::Claim { ttl, .. } },
        ) => {
            let action = ReaderAction::Claim { ttl: *ttl, gate: None };
            Some(
                store
                    .execute(&Operation::Reader { key: key.clone(), owner: *owner, action }, local),
            )
        }
        (Bug::HealedCounts | Bug::ResumeSetsKeys, Operation::Extend { key, owner, ttl, .. }) => {
            let claim =
                Operation::Claim { key: key.clone(), owner: *owner, ttl: *ttl, fence: None };
            Some(store.execute(&claim, local))
        }
        (
            Bug::KeysOutliveTtl,
            Operation::Set { key, owner, .. } | Operation::Claim { key, owner, .. },
        ) => {
            let hour = Duration::from_secs(3_600);
            let ttl = Ttl::new(hour, Drift::default(), hour).ok()?;
            Some(store.execute(
                &Operation::Claim { key: key.clone(), owner: *owner, ttl, fence: None },
                local,
            ))
        }
        _ => None,
    }
}

/// Executes a write as an injected bug would: it sets the requested TTL, however much is left. An
/// extension requests more than its TTL if more is left, and one of the bugs removes that excess.
fn give_life_falsely(
    bug: Option<Bug>,
    ttls: &[Ttl; 3],
    store: &mut Store,
    operation: &Operation,
    local: Instant,
) -> Option<Reply> {
    let (key, owner, ttl) = match (bug?, operation) {
        (Bug::AsksForLess, Operation::Extend { key, owner, ttl, .. }) => {
            (key, owner, if ttls.contains(ttl) { ttl } else { &ttls[0] })
        }
        (
            Bug::LivesAreSet,
            Operation::Extend { key, owner, ttl, .. }
            | Operation::Claim { key, owner, ttl, .. }
            | Operation::Queue { key, owner, hand_over: ttl, .. },
        ) => (key, owner, ttl),
        _ => return None,
    };
    let reply = store.execute(operation, local);
    if reply.is_granted() || reply == Reply::Reserved {
        store.put_foreign(key, &owner.to_hex(), Some(ttl.duration()), local);
    }
    Some(reply)
}

/// Executes a reader's operation as an injected bug would. `None` if no bug affects it.
fn share_falsely(
    bug: Option<Bug>,
    store: &mut Store,
    operation: &Operation,
    now: Instant,
) -> Option<Reply> {
    let (Some(bug), Operation::Reader { key, action, .. }) = (bug, operation) else { return None };
    let reply = store.execute(operation, now);
    let left = store.holder(key, now).and_then(|holder| holder.remaining);
    match (bug, action, &reply, left) {
        (Bug::ReaderShortensKey, ReaderAction::Claim { ttl, .. }, Reply::Granted, _) => {
            store.set_ttl(key, ttl.duration(), now);
        }
        (Bug::ReaderDeletesSharedKey, ReaderAction::Release { .. }, Reply::Granted, _) => {
            _ = store.remove(key)
        }
        (
            Bug::ReaderExtendsWithoutMembership,
            ReaderAction::Extend { ttl },
            Reply::Absent,
            Some(left),
        ) => {
            store.set_ttl(key, left.max(ttl.duration()), now);
            return Some(Reply::Granted);
        }
        _ => {}
    }
    Some(reply)
}

fn shifted(reading: Instant, nanos: i64) -> Instant {
    Instant::from_nanos(reading.as_nanos().saturating_add_signed(nanos))
}
