//! Whether a marker already covers the data loss that a probe has found, so that it need not be
//! replaced.
//!
//! A promoted replica has a copy of the old marker, which would tell a starting client that nothing
//! was lost. So the first client to notice the failover replaces the marker. That starts the
//! restart delay for all clients, and a second replacement would start it again. So a client keeps
//! a new marker that is younger than its own last probe of the old primary.
//!
//! A client whose DNS cache lags may first meet the old primary as a replica. Suppose that it last
//! probed primary A at 0 s. At 2 s, B is promoted and gets a new marker, which A copies. The client
//! probes A until 25 s, and then reaches B. Two rules make it keep that marker:
//!
//! | Rule | Why it is safe |
//! | --- | --- |
//! | The new marker need only be younger than the last probe of a *primary*, at 0 s | A replica grants nothing, so the later probes show no lock that B could lack. A client that was disconnected from 0 to 25 s decides in the same way |
//! | Moving from a replica to another server with the same replication ID and marker is no further failover | A replica has its primary's replication ID, and each promotion draws a new one. So B has been the primary since the client judged that marker on A |
//!
//! The client still replaces the marker if it is the one from before the failover, if the
//! replication ID changes again while the marker does not, or if A itself is promoted again. In the
//! last case, even a marker that the client has never seen may be B's, and so older than B's last
//! locks. If another client has replaced it already, the pause starts again.
//!
//! These rules decide only whether the marker is replaced. The late client waits for its own
//! restart delay from when it reaches B, and confirmation does not depend on the marker. For the
//! same reason, it does not matter to safety how soon a client leaves a replica: each new
//! connection is probed before its grants count.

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
