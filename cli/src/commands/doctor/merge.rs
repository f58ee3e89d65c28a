//! Decides what the text output shows, so that one cause gives one finding.
//!
//! Equal findings of several servers become one, and a finding that only follows from another is
//! left out. The JSON output and the exit code keep every finding. Only findings that are shown can
//! stand for others, so `--only` and `--ignore` never hide one by this route.

use super::checks::restart_delay;
use super::model::{Availability, Check, Finding, Level};
use super::survey::Survey;

/// The findings of one check that differ only in their server and their commands.
pub struct Merged {
    pub check: &'static Check,
    /// Never empty.
    pub findings: Vec<Finding>,
    /// Other checks that have found the same thing.
    pub also: Vec<&'static str>,
}

impl Merged {
    pub fn first(&self) -> &Finding {
        &self.findings[0]
    }

    pub fn level(&self) -> Level {
        self.first().level(self.check)
    }

    fn is_like(&self, check: &Check, finding: &Finding) -> bool {
        let first = self.first();
        self.check.name == check.name
            && (&first.what, &first.why) == (&finding.what, &finding.why)
            && first.fix.full_text() == finding.fix.full_text()
    }
}

/// What the text output shows.
#[derive(Default)]
pub struct Shown {
    pub merged: Vec<Merged>,
    /// The lack of a quorum, if `merged` has its cause. It takes one line below those findings.
    pub outcomes: Vec<(&'static Check, Finding)>,
}

pub fn merge(survey: &Survey, findings: &[(&'static Check, Finding)]) -> Shown {
    // Servers that were started together leave their restart delays moments apart.
    let young = restart_delay::too_young_alike(survey);
    let mut shown = Shown::default();

    for (check, finding) in findings {
        if is_effect(survey, findings, check, finding) {
            continue;
        }
        if is_outcome(findings, check, finding) {
            shown.outcomes.push((check, finding.clone()));
            continue;
        }
        let same = shown.merged.iter_mut().find(|it| says_the_same(it, check, finding));
        if let Some(same) = same {
            if !same.also.contains(&check.name) {
                same.also.push(check.name);
            }
            continue;
        }

        let finding = match young.iter().find(|alike| alike.node == finding.node) {
            Some(alike) if check.availability == Availability::Delayed && young.len() > 1 => alike,
            _ => finding,
        };
        match shown.merged.iter_mut().find(|merged| merged.is_like(check, finding)) {
            Some(merged) => merged.findings.push(finding.clone()),
            None => {
                shown.merged.push(Merged { check, findings: vec![finding.clone()], also: vec![] })
            }
        }
    }
    shown
}

fn names_an_outage(check: &Check) -> bool {
    check.availability.explains_an_outage() || check.availability == Availability::Unexplained
}

/// Whether the finding says that too few nodes work, and others say why.
fn is_outcome(findings: &[(&Check, Finding)], check: &Check, finding: &Finding) -> bool {
    check.availability == Availability::NoQuorum
        && finding.why.is_none()
        && findings.iter().any(|(other, _)| names_an_outage(other) && other.level == Level::Danger)
}

/// Whether the finding would distract from another one, which must be dealt with first.
fn is_effect(
    survey: &Survey,
    findings: &[(&Check, Finding)],
    check: &Check,
    finding: &Finding,
) -> bool {
    let has_named_outage = |index: usize| {
        survey.probes.get(index).is_some_and(|node| node.outage.is_some())
            && findings.iter().any(|(check, it)| it.node == Some(index) && names_an_outage(check))
    };
    let is_found_on = |name: &str, node: Option<usize>| {
        findings.iter().any(|(check, other)| check.name == name && other.node == node)
    };

    match check.name {
        // Neither waiting nor a longer TTL helps such a node.
        "too-young" | "failover-ttl" => finding.node.is_some_and(has_named_outage),
        // With `confirm`, a primary that has replicas is a group.
        "one-node" => has_named_outage(0) || is_found_on("has-replicas", Some(0)),
        // No file keeps what a cache evicts.
        "no-append-only-file" | "fsync"
            if finding.level(check) == Level::Price
                && ["eviction", "safe-cache"]
                    .iter()
                    .any(|name| is_found_on(name, finding.node)) =>
        {
            true
        }
        "group" => is_found_on("has-replicas", finding.node),
        "replica" | "sharded-cluster" => false,
        // The settings of a server do not matter if its address is the mistake.
        _ => is_found_on("replica", finding.node) || is_found_on("sharded-cluster", finding.node),
    }
}

/// Whether an earlier finding of another check describes the same state, with the same advice.
fn says_the_same(earlier: &Merged, check: &Check, finding: &Finding) -> bool {
    match (earlier.check.name, check.name) {
        ("no-majority", "too-young") => earlier.first().is_temporary && finding.is_temporary,
        // A full cache is one fault, with one cure.
        ("memory-full", "eviction") => earlier
            .findings
            .iter()
            .any(|it| (it.node, &it.member) == (finding.node, &finding.member)),
        _ => false,
    }
}
