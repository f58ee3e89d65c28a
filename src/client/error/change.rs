//! The error of `change_nodes`.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use super::{BuildError, NodeTroubles, runtime_ended};
use crate::config::InvalidRequest;

/// Why [`Redlock::change_nodes`](crate::Redlock::change_nodes) failed. The client remains usable.
///
/// `{error}` is one sentence; `{error:#}` adds what is wrong with each node.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) {
/// use redquorum::ChangeError;
///
/// match redlock.change_nodes(["redis://10.0.0.1"], ["redis://10.0.0.2"]).await {
///     Ok(()) => println!("all locks of this client depend on both lists"),
///     Err(error @ ChangeError::StepSkipped { .. }) => eprintln!("fix the lists: {error:#}"),
///     Err(error) => eprintln!("check the new nodes, and try again: {error:#}"),
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ChangeError {
    /// The new configuration shares no node list with the current one, so two clients could hold
    /// the same lock. Switch to both lists first.
    StepSkipped {
        /// The client's current lists.
        present: String,
        /// The requested lists.
        given: String,
    },
    /// The new lists are invalid, or too few of their nodes are reachable.
    Unusable(BuildError),
    /// The new nodes are connected, but too few of them vote. A new node votes one restart delay
    /// after its first client connected.
    NoVotes {
        /// How long the client waited.
        waited: Duration,
        /// The state of each node.
        nodes: NodeTroubles,
    },
    /// A concurrent call changed the lists again while this one was waiting for locks on the old
    /// nodes. Check which lists the client should have before taking the next step.
    ChangedAgain {
        /// The client's current lists.
        present: String,
    },
    /// The client was closed.
    Closed,
    /// The runtime of a client [without its own thread](crate::RedlockBuilder::on_current_runtime)
    /// has shut down, or this is a forked process.
    RuntimeEnded,
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StepSkipped { present, given } => {
                f.write_str(
                    "a step of the change of nodes is missing: give the client both lists first, \
                     the present one and the next one",
                )?;
                if f.alternate() {
                    write!(f, ". It has the nodes {present}, and was given {given}")?;
                }
                Ok(())
            }
            Self::Unusable(error) => {
                f.write_str("the client keeps its nodes, because the new ones cannot be used: ")?;
                fmt::Display::fmt(error, f)
            }
            Self::NoVotes { waited, nodes } => {
                write!(
                    f,
                    "the client keeps its nodes, because too few of the new ones vote after \
                     {waited:.1?}"
                )?;
                if f.alternate() { write!(f, ": {nodes}") } else { Ok(()) }
            }
            Self::ChangedAgain { present } => {
                f.write_str("the nodes were changed again meanwhile")?;
                if f.alternate() {
                    write!(f, ": the client now has {present}")?;
                }
                Ok(())
            }
            Self::Closed => f.write_str("the client is closed"),
            Self::RuntimeEnded => runtime_ended(f),
        }
    }
}

impl Error for ChangeError {
    /// What is wrong with each node, if that is the reason.
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Unusable(error) => error.source(),
            Self::NoVotes { nodes, .. } => Some(nodes),
            _ => None,
        }
    }
}

impl From<BuildError> for ChangeError {
    fn from(error: BuildError) -> Self {
        Self::Unusable(error)
    }
}

impl From<InvalidRequest> for ChangeError {
    fn from(error: InvalidRequest) -> Self {
        Self::Unusable(error.into())
    }
}
