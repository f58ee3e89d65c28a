//! The results of a benchmark run.

use std::time::Duration;

use redquorum::NodeStatus;

use super::measure::{Contended, Uncontended};
use crate::output::format::time;

/// All that was measured.
pub struct Measured {
    pub nodes: Vec<NodeStatus>,
    /// How many locks were asked for in each part.
    pub count: u32,
    pub uncontended: Uncontended,
    /// With the last node slowed down. `None` if it is the only one, or not reached by plain TCP.
    pub slowed: Option<Uncontended>,
    pub slowed_by: Duration,
    pub contended: Contended,
    pub contenders: u32,
}

/// What of a part is not as it was asked for: fewer locks, locks that failed, votes that did not come.
pub fn shortfalls(measured: &Measured) -> Vec<String> {
    let mut told = Vec::new();
    let slowed_by = time(measured.slowed_by);
    let slow = format!("n{} slowed by {slowed_by}", measured.nodes.len());
    let parts = [("one client", Some(&measured.uncontended)), (&slow, measured.slowed.as_ref())];
    for (part, uncontended) in parts.into_iter().filter_map(|(part, uncontended)| Some((part, uncontended?)))
    {
        let locks = uncontended.locks();
        if locks < u64::from(measured.count) {
            told.push(format!("{part}: {locks} locks in {}, not {}", time(uncontended.took), measured.count));
        }
        for (index, node) in uncontended.nodes.iter().enumerate().filter(|(_, node)| node.missing > 0) {
            let (voted, held) = (node.len(), uncontended.quorum.len());
            told.push(format!("{part}: n{} voted in time for {voted} of {held} locks", index + 1));
        }
        if uncontended.failed > 0 {
            let why = uncontended.last_error.as_deref().unwrap_or_default();
            told.push(format!("{part}: {} acquires failed, the last: {why}", uncontended.failed));
        }
    }
    told
}
