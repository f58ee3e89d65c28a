//! The error types, one per operation. This folder knows how to word a failure. It must not know
//! requests or guards.
//!
//! An error that involved the nodes contains a [`Report`] of their replies. `{}` prints one
//! sentence without addresses or advice, and `{:#}` adds the report, which ends in the cure.
//! No error shows a password.

use std::fmt;
use std::sync::Arc;

use crate::client::report::replies::Report;
use crate::node::Node;
use crate::protocol::lock::message::{NodeFault, NotSent, Reply};
use crate::protocol::lock::{NodeId, NodeSet};

mod acquire;
mod any;
mod build;
mod change;
mod extend;
mod hint;
mod query;
mod release;
mod resume;
mod with_lock;

pub use acquire::AcquireError;
pub use any::Error;
pub use build::BuildError;
pub use change::ChangeError;
pub use extend::ExtendError;
pub use query::{LeaderError, ListError, QueryError, RevokeError};
pub use release::ReleaseError;
pub use resume::ResumeError;
pub use with_lock::WithLockError;

pub use crate::config::InvalidRequest;

/// Says that the client's runtime has ended, with the cure if the format is `{:#}`.
fn runtime_ended(f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(
        "the tokio runtime that the client was built in has ended, or the process has forked",
    )?;
    if f.alternate() {
        f.write_str(
            ": build another client, and without `on_current_runtime` if it must outlive its \
             runtime",
        )?;
    }
    Ok(())
}

/// A human-readable description of what went wrong on each node. It includes addresses but no
/// passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTroubles {
    text: Arc<str>,
    /// Whether `build` has waited out its default time, so that its error should say how to start
    /// without the nodes.
    pub(super) outlasted_startup: bool,
    /// Whether no node was asked, because the client is overloaded.
    is_overload: bool,
    faults: Box<[NodeFault]>,
}

impl NodeTroubles {
    pub(crate) fn new(text: String) -> Self {
        Self {
            text: text.into(),
            outlasted_startup: false,
            is_overload: false,
            faults: Box::default(),
        }
    }

    pub(crate) fn with_faults(self, faults: Vec<NodeFault>) -> Self {
        Self { faults: faults.into(), ..self }
    }

    /// The fault of each node that kept a client from starting, for the CLI.
    #[doc(hidden)]
    pub fn faults(&self) -> &[NodeFault] {
        &self.faults
    }

    /// Describes each node's reply to a broadcast.
    pub(crate) fn of(replies: &[Reply], nodes: &[Node]) -> Self {
        let is_overload = replies.iter().all(|reply| *reply == Reply::NotSent(NotSent::Backlog));
        Self { is_overload, ..Self::except(NodeSet::default(), replies, nodes) }
    }

    /// Why these replies are no quorum, in a few words.
    fn summary(&self) -> &'static str {
        if self.is_overload { "this client is overloaded" } else { "too few nodes replied" }
    }

    /// Describes the replies of the nodes that are not in `succeeded`.
    pub(crate) fn except(succeeded: NodeSet, replies: &[Reply], nodes: &[Node]) -> Self {
        let failed = nodes
            .iter()
            .zip(replies)
            .zip(1..)
            .filter(|(_, number)| !succeeded.contains(NodeId::new(number - 1)));
        let lines = failed.map(|((node, reply), number)| match reply {
            Reply::Found(_) | Reply::Absent => format!("n{number} {} replied", node.address()),
            _ => format!("n{number} {} {reply}", node.address()),
        });
        Self::new(lines.collect::<Vec<_>>().join("; "))
    }

    /// The description, on one line.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for NodeTroubles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for NodeTroubles {}

/// Adds the conversion by hand: `#[from]` would make the cause a `source`, although the message
/// already includes it.
macro_rules! from_invalid_request {
    ($($error:ident)*) => { $(
        impl From<InvalidRequest> for $error {
            fn from(why: InvalidRequest) -> Self {
                Self::Invalid(why)
            }
        }
    )* };
}

from_invalid_request!(AcquireError ExtendError QueryError LeaderError ListError ResumeError RevokeError);

/// Appends what is known of the cause to an error message, without its cure.
fn with_observation(f: &mut fmt::Formatter<'_>, report: &Report) -> fmt::Result {
    report.explanation().map_or(Ok(()), |why| write!(f, "; {}", why.observed()))
}

/// Appends the report to an error message if the format is `{:#}`.
fn with_answers(f: &mut fmt::Formatter<'_>, report: Option<&Report>) -> fmt::Result {
    match report {
        Some(report) if f.alternate() => write!(f, ": {report}"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Error libraries print the whole chain with `{}`, so each detail must appear in exactly one
    /// link of it.
    #[test]
    fn each_detail_appears_once_in_an_errors_source_chain() {
        let printed = |error: &dyn std::error::Error| {
            let sources = std::iter::successors(error.source(), |source| source.source());
            sources.fold(error.to_string(), |text, source| format!("{text}: {source}"))
        };
        let trouble = || NodeTroubles::new("n1 10.0.0.1:6379: down".into());

        let within = std::time::Duration::from_secs(1);
        let connected = 0;
        let nodes = 1;
        let needed = 1;
        let unbuilt =
            BuildError::NotConnected { connected, nodes, needed, within, trouble: trouble() };
        let text = "connected to 0 of 1 nodes within 1s, need 1: n1 10.0.0.1:6379: down";
        assert_eq!((printed(&unbuilt), format!("{unbuilt:#}")), (text.into(), text.into()));

        let unchanged = ChangeError::Unusable(unbuilt);
        assert!(printed(&unchanged).ends_with(text), "{}", printed(&unchanged));

        let unvoted = ChangeError::NoVotes { waited: within, nodes: trouble() };
        assert_eq!(printed(&unvoted), format!("{unvoted:#}"));

        let invalid = InvalidRequest::EmptyKey;
        assert_eq!(
            printed(&AcquireError::from(invalid.clone())),
            format!("invalid request: {invalid}")
        );
        assert_eq!(printed(&BuildError::from(invalid.clone())), invalid.to_string());
    }

    /// Errors go through channels, boxes and threads, and Clippy lets users return them by value.
    #[test]
    fn errors_are_send_sync_and_small() {
        fn check<T: std::error::Error + Send + Sync + Unpin + Clone + 'static>() -> usize {
            size_of::<T>()
        }

        check::<Error>();
        assert!(check::<AcquireError>() < 128, "{}", size_of::<AcquireError>());
        let sizes = [
            check::<BuildError>(),
            check::<ChangeError>(),
            check::<ExtendError>(),
            check::<InvalidRequest>(),
            check::<crate::Lost>(),
            check::<QueryError>(),
            check::<ReleaseError>(),
            check::<ResumeError>(),
            check::<WithLockError>(),
        ];
        assert!(sizes.iter().all(|size| *size <= 128), "{sizes:?}");
    }
}
