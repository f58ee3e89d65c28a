//! The results of a benchmark run.

use std::time::Duration;

use redquorum::NodeStatus;

use super::UNCONFIRMED_RELEASES;
use super::measure::{Contended, Uncontended};
use super::monitor::Cause;
use super::sample::{Ending, Sample, csv};
use super::what_if::WhatIf;
use crate::exit::Failure;
use crate::output::format::{count, escape_controls, time};

/// The results of all phases of a closed-loop run.
pub struct Measured {
    pub nodes: Vec<NodeStatus>,
    /// The value of `--count`.
    pub count: Option<u32>,
    pub uncontended: Uncontended,
    pub what_if: Option<WhatIf>,
    /// The slow-node phase. `None` if the run has ended before it, or no node can be slowed.
    pub slowed: Option<Uncontended>,
    /// The number of the slowed node, counted from 1.
    pub slowed_node: usize,
    pub slowed_by: Duration,
    pub contended: Contended,
    pub contenders: u32,
    pub partial: Option<Partial>,
    /// Whether every release was confirmed before the clients were closed.
    pub is_clean: bool,
}

#[derive(Clone, Copy)]
pub enum Part {
    OneClient,
    Contended,
    Slowed,
}

impl Part {
    /// The name in JSON and CSV.
    pub fn name(self) -> &'static str {
        match self {
            Self::OneClient => "one_client",
            Self::Contended => "contended",
            Self::Slowed => "one_node_slowed",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::OneClient => "with one client",
            Self::Contended => "with contenders",
            Self::Slowed => "with a slowed node",
        }
    }
}

/// Where and why a run has ended early.
pub struct Partial {
    pub part: Part,
    pub cause: Cause,
}

impl Partial {
    /// The reason in JSON and CSV.
    pub fn reason(&self) -> &'static str {
        match self.cause {
            Cause::Signal => Ending::Interrupted.name(),
            Cause::Failure(_) => "failed",
        }
    }

    /// The line that marks the results.
    pub fn notice(&self) -> String {
        let part = self.part.description();
        match &self.cause {
            Cause::Signal => format!("Partial results: a signal ended the run in the part {part}."),
            Cause::Failure(failure) => {
                let why = escape_controls(&failure.what);
                format!("Partial results: the run failed in the part {part}. The error was: {why}")
            }
        }
    }

    pub fn into_failure(self) -> Option<Failure> {
        match self.cause {
            Cause::Signal => None,
            Cause::Failure(failure) => Some(failure),
        }
    }
}

impl Measured {
    /// The number of failed acquires in all parts.
    pub fn failed(&self) -> u64 {
        self.uncontended.failed
            + self.contended.failed
            + self.slowed.as_ref().map_or(0, |slowed| slowed.failed)
    }

    /// Says how many locks were granted in each part.
    pub fn locks_per_part(&self) -> String {
        let first = self.uncontended.quorum.len();
        let mut others = vec![(Part::Contended, self.contended.wait.len())];
        others.extend(self.slowed.as_ref().map(|slowed| (Part::Slowed, slowed.quorum.len())));
        if self.partial.is_none() && others.iter().all(|(_, locks)| *locks == first) {
            return format!("{} in each part", count(first, "lock"));
        }

        let mut text = format!("{} {}", count(first, "lock"), Part::OneClient.description());
        text.extend(others.iter().map(|(part, locks)| format!(", {locks} {}", part.description())));
        text
    }

    /// All samples as CSV. The contended phase includes only successful acquires.
    pub fn csv(&self) -> String {
        let waits = self.contended.wait.points.iter();
        let contended: Vec<_> =
            waits.map(|(held, wait)| Sample::new(*held - *wait, *held, Ending::Granted)).collect();
        let slowed = self.slowed.as_ref().map_or(&[][..], |slowed| &slowed.samples);
        let parts = [
            (Part::OneClient, &self.uncontended.samples[..]),
            (Part::Contended, &contended),
            (Part::Slowed, slowed),
        ];
        let parts = parts.map(|(part, samples)| (part.name().to_owned(), samples));
        csv(self.nodes.len(), parts, self.partial.as_ref().map(Partial::reason))
    }
}

/// Describes where a phase fell short: fewer locks than requested, failed acquires, or missing
/// votes.
pub fn shortfalls(measured: &Measured) -> Vec<String> {
    let mut notes = Vec::new();
    let slowed_by = time(measured.slowed_by);
    let slow = format!("n{} slowed by {slowed_by}", measured.slowed_node);
    let parts = [("one client", Some(&measured.uncontended)), (&slow, measured.slowed.as_ref())];
    for (part, uncontended) in
        parts.into_iter().filter_map(|(part, uncontended)| Some((part, uncontended?)))
    {
        let locks = uncontended.locks();
        if let Some(asked) = measured.count.filter(|asked| locks < u64::from(*asked)) {
            notes.push(format!("{part}: {locks} locks in {}, not {asked}", time(uncontended.took)));
        }
        for (index, node) in
            uncontended.nodes.iter().enumerate().filter(|(_, node)| node.missing > 0)
        {
            let voted = node.len();
            let held = voted as u64 + node.missing;
            notes.push(format!("{part}: n{} voted in time for {voted} of {held} locks", index + 1));
        }
        if uncontended.failed > 0 {
            let why = uncontended.last_error.as_deref().unwrap_or_default();
            notes.push(format!("{part}: {} acquires failed, the last: {why}", uncontended.failed));
        }
    }

    if measured.contended.failed > 0 {
        notes.push(format!(
            "{} contenders: {} acquires failed",
            measured.contenders, measured.contended.failed
        ));
    }
    if !measured.is_clean {
        notes.push(UNCONFIRMED_RELEASES.to_owned());
    }
    notes
}
