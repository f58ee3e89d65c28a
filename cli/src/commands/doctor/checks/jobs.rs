//! Whether clients refuse scheduled jobs. That is no check of its own, since a service without jobs
//! would have to ignore it. The findings about its causes say so instead.

use redquorum::can_evict;
use redquorum::protocol::lock::{NodeId, Quorum};
use redquorum::protocol::primitives::once::{Storage, VolatileNodes};

use crate::client::nodes::lists;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::Survey;

/// Adds to the headline of each finding whose node makes clients refuse jobs. `is_cause` says
/// whether the fault of these findings makes a node lose records.
pub fn note_refusal(
    survey: &Survey,
    mut findings: Vec<Finding>,
    is_cause: fn(Storage) -> bool,
) -> Vec<Finding> {
    for finding in &mut findings {
        let Some(node) = finding.node.map(|index| storage(survey, index)) else { continue };
        let refuses = |limit| is_cause(node.for_job(limit)) && are_refused(survey, limit);
        if refuses(None) {
            finding.what += ", so scheduled jobs are refused";
        } else if refuses(Some(1)) {
            finding.what += ", so jobs with --attempts 1 are refused";
        }
    }
    findings
}

fn are_refused(survey: &Survey, max_attempts: Option<u32>) -> bool {
    if survey.allows_volatile_records || survey.is_in_test_mode() {
        return false;
    }
    lists(survey.probes.iter().enumerate(), |(_, node)| node.list).iter().any(|(_, list)| {
        Quorum::of(list.len()).is_some_and(|quorum| {
            let of = |node: NodeId| storage(survey, list[node.index()].0).for_job(max_attempts);
            VolatileNodes::among(quorum, of).refuse_jobs(quorum)
        })
    })
}

fn storage(survey: &Survey, index: usize) -> Storage {
    let Some(server) = survey.servers.get(index) else { return Storage::default() };
    Storage {
        // Clients read these from `INFO`, not from `CONFIG GET`.
        can_evict: can_evict(server.field("maxmemory_policy"), server.field_number("maxmemory")),
        lacks_append_only_file: server.as_read_by_clients().has_append_only_file() == Some(false),
        is_replicated: survey.confirm(index) > Some(0),
        is_self_hosted: server.as_read_by_clients().has_append_only_setting(),
    }
}
