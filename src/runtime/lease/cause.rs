//! Words an [`Obstacle`], with what the client knows of the node. The text has no addresses.

use crate::node::refusal;
use crate::protocol::lock::message::{NodeFault, ServerMessage, Uncounted};
use crate::protocol::lock::obstacle::{Kind, Obstacle};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::nodes::group::CONFIRMATION_VALIDITY;
use crate::protocol::nodes::restart::Evidence;
use crate::runtime::epoch::Epoch;

/// Like [`describe`], but begins with the outage if there is one, since one node's failure does not
/// explain it.
pub(crate) fn describe_with_outage(obstacle: Obstacle, round: &Round, epoch: &Epoch) -> String {
    let cause =
        shared_data_loss(obstacle, round, epoch).unwrap_or_else(|| describe(obstacle, epoch));
    if obstacle.outage.is_empty() {
        return cause;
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
    if adds_nothing { outage } else { format!("{outage}; {cause}") }
}

/// Names all independent nodes that may have lost data, if the obstacle's node is one of several.
/// One such node alone would not explain why there is no quorum.
fn shared_data_loss(obstacle: Obstacle, round: &Round, epoch: &Epoch) -> Option<String> {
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
        // The CLI chooses its advice by these words.
        return Some(format!("{share} have lost data, as after FLUSHALL or a failover"));
    }
    let cause = |node| match evidence(node) {
        Some(evidence) => format!("{node}, since {evidence}"),
        None => format!("{node}, since it lacks the key"),
    };
    let causes: Vec<_> = nodes.map(cause).collect();
    Some(format!("{share} may have lost data: {}", causes.join("; ")))
}

/// Why the client takes no locks on the node, if it does not.
pub(crate) fn why_refused(node: NodeId, epoch: &Epoch) -> Option<ServerMessage> {
    Some(refusal::describe(epoch.node_table.refusal(node)?, epoch.option_separator(node)))
}

/// Says why the client has refused these nodes. Nodes with the same reason share a sentence.
pub(crate) fn describe_refused(nodes: NodeSet, epoch: &Epoch) -> String {
    let mut reasons: Vec<(ServerMessage, Vec<String>)> = Vec::new();
    for node in nodes {
        let Some(mut why) = why_refused(node, epoch) else { continue };
        // A user who has lost all permissions cannot use the marker either.
        if let Some(error) = epoch.node_table.write_error(node) {
            why = why.reworded(format!("{why}. It also refuses locks by itself: {error}"));
        }
        match reasons.iter_mut().find(|(known, _)| *known == why) {
            Some((_, names)) => names.push(node.to_string()),
            None => reasons.push((why, vec![node.to_string()])),
        }
    }
    let sentence = |(why, names): &(ServerMessage, Vec<String>)| match names.as_slice() {
        [name] => format!("{name} is refused: {why}"),
        names => format!("each of {} is refused: {why}", names.join(", ")),
    };
    reasons.iter().map(sentence).collect::<Vec<_>>().join("; ")
}

fn is_flush(evidence: Evidence) -> bool {
    matches!(evidence, Evidence::MarkerLost | Evidence::MarkerChanged | Evidence::MarkedLately)
}

/// A clause that begins with the node's name.
pub(crate) fn describe(Obstacle { node, kind, .. }: Obstacle, epoch: &Epoch) -> String {
    let group = epoch.node_table.group(node);
    // An unconfirmed primary may be silent, or refuse the confirmation's own commands.
    let unconfirmed =
        group.unconfirmed.filter(|_| matches!(kind, Kind::Unconfirmed | Kind::Unreachable));
    let quoted = unconfirmed.as_ref().and_then(Kind::of_message);

    let is_delayed =
        epoch.node_table.last_verdict(node).eligibility.objection(epoch.clock.now()).is_some();
    let server = epoch.node_table.server_info(node);
    let uptime =
        server.uptime.map(|(uptime, read)| uptime.saturating_add(epoch.clock.now().since(read)));
    let has_restarted =
        uptime.zip(epoch.delay).is_some_and(|(uptime, delay)| uptime < delay.min_age());
    let has_failed_over = server
        .took_over
        .zip(epoch.delay)
        .is_some_and(|(at, delay)| epoch.clock.now().since(at) < delay.min_age());
    // Clients replace the marker after a failover, so it is then no evidence of a flush.
    let evidence = server.delayed_by.filter(|_| is_delayed && !(group.is_group && has_failed_over));

    let cause = match (quoted.unwrap_or(kind), unconfirmed, evidence) {
        (Kind::CannotWrite(fault) | Kind::Unusable(fault) | Kind::Unconnected(fault), ..) => {
            describe_fault(fault).unwrap_or("has failed")
        }
        (Kind::Unsafe, ..) => match why_refused(node, epoch) {
            Some(why) => return format!("{node} is refused: {why}"),
            None => "was refused, because its set-up was unsafe",
        },
        (Kind::Forbidden, ..) => "forbids the key, or a command that this request needs",
        // Sentinels or cluster seeds have named this server as the primary.
        (Kind::Demoted, ..) if group.primary.is_some() => {
            "has become a replica, as after a failover"
        }
        (Kind::Demoted, ..) => {
            "is a replica: unless a failover is under way, use an address that leads to the \
             primary alone"
        }
        (Kind::SameServer(other), ..) => {
            return format!("{node} has no vote, since {}", Uncounted::SameServer(other));
        }
        (Kind::SeveralServers, ..) => {
            return format!("{node} has no vote, since {}", Uncounted::SeveralServers);
        }
        (Kind::Failing, ..) => "replies with an error, or with something unexpected",
        (Kind::Backlog, ..) => {
            "was not asked, since too many of this client's requests wait for it"
        }
        (Kind::KeyMissing, ..) if has_restarted => "has lost the key in a restart",
        (Kind::KeyMissing, _, Some(evidence)) if is_flush(evidence) => {
            "has lost the key: it was flushed, or its address now leads to another server"
        }
        (Kind::KeyMissing, _, Some(evidence)) => {
            return format!("{node} has lost the key, since {evidence}");
        }
        (Kind::KeyMissing, _, None) => "no longer has the key",
        (Kind::TooYoung, ..) if group.is_group => {
            let event = if has_failed_over {
                "has failed over"
            } else {
                "has failed over or regained its replicas"
            };
            let seconds = CONFIRMATION_VALIDITY.as_secs();
            return format!(
                "{node} {event}, and extends no lock for at least {seconds} s afterwards"
            );
        }
        (Kind::TooYoung, _, Some(evidence)) => {
            return format!("{node} may have lost data, since {evidence}");
        }
        (Kind::TooYoung, _, None) => "may have lost data",
        (Kind::Unconfirmed, Some(why), _) if group.replicas.is_empty() => {
            return format!("{node} lists no connected replica, and is not confirmed: {why}");
        }
        (Kind::Unconfirmed | Kind::Unreachable, Some(why), _) => {
            return format!("{node} is not confirmed: {why}");
        }
        (Kind::Unconfirmed, None, _) => {
            "is not confirmed: a replica is slow or missing, or a failover is under way"
        }
        (Kind::Unreachable, None, _) if group.is_group => {
            "has no reachable primary, and no failover has finished yet"
        }
        (Kind::Unreachable, None, _) => "does not reply",
    };
    format!("{node} {cause}")
}

/// What a node's error says about it, and what to do. It follows the node's name. `None` if the
/// fault shows no cause.
pub(crate) fn describe_fault(fault: NodeFault) -> Option<&'static str> {
    Some(match fault {
        NodeFault::Full => {
            "is full: free memory on it, or raise maxmemory; if fencing counters fill it, lower \
             `fencing_retention`"
        }
        NodeFault::DiskFailure => {
            "cannot write to its disk: make room on it, or let the server write there"
        }
        NodeFault::SlotMigrating => {
            "is migrating the locks' slot to another shard: if that is stuck, run `redis-cli \
             --cluster fix`"
        }
        NodeFault::CrossSlot => {
            "is in a cluster, and this lock's keys are in different slots: use a prefix with a \
             hash tag, such as {locks}:"
        }
        NodeFault::ClusterDown => {
            "is in a cluster that is down: with cluster-require-full-coverage yes, any failed \
             shard causes that"
        }
        NodeFault::WritesNeedReplicas => "has fewer replicas than its min-replicas-to-write",
        NodeFault::LoginRefused => "has rejected the login: check the user and the password",
        NodeFault::ProtectedMode => "is in protected mode: give it a password",
        NodeFault::TooManyClients => "has too many connections: close some, or raise maxclients",
        NodeFault::ReplicaLost => {
            "has lost its replica, which may have replaced it: bring the replica back, or point the \
             address at the new primary. If it was removed on purpose, restart this client"
        }
        NodeFault::Loading => "is still loading its data",
        NodeFault::Busy => "is busy with a script: if that is stuck, run SCRIPT KILL",
        NodeFault::ReadOnly => "is a replica",
        NodeFault::Sentinel => "is a Sentinel, which stores no locks",
        NodeFault::CertificateName => {
            "has a certificate for another name: if it is the right server, set tls_name=NAME in \
             its address's query"
        }
        NodeFault::CertificateDate => {
            "has a certificate that has expired or is not valid yet: renew it, or check this \
             machine's clock"
        }
        NodeFault::ServerCertificate => {
            "has a certificate that this client does not trust: check the client's TLS roots"
        }
        NodeFault::ClientCertificate => {
            "demands a client certificate, or has refused this one: a client has only one, which \
             all nodes must trust"
        }
        NodeFault::UnknownTlsName => {
            "demands another TLS name: use its host name, or set tls_name=NAME in its address's \
             query"
        }
        NodeFault::Http => {
            "replies in HTTP: use the server's own port, or a proxy that forwards plain TCP"
        }
        NodeFault::NeedsTls => "replies in TLS: begin its address with rediss://",
        NodeFault::NotTls => "replies, but not in TLS: check its port and its scheme",
        NodeFault::NotRedis => "replies, but not in the Redis protocol: check its port",
        NodeFault::NoDatabase => "lacks the database that its address names",
        NodeFault::Unresolved | NodeFault::LookupTimeout => "has a host name that was not resolved",
        NodeFault::NobodyListens | NodeFault::NoSeedListens => {
            "has an address at which nothing listens"
        }
        NodeFault::HangsUp => {
            "closes each connection, as a proxy without its server or a TLS port does"
        }
        NodeFault::TlsHangsUp => {
            "closes each connection, as a proxy without its server does, or a server that demands \
             a client certificate or a tls_name"
        }
        NodeFault::TlsTimeout => {
            "accepts connections, but does not reply: its port may have no TLS, a proxy may lack \
             its server, the server may hang, or the network may drop large packets"
        }
        NodeFault::HandshakeTimeout => {
            "accepts connections, but does not reply: a proxy may lack its server, the server may \
             hang, or the network may drop large packets"
        }
        NodeFault::Timeout => "does not reply",
        _ => return None,
    })
}

/// Explains a round in which too few nodes still had the owner, if one of them had just failed
/// over. The client checks its locks as soon as the new primary is confirmed, so a later loss has
/// another cause.
pub(crate) fn lost_in_failover(round: &Round, epoch: &Epoch) -> Option<String> {
    let table = &epoch.node_table;
    let is_recent = |at| round.started().since(at) < CONFIRMATION_VALIDITY;
    let has_failed_over = |node| {
        let group = table.group(node);
        let Some(took_over) = table.server_info(node).took_over else { return false };
        group.is_group && is_recent(group.first_confirmed.unwrap_or(took_over))
    };
    let is_lost = !round.quorum().is_reached_without(round.denied());
    let node = round.denied().find(|node| is_lost && has_failed_over(*node))?;
    Some(format!("{node} has failed over, and its new primary lacks this holder's key"))
}
