//! Each node's replication: its primary and replicas for reports, and its confirmation for counting replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::{NodeTable, lock};
use crate::protocol::group::Confirmation;
use crate::protocol::message::ServerMessage;
use crate::protocol::quorum::NodeId;
use crate::protocol::time::Instant;

/// What is known of a node's replication.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupInfo {
    /// Whether the address names a replicated group: its primary is discovered, or must be confirmed.
    pub(crate) is_group: bool,
    pub(crate) confirm: Option<u8>,
    /// The primary that discovery returned for the latest connection.
    pub(crate) primary: Option<Arc<str>>,
    pub(crate) replicas: Vec<Replica>,
    /// Why the primary is not confirmed.
    pub(crate) unconfirmed: Option<ServerMessage>,
    /// Whether the last connection attempt showed that the address cannot work as written.
    pub(crate) is_misconfigured: bool,
    /// If the address leads to a Sentinel, the groups that it monitors.
    pub(crate) monitored: Option<Vec<Arc<str>>>,
}

/// A replica, as its primary reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) address: Arc<str>,
    /// Whether it has acknowledged nothing on its current connection.
    pub(crate) is_syncing: bool,
    /// Whether it has acknowledged nothing for some seconds. A primary lists a vanished replica for up to a minute.
    pub(crate) is_silent: bool,
}

impl Replica {
    pub(crate) fn is_in_sync(&self) -> bool {
        !self.is_syncing && !self.is_silent
    }
}

/// The atomic form of a node's [`Confirmation`]. Only the node's own task writes it and counts replies with it, so no
/// vote sees a partial update.
#[derive(Debug, Default)]
pub(super) struct ConfirmationCell {
    is_required: AtomicBool,
    times: [AtomicU64; 3],
}

impl NodeTable {
    /// From now on the node's replies count only within this confirmation.
    pub(crate) fn set_confirmation(&self, node: NodeId, confirmation: Confirmation) {
        let Some(cell) = self.confirmations.get(node.index()) else { return };
        let Confirmation { until, grants_from, extends_from } = confirmation;
        for (cell, time) in cell.times.iter().zip([until, grants_from, extends_from]).rev() {
            cell.store(time.as_nanos(), Ordering::Release);
        }
        cell.is_required.store(true, Ordering::Release);
    }

    /// `None` if the node needs no confirmation.
    pub(super) fn confirmation(&self, node: NodeId) -> Option<Confirmation> {
        let cell =
            self.confirmations.get(node.index()).filter(|cell| cell.is_required.load(Ordering::Acquire))?;
        let [until, grants_from, extends_from] =
            cell.times.each_ref().map(|time| Instant::from_nanos(time.load(Ordering::Acquire)));
        Some(Confirmation { until, grants_from, extends_from })
    }

    pub(crate) fn group(&self, node: NodeId) -> GroupInfo {
        self.update_group(node, |group| group.clone()).unwrap_or_default()
    }

    pub(crate) fn update_group<T>(
        &self,
        node: NodeId,
        update: impl FnOnce(&mut GroupInfo) -> T,
    ) -> Option<T> {
        lock(&self.groups).get_mut(node.index()).map(update)
    }
}
