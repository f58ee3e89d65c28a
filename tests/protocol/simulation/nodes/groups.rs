//! Nodes that are replicated groups: asynchronous replication, failovers, and other changes of
//! their topology.
//!
//! The topology is the model checker's, and nothing coordinates it. A replaced primary serves its
//! clients until it is demoted. The faults of `faults.rs` strike primaries. It has random numbers
//! of its own, so that histories without groups stay the same.

use std::time::Duration;

use redquorum::protocol::lock::{Instant, NodeId};
use redquorum::protocol::nodes::group::{CONFIRMATION_VALIDITY, Reading, Request};
use redquorum::protocol::nodes::restart::{Id, UPTIME_ROUNDING};
use redquorum::protocol::primitives::once::Acks;

use super::server::Server;
use crate::groups::monitor::Setup;
use crate::groups::servers::{self, Change};
use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::draw::Draw;
use crate::simulation::engine::plan::Plan;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;

/// How long the replicas have been connected when a history begins.
const UPTIME: TrueTime = 900_000 * MILLI;

/// A job's record survives a failover that takes the old primary's majority away within 3 s, on any
/// clock.
const QUICK_FAILOVER: TrueTime = 2_900 * MILLI;

/// The groups of one history.
#[derive(Debug)]
pub struct Groups {
    pub draw: Draw,
    /// By node.
    groups: Vec<Option<Group>>,
    /// Per mille of a primary's replies after which a replica has caught up.
    replicated: u64,
    /// Per mille of searches for the primary that may find a replaced one.
    outdated: u64,
    /// The mean time between two faults of groups.
    fault_pause: u64,
    /// The most by which a replica's clock differs from that of the first primary.
    pub skew: u64,
    pub has_failed_over: bool,
    /// Whether a server that missed a job's record has had a majority. `docs/safety.md` promises
    /// nothing then.
    pub may_have_lost_records: bool,
}

#[derive(Debug)]
struct Group {
    setup: Setup,
    topology: servers::Group,
    /// The index in `World::servers` of each member.
    servers: Vec<usize>,
    /// The member that the seeds name as the primary.
    current: usize,
}

/// A server's place in its group. An independent server has the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Membership {
    pub number: usize,
    pub is_replica: bool,
    /// When it last became a primary, and a replica.
    pub promoted: Option<TrueTime>,
    pub demoted: Option<TrueTime>,
    /// Whether it lacks some of its primary's writes.
    pub lags: bool,
    /// Whether it was away while a majority acknowledged a job's record.
    pub missed_record: bool,
}

impl Group {
    /// The members that receive this primary's writes.
    fn followers(&self, primary: usize) -> impl Iterator<Item = usize> {
        let links = self.topology.servers[primary].links.iter();
        links.filter_map(|link| link.replica.filter(|_| !link.is_syncing))
    }

    fn members(&self, are_primaries: bool) -> Vec<usize> {
        (0..self.servers.len())
            .filter(|it| self.topology.servers[*it].is_primary == are_primaries)
            .collect()
    }
}

impl Groups {
    /// Draws the groups, and adds their replicas to `servers`.
    pub fn draw(
        seed: u64,
        plan: &Plan,
        servers: &mut Vec<Server>,
        injected_bug: Option<Bug>,
    ) -> Self {
        let mut draw = Draw::new(seed ^ 0x7265_706c_6963_6173);
        let skew = if plan.groups.is_empty() { 0 } else { draw.pick(&[0, 0, 500, 5_000]) * MILLI };
        // A tombstone ends early on a successor whose clock is ahead.
        let skew = if plan.has_short_delays { 0 } else { skew };
        let mut group = |node: usize| {
            let size = draw.pick(&[Setup::THREE, Setup::THREE, Setup::FIVE]);
            let setup = Setup {
                keeps_dead_links: draw.chance(500),
                has_permissions: draw.chance(700),
                ..if injected_bug == Some(Bug::GroupNeedsOneAck) { Setup::FIVE } else { size }
            };
            // The seeds of `rare_histories` depend on the number of draws.
            draw.chance(200);
            let mut members = vec![node];
            for number in 1..setup.servers {
                members.push(servers.len());
                servers.push(servers[node].replica(number, draw.pick(&[-1, 0, 1]) * skew as i64));
            }
            let topology = servers::Group::new(setup.servers, setup.keeps_dead_links);
            Group { setup, topology, servers: members, current: 0 }
        };
        let groups = (0..plan.nodes)
            .map(|node| plan.groups.contains(NodeId::new(node)).then(|| group(node)))
            .collect();
        Self {
            groups,
            replicated: draw.pick(&[0, 300, 900]),
            outdated: if plan.has_short_delays { 0 } else { draw.pick(&[0, 300, 900]) },
            fault_pause: draw.spread(2_000 * MILLI, 24_000 * MILLI)
                / plan.groups.len().max(1) as u64,
            skew,
            has_failed_over: false,
            may_have_lost_records: false,
            draw,
        }
    }

    pub fn setup(&self, node: usize) -> Option<Setup> {
        self.groups[node].as_ref().map(|group| group.setup)
    }

    /// How much longer than independent nodes the groups may need after the last fault: for a lost
    /// confirmation to be repeated, for the predecessor's to end, and for keys that were replicated
    /// from a clock that is ahead.
    pub fn settling_time(&self) -> TrueTime {
        let confirmations = 2 * CONFIRMATION_VALIDITY.as_nanos() as u64;
        if self.groups.iter().any(Option::is_some) { confirmations + 2 * self.skew } else { 0 }
    }
}

impl World {
    /// The group of a server, and its number there.
    fn group_of(&mut self, server: usize) -> Option<(&mut Group, usize)> {
        let Server { node, membership, .. } = self.servers[server];
        Some((self.groups.groups[node].as_mut()?, membership.number))
    }

    /// The time in the groups' topologies, which dates their links.
    fn topology_now(&self) -> Instant {
        Instant::from_nanos(UPTIME + self.now)
    }

    /// A primary of this node: mostly the current one, but at times one that it has replaced.
    pub fn find_primary(&mut self, node: usize) -> usize {
        let Groups { draw, groups, outdated, .. } = &mut self.groups;
        let Some(group) = &groups[node] else { return node };
        group.servers
            [if draw.chance(*outdated) { draw.pick(&group.members(true)) } else { group.current }]
    }

    pub fn is_replaced(&self, server: usize) -> bool {
        self.groups.groups[self.servers[server].node]
            .as_ref()
            .is_some_and(|it| it.servers[it.current] != server)
    }

    /// A server has executed a command. Its replicas have it now, or get it with a later one.
    pub fn replicate_eventually(&mut self, server: usize) {
        self.replicate(server, self.groups.replicated);
    }

    /// Lets `per_mille` of a server's replicas catch up.
    fn replicate(&mut self, server: usize, per_mille: u64) {
        let Server { node, membership, .. } = self.servers[server];
        let Some(group) = &self.groups.groups[node] else { return };
        for follower in group.followers(membership.number) {
            let pair = self.servers.get_disjoint_mut([group.servers[follower], server]);
            let [replica, primary] = pair.expect("no server follows itself");
            replica.membership.lags = true;
            if self.groups.draw.chance(per_mille) {
                replica.copy_from(primary);
            }
        }
    }

    /// Executes one round trip of a confirmation. `None` on a replica, which refuses the write.
    pub fn read_term(&mut self, server: usize, request: Request, sent: Instant) -> Option<Reading> {
        self.replicate(server, 1_000);
        let (now, time) =
            (self.topology_now(), self.servers[server].clock.at(self.now).as_nanos() / 1_000);
        let (group, member) = self.group_of(server)?;
        let mut reading = group.topology.read(member, request, sent, now)?;
        reading
            .links
            .iter_mut()
            .flatten()
            .for_each(|link| link.age = link.age.saturating_sub(UPTIME_ROUNDING));
        Some(Reading { time, ..reading })
    }

    /// The uptimes of a node's replicas with this replication ID.
    pub fn uptimes(&self, node: usize, history: Id) -> Vec<Duration> {
        let group = self.groups.groups[node].as_ref();
        group.map(|group| group.topology.uptimes(history, self.topology_now())).unwrap_or_default()
    }

    /// Executes the `WAIT` for a job's record. `None` on an independent server.
    pub fn await_replicas(&mut self, server: usize) -> Option<Acks> {
        self.replicate(server, 1_000);
        let Server { node, membership: Membership { number, .. }, .. } = self.servers[server];
        let group = self.groups.groups[node].as_ref()?;
        let followers: Vec<_> = group.followers(number).collect();
        if followers.len() >= group.setup.confirm.into() {
            for other in
                (0..group.servers.len()).filter(|it| *it != number && !followers.contains(it))
            {
                let other = &mut self.servers[group.servers[other]].membership;
                let is_just_promoted =
                    other.promoted.is_some_and(|at| self.now < at + QUICK_FAILOVER);
                other.missed_record |= other.is_replica || !is_just_promoted;
            }
        }
        let primary = &group.topology.servers[number];
        let replicas = primary.links.iter().filter(|link| !link.is_syncing).count() as u64;
        Some(Acks { acks: followers.len() as u64, replicas, syncs: primary.counters.syncs })
    }

    /// A server has lost its data, and with it the term record.
    pub fn forget_term(&mut self, server: usize) {
        if let Some((group, member)) = self.group_of(server) {
            group.topology.servers[member].record = None;
        }
    }

    /// A primary has crashed.
    pub fn drop_replicas(&mut self, server: usize) {
        if let Some((group, member)) = self.group_of(server) {
            group.topology.servers[member].links.clear();
        }
    }

    /// A crashed primary is back, with a new replication ID. Unless it has been replaced, its
    /// replicas return.
    pub fn restart_primary(&mut self, server: usize) {
        let now = self.topology_now();
        let Some((group, member)) = self.group_of(server) else { return };
        group.topology.apply(Change::Promote(member), now);
        if group.current == member {
            for replica in
                group.members(false).into_iter().map(|it| group.servers[it]).collect::<Vec<_>>()
            {
                self.rejoin_within(replica, 1_000 * MILLI);
            }
        }
    }

    pub fn schedule_group_fault(&mut self) {
        if !self.plan.groups.is_empty() && !self.plan.calm {
            let pause = self.groups.draw.below(self.groups.fault_pause);
            self.schedule(self.now + pause, Event::GroupFault);
        }
    }

    /// Injects one fault into a group, and schedules the next.
    pub fn strike_group(&mut self) {
        if self.healed {
            return;
        }
        self.faults += 1;
        let Groups { draw, groups, .. } = &mut self.groups;
        let node = draw.pick(&self.plan.groups.collect::<Vec<_>>()).index();
        let Group { servers, current, .. } = groups[node].as_ref().expect("a group");
        let (servers, current) = (servers.clone(), *current);
        let [member, other] = [(); 2].map(|()| draw.below(servers.len() as u64) as usize);
        match draw.below(12) {
            _ if self.injected_bug.is_some() || self.plan.has_short_delays => {
                self.fail_over(node, member)
            }
            0..5 => self.fail_over(node, member),
            5 => self.change(node, Change::Follow(member, current)),
            6 | 7 => {
                let leaves = draw.pick(&[
                    Change::Cut(member),
                    Change::Restore(member),
                    Change::Join(member, current),
                ]);
                self.change(node, leaves);
                self.rejoin_within(servers[member], 8_000 * MILLI);
            }
            // The replicas go to another primary, if there is one.
            8 => (0..servers.len())
                .filter(|it| *it != current)
                .for_each(|it| self.change(node, Change::Follow(it, other))),
            _ => {
                let change = draw.pick(&[
                    Change::Promote(member),
                    Change::Follow(member, other),
                    Change::Join(member, other),
                    Change::Synchronise(member),
                    Change::Prune(current),
                    Change::Backup(current),
                ]);
                self.change(node, change);
            }
        }
        self.schedule_group_fault();
    }

    /// Promotes a replica. The others follow it one by one, and the old primary mostly last. In a
    /// partition it has lost them before.
    fn fail_over(&mut self, node: usize, successor: usize) {
        let group = self.groups.groups[node].as_ref().expect("a group");
        if group.topology.servers[successor].is_primary {
            return;
        }
        let (servers, replaced) = (group.servers.clone(), group.current);
        if self.groups.draw.chance(400) {
            (0..servers.len()).for_each(|member| self.change(node, Change::Cut(member)));
        }
        self.change(node, Change::Promote(successor));
        let pace = self.groups.draw.pick(&[100, 2_500, 2_500, 8_000]) * MILLI;
        for (member, server) in servers.into_iter().enumerate() {
            self.rejoin_within(server, if member == replaced { 30_000 * MILLI } else { pace });
        }
    }

    fn rejoin_within(&mut self, server: usize, longest: u64) {
        let delay = if self.healed { 0 } else { self.groups.draw.below(longest) };
        self.schedule(self.now + delay, Event::Rejoin(server));
    }

    /// Makes a server follow the current primary, unless it does. The primary may have noticed its
    /// dead links by then.
    pub fn rejoin(&mut self, server: usize) {
        let node = self.servers[server].node;
        let Some((group, member)) = self.group_of(server) else { return };
        let current = group.current;
        if !group.followers(current).any(|follower| follower == member) {
            self.change(node, Change::Follow(member, current));
        }
        if self.healed || self.groups.draw.chance(500) {
            self.change(node, Change::Prune(current));
        }
    }

    /// Ends the faults of groups: each gets one primary, which all its other servers follow.
    pub fn reunite_groups(&mut self) {
        for node in self.plan.groups.map(|node| node.index()) {
            let group = self.groups.groups[node].as_ref().expect("a group");
            group.servers.clone().into_iter().for_each(|server| self.rejoin_within(server, 0));
        }
    }

    /// Changes a group's topology, if that is possible now.
    fn change(&mut self, node: usize, change: Change) {
        let now = self.topology_now();
        let group = self.groups.groups[node].as_mut().expect("a group");
        let is_up = |member: usize| self.servers[group.servers[member]].answers();
        let are_up = match change {
            Change::Follow(member, primary) | Change::Join(member, primary) => {
                is_up(member) && is_up(primary)
            }
            _ => true,
        };
        if !are_up || !group.topology.allows(change) {
            return;
        }
        note!(self, "{}: {change:?} of the servers {:?}", NodeId::new(node), group.servers);
        if matches!(change, Change::Follow(member, primary) if group.topology.primary_of(member) == Some(primary))
        {
            self.counters.add(Seen::ReplicaReconnected);
        }
        group.topology.apply(change, now);
        match change {
            Change::Promote(member) => {
                group.current = member;
                self.groups.has_failed_over = true;
                let membership = &mut self.servers[group.servers[member]].membership;
                (membership.is_replica, membership.promoted) = (false, Some(self.now));
                if membership.lags {
                    self.counters.add(Seen::PromotedWithLag);
                }
            }
            Change::Follow(member, primary) | Change::Join(member, primary) => {
                if group.current == member {
                    group.current = primary;
                }
                let server = group.servers[member];
                self.demote(server);
                self.synchronise(server);
            }
            Change::Synchronise(member) => {
                let server = group.servers[member];
                self.synchronise(server);
            }
            Change::Restore(member) => self.servers[group.servers[member]].start(self.now),
            Change::Cut(_) | Change::Prune(_) | Change::Backup(_) => {}
        }
    }

    fn demote(&mut self, server: usize) {
        let membership = &mut self.servers[server].membership;
        if !std::mem::replace(&mut membership.is_replica, true) {
            membership.demoted = Some(self.now);
            self.drop_clients(server);
        }
    }

    /// A server has connected to a primary, which may have a majority now.
    fn synchronise(&mut self, server: usize) {
        let Some((group, member)) = self.group_of(server) else { return };
        let Some(primary) = group.topology.primary_of(member) else { return };
        let has_majority = group.followers(primary).count() >= group.setup.confirm.into();
        let primary = group.servers[primary];
        self.groups.may_have_lost_records |=
            has_majority && self.servers[primary].membership.missed_record;
        self.replicate(primary, 1_000);
    }
}
