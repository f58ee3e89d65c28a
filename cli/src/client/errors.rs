//! Turns the library's errors into exit codes, messages and advice.

use std::time::Instant;

use redquorum::{AcquireError, BuildError, Outcome, ReleaseError, Report};
use serde_json::{Value, json};

use crate::exit::{CONFIG, Failure, HELD, LOST, NO_QUORUM, SYSTEM, USAGE};
use crate::output::format::{millis, strip_errno, time};

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Self {
        let what = error.to_string();
        match error {
            BuildError::NotConnected { connected, nodes, needed, within, trouble } => Self::new(
                NO_QUORUM,
                "no_quorum",
                format!("connected to {connected} of {nodes} nodes within {within:?}, {needed} are needed: {trouble}"),
            )
            .next("look after the nodes that are named; `redquorum doctor` checks each of them"),
            BuildError::TlsNotCompiled { .. } => Self::new(CONFIG, "config", what)
                .next("install the tool with TLS, in a checkout: cargo install --path cli --features tls"),
            BuildError::DuplicateNode { .. } | BuildError::MalformedUrl { .. } | BuildError::NoNodes => {
                Self::new(CONFIG, "config", what).next("mend the list of nodes; `redquorum help nodes` says where it comes from")
            }
            BuildError::OtherLists { given, in_use } => Self::new(
                CONFIG,
                "config",
                format!("all other clients use the nodes {in_use}, and this one {given}: two of them could hold the same lock"),
            )
            .next("give this command the nodes that they use; if that is wrong, add --allow-other-lists"),
            BuildError::Invalid(_) | BuildError::TooManyNodes { .. } => Self::usage(what),
            _ => Self::system(what),
        }
    }
}

/// A lock that was not had. The caller began to wait before the client did.
pub fn not_acquired(error: AcquireError, began: Instant) -> Failure {
    match error {
        AcquireError::TimedOut { last, .. } => {
            AcquireError::TimedOut { waited: began.elapsed(), last }.into()
        }
        other => other.into(),
    }
}

impl From<AcquireError> for Failure {
    fn from(error: AcquireError) -> Self {
        let (code, kind, next) = classify(&error);
        let what = strip_errno(&summarize(&error));
        let nodes = error.report().map(|report| Box::new((report.to_string(), answers(report))));
        Self { nodes, ..Self::new(code, kind, what).next(next) }
    }
}

/// What stood in the way, in one line: who has the lock, or which nodes are in trouble.
fn summarize(error: &AcquireError) -> String {
    match error {
        AcquireError::TimedOut { waited, last } => {
            format!("gave up after {}: {}", time(*waited), summarize(last))
        }
        AcquireError::NoQuorum { report, .. } => {
            format!("{error}; {}", node_errors(report, false).join("; "))
        }
        AcquireError::NodesTooYoung { report, .. } => {
            let all = [vec![error.to_string()], node_errors(report, true)].concat();
            all.join("; ")
        }
        AcquireError::Held { report, .. } => {
            let text = error.to_string();
            match report.holder().filter(|_| text.ends_with("by another")) {
                Some(holder) => format!("{text}: {holder}"),
                None => text,
            }
        }
        other => other.to_string(),
    }
}

/// The nodes that did not do what they should. The restart delay of a node is no trouble if it is told anyway.
fn node_errors(report: &Report, is_delay_told: bool) -> Vec<String> {
    let is_well = |outcome: &Outcome| match outcome {
        Outcome::Granted | Outcome::Held { .. } | Outcome::Pending => true,
        Outcome::TooYoung { .. } => is_delay_told,
        _ => false,
    };
    let node_errors = (1..).zip(report.nodes()).filter(|(_, node)| !is_well(&node.outcome));
    node_errors.map(|(number, node)| format!("n{number} {} {}", node.address, node.outcome)).collect()
}

/// What each node answered, for machines.
pub fn answers(report: &Report) -> Value {
    let nodes = (1..).zip(report.nodes()).map(|(number, node)| {
        let outcome = match &node.outcome {
            Outcome::Granted => "granted",
            Outcome::Held { .. } => "held",
            Outcome::TooYoung { .. } => "too_young",
            Outcome::NonVoting(_) => "not_voting",
            Outcome::NotOurs => "not_ours",
            Outcome::Refused(_) => "refused",
            Outcome::NotSent(_) => "not_asked",
            Outcome::Pending => "pending",
            _ => "unknown",
        };
        json!({
            "node": format!("n{number}"),
            "address": &*node.address,
            "outcome": outcome,
            "message": node.outcome.to_string(),
            "elapsed_ms": millis(node.elapsed),
        })
    });
    nodes.collect()
}

/// What stood in the way at last, and what to do about it.
fn classify(error: &AcquireError) -> (u8, &'static str, &'static str) {
    match error {
        AcquireError::TimedOut { last, .. } => classify(last),
        AcquireError::Held { .. } => {
            (HELD, "held", "wait longer with --wait; `redquorum status` shows the holder and who waits")
        }
        AcquireError::NoQuorum { .. } => (
            NO_QUORUM,
            "no_quorum",
            "look after the nodes that are named; `redquorum doctor` checks each of them",
        ),
        AcquireError::NodesTooYoung { report, .. } if !node_errors(report, true).is_empty() => (
            NO_QUORUM,
            "too_young",
            "look after the nodes that are named, `redquorum doctor` checks each of them; then wait for the restart \
             delay with --wait",
        ),
        AcquireError::NodesTooYoung { .. } => (
            NO_QUORUM,
            "too_young",
            "wait for the restart delay with --wait; for new nodes that hold no locks, use --no-restart-delay",
        ),
        AcquireError::TooSlow { .. } => {
            (NO_QUORUM, "too_late", "use a longer --ttl; `redquorum bench` measures these nodes")
        }
        AcquireError::TokensExhausted { .. } => {
            (NO_QUORUM, "tokens_exhausted", "go without --fenced, or repair the counter, KEY:redquorum:fence")
        }
        AcquireError::Invalid(_) => (USAGE, "usage", "see `redquorum help run`"),
        _ => (SYSTEM, "system", "try again"),
    }
}

impl From<ReleaseError> for Failure {
    fn from(error: ReleaseError) -> Self {
        Self::new(LOST, "lost", error.to_string())
    }
}
