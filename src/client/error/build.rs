//! Why a client was not built.

use std::fmt;
use std::time::Duration;

use thiserror::Error;

use super::NodeTroubles;
use crate::client::report::format::rounded;
use crate::config::InvalidRequest;
use crate::node::faults::describe_fault;
use crate::protocol::lock::message::{Explanation, ServerMessage};

/// Why a client could not be built.
///
/// `{error}` is one sentence; `{error:#}` adds what is wrong with each node.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// use redquorum::{BuildError, Redlock};
///
/// let twice =
///     Redlock::builder().nodes(["redis://10.0.0.1", "redis://10.0.0.1:6379"]).build().await;
/// assert!(matches!(twice, Err(BuildError::DuplicateNode { first: 1, second: 2, .. })));
/// # }
/// ```
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum BuildError {
    /// No node was given.
    #[error(
        "no node given: a lock needs at least one, and three or five to survive the loss of nodes"
    )]
    NoNodes,
    /// The client was given too many nodes.
    #[error("{given} nodes given, at most {maximum} are possible")]
    TooManyNodes {
        /// The number of nodes given.
        given: usize,
        /// The largest number allowed.
        maximum: usize,
    },
    /// Two addresses lead to the same server, which would vote twice, or to servers that have
    /// loaded the same data.
    ///
    /// Equal addresses always cause this error. Different addresses of one server cause it only if
    /// the distinct servers are too few for a quorum. Otherwise the client is built, and the later
    /// address has no vote ([`NodeVote::SameServer`](crate::NodeVote::SameServer)).
    #[error(
        "nodes {first} and {second} are the same server, or have copies of the same data \
         ({address}), so they have one vote. Name each independent server once, and give each its \
         own data directory; databases of one server are not independent"
    )]
    DuplicateNode {
        /// The position of the first address, from 1.
        first: usize,
        /// The position of the second address, from 1.
        second: usize,
        /// The address of the server.
        address: String,
    },
    /// The current and the next node list name different databases of one server, which do not
    /// share locks.
    #[error(
        "{present} and {next} are two databases of one server: a lock in one does not exist in \
         the other. Name the same database in both lists, or another server"
    )]
    OtherDatabase {
        /// The address in the present list.
        present: String,
        /// The address in the next list.
        next: String,
    },
    /// An address could not be parsed.
    #[error("malformed address: {reason}")]
    MalformedUrl {
        /// The address, or a placeholder if any part of it could be a password.
        url: String,
        /// The address's position in the list, and what is wrong with it.
        reason: String,
    },
    /// A `rediss://` address, but the crate was compiled without a
    /// [TLS feature](crate::docs::security#tls).
    #[error("\"{url}\" needs TLS: compile redquorum with its `tls` feature")]
    TlsNotCompiled {
        /// The address, without its password.
        url: String,
    },
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidRequest),
    /// Too few nodes connected within the
    /// [startup timeout](crate::RedlockBuilder::startup_timeout). To start regardless, use
    /// [`RedlockBuilder::build_lazy`](crate::RedlockBuilder::build_lazy).
    #[error(fmt = not_connected)]
    NotConnected {
        /// The number of connected nodes.
        connected: usize,
        /// The number of configured nodes.
        nodes: usize,
        /// The number of nodes that make a quorum.
        needed: usize,
        /// How long the client waited.
        within: Duration,
        /// The nodes that are not connected, and why.
        #[source]
        trouble: NodeTroubles,
    },
    /// The running clients use different node lists, usually because this client missed a
    /// reconfiguration. It could hold a lock at the same time as one of them, so configure it with
    /// their lists. An unrelated service needs a prefix of its own.
    ///
    /// If the difference is intended, use
    /// [`RedlockBuilder::allow_other_lists`](crate::RedlockBuilder::allow_other_lists).
    #[error(fmt = other_lists)]
    OtherLists {
        /// The lists that this client was given.
        given: String,
        /// The lists that the other clients use, as one of them spells the addresses.
        in_use: String,
    },
    /// A client that [needs the caller's runtime](crate::RedlockBuilder::on_current_runtime) was
    /// built outside a Tokio runtime, or in one without timers or I/O.
    #[error(
        "no tokio runtime with timers and I/O here: build the client inside one (`#[tokio::main]` \
         has them, and so has `runtime::Builder` with `enable_all()`)"
    )]
    NoRuntime,
    /// The client's thread could not be started. Raise the limit on threads.
    #[error("the operating system gave the client no thread: {0}")]
    NoThread(String),
    /// A root certificate, the client certificate or its key cannot be used.
    #[error("{reason}")]
    #[non_exhaustive]
    MalformedCertificate {
        /// Which input is unusable, and why.
        reason: String,
    },
    /// The addresses do not fit the servers' replication: they name Sentinels, an unknown group, or
    /// several servers of one group, or a server cannot provide `confirm`. See
    /// [`docs::failover`](crate::docs::failover).
    ///
    /// The address of a single replica is accepted, since it may lead to the primary after a
    /// failover. Until then, requests use up their wait, and say that the node is a replica.
    #[error("{reason}")]
    #[non_exhaustive]
    Topology {
        /// What was found, and which address or permission to use.
        reason: String,
        /// The same in its parts, for the CLI.
        #[doc(hidden)]
        explanation: Explanation,
    },
    /// The current and the next node list give one host and port different TLS names. The client
    /// cannot tell whether those lead to one server or, through a gateway, to two.
    #[error(
        "{address} has another tls_name in the new list, so a gateway may lead it to another \
         server. If it is another server, give each a host name of its own, and use those in the \
         addresses. If it is the same server, restart each client with the new tls_name in all \
         its lists"
    )]
    #[non_exhaustive]
    OtherTlsName {
        /// The address that both lists have.
        address: String,
    },
    /// The prefix has text that programs read differently from an env file, so other clients may
    /// have got another prefix from the same line. Stop the clients that run with it, and correct
    /// it, or see
    /// [`RedlockBuilder::allow_unusual_prefix`](crate::RedlockBuilder::allow_unusual_prefix).
    #[error(
        "the prefix {prefix:?} has {found}, so a client that reads it differently can hold the \
         same lock: correct it, after stopping any clients that run with it. Only if all clients \
         have exactly this prefix, keep it with `allow_unusual_prefix`"
    )]
    #[non_exhaustive]
    UnusualPrefix {
        /// The prefix as it was given.
        prefix: String,
        /// What is unusual about it.
        found: &'static str,
    },
    /// The client has refused so many nodes that no quorum remains, because their set-up could give
    /// a lock two holders. The message names the cure. See also
    /// [troubleshooting](crate::docs::troubleshooting#a-node-is-refused).
    #[error("{reason}")]
    #[non_exhaustive]
    UnsafeNodes {
        /// What was found on each of them, its cure, and how to accept the risk.
        reason: String,
        /// The refusal of each of them, for the CLI.
        #[doc(hidden)]
        refusals: Vec<ServerMessage>,
    },
    /// No [prefix](crate::RedlockBuilder::prefix) was given, not even an empty one.
    #[error(
        "no prefix is set by `prefix` or, with `from_env`, by REDQUORUM_PREFIX. Do not invent one \
         for a lock or job that is in use: it would get two holders, or run again. Give the \
         prefix that its other clients have, and `.prefix(\"\")` if it has had none so far. Only \
         a new lock may get a new prefix, such as \"locks:billing:\""
    )]
    NoPrefix,
    /// [`RedlockBuilder::from_env`](crate::RedlockBuilder::from_env) cannot use an environment
    /// variable.
    #[error("{name}: {reason}")]
    #[non_exhaustive]
    Variable {
        /// The variable's name.
        name: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A TTL in a file or a variable is a bare number, from 5000 up, that ends in 000. That means
    /// seconds, but was probably meant as milliseconds.
    #[error(
        "the TTL {number} has no unit, so a crashed holder would block its lock for {}: write \
         {number}ms or {number}s. If clients already run with it, first write {number}s, and then \
         lower it by \"Raise a TTL\" in docs/operations.md",
        rounded(Duration::from_secs(*number))
    )]
    #[non_exhaustive]
    TtlWithoutUnit {
        /// The number as it was written.
        number: u64,
    },
}

fn not_connected(
    connected: &usize,
    nodes: &usize,
    needed: &usize,
    within: &Duration,
    trouble: &NodeTroubles,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    const USE_LAZY: &str =
        "to start before the nodes are ready, use `Redlock::builder()` with `build_lazy()`";
    let described =
        trouble.faults.iter().filter_map(|fault| Some((fault, describe_fault(*fault)?)));
    let known = described.min_by_key(|(fault, _)| **fault);

    write!(f, "connected to {connected} of {nodes} nodes")?;
    match known {
        // Neither more time nor a lazy start would help.
        Some((fault, cause)) if fault.is_lasting() => {
            write!(f, ", need {needed} (a node {cause})")?
        }
        Some((_, cause)) if trouble.outlasted_startup => {
            write!(f, " within {within:?}, need {needed} (a node {cause}; {USE_LAZY})")?
        }
        Some((_, cause)) => write!(f, " within {within:?}, need {needed} (a node {cause})")?,
        None if trouble.outlasted_startup => write!(
            f,
            " within {within:?}, need {needed} (the cause is not known, so read each node's \
             error; {USE_LAZY})"
        )?,
        None => write!(f, " within {within:?}, need {needed}")?,
    }
    if f.alternate() { write!(f, ": {trouble}") } else { Ok(()) }
}

fn other_lists(given: &str, in_use: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(
        "running clients use other nodes than this one, so two clients could hold the same lock: \
         give this client their nodes, or give an unrelated service its own prefix. Only if it \
         shares no lock with them, start it with `allow_other_lists`",
    )?;
    if f.alternate() { write!(f, " (this client: {given}; the others: {in_use})") } else { Ok(()) }
}

impl BuildError {
    /// The error for the text of an address, any part of which may be a password.
    pub(crate) fn malformed(reason: String) -> Self {
        Self::MalformedUrl { url: "***".into(), reason }
    }
}
