//! Whether a marker already covers the data loss that a probe has found, so that it need not be
//! replaced.
//!
//! Each replacement makes all clients of the node start a restart delay. So a client that learns of
//! a failover late, by way of the demoted primary, must recognise the marker that another client
//! has written for it. This never shortens the client's own delay. `docs/design/data-loss.md` has
//! the argument.

use super::{Id, Marker, Role};

/// What the client knew of a node after one probe.
#[derive(Clone, Copy)]
pub(super) struct Snapshot {
    pub(super) marker: Option<Marker>,
    pub(super) role: Option<Role>,
    pub(super) run: Option<Id>,
    pub(super) replication: Option<Id>,
    /// The node's time, in microseconds.
    pub(super) time: Option<u64>,
    /// For a replica: `time` at the last probe that found a primary, if there was one.
    pub(super) primary_time: Option<u64>,
}

/// Whether the marker of the probe `after` covers whatever the node has lost since the probe
/// `before`.
pub(super) fn is_loss_covered(before: Snapshot, after: Snapshot) -> bool {
    let Some(marker) = after.marker else { return false };
    let is_new_marker = before.marker.is_none_or(|known| known.id != marker.id);
    if before.role != Some(Role::Replica) {
        return is_new_marker && before.time <= Some(marker.since);
    }
    let is_other_server = before.run.is_some() && after.run.is_some() && before.run != after.run;
    let may_be_promoted = after.role != Some(Role::Replica) && !is_other_server;
    if may_be_promoted {
        // Even a marker that is new to this client may be a copy of the last primary's, which has
        // granted locks since.
        return false;
    }
    if is_new_marker {
        // A replica grants nothing, so only what the last primary granted can be lost.
        return before.primary_time <= Some(marker.since);
    }
    // A replica has its primary's replication ID, and each promotion draws a new one. So this is no
    // further failover.
    is_other_server && before.replication.is_some() && before.replication == after.replication
}
