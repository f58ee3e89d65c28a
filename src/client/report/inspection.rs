//! The state of one lock, as each node reported it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::format::rounded;
use super::holder::HolderInfo;
use super::outcome::Outcome;
use crate::protocol::lock::message::{Found, HolderValue, Key, Reply};
use crate::protocol::lock::{Instant, NodeId, Quorum};
use crate::protocol::primitives::holder::{LockState, Occupancy, lock_state, value_in};
use crate::protocol::primitives::revocation::may_be_owner;
use crate::runtime::epoch::Epoch;

/// The state of one lock on all nodes, from [`Redlock::inspect`](crate::Redlock::inspect). It may
/// have changed since the nodes replied. `Display` prints one line per node.
#[derive(Clone, PartialEq, Eq)]
pub struct Inspection {
    key: Key,
    quorum: Quorum,
    nodes: Arc<[NodeInspection]>,
    state: LockState,
    /// The value that a majority has.
    value: Option<String>,
    is_revoked: bool,
    looks_like_lock: bool,
    pub(crate) info: Option<HolderInfo>,
    pub(crate) readers: Option<u32>,
    pub(crate) is_writer_waiting: bool,
    /// Whether that writer is in no queue, and so in no node's count.
    pub(crate) is_writer_unqueued: bool,
}

/// One node's result in an [`Inspection`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeInspection {
    /// The node's address, without credentials.
    pub address: Arc<str>,
    /// The lock's state on this node, or why it could not be read.
    pub state: Result<NodeState, String>,
}

/// The state of a lock on one node.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeState {
    /// The key's value, abbreviated as in [`Outcome::Held`]; `None` if the lock is free.
    pub holder: Option<String>,
    /// The key's value with all 32 hex digits, for comparison with
    /// [`LockGuard::value`](crate::LockGuard::value). Another program's value is in quotes, and may
    /// be a secret.
    pub value: Option<String>,
    /// The key's remaining TTL; `None` if the lock is free or never expires.
    pub remaining: Option<Duration>,
    /// The number of waiters queued on this node. Usually a single node keeps the whole queue.
    pub waiting: u32,
    /// The same value as a type, for the CLI.
    #[doc(hidden)]
    pub stored: Option<HolderValue>,
}

impl Inspection {
    /// Builds an inspection from each node's reply.
    pub(crate) fn new(key: &Key, told: Vec<Reply>, epoch: &Epoch) -> Self {
        let quorum = epoch.quorum;
        let now = epoch.clock.now();
        let state =
            lock_state(quorum, &told, |node| match told.get(node.index()).and_then(value_in) {
                Some(_) => epoch.node_table.last_verdict(node).for_held_keys().objection(now),
                None => epoch.node_table.last_verdict(node).objection_to_absence(now),
            });
        let held = match Occupancy::of(quorum, &told) {
            Occupancy::Held(value) => Some(value),
            Occupancy::Vacant | Occupancy::Unknown => None,
        };
        let looks_like_lock = match &held {
            Some(value) => may_be_owner(value),
            None => told.iter().filter_map(value_in).all(may_be_owner),
        };

        let on_node = |told| match told {
            Reply::Found(Found { holder, waiting }) => Ok(NodeState {
                remaining: holder.as_ref().and_then(|holder| holder.remaining),
                value: holder.as_ref().map(|holder| holder.value.whole()),
                stored: holder.as_ref().map(|holder| holder.value.clone()),
                holder: holder.map(|holder| holder.value.to_string()),
                waiting,
            }),
            other => Err(Outcome::new(&other, Instant::default()).to_string()),
        };
        let nodes = told.into_iter().zip(epoch.nodes.iter()).map(|(told, node)| NodeInspection {
            address: node.address().clone(),
            state: on_node(told),
        });

        Self {
            key: key.clone(),
            quorum,
            nodes: nodes.collect(),
            state,
            value: held.as_ref().map(HolderValue::whole),
            is_revoked: held.is_some_and(|value| value.revoked().is_some()),
            looks_like_lock,
            info: None,
            readers: None,
            is_writer_waiting: false,
            is_writer_unqueued: false,
        }
    }

    /// An inspection in which no node was asked, because the client is closed.
    #[cfg(feature = "blocking")]
    pub(crate) fn of_a_closed_client(key: &Key, epoch: &Epoch) -> Self {
        use crate::protocol::lock::message::NotSent;

        let unasked = epoch.nodes.iter().map(|_| Reply::NotSent(NotSent::Closed));
        Self::new(key, unasked.collect(), epoch)
    }

    /// Whether the lock is held or free, or the replies cannot tell.
    pub fn state(&self) -> LockState {
        self.state
    }

    /// The per-node results, in configured order.
    pub fn nodes(&self) -> &[NodeInspection] {
        &self.nodes
    }

    /// The holder's abbreviated value, if a majority of the nodes has it. It may belong to a holder
    /// whose validity has just ended. `None` does not mean that the lock is free: ask
    /// [`state`](Self::state).
    ///
    /// During a reconfiguration a majority of either list suffices, because the holder may know
    /// only that list.
    pub fn holder(&self) -> Option<&str> {
        let mut states = self.nodes.iter().filter_map(|node| node.state.as_ref().ok());
        states.find(|state| state.value == self.value)?.holder.as_deref()
    }

    /// The key on the servers, prefix included.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The holder's full value, if a majority of the nodes has it. Pass it to
    /// [`Redlock::revoke`](crate::Redlock::revoke). Do not log it, since it may be an
    /// application's secret.
    pub fn value(&self) -> Option<&str> {
        self.value.as_deref()
    }

    /// The holder's description, if it has published one. It is never that of an earlier holder.
    pub fn holder_info(&self) -> Option<&HolderInfo> {
        self.info.as_ref()
    }

    /// The number of readers, if the lock is held for reading.
    pub fn readers(&self) -> Option<u32> {
        self.readers
    }

    /// Whether the key has a tombstone: its holder was revoked, or has lost the lock in a loss of
    /// data and may still be working. The lock is free once that holder has stopped, or its keys
    /// expire.
    pub fn is_revoked(&self) -> bool {
        self.is_revoked
    }

    /// Whether the majority's value, or else every value, may be a lock's owner, of this or another
    /// Redlock library. If not, the key probably holds an application's data. This is a guess: any
    /// random token passes, such as a session's.
    pub fn looks_like_lock(&self) -> bool {
        self.looks_like_lock
    }

    /// Whether a quorum replied, and no node has the key.
    pub(crate) fn is_gone(&self) -> bool {
        let replied = self.nodes.iter().enumerate().filter(|(_, node)| node.state.is_ok());
        self.quorum.is_reached_by(replied.map(|(index, _)| NodeId::new(index)).collect())
            && self.nodes.iter().all(|node| node.holder().is_none())
            && !self.is_writer_waiting
    }

    /// The number of queued waiters, summed over the nodes that replied. It omits the first waiter
    /// while the queue's node has reserved the key for it, which happens during a hand-over and
    /// when the holder has no key on that node. The waiters of a killed process count until the
    /// holder releases the lock.
    pub fn waiting(&self) -> u32 {
        let queued = self.nodes.iter().filter_map(|node| Some(node.state.as_ref().ok()?.waiting));
        queued.fold(self.is_writer_unqueued.into(), u32::saturating_add)
    }

    /// Whether a writer holds back new readers while it waits for the present ones. It counts as
    /// [`waiting`](Self::waiting).
    pub fn is_writer_waiting(&self) -> bool {
        self.is_writer_waiting
    }
}

impl NodeInspection {
    fn holder(&self) -> Option<&str> {
        self.state.as_ref().ok()?.holder.as_deref()
    }
}

/// Leaves out the whole value, which may be an application's secret.
impl fmt::Debug for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspection")
            .field("key", &self.key)
            .field("state", &self.state)
            .field("nodes", &self.nodes)
            .field("is_revoked", &self.is_revoked)
            .field("info", &self.info)
            .field("readers", &self.readers)
            .field("is_writer_waiting", &self.is_writer_waiting)
            .finish_non_exhaustive()
    }
}

/// Leaves out the whole value, which may be an application's secret.
impl fmt::Debug for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeState")
            .field("holder", &self.holder)
            .field("remaining", &self.remaining)
            .field("waiting", &self.waiting)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holder = match (self.holder(), self.readers, &self.info) {
            (_, Some(1), _) => "1 reader".to_owned(),
            (_, Some(readers), _) => format!("{readers} readers"),
            (Some(holder), _, Some(info)) => format!("{holder} ({info})"),
            (holder, ..) => holder.unwrap_or("no client").to_owned(),
        };
        let state = if self.state == LockState::Unknown {
            "holder unknown".to_owned()
        } else {
            format!("held by {holder}")
        };
        // The queue may be on a node that has not replied.
        let is_complete = self.nodes.iter().all(|node| node.state.is_ok());
        let scope = if is_complete { "" } else { " on the nodes that replied" };
        writeln!(f, "lock \"{}\": {state}, {} waiting{scope}", self.key, self.waiting())?;

        for (index, NodeInspection { address, state }) in self.nodes.iter().enumerate() {
            write!(f, "n{} {address}: ", index + 1)?;
            match state {
                Err(why) => writeln!(f, "{why}")?,
                Ok(NodeState { holder, remaining, waiting, .. }) => {
                    write!(f, "{}", holder.as_deref().unwrap_or("free"))?;
                    remaining.map_or(Ok(()), |left| write!(f, " for another {}", rounded(left)))?;
                    writeln!(f, ", {waiting} waiting")?;
                }
            }
        }
        Ok(())
    }
}
