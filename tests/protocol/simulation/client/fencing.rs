//! Fencing tokens: the clients' wall clocks, which supply the candidates, and the tokens that were
//! issued.
//!
//! In histories with synchronised clocks, the clients' wall clocks are wrong by a small part of the
//! restart delay. So is the clock of one node which all clients know. In all other histories they
//! are wrong by hours, and one may be years ahead. Tokens rise all the same, unless a node loses
//! its counters.
//!
//! It has random numbers of its own, so that this file changes nothing in a history without fenced
//! locks.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::fencing::{
    self, Carry, Counter, END, Fence, FencingToken, MAX_CLOCK_LEAD, Retention,
};
use redquorum::protocol::lock::lease::Options;
use redquorum::protocol::lock::message::{HolderValue, Key, Operation, Owner, Reply};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Quorum};

use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Finding, Invariant, require};
use crate::simulation::checks::witness::{MOST_NODES, RoundWitness, least_list};
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::draw::Draw;
use crate::simulation::engine::plan::Plan;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Call, Purpose};

/// The true wall-clock time at the beginning of the history, in microseconds.
const NOON: u64 = 5_000_000_000;

/// The error of clocks that are not synchronised, in microseconds: most of an hour.
const FAR_OFF: u64 = 3_000_000_000;

/// Ten years, for a client's clock that is years ahead.
const DECADE: i64 = 315_360_000_000_000;

/// Each claim may advance a counter by one microsecond, without a clock. A history has fewer claims
/// than this.
const CLAIMS: u64 = 1_000;

/// The fencing tokens of a history, and the clocks behind them.
#[derive(Clone, Debug)]
pub struct Fencing {
    draw: Draw,
    /// Per mille of acquires that ask for a token.
    share: u64,
    /// By how much wall clocks may be wrong, in microseconds. `None` for hours.
    max_error: Option<u64>,
    retention: Duration,
    /// The error of each client's wall clock, in microseconds.
    off: Vec<i64>,
    /// The last token that was issued for each key, and its owner.
    last: Vec<Option<(FencingToken, usize)>>,
    /// Some node has lost its counters.
    lost: bool,
    /// Whether counters may become exhausted.
    spends: bool,
    /// The number of the next client or node whose clock is drawn.
    next_node: usize,
    /// All other nodes' clocks are behind.
    behind: bool,
    /// The node whose counters may be forged.
    liar: Option<usize>,
    /// Per mille of nodes whose clock a client does not know, except the first.
    unmet: u64,
}

impl Fencing {
    pub fn draw(seed: u64, plan: &Plan, injected_bug: Option<Bug>) -> Self {
        let mut draw = Draw::new(seed ^ 0x6665_6e63_696e_6721);
        // A restart delay that is too short lets a token fall.
        let share = if plan.without_scripts || plan.has_short_delays {
            0
        } else {
            draw.pick(&[0, 0, 0, 500, 1_000])
        };
        let always = injected_bug.is_some_and(|bug| bug.is_about_tokens());
        let (delay, is_synchronised) = (plan.restart_delay() / 1_000, draw.chance(500));
        let is_synchronised = match injected_bug {
            Some(Bug::CandidateUncapped | Bug::AnyNumberCounts) => false,
            Some(Bug::CountersLost | Bug::ClocksApart | Bug::CappedByEachNode) => true,
            _ => is_synchronised,
        };
        // The clock error must stay below the restart delay and the retention by at least a round.
        let bound = draw.between(1, delay / 4);
        let unmet = draw.pick(&[0, 0, 300, 900]);
        let longest = plan.longest_ttl().duration();
        let retention =
            if is_synchronised && draw.chance(300) { longest } else { Duration::from_secs(3_600) };
        let mut fencing = Self {
            draw,
            share: if always { 1_000 } else { share },
            max_error: is_synchronised.then_some(bound),
            retention,
            off: vec![0; plan.clients],
            last: vec![None; plan.keys.len()],
            lost: false,
            spends: false,
            next_node: 0,
            behind: injected_bug == Some(Bug::CappedByEachNode),
            unmet,
            liar: None,
        };
        if injected_bug == Some(Bug::ClocksApart) {
            fencing.max_error = Some(50 * delay);
        }
        (0..plan.clients).for_each(|client| fencing.step(client));
        let lies = injected_bug == Some(Bug::AnyNumberCounts) || fencing.draw.chance(200);
        // Of one or two nodes, none can contradict the other.
        let least = plan.quorums.iter().copied().map(least_list).min().unwrap_or(0);
        fencing.liar = (lies && least >= 3).then(|| fencing.draw.below(plan.nodes as u64) as usize);
        fencing.spends = injected_bug == Some(Bug::GoesOnAfterTheEnd) || fencing.draw.chance(100);
        fencing
    }

    /// Whether any lock of the history has a token.
    pub fn is_on(&self) -> bool {
        self.share > 0
    }

    /// A client's wall clock steps.
    pub fn step(&mut self, client: usize) {
        self.off[client] = match self.max_error {
            None if self.draw.chance(200) => DECADE,
            _ => self.error(),
        };
    }

    fn error(&mut self) -> i64 {
        self.error_within(self.max_error.unwrap_or(FAR_OFF))
    }

    fn error_within(&mut self, bound: u64) -> i64 {
        self.draw.below(2 * bound + 1) as i64 - bound as i64
    }

    /// A node's clock at the beginning of the history, in nanoseconds: servers use the time of day.
    /// All nodes except the first may be wrong by hours, even if the clients' clocks are
    /// synchronised.
    pub fn node_origin(&mut self) -> u64 {
        let first = std::mem::replace(&mut self.next_node, 1) == 0;
        let is_far_off = !first && self.draw.chance(500);
        let error = match is_far_off || (self.behind && !first) {
            true if self.behind => -self.error_within(FAR_OFF).abs(),
            true => self.error_within(FAR_OFF),
            false => self.error(),
        };
        NOON.saturating_add_signed(error) * 1_000 + self.draw.below(1_000)
    }

    /// How a resumed lease carries its token.
    pub fn carry(&self, token: FencingToken) -> Fence {
        Fence::Carry(Carry { token, retention: Retention::new(self.retention) })
    }

    pub fn has_lost_data(&self) -> bool {
        self.lost
    }

    pub fn counters_lost(&mut self) {
        self.lost = true;
    }
}

impl World {
    /// Draws whether a lease is fenced. If so, derives its candidate from the client's clock and
    /// the known nodes' clocks.
    pub fn draw_fence(&mut self, client: usize) -> Options {
        if !self.fencing.is_on() || !self.fencing.draw.chance(self.fencing.share) {
            return Options::default();
        }
        let wall = (NOON + self.now / 1_000).saturating_add_signed(self.fencing.off[client]);
        // All clients know the first node.
        let met: Vec<_> = (0..self.plan.nodes)
            .filter(|node| *node == 0 || !self.fencing.draw.chance(self.fencing.unmet))
            .map(|node| micros(self.servers[node].clock.at(self.now)))
            .collect();
        // The node that forges counters reports a time to match, unless the client's clock may be
        // wrong as well.
        let lie = self.fencing.liar.and(self.fencing.max_error).map(|_| END);
        let expected =
            fencing::max_plausible(wall, met.iter().copied().chain(lie), self.plan.quorums[client]);
        let expected = expected.filter(|_| self.injected_bug != Some(Bug::AnyNumberCounts));
        let mut candidate = fencing::candidate(wall, met.iter().copied());
        if candidate < wall {
            self.counters.add(Seen::CandidateCapped);
        }
        if self.injected_bug == Some(Bug::CandidateUncapped) {
            candidate = wall;
        }
        let retention = Retention::new(self.fencing.retention);
        let (fence, near) =
            (Some(Fence::Advance { candidate, retention }), fencing::is_near(candidate, met));
        Options { fence, near, expected, ..Options::default() }
    }

    /// Sometimes sets a key's counter to an arbitrary value, as if another client wrote it or the
    /// node lied. It is always the same node.
    pub fn forge_counter(&mut self) {
        let Some(liar) = self.fencing.liar.filter(|_| self.fencing.draw.chance(100)) else {
            return;
        };
        let key = self.fencing.draw.below(self.keys.len() as u64) as usize;
        let ahead = self.fencing.draw.pick(&[60_000_000, 4 * FAR_OFF, END - 2 * NOON]);
        let local = micros(self.servers[liar].clock.at(self.now));
        let number = (2 * FAR_OFF + local.max(NOON) + ahead).min(END - 4);
        self.servers[liar]
            .store
            .put_counter(&self.keys[key], Counter { number, expires: u64::MAX });
        self.counters.add(Seen::CounterForged);
    }

    /// Sometimes exhausts a key's counter on many nodes, as a client whose clock is centuries ahead
    /// would.
    pub fn spend_counters(&mut self) {
        if !self.fencing.spends || !self.fencing.draw.chance(100) {
            return;
        }
        let key = self.fencing.draw.below(self.keys.len() as u64) as usize;
        let spent = Counter { number: END, expires: u64::MAX };
        for node in &mut self.servers {
            if self.fencing.draw.chance(800) {
                node.store.put_counter(&self.keys[key], spent);
            }
        }
    }

    /// Records the value of a node's counter, and how it got there, after the node executed a
    /// command of a lease.
    pub fn witness_counter(&mut self, server: usize, call: usize, reply: &Reply) {
        let Call { owner, ref operation, purpose, .. } = self.calls[call];
        let Purpose::Lease { driver, call: number } = purpose else { return };
        let fenced = matches!(
            operation,
            Operation::SetFenced { .. }
                | Operation::Claim { fence: Some(_), .. }
                | Operation::Extend { carry: Some(_), .. }
                | Operation::Raise { .. }
        );
        if !reply.is_granted() || !fenced {
            return;
        }
        let subject = self.owners[owner].owner;
        let key = &self.keys[self.owners[owner].key];
        let place = &mut self.servers[server];
        let local = place.clock.at(self.now);
        let stands = place.store.counter(key, local).map_or(0, |counter| counter.number);
        let carries =
            crate::simulation::workload::primitives::carries(&mut place.store, key, subject, local);
        if let Operation::Claim { fence: Some(Fence::Carry(_)), .. } = operation {
            self.counters.add(Seen::CounterHealed);
        }
        let round = &mut self.drivers[driver].round;
        if carries && round.call == number {
            round.stands[place.node] = stands;
        }
    }

    /// Checks the token of a lease that was just acquired.
    pub fn judge_token(&mut self, driver: usize) {
        let holder = &self.drivers[driver];
        let (owner, began, round, client) =
            (holder.owner, holder.began, holder.round, holder.client);
        let Some(token) = holder.lease.fencing_token() else { return };
        let key = self.owners[owner].key;
        let highest =
            self.servers.iter().map(|node| micros(node.clock.at(self.now))).max().unwrap_or(0);
        self.counters.add(Seen::TokenHandedOut);
        let finding = token_stands_at_quorum(&round, token, self.plan.quorums[client]);
        self.demand(Invariant::TokenStandsAtQuorum, finding);
        self.demand(Invariant::TokensAreBounded, tokens_are_bounded(token, highest));
        let last = self.fencing.last[key].replace((token, owner));
        // A pause stops the wall clock together with the monotonic one.
        let actor = &self.clients[client];
        let was_paused = actor.client_clock.paused().is_some();
        // A client whose clock was paused cannot know before its next probe that its grant has long
        // expired.
        if actor.unnoticed_pause.is_none() && self.clocks_may_tell(began, was_paused) {
            if self.fencing.lost {
                self.counters.add(Seen::TokenAfterLoss);
            }
            self.demand(Invariant::TokensRise, tokens_rise(last, token));
        }
    }

    /// Checks the token of a lease that was just extended.
    pub fn judge_carried_token(&mut self, driver: usize) {
        let holder = &self.drivers[driver];
        let Some(token) = holder.lease.fencing_token() else { return };
        let finding =
            token_stands_at_quorum(&holder.round, token, self.plan.quorums[holder.client]);
        self.demand(Invariant::TokenStandsAtQuorum, finding);
    }

    /// Whether tokens must increase. They must if no counter was lost. They also must if all clocks
    /// differ by less than the restart delay minus the duration of this acquire, and by less than
    /// the counters' retention. `was_paused` means that the wall clock was paused, in which case it
    /// proves nothing.
    fn clocks_may_tell(&self, began: TrueTime, was_paused: bool) -> bool {
        let expire = self.fencing.retention < Duration::from_secs(3_600);
        let lost = self.fencing.lost || self.groups.has_failed_over;
        if !lost && !expire || self.injected_bug == Some(Bug::ClocksApart) {
            return true;
        }
        let delay = self.plan.restart_delay().min(self.fencing.retention.as_nanos() as u64) / 1_000;
        let took = (self.now - began) / 1_000;
        // Allow for clock rates that are off by half a per cent, over the restart delay and the
        // round.
        let rates = (delay + took) / 100;
        !was_paused
            && self.fencing.max_error.is_some_and(|bound| 2 * bound + took + rates + CLAIMS < delay)
    }

    /// While the injected bug is on, a node loses its counters at times, and no restart delay
    /// protects the tokens.
    pub fn lose_counters(&mut self, node: usize) {
        if self.injected_bug == Some(Bug::CountersLost) {
            for key in &self.keys {
                self.servers[node].store.remove_counter(key);
            }
        }
    }

    /// Whether an injected bug leaves a raise out, and says that it was done.
    pub fn skips_raise(&self, operation: &Operation) -> bool {
        self.injected_bug == Some(Bug::NoRaise) && matches!(operation, Operation::Raise { .. })
    }

    /// Counts that a lease needs a second round for its token.
    pub fn see_raise(&mut self, driver: usize, operation: &Operation) {
        let raises = matches!(operation, Operation::Raise { .. });
        if raises && !std::mem::replace(&mut self.drivers[driver].raises, true) {
            self.counters.add(Seen::RaiseNeeded);
            if let Some(task) = self.drivers[driver].task {
                self.tasks[task].acquiring.raises = true;
            }
        }
    }
}

/// Tokens rise strictly from one fenced holder of a key to the next.
fn tokens_rise(last: Option<(FencingToken, usize)>, token: FencingToken) -> Finding {
    let Some((before, owner)) = last else { return Ok(()) };
    require(before < token, || format!("token {token} after {before} of o{owner}"))
}

/// A quorum of nodes has the token in its counter and the owner under the key, after the acquire
/// and after each extension.
fn token_stands_at_quorum(round: &RoundWitness, token: FencingToken, quorum: Quorum) -> Finding {
    let standing = |node: &NodeId| round.stands[node.index()] >= token.as_u64();
    let standing: NodeSet = quorum.all().filter(standing).collect();
    require(quorum.is_reached_by(standing), || format!("only {standing:?} stand at token {token}"))
}

/// No client's clock moves a token by more than 10 s beyond the clock of every node.
fn tokens_are_bounded(token: FencingToken, highest: u64) -> Finding {
    let most = highest + MAX_CLOCK_LEAD.as_micros() as u64 + CLAIMS;
    require(token.as_u64() <= most, || {
        format!("token {token} at {highest} by the foremost node's clock")
    })
}

/// Updates a node's counters as an injected bug would. `None` if no bug affects the operation.
pub fn count_falsely(
    bug: Option<Bug>,
    store: &mut Store,
    operation: &Operation,
    local: Instant,
) -> Option<Reply> {
    let raise = |store: &mut Store, key: &Key, owner: Owner, carry: Carry| {
        let raise = Operation::Raise { key: key.clone(), owner, carry };
        store.execute(&raise, local)
    };
    match (bug?, operation) {
        // Each node caps the candidate by its own clock.
        (
            Bug::CappedByEachNode,
            Operation::Claim {
                key,
                owner,
                ttl,
                fence: Some(Fence::Advance { candidate, retention }),
            },
        ) => {
            let capped = (*candidate).min(micros(local) + MAX_CLOCK_LEAD.as_micros() as u64);
            let fence = Some(Fence::Advance { candidate: capped, retention: *retention });
            let claim = Operation::Claim { key: key.clone(), owner: *owner, ttl: *ttl, fence };
            Some(store.execute(&claim, local))
        }
        // A raise counts only on nodes that granted the claim, so a node that lies must have lied
        // before.
        (Bug::TokenOfAllNodes, Operation::SetFenced { candidate, .. }) => {
            let reply = store.execute(operation, local);
            let refused = matches!(reply, Reply::Held(_));
            Some(if refused { Reply::Fenced(FencingToken::new(*candidate)) } else { reply })
        }
        (
            Bug::TokenOfAllNodes,
            Operation::Claim { fence: Some(Fence::Advance { candidate, .. }), .. },
        ) => {
            let reply = store.execute(operation, local);
            let refused = matches!(reply, Reply::Held(_));
            Some(if refused { Reply::Fenced(FencingToken::new(*candidate)) } else { reply })
        }
        (Bug::TokenOfAllNodes, Operation::Raise { key, carry, .. }) => {
            let reply = store.execute(operation, local);
            let holder = store.holder(key, local).map(|holder| holder.value);
            if let Some(HolderValue::Owner(holder)) = holder {
                raise(store, key, holder, *carry);
            }
            Some(if reply.is_an_answer() { Reply::Granted } else { reply })
        }
        (
            Bug::CounterLeftBehind,
            Operation::Claim { key, owner, ttl, fence: Some(Fence::Carry(_)) },
        ) => {
            let claim =
                Operation::Claim { key: key.clone(), owner: *owner, ttl: *ttl, fence: None };
            Some(store.execute(&claim, local))
        }
        (Bug::CounterLeftBehind, Operation::Extend { key, owner, ttl, carry: Some(_) }) => {
            let extend =
                Operation::Extend { key: key.clone(), owner: *owner, ttl: *ttl, carry: None };
            Some(store.execute(&extend, local))
        }
        _ => None,
    }
}

/// The node's reply to `TIME`.
fn micros(local: Instant) -> u64 {
    local.as_nanos() / 1_000
}

/// Synchronised clocks differ by little. So tokens have to rise after every loss, except in the
/// slowest rounds.
#[test]
fn generated_clock_skew_stays_below_the_restart_delay() {
    for seed in 0..1_000 {
        let plan = Plan::draw(&mut Draw::new(seed), None);
        let fencing = Fencing::draw(seed, &plan, None);
        assert!(fencing.off.len() == plan.clients && MOST_NODES >= plan.nodes);
        if let Some(bound) = fencing.max_error {
            assert!(fencing.off.iter().all(|off| off.unsigned_abs() <= bound));
            assert!(
                2 * bound <= plan.restart_delay() / 2_000,
                "seed {seed}, {} ms",
                plan.restart_delay() / MILLI
            );
        }
    }
}
