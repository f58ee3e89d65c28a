//! How old each node's data is, beside the restart delay that this command assumed. A service with
//! a longer delay may still be waiting for a node that votes here.

use std::time::Duration;

use redquorum::{NodeStatus, NodeVote};

use crate::config::Config;
use crate::exit::Failure;
use crate::output::format::{millis, time, wrap};
use crate::output::style::{Tone, width};
use crate::output::{Output, Verbosity};

#[derive(Clone, Debug, Default)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct DataAges {
    ages: Vec<Option<Duration>>,
    restart_delay: Option<Duration>,
    has_young_node: bool,
}

impl DataAges {
    pub fn of<'a>(config: &Config, nodes: impl IntoIterator<Item = &'a NodeStatus>) -> Self {
        let nodes: Vec<_> = nodes.into_iter().collect();
        Self {
            ages: nodes.iter().map(|node| node.data_age).collect(),
            has_young_node: nodes.iter().any(|node| matches!(node.vote, NodeVote::TooYoung { .. })),
            restart_delay: config.restart_delay(),
        }
    }

    pub fn restart_delay_ms(&self) -> Option<f64> {
        self.restart_delay.map(millis)
    }

    pub fn ages_ms(&self) -> Vec<Option<f64>> {
        self.ages.iter().map(|age| age.map(millis)).collect()
    }

    /// Prints [`Self::lines`].
    pub fn show(&self, output: &Output) -> Result<(), Failure> {
        self.lines(output, width().into()).iter().try_for_each(|line| output.line(line))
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
