//! How old each node's data is, beside the restart delay that this command assumed. A service with
//! a longer delay may still be waiting for a node that votes here.

use std::time::Duration;

use redquorum::{NodeStatus, NodeVote};

use super::nodes::node_names;
use crate::config::Config;
use crate::exit::Failure;
use crate::output::format::{millis, time, wrap};
use crate::output::style::{Tone, width};
use crate::output::{Output, Verbosity};

/// Uptimes are whole seconds, and are read later than the age of the data.
pub const UPTIME_MARGIN: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct DataAges {
    ages: Vec<Option<Duration>>,
    restart_delay: Option<Duration>,
    has_young_node: bool,
    /// The indexes of the waiting nodes whose data is much younger than their server.
    #[cfg_attr(test, serde(skip))]
    emptied: Vec<usize>,
}

impl DataAges {
    pub fn of<'a>(config: &Config, nodes: impl IntoIterator<Item = &'a NodeStatus>) -> Self {
        let nodes: Vec<_> = nodes.into_iter().collect();
        Self {
            ages: nodes.iter().map(|node| node.data_age).collect(),
            has_young_node: nodes.iter().any(|node| matches!(node.vote, NodeVote::TooYoung { .. })),
            restart_delay: config.restart_delay(),
            emptied: (0..nodes.len()).filter(|index| waits_after_a_loss(nodes[*index])).collect(),
        }
    }

    pub fn of_node(&self, index: usize) -> Option<Duration> {
        *self.ages.get(index)?
    }

    pub fn restart_delay_ms(&self) -> Option<f64> {
        self.restart_delay.map(millis)
    }

    pub fn ages_ms(&self) -> Vec<Option<f64>> {
        self.ages.iter().map(|age| age.map(millis)).collect()
    }

    /// Prints [`Self::lines`], and the likely cause of a wait that no restart explains.
    pub fn show(&self, output: &Output) -> Result<(), Failure> {
        let mut lines = self.lines(output, width().into());
        if !self.emptied.is_empty() {
            let names = node_names(self.emptied.iter().copied());
            let text = format!(
                "Data seems to have been lost on {names} without a restart: look for a FLUSHALL or \
                 a failover"
            );
            lines.extend(wrap(&text, width().into()));
        }
        lines.iter().try_for_each(|line| output.line(line))
    }

    /// Describes the known ages while a node is in its restart delay, or with `--verbose`.
    pub fn lines(&self, output: &Output, width: usize) -> Vec<String> {
        if !self.has_young_node && output.verbosity != Verbosity::Verbose {
            return Vec::new();
        }
        let known = (1..).zip(&self.ages).filter_map(|(number, age)| match (*age)? {
            age if age < Duration::from_secs(1) => Some(format!("n{number} under 1 s")),
            age => Some(format!("n{number} {}", time(age))),
        });
        let ages = known.collect::<Vec<_>>().join(", ");
        if ages.is_empty() {
            return Vec::new();
        }

        let text = match self.restart_delay {
            Some(delay) => format!(
                "A node grants locks once it is known to have kept its data for {} \
                 (--restart-delay).\nKnown so far: {ages}",
                time(delay)
            ),
            None => format!("The nodes are known to have kept their data for: {ages}"),
        };
        wrap(&text, width).iter().map(|line| output.paint(Tone::Faint, line)).collect()
    }
}

/// Whether the node waits with data that is much younger than its server. Groups and Kvrocks are
/// left out, because they also do that on first use.
fn waits_after_a_loss(node: &NodeStatus) -> bool {
    let is_kvrocks = node.version.as_deref().is_some_and(|version| version.starts_with("Kvrocks"));
    if !matches!(node.vote, NodeVote::TooYoung { .. }) || node.group.is_some() || is_kvrocks {
        return false;
    }
    node.uptime.zip(node.data_age).is_some_and(|(uptime, age)| uptime > age + UPTIME_MARGIN)
}
