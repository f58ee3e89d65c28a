//! `--only availability`: the findings that keep a node from granting locks.
//!
//! No outage can be missing here, because `refuses-locks` reports each node that does not vote and has none of the known
//! [`CAUSES`].

use super::model::{Check, Finding, Survey};

pub const NAME: &str = "availability";

/// The checks that explain why a node grants no locks.
pub const CAUSES: [&str; 14] = [
    "unreachable",
    "denied",
    "no-primary",
    "unconfirmed",
    "same-server",
    "copied-data",
    "several-servers",
    "sharded-cluster",
    "replica",
    "memory-full",
    "write-stopped",
    "needs-replicas",
    "lock-command-refused",
    "reply-timeout",
];

pub fn includes(check: &Check) -> bool {
    CAUSES.contains(&check.name) || matches!(check.name, "refuses-locks" | "no-majority" | "too-young")
}

/// Whether a finding of an included check is worth an alarm.
pub fn is_affected(survey: &Survey, check: &Check, finding: &Finding) -> bool {
    match check.name {
        // These also report settings under which the node still grants.
        "needs-replicas" | "lock-command-refused" => {
            let node = finding.node.and_then(|index| survey.probes.get(index));
            node.is_none_or(|node| node.outage().is_some())
        }
        // A restart delay alone ends by itself, so `too-young` only warns of it.
        "no-majority" => survey.probes.iter().any(|node| node.outage().is_some()),
        // If a server hides its age, the delay is that of the doctor's own connection. Running clients get locks.
        "too-young" => {
            let server = finding.node.and_then(|index| survey.servers.get(index));
            server.is_none_or(|server| !server.hides_age())
        }
        _ => true,
    }
}
