//! The [`Cause`] of a failure, and the words for an [`Obstacle`], with what the client knows of the
//! node. The text has no addresses.

use std::time::Duration;

use crate::node::faults::describe_fault;
use crate::node::refusal;
use crate::protocol::lock::message::{Explanation, Owner, ServerMessage, Uncounted};
use crate::protocol::lock::obstacle::{Kind, Obstacle};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::nodes::group::CONFIRMATION_VALIDITY;
use crate::protocol::nodes::restart::Evidence;
use crate::runtime::epoch::Epoch;

/// Why an operation has failed: a kind for code, and a text for people. Not a public interface.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    pub kind: CauseKind,
    /// `None` if the error's own text says all that is known.
    pub explanation: Option<Explanation>,
}

/// The causes that code tells apart. Not a public interface.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CauseKind {
    /// A guard of this client holds the lock.
    OwnLock,
    /// The key is the last slot that a request for a permit has tried.
    FullSemaphore {
        is_own_slot: bool,
    },
    /// The client was too busy to ask a quorum, which took this long to reply at that time.
    Overload {
        quorum_delay: Option<Duration>,
    },
    /// The client has refused so many nodes as unsafe that no quorum remains.
    RefusedNodes,
    /// The restart delay, unless an eviction has begun it.
    RestartDelay {
        /// Whether a node hides its uptime or its time, so that each new client waits again.
        is_age_hidden: bool,
    },
    /// An eviction has begun a restart delay, or has probably taken the holder's key.
    Eviction,
    /// A new primary lacks the holder's key.
    Failover,
    /// Several nodes have lost their data while they kept running.
    Flush,
    /// The lock's time had run out before its release. That does not concern work which had ended
    /// under a valid guard. Any other loss does, since the nodes may have lost the key long before
    /// the client noticed.
    RanOut,
    Other,
}

impl Cause {
    pub(crate) fn new(kind: CauseKind, explanation: impl Into<Explanation>) -> Self {
        Self { kind, explanation: Some(explanation.into()) }
    }

    /// The explanation, with its cure.
    pub(crate) fn text(&self) -> Option<&str> {
        self.explanation.as_ref().map(Explanation::as_str)
    }
}

/// Like [`describe`], but begins with the outage if there is one, since one node's failure does not
/// explain it.
pub(crate) fn describe_with_outage(
    obstacle: Obstacle,
    round: &Round,
    epoch: &Epoch,
) -> (CauseKind, Explanation) {
    let (kind, cause) = shared_data_loss(obstacle, round, epoch)
        .unwrap_or_else(|| (CauseKind::Other, describe(obstacle, epoch)));
    if obstacle.outage.is_empty() {
        return (kind, cause);
    }

    let nodes = epoch.quorum.node_count();
    let replying = match nodes - obstacle.outage.len() {
        0 => format!("none of the {nodes} nodes replies"),
        1 => format!("only 1 of {nodes} nodes replies"),
        count => format!("only {count} of {nodes} nodes reply"),
    };
    let silent: Vec<_> = obstacle.outage.map(|node| node.to_string()).collect();
    let outage = format!("{replying}: no reply from {}", silent.join(", "));
    let adds_nothing =
        obstacle.kind == Kind::Unreachable && !epoch.node_table.group(obstacle.node).is_group;
    (kind, if adds_nothing { outage.into() } else { Explanation::join(&[outage.into(), cause]) })
}

/// Names all independent nodes that may have lost data, if the obstacle's node is one of several.
/// One such node alone would not explain why there is no quorum.
fn shared_data_loss(
    obstacle: Obstacle,
    round: &Round,
    epoch: &Epoch,
) -> Option<(CauseKind, Explanation)> {
    let table = &epoch.node_table;
    let evidence = |node| {
        let objection = table.last_verdict(node).eligibility.objection(epoch.clock.now())?;
        if !matches!(objection, Uncounted::TooYoung { .. }) || table.group(node).is_group {
            return None;
        }
        table.server_info(node).delayed_by
    };

    // A node can deny a renewal before the probe that finds the cause has returned.
    let denied = match obstacle.kind {
        Kind::KeyMissing => round.denied(),
        Kind::TooYoung => NodeSet::EMPTY,
        _ => return None,
    };
    let has_lost = |node: &NodeId| denied.contains(*node) || evidence(*node).is_some();
    let nodes: NodeSet = epoch.quorum.all().filter(has_lost).collect();
    let known: Vec<_> = nodes.filter_map(evidence).collect();
    if nodes.len() < 2 || !nodes.contains(obstacle.node) || known.is_empty() {
        return None;
    }

    let names: Vec<_> = nodes.map(|node| node.to_string()).collect();
    let share =
        format!("{} of {} nodes ({})", nodes.len(), epoch.quorum.node_count(), names.join(", "));
    if known.iter().all(|evidence| is_flush(*evidence)) {
        let observed = format!("{share} have lost data, as after FLUSHALL or a failover");
        return Some((CauseKind::Flush, observed.into()));
    }
    let cause = |node| match evidence(node) {
        Some(evidence) => format!("{node}, since {evidence}"),
        None => format!("{node}, since it lacks the key"),
    };
    let causes: Vec<_> = nodes.map(cause).collect();
    Some((CauseKind::Other, format!("{share} may have lost data: {}", causes.join("; ")).into()))
}

/// Why the client takes no locks on the node, if it does not.
pub(crate) fn why_refused(node: NodeId, epoch: &Epoch) -> Option<ServerMessage> {
    Some(refusal::describe(epoch.node_table.refusal(node)?, epoch.option_separator(node)))
}

/// Like [`why_refused`], with the server's own error if it rejects locks too. A user who has lost
/// all permissions cannot use the marker either.
pub(crate) fn why_refused_in_full(node: NodeId, epoch: &Epoch) -> Option<ServerMessage> {
    let why = why_refused(node, epoch)?;
    let Some(error) = epoch.node_table.write_error(node) else { return Some(why) };
    let more = format!(". It also refuses locks by itself: {error}");
    Some(why.reworded(why.explanation().followed_by(more)))
}

/// Says why the client has refused these nodes. Nodes with the same reason share a sentence.
pub(crate) fn describe_refused(nodes: NodeSet, epoch: &Epoch) -> Explanation {
    let mut reasons: Vec<(ServerMessage, Vec<String>)> = Vec::new();
    for node in nodes {
        let Some(why) = why_refused_in_full(node, epoch) else { continue };
        match reasons.iter_mut().find(|(known, _)| *known == why) {
            Some((_, names)) => names.push(node.to_string()),
            None => reasons.push((why, vec![node.to_string()])),
        }
    }

    let sentence = |(why, names): &(ServerMessage, Vec<String>)| {
        let each = if names.len() == 1 { "" } else { "each of " };
        why.explanation().after(format_args!("{each}{} is refused: ", names.join(", ")))
    };
    Explanation::join(&reasons.iter().map(sentence).collect::<Vec<_>>())
}

fn is_flush(evidence: Evidence) -> bool {
    use Evidence::{MarkedLately, MarkerChanged, MarkerLost, NewLedger};
    matches!(evidence, MarkerLost | MarkerChanged | MarkedLately | NewLedger)
}

fn is_delayed(node: NodeId, epoch: &Epoch) -> bool {
    epoch.node_table.last_verdict(node).eligibility.objection(epoch.clock.now()).is_some()
}

/// Whether the node has started less than a restart delay ago.
fn has_restarted(node: NodeId, epoch: &Epoch) -> bool {
    let Some((uptime, read)) = epoch.node_table.server_info(node).uptime else { return false };
    let uptime = uptime.saturating_add(epoch.clock.now().since(read));
    epoch.delay.is_some_and(|delay| uptime < delay.min_age())
}

/// Whether a node lacks the key for no reason that the client knows yet.
pub(crate) fn is_unexplained(Obstacle { node, kind, .. }: Obstacle, epoch: &Epoch) -> bool {
    kind == Kind::KeyMissing && !has_restarted(node, epoch) && !is_delayed(node, epoch)
}

/// A clause that begins with the node's name.
pub(crate) fn describe(Obstacle { node, kind, .. }: Obstacle, epoch: &Epoch) -> Explanation {
    let group = epoch.node_table.group(node);
    // An unconfirmed primary may be silent, or refuse the confirmation's own commands.
    let unconfirmed =
        group.unconfirmed.filter(|_| matches!(kind, Kind::Unconfirmed | Kind::Unreachable));
    let quoted = unconfirmed.as_ref().and_then(Kind::of_message);

    let server = epoch.node_table.server_info(node);
    let has_failed_over = server
        .took_over
        .zip(epoch.delay)
        .is_some_and(|(at, delay)| epoch.clock.now().since(at) < delay.min_age());
    // Clients replace the marker after a failover, so it is then no evidence of a flush.
    let evidence = server
        .delayed_by
        .filter(|_| is_delayed(node, epoch) && !(group.is_group && has_failed_over));

    let cause: Explanation = match (quoted.unwrap_or(kind), unconfirmed, evidence) {
        (Kind::CannotWrite(fault) | Kind::Unusable(fault) | Kind::Unconnected(fault), ..) => {
            describe_fault(fault).unwrap_or_else(|| "has failed".into())
        }
        (Kind::Unsafe, ..) => match why_refused(node, epoch) {
            Some(why) => why.explanation().after("is refused: "),
            None => "was refused, because its set-up was unsafe".into(),
        },
        (Kind::Forbidden, ..) => "forbids the key, or a command that this request needs".into(),
        // Sentinels or cluster seeds have named this server as the primary.
        (Kind::Demoted, ..) if group.primary.is_some() => {
            "has become a replica, as after a failover".into()
        }
        (Kind::Demoted, ..) => Explanation::clauses(
            "is a replica",
            "unless a failover is under way, use an address that leads to the primary alone",
        ),
        (Kind::SameServer(other), ..) => {
            format!("has no vote, since {}", Uncounted::SameServer(other)).into()
        }
        (Kind::SeveralServers, ..) => {
            format!("has no vote, since {}", Uncounted::SeveralServers).into()
        }
        (Kind::Failing, ..) => "replies with an error, or with something unexpected".into(),
        (Kind::Backlog, ..) => {
            "was not asked, since too many of this client's requests wait for it".into()
        }
        (Kind::KeyMissing, ..) if has_restarted(node, epoch) => {
            "has lost the key in a restart".into()
        }
        (Kind::KeyMissing, _, Some(evidence)) if is_flush(evidence) => {
            "has lost the key: it was flushed, or its address now leads to another server".into()
        }
        (Kind::KeyMissing, _, Some(evidence)) => {
            format!("has lost the key, since {evidence}").into()
        }
        (Kind::KeyMissing, _, None) => "no longer has the key".into(),
        (Kind::TooYoung, ..) if group.is_group => {
            let event = if has_failed_over {
                "has failed over"
            } else {
                "has failed over or regained its replicas"
            };
            let seconds = CONFIRMATION_VALIDITY.as_secs();
            format!("{event}, and extends no lock for at least {seconds} s afterwards").into()
        }
        (Kind::TooYoung, _, Some(evidence)) => {
            format!("may have lost data, since {evidence}").into()
        }
        (Kind::TooYoung, _, None) => "may have lost data".into(),
        (Kind::Unconfirmed, Some(why), _) if group.replicas.is_empty() => {
            why.explanation().after("lists no connected replica, and is not confirmed: ")
        }
        (Kind::Unconfirmed | Kind::Unreachable, Some(why), _) => {
            why.explanation().after("is not confirmed: ")
        }
        (Kind::Unconfirmed, None, _) => {
            "is not confirmed: a replica is slow or missing, or a failover is under way".into()
        }
        (Kind::Unreachable, None, _) if group.is_group => {
            "has no reachable primary, and no failover has finished yet".into()
        }
        (Kind::Unreachable, None, _) => "does not reply".into(),
    };
    cause.after(format_args!("{node} "))
}

/// Explains a round in which too few nodes still had the owner, if one of them had just failed
/// over. The client checks its locks as soon as the new primary is confirmed, so a later loss has
/// another cause.
pub(crate) fn lost_in_failover(round: &Round, epoch: &Epoch) -> Option<Cause> {
    let table = &epoch.node_table;
    let is_recent = |at| round.started().since(at) < CONFIRMATION_VALIDITY;
    let has_failed_over = |node| {
        let group = table.group(node);
        let Some(took_over) = table.server_info(node).took_over else { return false };
        group.is_group && is_recent(group.first_confirmed.unwrap_or(took_over))
    };
    let is_lost = !round.quorum().is_reached_without(round.denied());
    let node = round.denied().find(|node| is_lost && has_failed_over(*node))?;
    let observed = format!("{node} has failed over, and its new primary lacks this holder's key");
    Some(Cause::new(CauseKind::Failover, observed))
}

/// Explains a round in which too few nodes still had `owner`, if one of them evicts keys. A waiter
/// may have put its own value there since.
pub(crate) fn lost_in_eviction(round: &Round, owner: Owner, epoch: &Epoch) -> Option<Cause> {
    let table = &epoch.node_table;
    let evicts = |node: &NodeId| {
        let server = table.server_info(*node);
        let is_delayed = !table.last_verdict(*node).counts_grant(epoch.clock.now());
        let was_flushed = is_delayed
            && server.delayed_by.is_some_and(is_flush)
            && !server.may_have_evicted_own_key();
        server.evictions.have_begun() && !was_flushed
    };
    if round.quorum().is_reached_without(round.denied()) || round.is_revoked(owner) {
        return None;
    }

    let node = round.denied().find(evicts)?;
    let server = table.server_info(node);
    if server.evictions.has_just_lost_ledger(epoch.clock.now()) && !server.evicts_any_key() {
        let observed = format!("{node} has lost this key and its ledger, as in a flush");
        return Some(Cause::new(CauseKind::Flush, observed));
    }
    let observed = format!("{node} has evicted keys before, and has probably evicted this one");
    Some(Cause::new(CauseKind::Eviction, observed))
}
