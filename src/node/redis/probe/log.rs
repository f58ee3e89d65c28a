//! Logs a node's problems once when they appear, instead of at each probe.

use std::sync::Arc;
use std::time::Duration;

use super::reading::{MarkerValue, Probe};
use crate::hazard::{Details, Hazard};
use crate::metrics;
use crate::node::redis::permissions::{USES, lost_features};
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::lock::verdict::Verdict;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::restart::{Eligibility, Episode, Evidence};

const REFUSES_WRITES: &str = "this node refuses writes: it grants no new locks";

/// A server at its memory limit refuses and accepts writes in turn. It causes another warning only
/// after it has accepted them for this long.
const REFUSAL_EPISODE_GAP: Duration = Duration::from_secs(60);

/// What has been logged about one node.
pub(crate) struct Log {
    node: NodeId,
    address: Arc<str>,
    last: Last,
    /// Whether a warning has said that the node is not connected.
    pub(crate) is_in_outage: bool,
}

/// The node as it was last seen, so that only changes are logged.
#[derive(Default)]
struct Last {
    episode: Episode,
    /// The missing permissions, in the order in which they were found.
    missing: Vec<&'static str>,
    /// How many of them have been logged.
    logged_missing: usize,
    eligibility: Option<Eligibility>,
    polls: bool,
    /// Whether a probe has found the node ineligible, and it has not voted since.
    is_excluded: bool,
    /// Whether the node has had a vote after any probe.
    has_voted: bool,
    refuses_writes: bool,
    refuses_marker: bool,
    /// When the node was last seen to refuse writes.
    refusal_at: Option<Instant>,
    /// When an acquire last got an unknown error.
    lock_error_at: Option<Instant>,
}

impl Log {
    pub(super) fn new(node: NodeId, address: Arc<str>) -> Self {
        Self { node, address, last: Last::default(), is_in_outage: false }
    }

    /// Logs a completed handshake. `polls` is the reason why wake-ups are unavailable, if they are.
    pub(crate) fn connected(&mut self, server: Option<&str>, polls: Option<&ServerMessage>) {
        self.flush_missing();
        let Self { node, address, last, is_in_outage, .. } = self;
        let server = server.unwrap_or("unknown version");
        if std::mem::take(is_in_outage) {
            tracing::info!(%node, %address, %server, "connected");
        } else {
            // The application may hold its log's stream, and a line that has to wait for it stops
            // all renewal.
            tracing::debug!(%node, %address, %server, "connected");
        }
        if let Some(why) = polls.filter(|_| !last.polls) {
            tracing::warn!(
                %node, %address, %why,
                "this node cannot wake waiters: the first in the queue asks every 50 ms"
            );
        }
        last.polls = polls.is_some();
    }

    pub(crate) fn note_missing(&mut self, permissions: &[&'static str]) {
        for &what in permissions {
            // If a whole command is forbidden, do not also list its specific uses, such as "SET of
            // redquorum:node".
            let command =
                USES.iter().find(|(usage, _)| *usage == what).map_or(what, |(_, command)| command);
            if !self.last.missing.contains(&what) && !self.last.missing.contains(&command) {
                self.last.missing.push(what);
            }
        }
    }

    /// Logs the newly missing permissions in one line.
    pub(crate) fn flush_missing(&mut self) {
        let Self { node, address, last, .. } = self;
        let news = last.missing.iter().skip(last.logged_missing);
        let news: Vec<_> =
            news.map(|what| format!("{what} ({})", lost_features(&[what]))).collect();
        last.logged_missing = last.missing.len();
        if !news.is_empty() {
            let forbidden = news.join(", ");
            tracing::warn!(
                %node, %address, forbidden,
                "this node forbids commands; each is listed with what the client loses without it"
            );
        }
    }

    /// Logs that the client has refused the node for this reason, or accepts it again.
    pub(super) fn refused(&self, why: Option<&ServerMessage>) {
        let Self { node, address, .. } = self;
        match why {
            Some(why) => {
                tracing::warn!(safety = true, refused = true, %node, %address, "this node is refused: {why}");
            }
            None => tracing::info!(%node, %address, "this node is no longer refused"),
        }
    }

    /// Logs once that the node has no marker, although the client may write one and has tried.
    pub(super) fn marker(&mut self, probe: &Probe) {
        let Self { node, address, last, .. } = self;
        if probe.marker != MarkerValue::Absent {
            last.refuses_marker = false;
        } else if probe.follows_write && !std::mem::replace(&mut last.refuses_marker, true) {
            tracing::warn!(
                %node, %address,
                "this node refuses to store redquorum:node, the key by which clients notice a \
                 flush, and grants no locks until it does"
            );
        }
    }

    /// Logs that the node has begun or ceased to refuse writes. `refusal` is the server's reason.
    pub(super) fn writes(&mut self, refusal: Option<&ServerMessage>, now: Instant) {
        let Self { node, address, last, .. } = self;
        let is_recent = last.refusal_at.is_some_and(|at| now.since(at) < REFUSAL_EPISODE_GAP);
        match (refusal, last.refuses_writes) {
            (Some(why), false) if is_recent => {
                tracing::info!(%node, %address, %why, "this node refuses writes again");
            }
            (Some(why), false) => {
                let details = Details { why: Some(why), ..Details::of_node(*node, address) };
                match why.fault() {
                    // Unlike the other refusals, these last until an operator acts.
                    NodeFault::Full => Hazard::MemoryFull.report(details, REFUSES_WRITES),
                    NodeFault::DiskFailure => Hazard::WriteStopped.report(details, REFUSES_WRITES),
                    _ => tracing::warn!(%node, %address, %why, "{REFUSES_WRITES}"),
                }
            }
            (None, true) => tracing::info!(%node, %address, "this node accepts writes again"),
            (Some(_), true) | (None, false) => {}
        }
        last.refuses_writes = refusal.is_some();
        if last.refuses_writes {
            last.refusal_at = Some(now);
        }
    }

    /// Quotes an acquire's unknown error, once for each episode. A caller that gives up its wait
    /// never sees it.
    pub(super) fn lock_error(&mut self, why: &ServerMessage, now: Instant) {
        let is_recent =
            self.last.lock_error_at.is_some_and(|at| now.since(at) < REFUSAL_EPISODE_GAP);
        self.last.lock_error_at = Some(now);
        if !is_recent && !self.last.refuses_writes {
            tracing::warn!(
                node = %self.node, address = %self.address, %why,
                "this node replied to an acquire with an error"
            );
        }
    }

    /// Logs changes in the `eligibility` that the server's data gives it. `cause` is the evidence,
    /// if any, that has just postponed the node's vote. Only the `verdict` says whether it votes.
    pub(super) fn vote(
        &mut self,
        eligibility: Eligibility,
        verdict: Verdict,
        cause: Option<Evidence>,
        now: Instant,
    ) {
        let Self { node, address, last, .. } = self;
        match eligibility {
            _ if Some(eligibility) == last.eligibility => {}
            Eligibility::Replica => {
                tracing::warn!(
                    %node, %address,
                    "this node is a replica, which grants no locks: use the primary's address"
                )
            }
            Eligibility::Several => {
                tracing::warn!(
                    %node, %address,
                    "several servers answer in turn at this address, so this node grants no locks"
                );
            }
            _ => {}
        }
        last.eligibility = Some(eligibility);

        let votes = verdict.votes(now);
        if last.is_excluded && votes {
            if last.has_voted {
                tracing::info!(%node, %address, "this node votes again");
            } else {
                // On new servers the first lock is granted just before this, and its work may hold
                // the log's stream.
                tracing::debug!(%node, %address, "this node votes now");
            }
        }

        // A client that may not write the marker misses it for one round trip after every probe.
        // That is no news.
        let only_lacks_marker = cause.is_none() && eligibility == Eligibility::UNSEEN;
        let is_ineligible = eligibility.objection(now).is_some() && !only_lacks_marker;
        last.is_excluded = !votes && (last.is_excluded || is_ineligible);
        last.has_voted |= votes;

        let is_change = last.episode.handle(cause, eligibility, now);
        let (Some(cause), Eligibility::CountsFrom(_)) = (cause, eligibility) else { return };
        let remaining =
            eligibility.remaining(now).map(|left| tracing::field::display(format!("{left:.1?}")));
        if is_change {
            metrics::too_young(address);
            tracing::warn!(
                %node, %address, %cause, remaining,
                "this node may have forgotten a lock, as after any start, failover or flush: it \
                 grants none until that lock would have expired"
            );
        } else {
            tracing::info!(%node, %address, %cause, remaining, "this node grants no locks yet");
        }
    }
}
