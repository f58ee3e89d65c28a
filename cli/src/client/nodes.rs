//! Probes the nodes and describes their state.

use std::time::{Duration, Instant};

use futures::future::join_all;
use redquorum::{BuildError, Health, NodeList, NodeStatus, NodeVote, Outcome, Redlock, Scripts};
use serde_json::{Value, json};

use crate::config::Config;
use crate::output::format::{millis, strip_errno, time};
use crate::output::style::Tone;

/// The library's default.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a client that has been used may take to end.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The name of clients that only look at the nodes.
pub const OBSERVER_NAME: &str = "redquorum-look";

/// How often to ask, so that a round trip is known.
pub const SAMPLES: usize = 3;

/// The lists of nodes, each with what it is called. There are two in a change of nodes, and a majority of each decides.
pub fn lists<T: Copy>(
    nodes: impl Iterator<Item = T>,
    list: impl Fn(T) -> NodeList,
) -> Vec<(&'static str, Vec<T>)> {
    let nodes: Vec<_> = nodes.collect();
    let without = |other| nodes.iter().copied().filter(|node| list(*node) != other).collect::<Vec<_>>();
    match without(NodeList::Present) {
        next if next.is_empty() => vec![("", nodes)],
        next => vec![(" present", without(NodeList::Next)), (" next", next)],
    }
}

/// A node as a client sees it, and whether it takes a lock.
#[derive(Clone, Debug)]
pub struct NodeProbe {
    pub status: NodeStatus,
    /// Why it refused one that was tried.
    pub refused: Option<String>,
}

impl NodeProbe {
    /// One that was not asked for a lock.
    pub fn of(node: &NodeStatus) -> Self {
        Self { status: node.clone(), refused: None }
    }

    /// Whether the node's grants count now.
    pub fn votes(&self) -> bool {
        votes(&self.status) && self.refused.is_none()
    }

    /// A node for machines.
    pub fn value(&self, number: usize) -> Value {
        let Self { status: node, refused } = self;
        let (health, trouble) = match &node.health {
            Health::Down(trouble) => ("down".to_owned(), Some(trouble)),
            Health::Suspect => ("silent".to_owned(), None),
            other => (other.to_string(), None),
        };
        let (vote, remaining) = match &node.vote {
            _ if !matches!(node.health, Health::Up) => ("none", None),
            _ if refused.is_some() => ("refused", None),
            NodeVote::Counts => ("counts", None),
            NodeVote::TooYoung { remaining } => ("too_young", remaining.map(millis)),
            NodeVote::Replica => ("replica", None),
            NodeVote::SameServer { .. } => ("same_server", None),
            NodeVote::SeveralServers => ("several_servers", None),
            _ => ("none", None),
        };
        json!({
            "node": format!("n{number}"),
            "address": &*node.address,
            "state": health,
            "vote": vote,
            "list": list_name(node.list),
            "votes_in_ms": remaining,
            "trouble": trouble.or(refused.as_ref()),
            "version": node.version.as_deref(),
            "role": node.role.map(|role| role.to_string()),
            "run_id": node.run_id.as_deref(),
            "uptime_ms": node.uptime.map(|uptime| uptime.as_secs() * 1_000),
            "persistence": node.persistence.as_ref().map(|persistence| persistence.to_string()),
            "eviction_policy": node.eviction_policy.as_deref(),
            "scripts": node.scripts.map(|scripts| match scripts {
                Scripts::Allowed => "allowed",
                Scripts::Replaced => "replaced",
                _ => "missing",
            }),
            "round_trip_ms": node.round_trip.map(millis),
        })
    }
}

/// Every node of a client, each asked for a lock by a client of its own: with the others, one might not be waited for.
pub async fn probe_nodes(config: &Config, redlock: &Redlock) -> Vec<NodeProbe> {
    let refusals = join_all(config.every().iter().map(|url| refusal(config, url))).await;
    let nodes = current(redlock).into_iter().zip(refusals);
    nodes.map(|(status, refused)| NodeProbe { status, refused }).collect()
}

/// How the nodes are now. What one told before it went away says nothing of what is there when it comes back.
pub fn current(redlock: &Redlock) -> Vec<NodeStatus> {
    let mut nodes = redlock.nodes();
    for node in nodes.iter_mut().filter(|node| matches!(node.health, Health::Down(_))) {
        (node.version, node.uptime, node.round_trip) = (None, None, None);
    }
    nodes
}

/// Why a node takes no lock; nothing if it does, or if that is known already: it is away, or does not vote.
async fn refusal(config: &Config, url: &str) -> Option<String> {
    // Clients that are here have more nodes than this one.
    let one = config.settings().client_name(OBSERVER_NAME).node(config.node(url)).allow_other_lists();
    let redlock = one.build().await.ok()?;
    let mut refusal = None;
    // A busy machine may miss an answer, but not all of them.
    for _ in 0..SAMPLES {
        let key = format!("redquorum-nodes:{:016x}", rand::random::<u64>());
        let outcome = match redlock.try_acquire(key).await {
            Ok(guard) => {
                let _ = guard.release().await;
                None
            }
            Err(error) => error.report().and_then(|report| Some(report.nodes().first()?.outcome.clone())),
        };
        let is_late = matches!(outcome, Some(Outcome::Unknown(_)));
        refusal = match outcome {
            Some(Outcome::Refused(why) | Outcome::NotSent(why) | Outcome::Unknown(why)) => Some(why),
            _ => None,
        };
        if !is_late {
            break;
        }
    }
    redlock.close(CLOSE_TIMEOUT).await;
    refusal
}

/// A client of which every node has been tried once, whether it answered or not.
pub async fn connect_observer(config: &Config) -> Result<Redlock, BuildError> {
    let redlock = config.builder().client_name(OBSERVER_NAME).lazy().build().await?;
    let limit = config.connect_timeout.unwrap_or(CONNECT_TIMEOUT) + Duration::from_millis(100);
    let began = Instant::now();
    let connecting = |node: &NodeStatus| node.health == Health::Connecting;
    while began.elapsed() < limit && redlock.nodes().iter().any(connecting) {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(redlock)
}

/// Whether a node's grants count now, as far as a client knows that has not asked for any.
pub fn votes(node: &NodeStatus) -> bool {
    node.health == Health::Up && node.vote == NodeVote::Counts
}

/// A node's state in a word, and how good that is.
pub fn state(node: &NodeStatus) -> (String, Tone) {
    match &node.health {
        Health::Up => ("up".to_owned(), Tone::Good),
        Health::Connecting => ("connecting".to_owned(), Tone::Warning),
        Health::Suspect => ("silent".to_owned(), Tone::Bad),
        Health::Down(trouble) => (format!("down: {}", strip_errno(trouble)), Tone::Bad),
        other => (other.to_string(), Tone::Warning),
    }
}

/// What a node's vote is worth, in a word.
pub fn vote(node: &NodeStatus) -> (String, Tone) {
    match &node.vote {
        _ if matches!(node.health, Health::Down(_) | Health::Connecting) => ("-".to_owned(), Tone::Faint),
        NodeVote::Counts => ("counts".to_owned(), Tone::Good),
        NodeVote::TooYoung { remaining: Some(left) } => {
            (format!("too young, {}", time(*left)), Tone::Warning)
        }
        NodeVote::TooYoung { remaining: None } => ("too young".to_owned(), Tone::Warning),
        NodeVote::Replica => ("none: a replica".to_owned(), Tone::Bad),
        NodeVote::SameServer { earlier } => (format!("none: same server as n{earlier}"), Tone::Bad),
        NodeVote::SeveralServers => ("none: several servers".to_owned(), Tone::Bad),
        other => (other.to_string(), Tone::Warning),
    }
}

/// A list in a word.
pub fn list_name(list: NodeList) -> &'static str {
    match list {
        NodeList::Next => "next",
        NodeList::Both => "both",
        _ => "present",
    }
}
