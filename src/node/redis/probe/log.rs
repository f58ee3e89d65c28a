//! Logs a node's problems once when they appear, instead of at each probe.

use std::sync::Arc;
use std::time::Duration;

use super::info::Info;
use super::reading::{MarkerValue, Probe};
use crate::metrics;
use crate::node::redis::permissions::lost_feature;
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::restart::{Eligibility, Episode, Evidence};
use crate::registry::ServerInfo;

const REFUSES_WRITES: &str = "this node refuses writes: it does not vote on new locks";

/// A server at its memory limit refuses and accepts writes in turn. It causes another warning only after it has accepted
/// them for this long.
const REFUSAL_EPISODE_GAP: Duration = Duration::from_secs(60);

/// What has been logged about one node.
pub(crate) struct Log {
    node: NodeId,
    address: Arc<str>,
    episode: Episode,
    /// The missing permissions, and how many of them have been logged.
    missing: (Vec<&'static str>, usize),
    evicts: Option<Arc<str>>,
    eligibility: Eligibility,
    polls: bool,
    unmarked: bool,
    /// Whether the node had no vote after the last probe.
    is_excluded: bool,
    /// Whether the node has had a vote after any probe.
    has_voted: bool,
    warned_of_replicas: bool,
    refuses_writes: bool,
    /// When the node was last seen to refuse writes.
    last_refusal: Option<Instant>,
    /// When an acquire last got an unknown error.
    last_lock_error: Option<Instant>,
    /// Whether the server is known to lack a command that the `confirm` option needs.
    pub(crate) lacks_confirm: bool,
    /// Whether a warning has said that the node is not connected.
    pub(crate) is_in_outage: bool,
}

impl Log {
    pub(super) fn new(node: NodeId, address: Arc<str>) -> Self {
        let (episode, missing, evicts, polls, unmarked, is_excluded, warned_of_replicas) = Default::default();
        Self {
            node,
            address,
            episode,
            missing,
            evicts,
            eligibility: Eligibility::COUNTS,
            polls,
            unmarked,
            is_excluded,
            has_voted: false,
            warned_of_replicas,
            refuses_writes: false,
            last_refusal: None,
            last_lock_error: None,
            lacks_confirm: false,
            is_in_outage: false,
        }
    }

    /// Logs a completed handshake. `polls` is the reason why wake-ups are unavailable, if they are.
    pub(crate) fn connected(&mut self, server: Option<&str>, polls: Option<&ServerMessage>) {
        self.flush_missing();
        let node = self.node;
        let address = &self.address;
        let server = server.unwrap_or("unknown version");
        if std::mem::take(&mut self.is_in_outage) {
            tracing::info!(%node, %address, %server, "connected");
        } else {
            // The application may hold its log's stream, and a line that has to wait for it stops all renewal.
            tracing::debug!(%node, %address, %server, "connected");
        }
        if let (Some(why), false) = (polls, std::mem::replace(&mut self.polls, polls.is_some())) {
            tracing::warn!(%node, %address, %why, "this node cannot wake waiters: the first in the queue asks every 50 ms");
        }
    }

    pub(crate) fn note_missing(&mut self, permissions: &[&'static str]) {
        for &what in permissions {
            // If a whole command is forbidden, do not also list its specific uses, such as "SET of the marker".
            let whole = what.split_once(" of the ").map_or(what, |(command, _)| command);
            if !self.missing.0.contains(&what) && !self.missing.0.contains(&whole) {
                self.missing.0.push(what);
            }
        }
    }

    /// Logs the newly missing permissions in one line.
    pub(crate) fn flush_missing(&mut self) {
        let (missing, logged) = &mut self.missing;
        let news = missing.iter().skip(std::mem::replace(logged, missing.len()));
        let forbidden =
            news.map(|what| format!("{what} ({})", lost_feature(what))).collect::<Vec<_>>().join(", ");
        let node = self.node;
        let address = &self.address;
        if !forbidden.is_empty() {
            tracing::warn!(%node, %address, forbidden, "this node forbids commands; the client works without them");
        }
    }

    /// Warns once about a primary with replicas whose address has no `confirm`.
    pub(super) fn unconfirmed_replicas(&mut self, info: &Info) {
        let replicas = info.replicas.iter().filter(|replica| !replica.is_backup()).count();
        if replicas == 0 || std::mem::replace(&mut self.warned_of_replicas, true) {
            return;
        }
        let advice = if self.lacks_confirm || info.replication.is_none() {
            "this server does not support confirm; use fencing, and add confirm=0 to the query of its address"
                .into()
        } else {
            format!("add confirm={} to the query of its address, or confirm=0", replicas.div_ceil(2))
        };
        tracing::warn!(
            safety = true, node = %self.node, address = %self.address, replicas,
            "this node has replicas, so a failover can give a lock two holders: {advice} to accept the risk"
        );
    }

    /// Warns once about a server that does not report its replication, and whose address has no `confirm`.
    pub(super) fn unknown_replicas(&mut self, is_info_forbidden: bool) {
        let advice = if is_info_forbidden {
            "allow INFO, or add confirm=0 to the query of its address if it has none"
        } else {
            "its INFO hides replication; add confirm=0 to the query of its address to accept the risk"
        };
        if !std::mem::replace(&mut self.warned_of_replicas, true) {
            tracing::warn!(
                safety = true, node = %self.node, address = %self.address,
                "cannot check this node for replicas, with which a failover can give a lock two holders: {advice}"
            );
        }
    }

    /// Logs that the node has begun or ceased to refuse writes. `refusal` is the server's reason.
    pub(super) fn writes(&mut self, refusal: Option<&ServerMessage>, now: Instant) {
        let node = self.node;
        let address = &self.address;
        let is_recent = self.last_refusal.is_some_and(|last| now.since(last) < REFUSAL_EPISODE_GAP);
        match (refusal, self.refuses_writes) {
            (Some(why), false) if is_recent => {
                tracing::info!(%node, %address, %why, "this node refuses writes again");
            }
            // Unlike the other refusals, these last until an operator acts.
            (Some(why), false) if matches!(why.fault(), NodeFault::Full | NodeFault::DiskFailure) => {
                tracing::warn!(safety = true, %node, %address, %why, "{REFUSES_WRITES}");
            }
            (Some(why), false) => {
                tracing::warn!(%node, %address, %why, "{REFUSES_WRITES}");
            }
            (None, true) => tracing::info!(%node, %address, "this node accepts writes again"),
            (Some(_), true) | (None, false) => {}
        }
        self.refuses_writes = refusal.is_some();
        if self.refuses_writes {
            self.last_refusal = Some(now);
        }
    }

    /// Quotes an acquire's unknown error, once for each episode. A caller that gives up its wait never sees it.
    pub(super) fn lock_error(&mut self, why: &ServerMessage, now: Instant) {
        let is_recent = self.last_lock_error.is_some_and(|last| now.since(last) < REFUSAL_EPISODE_GAP);
        self.last_lock_error = Some(now);
        if !is_recent && !self.refuses_writes {
            tracing::warn!(node = %self.node, address = %self.address, %why, "this node replied to an acquire with an error");
        }
    }

    /// Warns if the node has ended up without a marker, whatever the cause.
    pub(super) fn marker(&mut self, probe: &Probe) {
        let effect = match probe.marker {
            MarkerValue::Found(_) => None,
            MarkerValue::Absent if !probe.follows_write => return,
            MarkerValue::Absent => Some("it refuses to store one, and does not vote until it does"),
            MarkerValue::Unread => Some(
                "a flush goes unnoticed and can give a lock two holders; it must allow TIME, and GET and SET of redquorum:node",
            ),
        };
        if let (Some(effect), false) = (effect, std::mem::replace(&mut self.unmarked, effect.is_some())) {
            tracing::warn!(safety = true, node = %self.node, address = %self.address, "this node has no marker: {effect}");
        }
    }

    /// Logs changes in the eviction policy and the vote eligibility. `cause` is the evidence, if
    /// any, that has just postponed the node's vote.
    pub(super) fn state(
        &mut self,
        server_info: &ServerInfo,
        eligibility: Eligibility,
        cause: Option<Evidence>,
        now: Instant,
    ) {
        let node = self.node;
        let address = &self.address;
        let evicts = server_info.active_eviction();
        if let (true, Some(policy)) = (evicts != self.evicts, &evicts) {
            tracing::warn!(safety = true, %node, %address, %policy, "this node may evict held locks and job records: set maxmemory-policy noeviction");
        }
        self.evicts = evicts;
        match eligibility {
            _ if eligibility == self.eligibility => {}
            Eligibility::Replica => {
                tracing::warn!(%node, %address, "this node is a replica: it does not vote")
            }
            Eligibility::Several => {
                tracing::warn!(%node, %address, "several servers answer in turn at this address: it does not vote");
            }
            _ => {}
        }
        self.eligibility = eligibility;
        let votes = eligibility.objection(now).is_none();
        if self.is_excluded && votes {
            if self.has_voted {
                tracing::info!(%node, %address, "this node votes again");
            } else {
                // On new servers the first lock is granted just before this, and its work may hold the log's stream.
                tracing::debug!(%node, %address, "this node votes now");
            }
        }
        // A client that may not write the marker misses it for one round trip after every probe. That is no news.
        let only_lacks_marker =
            cause.is_none() && eligibility == Eligibility::CountsFrom(Instant::FAR_FUTURE);
        self.is_excluded = !votes && (self.is_excluded || !only_lacks_marker);
        self.has_voted |= votes;
        let is_change = self.episode.handle(cause, eligibility, now);
        let (Some(cause), Eligibility::CountsFrom(_)) = (cause, eligibility) else { return };
        let remaining = eligibility
            .remaining(now)
            .map_or_else(|| "not known yet".to_owned(), |left| format!("{left:.1?}"));
        if is_change {
            metrics::too_young(address);
            tracing::warn!(
                %node, %address, %cause, %remaining,
                "this node may have forgotten a lock: it does not vote for one restart delay"
            );
        } else {
            tracing::info!(%node, %address, %cause, %remaining, "this node still does not vote");
        }
    }
}
