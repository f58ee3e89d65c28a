//! Counting the votes on one request to all nodes. Acquires, extensions and releases are counted
//! alike.

use std::time::Duration;

use crate::protocol::lock::message::{
    Holder, HolderValue, NotSent, Owner, Reply, Uncounted, Unknown,
};
use crate::protocol::lock::per_node::PerNode;
use crate::protocol::lock::verdict::Verdict;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum, majority};

/// The outcome of a round so far.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Tally {
    Pending,
    /// A quorum granted.
    Reached,
    /// Too many nodes did not grant: a quorum can no longer be reached.
    OutOfReach,
}

/// One node's vote in a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Vote<'a> {
    /// The node's reply; `None` while it is pending.
    pub reply: Option<&'a Reply>,
    /// The time from the start of the round to the reply, with microsecond resolution.
    pub elapsed: Duration,
}

/// A vote in compact form, because a client may hold 100,000 leases. Nearly all replies are one of
/// a few simple kinds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct PackedVote {
    kind: VoteKind,
    micros: u32,
    /// See [`Round::note_delayed_holder`].
    is_delayed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum VoteKind {
    #[default]
    Pending,
    Granted,
    Absent,
    NotOurs,
    /// The full reply is in [`Round::others`].
    Other,
}

/// The votes on one request to all nodes. Upholds rule 6: the round is decided as early as
/// possible, and the verdict never changes. Later votes only affect the report.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Round {
    quorum: Quorum,
    started: Instant,
    tally: Tally,
    votes: PerNode<PackedVote>,
    others: Vec<(NodeId, Reply)>,
    /// The nodes of these two kinds in `votes`, which every reply asks for several times.
    granted: NodeSet,
    pending: NodeSet,
}

impl Round {
    /// Starts a round. `started` must precede its first send (rule 1).
    pub fn new(quorum: Quorum, started: Instant) -> Self {
        Self {
            quorum,
            started,
            tally: Tally::Pending,
            votes: PerNode::new(quorum.node_count()),
            others: Vec::new(),
            granted: NodeSet::EMPTY,
            pending: NodeSet::first(quorum.node_count()),
        }
    }

    /// Reuses this value for a new round.
    pub fn restart(&mut self, started: Instant) {
        self.started = started;
        self.tally = Tally::Pending;
        self.votes.fill(PackedVote::default());
        self.others = Vec::new();
        self.granted = NodeSet::EMPTY;
        self.pending = NodeSet::first(self.votes.len());
    }

    pub fn started(&self) -> Instant {
        self.started
    }

    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// The votes, in the order of the nodes.
    pub fn votes(&self) -> impl Iterator<Item = Vote<'_>> {
        (0..self.votes.len()).filter_map(|index| self.vote(NodeId::new(index)))
    }

    /// One node's vote; `None` if there is no such node.
    pub fn vote(&self, node: NodeId) -> Option<Vote<'_>> {
        let cast = self.votes.get(node.index())?;
        let reply = match cast.kind {
            VoteKind::Pending => None,
            VoteKind::Granted => Some(&Reply::Granted),
            VoteKind::Absent => Some(&Reply::Absent),
            VoteKind::NotOurs => Some(&Reply::NotOurs),
            VoteKind::Other => {
                self.others.iter().find(|(other, _)| *other == node).map(|(_, reply)| reply)
            }
        };
        Some(Vote { reply, elapsed: Duration::from_micros(u64::from(cast.micros)) })
    }

    /// For the model checker: erases how long each node took to vote.
    pub(super) fn erase_timings(&mut self) {
        self.votes.iter_mut().for_each(|vote| vote.micros = 0);
    }

    fn cast(&mut self, node: NodeId, reply: Reply, elapsed: Duration) {
        let Some(cast) = self.votes.get_mut(node.index()) else { return };
        let micros = u32::try_from(elapsed.as_micros()).unwrap_or(u32::MAX);
        let kind = match &reply {
            Reply::Granted | Reply::Fenced(_) => VoteKind::Granted,
            Reply::Absent => VoteKind::Absent,
            Reply::NotOurs => VoteKind::NotOurs,
            _ => VoteKind::Other,
        };
        if cast.kind == VoteKind::Other {
            self.others.retain(|(other, _)| *other != node);
        }
        *cast = PackedVote { kind, micros, ..*cast };
        self.pending.remove(node);
        self.granted.remove(node);
        match kind {
            VoteKind::Granted => self.granted.insert(node),
            VoteKind::Other => self.others.push((node, reply)),
            _ => {}
        }
    }

    /// Records a node's vote. Only the node's first reply counts, except that a later reply
    /// replaces [`Reply::Unknown`]. A vote after the verdict does not change the verdict.
    ///
    /// Returns whether this vote decided the round.
    pub fn record(&mut self, node: NodeId, reply: Reply, at: Instant) -> bool {
        let Some(vote) = self.vote(node) else { return false };
        if !matches!(vote.reply, None | Some(Reply::Unknown(_))) {
            return false;
        }
        let reply =
            if let Reply::HeldWithWaiters(holder) = reply { Reply::Held(holder) } else { reply };
        self.cast(node, reply, at.since(self.started));
        self.decide()
    }

    /// Times out all pending nodes, which leaves the round decided. Returns whether it was
    /// undecided before.
    pub fn expire(&mut self, now: Instant) -> bool {
        let elapsed = now.since(self.started);
        for node in self.pending {
            self.cast(node, Reply::Unknown(Unknown::Timeout(elapsed)), elapsed);
        }
        self.decide()
    }

    /// Counts the reports of a holder as grants that do not count, if all come from groups whose
    /// primary may not vote. The round would have failed without the key too. Returns whether any
    /// vote changed.
    pub fn discount_holders(&mut self, verdict: impl Fn(NodeId) -> Option<Verdict>) -> bool {
        let objection = |node| verdict(node)?.for_held_keys().objection_to_group(self.started);
        let discounted: Option<Vec<_>> = self
            .held()
            .map(|node| Some((node, objection(node)?, self.vote(node)?.elapsed)))
            .collect();
        for (node, why, elapsed) in discounted.iter().flatten() {
            self.cast(*node, Reply::Uncounted(*why), *elapsed);
        }
        discounted.is_some_and(|nodes| !nodes.is_empty())
    }

    fn decide(&mut self) -> bool {
        if self.tally != Tally::Pending {
            return false;
        }
        let granted = self.granted();
        self.tally = if self.quorum.is_reached_by(granted) {
            Tally::Reached
        } else if !self.quorum.is_reached_by(granted | self.pending()) {
            Tally::OutOfReach
        } else {
            Tally::Pending
        };
        self.tally != Tally::Pending
    }

    /// The nodes whose vote is anything but a grant. A free lock has none.
    fn dissenting(&self) -> NodeSet {
        NodeSet::first(self.votes.len()) - self.granted - self.pending
    }

    fn nodes_where(&self, answered: impl Fn(&Reply) -> bool) -> NodeSet {
        let granted = if answered(&Reply::Granted) { self.granted } else { NodeSet::EMPTY };
        let has_answered =
            |node: &NodeId| self.vote(*node).is_some_and(|vote| vote.reply.is_some_and(&answered));
        granted | self.dissenting().filter(has_answered).collect()
    }

    pub fn granted(&self) -> NodeSet {
        self.granted & self.quorum.all()
    }

    /// The nodes that have not replied yet.
    pub fn pending(&self) -> NodeSet {
        self.pending & self.quorum.all()
    }

    /// Whether every vote so far is a grant.
    pub fn is_unanimous(&self) -> bool {
        self.dissenting().is_empty()
    }

    /// How many more votes of any kind can arrive before the round may be decided. Returns `None`
    /// once a node has replied with anything but a grant.
    pub fn deferrable_votes(&self) -> Option<u8> {
        if !self.is_unanimous() {
            return None;
        }
        let mut spare = u8::MAX;
        for list in self.quorum.lists() {
            let to_succeed = majority(list).saturating_sub((list & self.granted).len());
            let to_fail = list.len() - majority(list) + 1;
            spare = spare.min(to_succeed.min(to_fail).saturating_sub(1) as u8);
        }
        Some(spare)
    }

    /// If a quorum has replied but not all of those replies are grants: the time from the round's
    /// start to the latest reply. The timeout for the remaining nodes is derived from it. A node
    /// that may not vote is no more help than one that is down.
    pub fn quorum_replied(&self) -> Option<Duration> {
        let is_vote = |reply: &Reply| reply.is_an_answer() && !matches!(reply, Reply::Uncounted(_));
        let has_replied =
            !self.is_unanimous() && self.quorum.is_reached_by(self.nodes_where(is_vote));
        has_replied.then(|| self.votes().map(|vote| vote.elapsed).max()).flatten()
    }

    /// The time from the round's start to its latest grant.
    pub fn time_of_last_grant(&self) -> Duration {
        let granted = self.votes().filter(|vote| vote.reply == Some(&Reply::Granted));
        granted.map(|vote| vote.elapsed).max().unwrap_or_default()
    }

    /// The nodes that were disconnected, had stopped replying or awaited a probe, if the round
    /// could have succeeded with their grants. A retry may succeed once they are back. A flush of
    /// any database makes a node await a probe.
    pub fn cut_off(&self) -> Option<NodeSet> {
        let cut = self.nodes_where(|reply| {
            matches!(
                reply,
                Reply::Unknown(Unknown::ConnectionLost(_))
                    | Reply::NotSent(NotSent::Down(_) | NotSent::Suspect)
                    | Reply::Uncounted(Uncounted::TooYoung { until: Instant::FAR_FUTURE })
            )
        });
        (!cut.is_empty() && self.quorum.is_reached_by(self.granted() | self.pending() | cut))
            .then_some(cut)
    }

    /// The nodes whose reply to an acquire shows that they may have set the key.
    pub fn may_have_set(&self) -> NodeSet {
        self.nodes_where(|reply| {
            matches!(
                reply,
                Reply::Granted
                    | Reply::Uncounted(_)
                    | Reply::CounterExhausted
                    | Reply::Unknown(Unknown::Error(_))
            )
        })
    }

    /// The nodes that were not asked, or whose outcome is unknown.
    pub fn failed(&self) -> NodeSet {
        self.nodes_where(|reply| !reply.is_an_answer())
    }

    pub fn timed_out(&self) -> NodeSet {
        self.nodes_where(|reply| matches!(reply, Reply::Unknown(Unknown::Timeout(_))))
    }

    /// The nodes that hold the key for another owner.
    pub fn held(&self) -> NodeSet {
        self.nodes_where(|reply| matches!(reply, Reply::Held(_)))
    }

    /// Notes that this node reports another owner during its restart delay. It has granted no lock
    /// since its loss of data, so that key is a waiter's.
    pub(super) fn note_delayed_holder(&mut self, node: NodeId) {
        if let Some(cast) = self.votes.get_mut(node.index()) {
            cast.is_delayed = true;
        }
    }

    /// Those of the [`held`](Self::held) nodes whose key may be a new holder's.
    pub fn held_by_successors(&self) -> NodeSet {
        self.held().filter(|node| !self.votes[node.index()].is_delayed).collect()
    }

    /// The nodes that granted during their restart delay.
    fn young(&self) -> NodeSet {
        self.nodes_where(|reply| matches!(reply, Reply::Uncounted(Uncounted::TooYoung { .. })))
    }

    /// Whether only the restart delay prevents a quorum: the round would succeed if the grants of
    /// delayed nodes counted, and the other nodes are too few even without a rival's keys.
    pub fn is_young_only(&self) -> bool {
        let (young, held) = (self.young(), self.held());
        let is_lost_to_a_rival =
            !held.is_empty() && self.quorum.is_reached_by(self.granted() | held | self.pending());
        !young.is_empty()
            && self.quorum.is_reached_by(self.granted() | young)
            && !is_lost_to_a_rival
    }

    /// When enough nodes will have left their restart delay to complete a quorum, assuming that the
    /// nodes which have yet to reply grant. If the delayed nodes are too few for that, the time at
    /// which the last delay ends. `None` if no node is delayed.
    pub fn delayed_until(&self) -> Option<Instant> {
        let young = || {
            self.votes().enumerate().filter_map(|(index, vote)| match vote.reply {
                Some(Reply::Uncounted(Uncounted::TooYoung { until })) => {
                    Some((*until, NodeId::new(index)))
                }
                _ => None,
            })
        };
        let last = young().map(|(until, _)| until).max()?;
        Some(self.quorum.reached_at(self.granted() | self.pending(), young()).unwrap_or(last))
    }

    /// The nodes that certainly do not have this owner.
    pub fn denied(&self) -> NodeSet {
        self.nodes_where(Reply::denies_ownership)
    }

    /// The nodes that have this owner's key, whether their vote counts or not.
    pub fn with_key(&self) -> NodeSet {
        self.nodes_where(|reply| matches!(reply, Reply::Granted | Reply::Uncounted(_)))
    }

    /// The nodes that have a tombstone under the key.
    pub fn revoked(&self) -> NodeSet {
        self.nodes_where(
            |reply| matches!(reply, Reply::Held(holder) if holder.value.revoked().is_some()),
        )
    }

    /// Whether a node has the tombstone of this owner.
    pub fn is_revoked(&self, owner: Owner) -> bool {
        !self.nodes_where(|reply| reply.revokes(owner)).is_empty()
    }

    /// Whether this release round may have hit a revoked key. That is so if a reply shows a
    /// tombstone. It is also possible after a failed native compare-and-delete, which does not
    /// report the key's value.
    pub fn may_have_met_tombstone(&self) -> bool {
        let may_be = |reply: &Reply| match reply {
            Reply::Held(holder) => holder.value.revoked().is_some(),
            _ => *reply == Reply::NotOurs,
        };
        !self.nodes_where(may_be).is_empty()
    }

    /// Whether a release that had to be repeated is confirmed by a quorum. This round has the votes
    /// of the first attempt, and `replies` has each node's reply to the second.
    ///
    /// `kept` are the nodes that can have lost the key only through this release. If one of them no
    /// longer has the key, the first attempt must have deleted it.
    pub fn is_released_after(&self, replies: &[Reply], kept: NodeSet) -> bool {
        let confirms = |node: &NodeId| {
            let reply = replies.get(node.index());
            reply.is_some_and(|reply| {
                reply.is_granted() || reply.denies_ownership() && kept.contains(*node)
            })
        };
        self.quorum.is_reached_by(self.granted() | self.quorum.all().filter(confirms).collect())
    }

    /// Whether a quorum would be possible if the nodes with exhausted fencing counters had granted.
    pub fn tokens_exhausted(&self) -> bool {
        let spent = self.nodes_where(|reply| matches!(reply, Reply::CounterExhausted));
        !spent.is_empty() && self.quorum.is_reached_by(self.granted() | spent | self.pending())
    }

    /// Whether so many nodes were not asked because of the client's backlog that no quorum is left.
    pub fn is_overload(&self) -> bool {
        !self.quorum.is_reached_without(
            self.nodes_where(|reply| *reply == Reply::NotSent(NotSent::Backlog)),
        )
    }

    /// Whether so many nodes permanently forbid the command that a retry cannot reach a quorum.
    pub fn is_forbidden(&self) -> bool {
        let forbidding = self.nodes_where(|reply| {
            matches!(reply, Reply::Forbidden(_) | Reply::NotSent(NotSent::Unsafe))
        });
        !self.quorum.is_reached_without(forbidding)
    }

    /// Whether a quorum would be possible if the nodes with another holder had granted. This
    /// distinguishes contention from an outage.
    pub fn is_contention(&self) -> bool {
        let held = self.held();
        !held.is_empty()
            && self.quorum.is_reached_by(self.granted() | self.young() | held | self.pending())
    }

    /// Returns a holder that may have the key on a majority, assuming that it also has the nodes
    /// that gave no definite reply. Returns `None` if there is none, as after a split vote.
    ///
    /// With two node lists, a majority of either is enough, because the holder may know only one of
    /// them.
    pub fn majority_holder(&self) -> Option<&HolderValue> {
        let telling = self.nodes_where(|reply| {
            matches!(
                reply,
                Reply::Granted
                    | Reply::Uncounted(_)
                    | Reply::Held(_)
                    | Reply::Absent
                    | Reply::NotOurs
            )
        });
        let silent = self.quorum.all() - telling;

        let mut values = self.votes().filter_map(|vote| match vote.reply {
            Some(Reply::Held(holder)) => Some(&holder.value),
            _ => None,
        });
        values.find(|value| {
            let same = self.nodes_where(|reply| match reply {
                Reply::Held(holder) => {
                    holder.value == **value || holder.value == HolderValue::Unnamed
                }
                _ => false,
            });
            self.quorum.may_hold(same | silent)
        })
    }

    /// Whether a waiter's failed claim suggests that another client holds the lock, as opposed to a
    /// split vote.
    ///
    /// This is stricter than [`Round::majority_holder`]. Pending nodes are assumed to have that
    /// client's key, but unreachable nodes are not. Nor is `ours`, the node that reserved the key
    /// for the waiter.
    pub fn shows_a_holder(&self, ours: NodeId) -> bool {
        // With two node lists, do not count pending nodes. One refusal can then decide the round
        // while most nodes are pending, and it may come from another waiter's reservation. The two
        // waiters would each take the other for the holder forever.
        let mut open = if self.quorum.is_joint() { NodeSet::EMPTY } else { self.pending() };
        open.remove(ours);
        self.votes().any(|vote| match vote.reply {
            Some(Reply::Held(Holder { value, .. })) => {
                let same =
                    |reply: &Reply| matches!(reply, Reply::Held(other) if other.value == *value);
                let nodes = self.nodes_where(same) | open;
                // A reservation is on one node, which is a majority if one of the two lists has no
                // other.
                self.quorum.may_hold(nodes) && (nodes.len() > 1 || !self.quorum.is_joint())
            }
            _ => false,
        })
    }

    /// Whether the lock is blocked by keys that will never expire: every refusing node has a
    /// redquorum owner's key without a TTL.
    pub fn is_endless(&self) -> bool {
        let holders = || {
            self.votes().filter_map(|vote| match vote.reply {
                Some(Reply::Held(holder)) => Some(holder),
                _ => None,
            })
        };
        let endless = |holder: &Holder| {
            holder.remaining.is_none() && matches!(holder.value, HolderValue::Owner(_))
        };
        holders().next().is_some() && holders().all(endless)
    }

    /// The shortest remaining TTL that a node reported for another holder's key. A retry may
    /// succeed after that time.
    pub fn shortest_remaining(&self) -> Option<Duration> {
        let remaining = self.votes().filter_map(|vote| match vote.reply {
            Some(Reply::Held(holder)) => holder.remaining,
            _ => None,
        });
        remaining.min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;
    use crate::protocol::lock::message::{Owner, Unknown};

    fn round(nodes: usize) -> Round {
        Round::new(Quorum::of(nodes).unwrap(), Instant::default())
    }

    fn held_by(byte: u8) -> Reply {
        Reply::Held(Holder {
            value: HolderValue::Owner(Owner::from_bytes([byte; 16])),
            remaining: None,
        })
    }

    fn record(round: &mut Round, node: usize, reply: Reply) -> bool {
        round.record(NodeId::new(node), reply, Instant::default())
    }

    /// Casts the votes of the first nodes.
    fn cast(round: &mut Round, votes: impl IntoIterator<Item = Reply>) {
        for (node, reply) in votes.into_iter().enumerate() {
            record(round, node, reply);
        }
    }

    /// A round of five nodes, after these votes.
    fn after(votes: &[Reply]) -> Round {
        let mut round = round(5);
        cast(&mut round, votes.iter().cloned());
        round
    }

    fn down() -> Reply {
        Reply::NotSent(crate::protocol::lock::message::NotSent::Suspect)
    }

    /// Rule 6: a round succeeds at Q grants, although two nodes have not replied.
    #[test]
    fn a_round_succeeds_as_soon_as_a_quorum_has_granted() {
        let mut round = round(5);
        assert!(!record(&mut round, 0, Reply::Granted));
        assert!(!record(&mut round, 1, Reply::Granted));
        assert!(record(&mut round, 2, Reply::Granted));
        assert_eq!(round.tally(), Tally::Reached);
    }

    /// Rule 6: a round fails as soon as Q grants are impossible.
    #[test]
    fn a_round_fails_as_soon_as_a_quorum_is_impossible() {
        let mut round = round(5);
        for node in 0..3 {
            record(&mut round, node, held_by(1));
        }
        assert_eq!(round.tally(), Tally::OutOfReach);
        assert_eq!(round.pending().len(), 2);
    }

    /// Rule 5: unknown is never counted as a grant, and a late grant does not change the verdict.
    #[test]
    fn late_grant_is_reported_and_changes_nothing() {
        let mut round = round(3);
        record(&mut round, 0, Reply::Granted);
        assert!(round.expire(Instant::default()));
        assert_eq!(round.tally(), Tally::OutOfReach);

        assert!(!record(&mut round, 1, Reply::Granted));
        assert_eq!(round.tally(), Tally::OutOfReach);
        assert_eq!(round.granted().len(), 2);
    }

    #[test]
    fn a_node_votes_once() {
        let mut round = round(3);
        record(&mut round, 0, held_by(1));
        record(&mut round, 0, Reply::Granted);
        assert!(round.granted().is_empty());
        assert!(!round.record(NodeId::new(7), Reply::Granted, Instant::default()), "no such node");
    }

    #[test]
    fn a_failed_round_distinguishes_contention_from_an_outage() {
        assert!(after(&[down(), down(), held_by(1), held_by(1), held_by(1)]).is_contention());
        assert!(!after(&[down(), down(), down(), held_by(1), held_by(1)]).is_contention());
    }

    #[test]
    fn split_vote_has_no_majority_holder() {
        let held = after(&[Reply::Granted, held_by(1), held_by(1), held_by(1)]);
        assert_eq!(held.majority_holder(), Some(&HolderValue::Owner(Owner::from_bytes([1; 16]))));

        let split = after(&[Reply::Granted, Reply::Granted, held_by(1), held_by(1), held_by(2)]);
        assert_eq!(split.majority_holder(), None);
    }

    /// Every vote is returned as recorded. Simple and replaced votes use no heap storage.
    #[test]
    fn a_round_reports_each_nodes_original_reply() {
        let unknown = || Reply::Unknown(Unknown::Closed);
        let mut round = round(5);
        let votes = [Reply::Granted, Reply::Absent, Reply::NotOurs, unknown(), unknown()];
        for (node, reply) in votes.iter().enumerate() {
            record(&mut round, node, reply.clone());
        }
        let cast: Vec<_> = round.votes().map(|vote| vote.reply.cloned()).collect();
        assert_eq!(cast, votes.map(Some));
        assert_eq!(round.others.len(), 2);

        record(&mut round, 3, Reply::Absent);
        assert_eq!(round.vote(NodeId::new(4)).unwrap().reply, Some(&unknown()));
        record(&mut round, 4, held_by(1));
        let cast: Vec<_> = round.votes().skip(3).map(|vote| vote.reply.cloned()).collect();
        assert_eq!(cast, [Some(Reply::Absent), Some(held_by(1))]);
        assert_eq!(round.others.len(), 1);
    }

    /// The restart delay is the only obstacle if the delayed nodes would complete a quorum.
    #[test]
    fn the_restart_delay_is_reported_if_it_is_the_only_cause() {
        let young = || Reply::Uncounted(Uncounted::TooYoung { until: Instant::FAR_FUTURE });
        for (grants, guards, alone) in
            [(2, 1, true), (1, 2, true), (0, 3, true), (1, 1, false), (0, 2, false), (3, 0, false)]
        {
            let mut round = round(5);
            let votes = std::iter::repeat_n(Reply::Granted, grants)
                .chain(std::iter::repeat_with(young).take(guards));
            cast(&mut round, votes);
            assert_eq!(round.is_young_only(), alone, "{grants} grants, {guards} young");
        }
    }

    /// A failure is contention only if a node reports another holder. The nodes that granted, have
    /// another holder or are still pending must also form a quorum.
    #[test]
    fn contention_requires_another_holder() {
        let young = || Reply::Uncounted(Uncounted::TooYoung { until: Instant::FAR_FUTURE });
        let cases: [(&[Reply], bool); 4] = [
            (&[Reply::Granted, young(), held_by(1), down(), down()], true),
            (&[Reply::Granted, Reply::Granted, down(), down()], false),
            (&[held_by(1), down(), down()], true),
            (&[held_by(1), down(), down(), down()], false),
        ];
        for (votes, contention) in cases {
            assert_eq!(after(votes).is_contention(), contention, "{votes:?}");
        }
    }

    /// Exhausted fencing counters are the cause of a failure if their nodes' grants would have made
    /// a quorum possible.
    #[test]
    fn exhausted_fencing_counters_are_reported_as_the_cause() {
        let spent = || Reply::CounterExhausted;
        let cases: [(&[Reply], bool); 5] = [
            (&[spent(), spent(), spent()], true),
            (&[Reply::Granted, spent(), spent(), down(), down()], true),
            (&[spent(), down(), down()], true),
            (&[spent(), down(), down(), down()], false),
            (&[Reply::Granted, Reply::Granted, down(), down()], false),
        ];
        for (votes, tokens_exhausted) in cases {
            assert_eq!(after(votes).tokens_exhausted(), tokens_exhausted, "{votes:?}");
        }
    }

    /// Another client is assumed to hold the lock if the nodes that name it, plus the pending
    /// nodes, form a quorum. The node that reserved the key for this waiter is not counted.
    #[test]
    fn a_holder_is_assumed_if_its_nodes_and_the_pending_nodes_form_a_quorum() {
        let ours = 4;
        let granted = Reply::Granted;
        let cases: [(&[Reply], bool); 6] = [
            (&[held_by(1), held_by(1), held_by(1), granted.clone(), granted.clone()], true),
            (&[held_by(1), held_by(1), granted.clone()], true),
            (&[held_by(1), held_by(1), granted.clone(), granted.clone()], false),
            (&[held_by(1), held_by(1), held_by(2), down(), down()], false),
            (&[held_by(1), granted.clone(), granted.clone()], false),
            (&[granted.clone(), granted.clone(), granted], false),
        ];
        for (votes, shows) in cases {
            assert_eq!(after(votes).shows_a_holder(NodeId::new(ours)), shows, "{votes:?}");
        }
        let whole = after(&[held_by(1), held_by(1), held_by(1), Reply::Granted, Reply::Granted]);
        assert!(whole.majority_holder().is_some(), "all have answered, and three name one");
    }

    /// With two node lists, pending nodes are not assumed to have the holder's key. Otherwise two
    /// waiters at the front of different queues would each take the other for the holder forever.
    #[test]
    fn with_two_node_lists_pending_nodes_do_not_count_towards_a_holder() {
        let list = |nodes: &[usize]| nodes.iter().copied().map(NodeId::new).collect();
        let quorum = Quorum::joint(list(&[0, 1]), list(&[2, 3, 4])).unwrap();
        let mut round = Round::new(quorum, Instant::default());
        let ours = NodeId::new(4);

        record(&mut round, 0, held_by(1));
        assert_eq!(round.tally(), Tally::OutOfReach);
        assert!(!round.shows_a_holder(ours));

        record(&mut round, 1, held_by(1));
        assert!(round.shows_a_holder(ours));
    }

    #[test]
    fn a_reservation_on_a_list_of_one_node_is_not_taken_for_a_holder() {
        let quorum =
            Quorum::joint(NodeSet::first(1), NodeSet::first(4) - NodeSet::first(1)).unwrap();
        let mut round = Round::new(quorum, Instant::default());
        record(&mut round, 0, held_by(1));
        assert!(!round.shows_a_holder(NodeId::new(1)));
    }

    /// The lock is reported as never expiring if every refusing node names a redquorum owner and no
    /// TTL.
    #[test]
    fn keys_without_a_ttl_are_recognised() {
        let held = |value: HolderValue, millis: Option<u64>| {
            Reply::Held(Holder { value, remaining: millis.map(Duration::from_millis) })
        };
        let ours = || HolderValue::Owner(Owner::from_bytes([7; 16]));
        for (votes, endless) in [
            ([held(ours(), None), Reply::Granted, down()], true),
            ([held(ours(), None), held(ours(), None), Reply::Granted], true),
            ([held(ours(), None), held(ours(), Some(9)), Reply::Granted], false),
            ([held(HolderValue::Unnamed, None), Reply::Granted, down()], false),
            ([Reply::Granted, Reply::Granted, down()], false),
        ] {
            let mut round = round(3);
            cast(&mut round, votes.clone());
            assert_eq!(round.is_endless(), endless, "{votes:?}");
        }
    }

    #[test]
    fn the_shortest_remaining_ttl_is_reported() {
        let held = |millis: Option<u64>| {
            Reply::Held(Holder {
                value: HolderValue::Unnamed,
                remaining: millis.map(Duration::from_millis),
            })
        };
        let mut round = round(5);
        assert_eq!(round.shortest_remaining(), None);
        cast(&mut round, [held(Some(50)), held(None), held(Some(30)), down()]);
        assert_eq!(round.shortest_remaining(), Some(Duration::from_millis(30)));
    }

    /// Two delayed nodes of three decide the round before the third replies. Its vote may make the
    /// longer delay irrelevant.
    #[test]
    fn the_reported_end_of_the_restart_delay_assumes_that_pending_nodes_grant() {
        let young = |until| Reply::Uncounted(Uncounted::TooYoung { until: at(until) });
        let mut round = Round::new(Quorum::of(3).unwrap(), at(0));
        round.record(NodeId::new(0), young(9_000), at(1));
        round.record(NodeId::new(1), young(100), at(1));
        assert_eq!(round.delayed_until(), Some(at(100)));

        round.record(NodeId::new(2), Reply::Refused("OOM".into()), at(2));
        assert_eq!(round.delayed_until(), Some(at(9_000)));
    }

    fn nodes(indices: &[usize]) -> NodeSet {
        indices.iter().copied().map(NodeId::new).collect()
    }

    /// The caller sleeps through the deferrable votes, so no combination of them may decide the
    /// round.
    #[test]
    fn deferrable_votes_cannot_decide_a_round() {
        for (size, grants, expected) in
            [(1, 0, 0), (3, 0, 1), (4, 0, 1), (5, 0, 2), (5, 1, 1), (5, 2, 0), (6, 0, 2)]
        {
            let mut round = round(size);
            cast(&mut round, vec![Reply::Granted; grants]);
            assert_eq!(round.deferrable_votes(), Some(expected), "{grants} of {size}");
        }
        assert_eq!(after(&[held_by(1)]).deferrable_votes(), None);
    }

    #[test]
    fn the_time_of_a_quorums_replies_is_reported_only_if_they_disagree() {
        let replied = |votes: [Reply; 3]| {
            let mut round = round(5);
            for (node, reply) in votes.into_iter().enumerate() {
                round.record(NodeId::new(node), reply, at(10 * node as u64));
            }
            round.quorum_replied()
        };
        assert_eq!(
            replied([Reply::Granted, held_by(1), Reply::Granted]),
            Some(Duration::from_millis(20))
        );
        assert_eq!(replied([Reply::Granted, down(), Reply::Granted]), None);
        let young = Reply::Uncounted(Uncounted::TooYoung { until: at(5_000) });
        assert_eq!(replied([Reply::Granted, young, Reply::Granted]), None);
        assert_eq!(replied([Reply::Granted, Reply::Granted, Reply::Granted]), None);
    }

    #[test]
    fn cut_off_nodes_are_reported_only_if_they_could_complete_a_quorum() {
        assert_eq!(
            after(&[down(), held_by(1), held_by(1), Reply::Granted]).cut_off(),
            Some(nodes(&[0]))
        );
        assert_eq!(after(&[down(), held_by(1), held_by(1), held_by(1)]).cut_off(), None);
        assert_eq!(after(&[Reply::Granted]).cut_off(), None);
    }

    #[test]
    fn a_script_error_may_have_set_the_key_but_a_refusal_has_not() {
        let failed = Reply::Unknown(Unknown::Error("in a script".into()));
        let replica = Reply::Uncounted(Uncounted::Replica);
        let round =
            after(&[Reply::Granted, Reply::Refused("OOM".into()), failed, held_by(1), replica]);
        assert_eq!(round.may_have_set(), nodes(&[0, 2, 4]));
    }

    #[test]
    fn only_pending_nodes_time_out() {
        let mut round = after(&[Reply::Granted, down(), held_by(1)]);
        assert!(round.expire(at(200)));
        assert_eq!(round.timed_out(), nodes(&[3, 4]));
    }
}
