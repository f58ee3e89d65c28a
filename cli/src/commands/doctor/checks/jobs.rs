//! Whether clients refuse scheduled jobs. That is no check of its own, since a service without jobs
//! would have to ignore it. The findings about its causes say so instead.

use redquorum::can_evict;
use redquorum::protocol::lock::Quorum;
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
    if are_refused(survey) {
        for finding in &mut findings {
            if finding.node.is_some_and(|index| is_cause(storage(survey, index))) {
                finding.what += ", so scheduled jobs are refused";
            }
        }
    }
    findings
}

fn are_refused(survey: &Survey) -> bool {
    if survey.allows_volatile_records || survey.is_in_test_mode() {
        return false;
    }
    lists(survey.probes.iter().enumerate(), |(_, node)| node.list).iter().any(|(_, list)| {
        Quorum::of(list.len()).is_some_and(|quorum| {
            VolatileNodes::among(quorum, |node| storage(survey, list[node.index()].0))
                .refuse_jobs(quorum)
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
    }
}
