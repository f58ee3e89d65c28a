//! The state of one lock across the nodes. It is held or free only if a majority of eligible nodes
//! says so.

use std::time::Duration;

use redquorum::protocol::lock::message::HolderValue;
use redquorum::{Inspection, LockState, NodeInspection, NodeState, NodeStatus, NodeVote, Redlock};

use super::nodes::lists;
use super::quorum;
use super::waiters::Waiters;
use crate::exit::Failure;
use crate::output::format::{count, millis, time};
use crate::output::json::HolderDetails;

/// Follows the description of a foreign value that may be a lock's.
pub const NOT_OURS: &str =
    "which redquorum did not write: it is another library's lock, or an application's data";

/// The values of [`LockState`] that the output has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// A majority of the nodes stores the same holder.
    Held,
    /// A majority of the nodes stores no holder and is eligible to vote.
    Free,
    /// No majority supports either conclusion.
    Unknown,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Free => "free",
            Self::Unknown => "unknown",
        }
    }
}

/// The remaining TTL of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expiry {
    In(Duration),
    /// The key has no TTL, so it stays until it is deleted.
    Never,
}

impl Expiry {
    fn of(state: &NodeState) -> Self {
        state.remaining.map_or(Self::Never, Self::In)
    }

    pub fn describe(self) -> String {
        match self {
            Self::In(left) => time(left),
            Self::Never => "never expires".to_owned(),
        }
    }

    pub fn millis(self) -> Option<f64> {
        match self {
            Self::In(left) => Some(millis(left)),
            Self::Never => None,
        }
    }
}

/// An inspection of a lock, combined with each node's vote eligibility.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockView {
    inspection: Inspection,
    votes: Vec<NodeVote>,
    /// The node indices of each list. There are two lists during a reconfiguration.
    lists: Vec<Vec<usize>>,
    needed: usize,
}

fn is_foreign(state: &NodeState) -> bool {
    state.stored.as_ref().is_some_and(HolderValue::is_foreign)
}

/// A key's full value, or only the length of another program's, which may be a secret.
pub fn shown_value(state: &NodeState) -> Option<&str> {
    if is_foreign(state) { state.holder.as_deref() } else { state.value.as_deref() }
}

impl LockView {
    pub async fn fetch(redlock: &Redlock, key: &str) -> Result<Self, Failure> {
        let inspection =
            redlock.inspect(key).await.map_err(|error| Failure::usage(error.to_string()))?;
        Ok(Self::new(inspection, &redlock.nodes()))
    }

    pub fn new(inspection: Inspection, nodes: &[NodeStatus]) -> Self {
        let lists = lists(nodes.iter().enumerate(), |(_, node)| node.list);
        let numbers =
            |(_, list): (_, Vec<(usize, _)>)| list.into_iter().map(|(number, _)| number).collect();
        let votes = nodes.iter().map(|node| node.vote).collect();
        Self {
            inspection,
            votes,
            lists: lists.into_iter().map(numbers).collect(),
            needed: quorum::needed(nodes),
        }
    }

    pub fn nodes(&self) -> &[NodeInspection] {
        self.inspection.nodes()
    }

    pub fn needed(&self) -> usize {
        self.needed
    }

    pub fn answered(&self) -> usize {
        self.nodes().iter().filter(|node| node.state.is_ok()).count()
    }

    pub fn waiters(&self) -> Waiters {
        Waiters {
            seen: self.inspection.waiting(),
            may_be_more: self.answered() < self.nodes().len(),
        }
    }

    pub fn is_writer_waiting(&self) -> bool {
        self.inspection.is_writer_waiting()
    }

    pub fn looks_like_lock(&self) -> bool {
        self.inspection.looks_like_lock()
    }

    /// The states of the nodes in `list` on which the lock has a holder. Full and refused nodes,
    /// and those in their restart delay, are included. Replicas, duplicates and unconfirmed
    /// primaries are not.
    fn holding_nodes<'a>(&'a self, list: &'a [usize]) -> impl Iterator<Item = &'a NodeState> {
        let is_independent = |vote: &NodeVote| {
            matches!(
                vote,
                NodeVote::Counts
                    | NodeVote::Refusing
                    | NodeVote::Unsafe
                    | NodeVote::TooYoung { .. }
            )
        };
        let nodes =
            list.iter().filter_map(|number| self.nodes().get(*number).zip(self.votes.get(*number)));
        let nodes = nodes.filter(move |(_, vote)| is_independent(vote));
        nodes.filter_map(|(node, _)| node.state.as_ref().ok().filter(|state| state.value.is_some()))
    }

    /// Finds a holder that has a majority in one of the node lists. Returns the state of one of its
    /// nodes, and that list. One list is enough, because during a reconfiguration the holder may
    /// not know the other.
    fn majority_holder(&self) -> Option<(&NodeState, &[usize])> {
        self.lists.iter().find_map(|list| {
            let same = |state: &NodeState| {
                self.holding_nodes(list).filter(|other| other.value == state.value).count()
            };
            Some((
                self.holding_nodes(list).find(|state| 2 * same(state) > list.len())?,
                list.as_slice(),
            ))
        })
    }

    /// The majority's holder in short form, for display.
    pub fn holder(&self) -> Option<String> {
        let holder = self.majority_holder()?.0.holder.clone();
        match self.inspection.readers() {
            // Only a cache's ledger still has them.
            Some(0) => Some("readers".to_owned()),
            Some(readers) => Some(count(readers as usize, "reader")),
            None if self.inspection.is_revoked() => Some("a revoked or lost holder".to_owned()),
            None => holder,
        }
    }

    /// Like [`Self::value`], for output.
    pub fn shown_value(&self) -> Option<&str> {
        shown_value(self.majority_holder()?.0)
    }

    /// The key's full value on the majority of nodes, if the lock is held. It may be a secret.
    pub fn value(&self) -> Option<&str> {
        self.majority_holder()?.0.value.as_deref()
    }

    /// Like [`Self::value`], as a type.
    pub fn stored(&self) -> Option<&HolderValue> {
        self.majority_holder()?.0.stored.as_ref()
    }

    /// The holder's metadata for display, falling back to [`Self::holder`].
    pub fn who(&self) -> Option<String> {
        let holder = self.holder()?;
        let mark = if self.inspection.is_revoked() { "(revoked or lost) " } else { "" };
        Some(self.inspection.holder_info().map_or(holder, |info| format!("{mark}{info}")))
    }

    /// The holder's metadata, escaped, with its start time.
    pub fn description(&self) -> Option<String> {
        Some(format!("{}, since {}", self.inspection.holder_info()?, self.details().acquired_at?))
    }

    pub fn details(&self) -> HolderDetails {
        let info = self.inspection.holder_info();
        let acquired_at = info.and_then(|info| jiff::Timestamp::try_from(info.acquired_at).ok());
        HolderDetails {
            metadata: info.map(|info| info.metadata.clone()),
            acquired_at: acquired_at.map(|at| format!("{at:.0}")),
            readers: self.inspection.readers(),
            revoked: self.inspection.is_revoked(),
            holder_is_waiting: info.is_some_and(|info| info.is_waiting),
            writer_is_waiting: self.is_writer_waiting(),
        }
    }

    /// How many nodes store the most frequent value.
    pub fn votes(&self) -> usize {
        let values =
            || self.nodes().iter().filter_map(|node| node.state.as_ref().ok()?.value.as_ref());
        values()
            .map(|value| values().filter(|other| *other == value).count())
            .max()
            .unwrap_or_default()
    }

    /// How long a majority of the nodes will still have the holder's key.
    pub fn remaining(&self) -> Option<Expiry> {
        let (holder, list) = self.majority_holder()?;
        let holding_nodes = self.holding_nodes(list).filter(|state| state.value == holder.value);
        let mut left: Vec<_> = holding_nodes.map(Expiry::of).collect();
        left.sort_by(|a, b| b.cmp(a));
        left.get(list.len() / 2).copied()
    }

    pub fn state(&self) -> State {
        match self.inspection.state() {
            LockState::Held => State::Held,
            LockState::Free => State::Free,
            _ => State::Unknown,
        }
    }

    /// Describes the lock's state in one line.
    pub fn summary(&self) -> String {
        let situation = self.situation();
        if self.state() == State::Unknown { format!("not known: {situation}") } else { situation }
    }

    /// What the key has, if that is not redquorum's and nobody has revoked it.
    fn foreign_value(&self) -> Option<String> {
        let (state, _) = self.majority_holder().filter(|_| !self.inspection.is_revoked())?;
        let value = state.holder.as_deref()?;
        if state.stored == Some(HolderValue::NotALock) {
            Some(value.to_owned())
        } else if !is_foreign(state) {
            None
        } else if self.looks_like_lock() {
            Some(format!("{value}, {NOT_OURS}"))
        } else {
            Some(format!("{value}, which looks like no lock's: check --prefix and the name"))
        }
    }

    /// The names of the nodes that have this vote.
    fn names_of(&self, wanted: NodeVote) -> Vec<String> {
        let nodes = (1..).zip(&self.votes).filter(|(_, vote)| **vote == wanted);
        nodes.map(|(number, _)| format!("n{number}")).collect()
    }

    /// Who holds the lock and who waits, or else what keeps the nodes from telling.
    pub fn situation(&self) -> String {
        let mut waiting = self.waiters().to_string();
        if self.waiters().seen > 0 && self.is_writer_waiting() {
            waiting += "; a writer holds back new readers";
        }

        if let Some((value, expiry)) = self.foreign_value().zip(self.remaining()) {
            let expiry = match expiry {
                Expiry::In(left) => format!("expires in {}", time(left)),
                Expiry::Never => expiry.describe(),
            };
            return format!("its key has {value}. The key {expiry}, {waiting}");
        }

        let answered = self.answered();
        let needed = self.needed();
        let nodes = self.nodes().len();
        let replying = self.nodes().iter().zip(&self.votes).filter(|(node, _)| node.state.is_ok());
        let young = replying.filter(|(_, vote)| matches!(vote, NodeVote::TooYoung { .. })).count();
        let unconfirmed = self.names_of(NodeVote::Unconfirmed);
        let replicas = self.names_of(NodeVote::Replica);

        match (self.state(), self.holder().zip(self.remaining())) {
            (_, Some((holder, Expiry::In(left)))) => {
                format!("held by {holder} for another {}, {waiting}", time(left))
            }
            (_, Some((holder, Expiry::Never))) => {
                format!("held by {holder}, never expires, {waiting}")
            }
            (State::Free, _) => format!("free, {waiting}"),
            _ if answered < needed => {
                format!("{answered} of {nodes} nodes answered, need {needed}")
            }
            _ if nodes - replicas.len() < needed => format!(
                "{} {}, and only a primary can tell who holds a lock",
                replicas.join(", "),
                if replicas.len() == 1 { "is a replica" } else { "are replicas" }
            ),
            _ if !unconfirmed.is_empty() => format!(
                "the primary of {} is not confirmed by its replicas, so it may have been replaced",
                unconfirmed.join(", ")
            ),
            _ if young > 0 => {
                format!(
                    "{young} of {answered} nodes may have forgotten a held lock, as on first use, \
                     or after a server's start or an eviction"
                )
            }
            _ if self.votes.contains(&NodeVote::Unsafe) => {
                "a node's set-up is unsafe, so it cannot show that the lock is free".to_owned()
            }
            _ => {
                format!("{answered} of {nodes} nodes answered, and no majority agrees on a holder")
            }
        }
    }
}
