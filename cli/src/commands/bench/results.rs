//! The results of a benchmark run.

use std::time::Duration;

use redquorum::NodeStatus;

use super::measure::{Contended, Uncontended};
use super::sample::{GRANTED, Sample, csv};
use super::what_if::WhatIf;
use crate::output::format::time;

/// The results of all phases of a closed-loop run.
pub struct Measured {
    pub nodes: Vec<NodeStatus>,
    /// The configured number of locks per phase.
    pub count: u32,
    pub uncontended: Uncontended,
    pub what_if: Option<WhatIf>,
    /// The slow-node phase. `None` if there is only one node, or none that uses plain TCP.
    pub slowed: Option<Uncontended>,
    /// The number of the slowed node, counted from 1.
    pub slowed_node: usize,
    pub slowed_by: Duration,
    pub contended: Contended,
    pub contenders: u32,
}

impl Measured {
    /// All samples as CSV. The contended phase includes only successful acquires.
    pub fn csv(&self) -> String {
        let waits = self.contended.wait.points.iter();
        let contended: Vec<_> =
            waits.map(|(held, wait)| Sample::new(*held - *wait, *held, GRANTED)).collect();
        let slowed = self.slowed.as_ref().map_or(&[][..], |slowed| &slowed.samples);
        let parts = [
            ("one_client", &self.uncontended.samples[..]),
            ("contended", &contended),
            ("one_node_slowed", slowed),
        ];
        csv(self.nodes.len(), parts.map(|(name, samples)| (name.to_owned(), samples)))
    }
}

/// Describes where a phase fell short: fewer locks than requested, failed acquires, or missing votes.
pub fn shortfalls(measured: &Measured) -> Vec<String> {
    let mut notes = Vec::new();
    let slowed_by = time(measured.slowed_by);
    let slow = format!("n{} slowed by {slowed_by}", measured.slowed_node);
    let parts = [("one client", Some(&measured.uncontended)), (&slow, measured.slowed.as_ref())];
    for (part, uncontended) in parts.into_iter().filter_map(|(part, uncontended)| Some((part, uncontended?)))
    {
        let locks = uncontended.locks();
        if locks < u64::from(measured.count) {
            notes.push(format!(
                "{part}: {locks} locks in {}, not {}",
                time(uncontended.took),
                measured.count
            ));
        }
        for (index, node) in uncontended.nodes.iter().enumerate().filter(|(_, node)| node.missing > 0) {
            let voted = node.len();
            let held = uncontended.quorum.len();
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
    notes
}
