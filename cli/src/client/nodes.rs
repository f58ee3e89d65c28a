//! Probes the nodes and describes their state.

use std::fmt;
use std::time::{Duration, Instant};

use futures::future::join_all;
use redquorum::{
    BuildError, Explanation, Health, NodeAddress, NodeFault, NodeList, NodeStatus, NodeVote,
    Outcome, Redlock, RedlockBuilder, Scripts, ServerMessage,
};

use crate::config::Config;
use crate::output::format::{millis, strip_errno, time};
use crate::output::json;
use crate::output::log::SAFETY;
use crate::output::style::Tone;

/// How long a probing client may take to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The minimum time to wait for the remaining nodes after a quorum has replied, so that a healthy
/// node is not reported as slow on a busy machine.
const MIN_GRACE: Duration = Duration::from_millis(150);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How long to wait for a client to read a marker again that another client has just written.
const MARKER_TIMEOUT: Duration = Duration::from_secs(1);

/// The client name used by read-only commands and probes.
pub const OBSERVER_NAME: &str = "redquorum-look";

/// The number of requests used to measure a round trip, or to retry a probe.
pub const SAMPLES: usize = 3;

/// The role of a node list. `Display` gives the name of its nodes in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListRole {
    /// The nodes are not being changed.
    Only,
    Current,
    Next,
}

impl ListRole {
    /// The name in JSON and metrics.
    pub fn label(self) -> &'static str {
        list_name(if self == Self::Next { NodeList::Next } else { NodeList::Present })
    }
}

impl fmt::Display for ListRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Only => "nodes",
            Self::Current => "current nodes",
            Self::Next => "next nodes",
        })
    }
}

/// Splits `nodes` into their lists. There is one list, or two during a reconfiguration.
pub fn lists<T: Copy>(
    nodes: impl Iterator<Item = T>,
    list: impl Fn(T) -> NodeList,
) -> Vec<(ListRole, Vec<T>)> {
    let nodes: Vec<_> = nodes.collect();
    let without =
        |other| nodes.iter().copied().filter(|node| list(*node) != other).collect::<Vec<_>>();
    match without(NodeList::Present) {
        next if next.is_empty() => vec![(ListRole::Only, nodes)],
        next => vec![(ListRole::Current, without(NodeList::Next)), (ListRole::Next, next)],
    }
}

/// The names of the nodes with these indexes: "n1, n3".
pub fn node_names(indexes: impl IntoIterator<Item = usize>) -> String {
    let names: Vec<_> = indexes.into_iter().map(|index| format!("n{}", index + 1)).collect();
    names.join(", ")
}

/// A node's status, and the result of a trial lock on it.
#[derive(Clone, Debug)]
pub struct NodeProbe {
    pub status: NodeStatus,
    /// Why the trial lock failed.
    pub refused: Option<String>,
}

/// The kind of the error for which a node is down or refuses locks.
pub fn fault(node: &NodeStatus) -> Option<NodeFault> {
    node.error.as_ref().map(ServerMessage::fault)
}

impl NodeProbe {
    /// A probe result without a trial lock.
    pub fn of(node: &NodeStatus) -> Self {
        Self { status: node.clone(), refused: node.refusal.as_deref().map(str::to_owned) }
    }

    /// Whether the node's grants count now.
    pub fn votes(&self) -> bool {
        votes(&self.status) && self.refused.is_none()
    }

    /// Why the node grants no locks, unless it is only in its restart delay.
    pub fn outage(&self) -> Option<Explanation> {
        let NodeStatus { health, vote, error, .. } = &self.status;
        if self.refused.is_some() || matches!(health, Health::Down(_)) {
            return Some(error.as_ref()?.explanation().clone());
        }
        match (health, vote) {
            (Health::Up, NodeVote::Counts | NodeVote::TooYoung { .. }) => None,
            (Health::Up, vote) => Some(format!("it {vote}").into()),
            _ => Some("it is silent".into()),
        }
    }

    /// The JSON form. `number` counts from 1.
    pub fn value(&self, number: usize) -> json::Node {
        let Self { status: node, refused } = self;
        let (health, trouble) = match &node.health {
            Health::Down(trouble) => ("down", Some(trouble)),
            Health::Suspect => ("silent", None),
            Health::Up => ("up", None),
            _ => ("connecting", None),
        };
        let (vote, remaining) = match &node.vote {
            _ if !matches!(node.health, Health::Up) => ("none", None),
            _ if refused.is_some() => ("refused", None),
            NodeVote::Counts => ("counts", None),
            NodeVote::TooYoung { remaining } => ("too_young", remaining.map(millis)),
            NodeVote::Replica => ("replica", None),
            NodeVote::SameServer { .. } => ("same_server", None),
            NodeVote::SeveralServers => ("several_servers", None),
            NodeVote::Unconfirmed => ("unconfirmed", None),
            _ => ("none", None),
        };

        json::Node {
            node: format!("n{number}"),
            address: node.address.to_string(),
            state: health,
            vote,
            list: list_name(node.list),
            votes_in_ms: remaining,
            trouble: trouble.or(refused.as_ref()).cloned(),
            version: node.version.as_deref().map(str::to_owned),
            role: node.role.map(|role| role.to_string()),
            run_id: node.run_id.as_deref().map(str::to_owned),
            uptime_ms: node.uptime.map(|uptime| uptime.as_secs() * 1_000),
            data_age_ms: node.data_age.map(millis),
            persistence: node.persistence.as_ref().map(|persistence| persistence.to_string()),
            eviction_policy: node.eviction_policy.as_deref().map(str::to_owned),
            scripts: node.scripts.map(|scripts| match scripts {
                Scripts::Allowed => "allowed",
                Scripts::Replaced => "replaced",
                _ => "missing",
            }),
            round_trip_ms: node.round_trip.map(millis),
            group: node.group.as_ref().map(|group| json::Group {
                primary: group.primary.as_deref().map(str::to_owned),
                replicas: group
                    .replicas
                    .iter()
                    .map(|replica| json::Replica {
                        address: replica.address.to_string(),
                        in_sync: replica.in_sync,
                    })
                    .collect(),
                confirm: group.confirm,
                unconfirmed: group.unconfirmed.as_deref().map(str::to_owned),
            }),
        }
    }
}

/// Tries a lock on each connected node. Each gets its own single-node client, because a normal
/// client stops waiting once it has a quorum.
pub async fn probe_nodes(config: &Config, redlock: &Redlock) -> Vec<NodeProbe> {
    let probes =
        current(redlock).into_iter().zip(config.all_nodes()).map(async |(mut status, node)| {
            let refused = match (&status.health, &status.refusal) {
                (Health::Up, Some(why)) => Some(why.to_string()),
                (Health::Up, None) => {
                    status.error = refusal(config, node).await;
                    status.error.as_deref().map(str::to_owned)
                }
                _ => None,
            };
            NodeProbe { status, refused }
        });
    join_all(probes).await
}

/// The current status of each node. Server details are cleared for nodes that are down, since they
/// may be different after a restart.
pub fn current(redlock: &Redlock) -> Vec<NodeStatus> {
    let mut nodes = redlock.nodes();
    for node in nodes.iter_mut().filter(|node| matches!(node.health, Health::Down(_))) {
        (node.version, node.uptime, node.round_trip, node.group) = (None, None, None, None);
        (node.data_age, node.refusal) = (None, None);
    }
    nodes
}

/// Returns the error with which a client would refuse these nodes because they are Sentinels,
/// replicas of each other or a misconfigured group. The error names the address to use instead.
pub async fn topology_error(config: &Config, nodes: &[NodeProbe]) -> Option<Explanation> {
    // Build a client only if a node's status suggests such a problem. If the nodes are merely down,
    // building would take a whole connect timeout.
    let is_suspect = |node: &NodeProbe| match &node.status.health {
        Health::Down(_) => fault(&node.status) == Some(NodeFault::Sentinel),
        _ => node.status.vote == NodeVote::Replica,
    };
    nodes.iter().find(|node| is_suspect(node))?;
    match config.builder().client_name(OBSERVER_NAME).allow_other_lists().build().await {
        Err(BuildError::Topology { explanation, .. }) => Some(explanation),
        _ => None,
    }
}

/// The nodes of the running clients, if a new client would be refused because it has others.
pub async fn conflicting_list(config: &Config, nodes: &[NodeProbe]) -> Option<String> {
    // Without a quorum, building would only wait for its timeout.
    let is_up = |node: &&NodeProbe| node.status.health == Health::Up;
    if 2 * nodes.iter().filter(is_up).count() <= nodes.len() {
        return None;
    }

    // It takes no lock, and so does not announce its own list.
    match config.builder().client_name(OBSERVER_NAME).without_address_check().build().await {
        Ok(redlock) => {
            redlock.close(CLOSE_TIMEOUT).await;
            None
        }
        Err(BuildError::OtherLists { in_use, .. }) => Some(in_use),
        Err(_) => None,
    }
}

/// Tries a lock on one node, and returns why it failed. Returns `None` on success, and also if the
/// node is down or cannot vote, which its status already shows.
async fn refusal(config: &Config, node: &NodeAddress) -> Option<ServerMessage> {
    // This client has only one node, so disable the check that its node list matches that of other
    // clients.
    let one = config.settings().client_name(OBSERVER_NAME).node(node).allow_other_lists();
    let redlock = match one.build().await {
        Ok(redlock) => redlock,
        Err(BuildError::UnsafeNodes { mut refusals, .. }) => return refusals.pop(),
        Err(_) => return None,
    };

    let mut refusal = None;
    // Retry timeouts, since a busy machine may miss a single reply.
    for _ in 0..SAMPLES {
        let key = format!("redquorum-nodes:{:016x}", rand::random::<u64>());
        let failed = match redlock.try_acquire(key).await {
            Ok(guard) => {
                let _ = guard.release().await;
                None
            }
            Err(error) => error.report().and_then(|report| report.nodes().first().cloned()),
        };

        let fault = failed.as_ref().and_then(|node| node.fault()).unwrap_or(NodeFault::Other);
        let outcome = failed.map(|node| node.outcome);
        let is_late = matches!(outcome, Some(Outcome::Unknown(_)));
        refusal = match outcome {
            Some(Outcome::Refused(why) | Outcome::NotSent(why) | Outcome::Unknown(why)) => {
                Some(ServerMessage::new(fault, why))
            }
            _ => None,
        };
        if !is_late {
            break;
        }
    }

    redlock.close(CLOSE_TIMEOUT).await;
    refusal
}

/// Connects a client that takes no locks. Returns when every node has been tried, or shortly after
/// a quorum can vote.
pub async fn connect_observer(config: &Config) -> Result<Redlock, BuildError> {
    observe(config.builder().without_address_check()).await
}

/// The same for a command that may call a lock free, which it cannot know behind an address with
/// several servers.
pub async fn connect_reader(config: &Config) -> Result<Redlock, BuildError> {
    observe(config.builder()).await
}

async fn observe(builder: RedlockBuilder) -> Result<Redlock, BuildError> {
    let began = Instant::now();
    let redlock = builder.client_name(OBSERVER_NAME).build_lazy()?;
    while is_connecting(&redlock) && !redlock.has_quorum() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let _ = tokio::time::timeout(straggler_grace(began), try_all_nodes(&redlock)).await;
    Ok(redlock)
}

/// Waits until the first attempt to connect to each node has ended. The library bounds each
/// attempt.
pub async fn try_all_nodes(redlock: &Redlock) {
    while is_connecting(redlock) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits briefly for connected nodes whose marker is not known. Any write of a marker suspends the
/// node's vote until the client has read it again, and clients rewrite healthy markers.
pub async fn until_markers_are_read(redlock: &Redlock) {
    let is_unread = |node: &NodeStatus| {
        node.health == Health::Up
            && node.refusal.is_none()
            && node.vote == NodeVote::TooYoung { remaining: None }
    };
    let began = Instant::now();
    while began.elapsed() < MARKER_TIMEOUT && redlock.nodes().iter().any(is_unread) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// How long it takes until every connected node has left its restart delay. `None` if none is known
/// to be in it.
pub fn remaining_restart_delay(redlock: &Redlock) -> Option<Duration> {
    let remaining = |node: NodeStatus| match (node.health, node.vote) {
        (Health::Up, NodeVote::TooYoung { remaining }) => remaining,
        _ => None,
    };
    redlock.nodes().into_iter().filter_map(remaining).max()
}

/// Waits until each node has been tried, and those that connected have left their restart delay. It
/// waits only once, since a node that keeps losing its data never leaves it.
pub async fn until_connected_nodes_vote(redlock: &Redlock) {
    try_all_nodes(redlock).await;
    if let Some(remaining) = remaining_restart_delay(redlock) {
        tokio::time::sleep(remaining + POLL_INTERVAL).await;
    }
}

/// Warns about each node that is unsafe, or that rejects the first connection because of a setting
/// or a failed disk. Unlike an outage, this does not fix itself, and it would go unnoticed while
/// the other nodes form a quorum.
pub fn warn_about_rejected_connections(redlock: &Redlock) {
    for index in 0..redlock.nodes().len() {
        let redlock = redlock.clone();
        // Spawned, so that acquiring does not wait for a slow node.
        tokio::spawn(async move {
            while let Some(node) = redlock.nodes().get(index) {
                let NodeStatus { health, address, refusal, .. } = node;
                let fault = fault(node);
                match health {
                    Health::Connecting => tokio::time::sleep(POLL_INTERVAL).await,
                    Health::Down(why)
                        if fault
                            .is_some_and(|it| it.is_lasting() || it == NodeFault::DiskFailure) =>
                    {
                        tracing::warn!(
                            { SAFETY } = true,
                            "n{} {address} cannot vote: {why}",
                            index + 1
                        );
                        break;
                    }
                    Health::Up if fault == Some(NodeFault::Unsafe) => {
                        let why = refusal.as_deref().unwrap_or_default();
                        tracing::warn!(
                            { SAFETY } = true,
                            "n{} {address} is refused: {why}",
                            index + 1
                        );
                        break;
                    }
                    _ => break,
                }
            }
        });
    }
}

fn is_connecting(redlock: &Redlock) -> bool {
    redlock.nodes().iter().any(|node| node.health == Health::Connecting)
}

/// How long to wait for the remaining nodes after a quorum has replied. It equals the time that the
/// quorum took since `began`, but at least [`MIN_GRACE`].
pub fn straggler_grace(began: Instant) -> Duration {
    began.elapsed().max(MIN_GRACE)
}

/// Whether the node can vote according to its status, without trying a lock.
pub fn votes(node: &NodeStatus) -> bool {
    node.health == Health::Up && node.vote == NodeVote::Counts
}

/// The label and style for a node's health.
pub fn state(node: &NodeStatus) -> (String, Tone) {
    match &node.health {
        Health::Up => ("up".to_owned(), Tone::Good),
        Health::Connecting => ("connecting".to_owned(), Tone::Warning),
        Health::Suspect => ("silent".to_owned(), Tone::Bad),
        Health::Down(trouble) => (format!("down: {}", strip_errno(trouble)), Tone::Bad),
        other => (other.to_string(), Tone::Warning),
    }
}

/// The label and style for a node's vote eligibility.
pub fn vote(node: &NodeStatus) -> (String, Tone) {
    match &node.vote {
        _ if matches!(node.health, Health::Down(_) | Health::Connecting) => {
            ("-".to_owned(), Tone::Faint)
        }
        NodeVote::Counts => ("counts".to_owned(), Tone::Good),
        NodeVote::TooYoung { remaining: Some(left) } => {
            (format!("waits {} more", time(*left)), Tone::Warning)
        }
        NodeVote::TooYoung { remaining: None } => ("waits".to_owned(), Tone::Warning),
        NodeVote::Replica => ("none: a replica".to_owned(), Tone::Bad),
        NodeVote::SameServer { earlier } => {
            (format!("none: same server or data as n{earlier}"), Tone::Bad)
        }
        NodeVote::Unconfirmed => ("unconfirmed".to_owned(), Tone::Bad),
        NodeVote::Refusing => ("none: refuses writes".to_owned(), Tone::Bad),
        NodeVote::Unsafe => ("none: unsafe".to_owned(), Tone::Bad),
        NodeVote::SeveralServers => ("none: several servers".to_owned(), Tone::Bad),
        other => (other.to_string(), Tone::Warning),
    }
}

pub fn list_name(list: NodeList) -> &'static str {
    match list {
        NodeList::Next => "next",
        NodeList::Both => "both",
        _ => "present",
    }
}
