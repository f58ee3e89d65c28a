//! The state of a client's nodes, as far as they report it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::client::format::rounded;
use crate::node::{Node, State};
use crate::protocol::quorum::NodeId;
use crate::protocol::restart::{self, Eligibility};
use crate::protocol::time::Instant;
use crate::registry::{ScriptUse, ServerInfo};
use crate::runtime::shared::Shared;

/// The state of one node. A field is `None` if the node did not tell it: it was never connected, or the user lacks the
/// right. `Display` is one line.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// for node in redlock.nodes() {
///     println!("{}: {}, answers in {:?}", node.address, node.health, node.round_trip);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's address, without credentials.
    pub address: Arc<str>,
    /// Whether it is connected and used.
    pub health: Health,
    /// Whether its grants count when the client acquires a lock.
    pub vote: NodeVote,
    /// The client's list that it is in. There is one list, except in a change of nodes.
    pub list: NodeList,
    /// The server and its version, as in `Redis 8.2.1` or `Valkey 9.0.0`.
    pub version: Option<Arc<str>>,
    /// Whether it is a primary or a replica.
    pub role: Option<Role>,
    /// The random name of this run of the server.
    pub run_id: Option<Arc<str>>,
    /// For how long the server has been running.
    pub uptime: Option<Duration>,
    /// Which keys a restart keeps.
    pub persistence: Option<Persistence>,
    /// What the server does when its memory is full. Anything but `noeviction` may free a held lock.
    pub eviction_policy: Option<Arc<str>>,
    /// Whether this client may use scripts there.
    pub scripts: Option<Scripts>,
    /// The time from sending a command to reading its answer: an average of about the last ten.
    pub round_trip: Option<Duration>,
}

/// Whether a node is connected and used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Health {
    /// The first attempt to connect is under way.
    Connecting,
    /// Connected and used.
    Up,
    /// Connected, but silent for some time. The client sends it no new requests until it answers.
    Suspect,
    /// Not connected, for this reason.
    Down(String),
}

/// The list that a node is in. There are two in a change of nodes, see
/// [`next_nodes`](crate::RedlockBuilder::next_nodes). Then a majority of each decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeList {
    /// The present list.
    Present,
    /// The list that replaces it.
    Next,
    /// Both lists: it counts in each.
    Both,
}

/// Whether a node's grants count when a client acquires a lock.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::NodeVote;
///
/// for node in redlock.nodes() {
///     if let NodeVote::TooYoung { remaining: Some(left) } = node.vote {
///         println!("{} was restarted, and votes again in {left:?}", node.address);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeVote {
    /// They count.
    Counts,
    /// They do not count yet: the node may have forgotten a lock (restart delay).
    TooYoung {
        /// The time until they count; `None` if that is not known yet.
        remaining: Option<Duration>,
    },
    /// They do not count: the node is a replica.
    Replica,
    /// They do not count: the node is the same server as another one. The same holds for a promoted replica, until it
    /// has a marker of its own.
    SameServer {
        /// The number of the other node, counted from 1. It comes earlier in the list, except if this node is a
        /// promoted replica.
        earlier: usize,
    },
    /// They do not count: several servers answer in turn at the node's address, as behind a proxy.
    SeveralServers,
}

/// Whether a server is a primary or a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// It takes writes of its own.
    Primary,
    /// It follows another server.
    Replica,
}

/// Whether a client may use scripts on a server: by its rights, and by what the server or a proxy allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scripts {
    /// Scripts may be used.
    Allowed,
    /// Scripts are refused. The client extends locks by `SET … IFEQ`, and releases them by `DELIFEQ` or `DELEX`. Waiters
    /// have no order, and the node takes no part in fenced locks.
    Replaced,
    /// Scripts are refused, and the server has no such commands. The client sets no locks there, because it could not
    /// extend or release them.
    Missing,
}

/// Which keys a restart of the server keeps.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::Persistence;
///
/// for node in redlock.nodes() {
///     match &node.persistence {
///         Some(Persistence::AppendOnly { fsync: Some(fsync) }) if &**fsync == "always" => {}
///         _ => println!("{} may forget locks in a restart", node.address),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Persistence {
    /// It keeps an append-only file.
    AppendOnly {
        /// When it writes the file to disk, if it told. Only with `always` a restart keeps everything.
        fsync: Option<Arc<str>>,
    },
    /// It keeps no append-only file. A restart loses all keys, or those set after the last snapshot.
    Snapshots,
}

impl NodeStatus {
    /// Whether the node is connected, and its vote counts.
    pub(crate) fn may_decide(&self) -> bool {
        self.health == Health::Up && self.vote == NodeVote::Counts
    }
}

/// Whether enough nodes are connected and vote, and the client takes requests.
pub(crate) fn has_quorum(shared: &Shared) -> bool {
    let nodes = of(shared).into_iter().enumerate().filter(|(_, node)| node.may_decide());
    let voting = nodes.map(|(index, _)| NodeId::new(index)).collect();
    !shared.closing.is_cancelled() && !shared.serves_no_more() && shared.quorum.is_reached_by(voting)
}

/// Every node of a client, in the configured order.
pub(crate) fn of(shared: &Shared) -> Vec<NodeStatus> {
    let now = shared.clock.now();
    let nodes = shared.nodes.iter().enumerate();
    nodes.map(|(index, node)| status(shared, NodeId::new(index), node, now)).collect()
}

fn status(shared: &Shared, id: NodeId, node: &Node, now: Instant) -> NodeStatus {
    let ServerInfo { version, run_id, role, uptime, append_only, fsync, eviction, scripts, .. } =
        shared.node_table.server_info(id);
    NodeStatus {
        address: node.address().clone(),
        health: match &*node.state().borrow() {
            State::Connecting => Health::Connecting,
            State::Up => Health::Up,
            State::Suspect => Health::Suspect,
            State::Down(trouble) => Health::Down(trouble.to_string()),
        },
        vote: match shared.node_table.last_eligibility(id) {
            Eligibility::CountsFrom(from) if from <= now => NodeVote::Counts,
            eligibility @ Eligibility::CountsFrom(_) => {
                NodeVote::TooYoung { remaining: eligibility.remaining(now) }
            }
            Eligibility::Replica => NodeVote::Replica,
            Eligibility::SameAs(earlier) => NodeVote::SameServer { earlier: earlier.index() + 1 },
            Eligibility::Several => NodeVote::SeveralServers,
        },
        list: match shared.quorum.lists_of(id) {
            (_, false) => NodeList::Present,
            (false, true) => NodeList::Next,
            (true, true) => NodeList::Both,
        },
        version,
        role: role.map(|role| match role {
            restart::Role::Primary => Role::Primary,
            restart::Role::Replica => Role::Replica,
        }),
        run_id,
        uptime: uptime.map(|(uptime, read)| uptime.saturating_add(now.since(read))),
        persistence: append_only.map(|append_only| match append_only {
            true => Persistence::AppendOnly { fsync },
            false => Persistence::Snapshots,
        }),
        eviction_policy: eviction,
        scripts: scripts.map(|scripts| match scripts {
            ScriptUse::Allowed => Scripts::Allowed,
            ScriptUse::Replaced => Scripts::Replaced,
            ScriptUse::Missing => Scripts::Missing,
        }),
        round_trip: shared.node_table.round_trip(id).smoothed(),
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}, {}", self.address, self.health, self.vote)?;
        let texts = [
            self.version.as_ref().map(|version| version.to_string()),
            self.role.map(|role| role.to_string()),
            self.uptime.map(|uptime| format!("up for {} s", uptime.as_secs())),
            self.persistence.as_ref().map(|persistence| persistence.to_string()),
            self.eviction_policy.as_ref().map(|policy| policy.to_string()),
            self.scripts.filter(|scripts| *scripts != Scripts::Allowed).map(|scripts| scripts.to_string()),
            self.round_trip.map(|round_trip| format!("answers in {round_trip:.1?}")),
        ];
        texts.iter().flatten().try_for_each(|text| write!(f, ", {text}"))
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connecting => f.write_str("connecting"),
            Self::Up => f.write_str("up"),
            Self::Suspect => f.write_str("silent"),
            Self::Down(trouble) => write!(f, "down ({trouble})"),
        }
    }
}

impl fmt::Display for NodeVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Counts => f.write_str("votes"),
            Self::TooYoung { remaining: Some(left) } => write!(f, "too young for another {}", rounded(*left)),
            Self::TooYoung { remaining: None } => f.write_str("too young until it was looked at and marked"),
            Self::Replica => f.write_str("does not vote as a replica"),
            Self::SameServer { earlier } => write!(f, "does not vote as the same server as n{earlier}"),
            Self::SeveralServers => f.write_str("does not vote as several servers answer in turn"),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Primary => "primary",
            Self::Replica => "replica",
        })
    }
}

impl fmt::Display for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Allowed => "scripts allowed",
            Self::Replaced => "scripts refused, replaced by commands",
            Self::Missing => "scripts refused",
        })
    }
}

impl fmt::Display for Persistence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AppendOnly { fsync: Some(fsync) } => write!(f, "append-only file, fsync {fsync}"),
            Self::AppendOnly { fsync: None } => f.write_str("append-only file"),
            Self::Snapshots => f.write_str("no append-only file"),
        }
    }
}
