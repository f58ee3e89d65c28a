//! Why a client was not built.

use std::fmt;
use std::time::Duration;

use thiserror::Error;

use super::NodeTroubles;
use crate::config::InvalidRequest;
use crate::node::url::AddressError;

/// Why a client could not be built.
///
/// `{error}` is one sentence; `{error:#}` adds what is wrong with each node.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// use redquorum::{BuildError, Redlock};
///
/// let twice = Redlock::builder().nodes(["redis://10.0.0.1", "redis://10.0.0.1:6379"]).build().await;
/// assert!(matches!(twice, Err(BuildError::DuplicateNode { first: 1, second: 2, .. })));
/// # }
/// ```
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum BuildError {
    /// No node was given.
    #[error("no node given: a lock needs at least one, and three or five to survive the loss of nodes")]
    NoNodes,
    /// More nodes than a lock can have.
    #[error("{given} nodes given, at most {maximum} are possible")]
    TooManyNodes {
        /// How many were given.
        given: usize,
        /// How many are possible.
        maximum: usize,
    },
    /// Two addresses lead to one server, which would vote twice. You get this error if the addresses are equal. If they
    /// differ, you get it only if all nodes are connected, and too few of them are different servers. Otherwise the
    /// client is built, and the later address has no vote ([`NodeVote::SameServer`](crate::NodeVote::SameServer)).
    #[error(
        "nodes {first} and {second} are the same server ({address}): it would vote twice. Name each independent server \
         once; databases of one server are not independent"
    )]
    DuplicateNode {
        /// The earlier one, counted from 1.
        first: usize,
        /// The later one, counted from 1.
        second: usize,
        /// The address of the server.
        address: String,
    },
    /// The present and the next list name one server with two databases. A lock in one of them does not exist in the other.
    #[error(
        "{present} and {next} are two databases of one server: a lock in one does not exist in the other. Name the same \
         database in both lists, or another server"
    )]
    OtherDatabase {
        /// The address in the present list.
        present: String,
        /// The address in the next list.
        next: String,
    },
    /// An address that is not the URL of a server.
    #[error("malformed address: {reason}")]
    MalformedUrl {
        /// A mask in place of the address, if any part of it could be a password.
        url: String,
        /// Its position in the list, and what is wrong with it.
        reason: String,
    },
    /// A `rediss://` address, but the crate was compiled without the feature `tls`.
    #[error("\"{url}\" needs TLS: compile redquorum with its `tls` feature")]
    TlsNotCompiled {
        /// The address, without its password.
        url: String,
    },
    /// A setting that cannot work.
    #[error(transparent)]
    Invalid(#[from] InvalidRequest),
    /// The client could not connect to a quorum of the nodes within the connect timeout. With
    /// [`RedlockBuilder::lazy`](crate::RedlockBuilder::lazy) it does not wait for them.
    #[error(fmt = not_connected)]
    NotConnected {
        /// How many nodes are connected.
        connected: usize,
        /// How many nodes were given.
        nodes: usize,
        /// How many are needed.
        needed: usize,
        /// How long was waited.
        within: Duration,
        /// The nodes that are not connected, and why.
        #[source]
        trouble: NodeTroubles,
    },
    /// A change of nodes has gone on without this client. All clients that take locks now have other lists of nodes, and
    /// one of them and this client could hold the same lock. Give this client their lists.
    ///
    /// If you know that this is right, start it with
    /// [`RedlockBuilder::allow_other_lists`](crate::RedlockBuilder::allow_other_lists).
    #[error(fmt = other_lists)]
    OtherLists {
        /// The lists that this client was given.
        given: String,
        /// The lists that other clients use, as one of them writes the addresses.
        in_use: String,
    },
    /// Built outside a tokio runtime, or in one without timers or I/O.
    #[error(
        "no tokio runtime with timers and I/O here: build the client inside one (`#[tokio::main]` has them, and so has \
         `runtime::Builder` with `enable_all()`)"
    )]
    NoRuntime,
    /// A client for code without async (feature `blocking`) could not start its thread.
    #[error("the operating system gave the client no thread: {0}")]
    NoThread(String),
    /// A root certificate, the client certificate or its key cannot be used.
    #[error("{reason}")]
    #[non_exhaustive]
    MalformedCertificate {
        /// Which of them, and why.
        reason: String,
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
    write!(f, "connected to {connected} of {nodes} nodes within {within:?}, need {needed}")?;
    if f.alternate() { write!(f, ": {trouble}") } else { Ok(()) }
}

fn other_lists(given: &str, in_use: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(
        "all other clients use other nodes than this one, so two clients could hold the same lock: give this client the \
         nodes that they use, or start it with `allow_other_lists`",
    )?;
    if f.alternate() { write!(f, " (this client: {given}; the others: {in_use})") } else { Ok(()) }
}

impl From<AddressError> for BuildError {
    fn from(error: AddressError) -> Self {
        match error {
            AddressError::Malformed { url, reason } => Self::MalformedUrl { url, reason },
            AddressError::TlsNotCompiled { url } => Self::TlsNotCompiled { url },
        }
    }
}
