//! `--only availability`: the findings that keep a node from granting locks.
//!
//! No outage can be missing here, because `refuses-locks` reports each node that does not vote and
//! has no known cause.

use super::model::{Availability, Check, Finding};
use super::survey::Survey;

pub const NAME: &str = "availability";

pub fn includes(check: &Check) -> bool {
    check.availability != Availability::Unaffected
}

/// Whether a finding of an included check is worth an alarm.
pub fn is_affected(survey: &Survey, check: &Check, finding: &Finding) -> bool {
    match check.availability {
        Availability::PossibleCause => {
            let node = finding.node.and_then(|index| survey.probes.get(index));
            node.is_none_or(|node| node.outage.is_some())
        }
        // A restart delay alone ends by itself, so `too-young` only warns of it.
        Availability::NoQuorum => survey.probes.iter().any(|node| node.outage.is_some()),
        // If a server hides its age, the delay is that of the doctor's own connection. Running
        // clients get locks.
        Availability::Delayed => {
            let server = finding.node.and_then(|index| survey.servers.get(index));
            server.is_none_or(|server| !server.hides_age())
        }
        Availability::Cause | Availability::Unexplained => true,
        Availability::Unaffected => false,
    }
}
