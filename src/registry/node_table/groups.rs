//! Each node's replication state. The primary and replicas are kept for reports; the primary's
//! confirmation decides whether the node's replies count.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::{NodeEntry, NodeTable};
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::group::Confirmation;

/// What is known of a node's replication.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupInfo {
    /// Whether the address names a replicated group: its primary is discovered, or must be
    /// confirmed.
    pub(crate) is_group: bool,
    pub(crate) confirm: Option<u8>,
    /// The primary that discovery returned for the latest connection.
    pub(crate) primary: Option<Arc<str>>,
    pub(crate) replicas: Vec<Replica>,
    /// Why the primary is not confirmed.
    pub(crate) unconfirmed: Option<ServerMessage>,
    /// When the primary was first confirmed since it took over.
    pub(crate) first_confirmed: Option<Instant>,
    /// If the address leads to a Sentinel, the groups that it monitors.
    pub(crate) monitored: Option<Vec<Arc<str>>>,
}

/// A replica, as its primary reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// For display: without the node's password.
    pub(crate) address: Arc<str>,
    /// For connecting: as the primary wrote it.
    pub(crate) announced: Arc<str>,
    /// Whether it has acknowledged nothing on its current connection.
    pub is_syncing: bool,
    /// Whether it has acknowledged nothing for some seconds. A primary lists a vanished replica for
    /// up to a minute.
    pub(crate) is_silent: bool,
    /// Whether this is only the connection over which another listed replica gets its snapshot.
    pub(crate) is_second_link: bool,
}

impl Replica {
    /// Whether it can never be promoted: a backup or migration tool, which listens on no port, or a
    /// replica's second link.
    pub fn is_tool(&self) -> bool {
        self.is_second_link || (self.announced.ends_with(":0") && !self.is_placeholder())
    }

    /// Whether it stands for replicas that the server hides, as on Redis Software and Azure.
    pub(crate) fn is_placeholder(&self) -> bool {
        &*self.announced == "0.0.0.0:0"
    }

    /// The host and port that it has announced. `None` if it listens on no port.
    pub fn host_and_port(&self) -> Option<(&str, u16)> {
        let (host, port) = self.announced.rsplit_once(':')?;
        let port = port.parse().ok().filter(|port| *port != 0)?;
        Some((host.trim_matches(['[', ']']), port))
    }

    pub(crate) fn is_in_sync(&self) -> bool {
        !self.is_syncing && !self.is_silent
    }
}

/// A node's [`Confirmation`], stored in atomics. Only the node's task writes it, and that task also
/// attaches the eligibility to each reply, so no vote sees a partial update. Other tasks may read a
/// mix of two confirmations.
#[derive(Debug, Default)]
pub(super) struct ConfirmationCell {
    is_required: AtomicBool,
    times: [AtomicU64; 3],
}

impl NodeTable {
    /// Stores the confirmation of the node's primary. From now on, the node's replies count only at
    /// the times that the confirmation allows.
    pub(crate) fn set_confirmation(&self, node: NodeId, confirmation: Confirmation) {
        let Some(NodeEntry { confirmation: cell, .. }) = self.entry(node) else { return };
        let Confirmation { until, grants_from, extends_from } = confirmation;
        for (cell, time) in cell.times.iter().zip([until, grants_from, extends_from]).rev() {
            cell.store(time.as_nanos(), Ordering::Release);
        }
        cell.is_required.store(true, Ordering::Release);
        self.eligibility_changed.notify_one();
    }

    pub(crate) fn needs_confirmation(&self, node: NodeId) -> bool {
        self.confirmation(node).is_some()
    }

    /// `None` if the node needs no confirmation.
    pub(super) fn confirmation(&self, node: NodeId) -> Option<Confirmation> {
        let cell = &self.entry(node)?.confirmation;
        if !cell.is_required.load(Ordering::Acquire) {
            return None;
        }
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
        Some(update(&mut self.entry(node)?.group.lock()))
    }
}
