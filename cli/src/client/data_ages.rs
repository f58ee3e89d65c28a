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

    /// Prints the known ages while a node is in its restart delay, or with `--verbose`.
    pub fn show(&self, output: &Output) -> Result<(), Failure> {
        if !self.has_young_node && output.verbosity != Verbosity::Verbose {
            return Ok(());
        }
        let known = (1..)
            .zip(&self.ages)
            .filter_map(|(number, age)| Some(format!("n{number} {}", time((*age)?))));
        let ages = known.collect::<Vec<_>>().join(", ");
        if ages.is_empty() {
            return Ok(());
        }
        let delay = self.restart_delay.map_or_else(|| "none".to_owned(), time);
        for text in [
            format!("age of the data: {ages}"),
            format!("assumed restart delay: {delay} (set it with --restart-delay)"),
        ] {
            for line in wrap(&text, width().into()) {
                output.line(output.paint(Tone::Faint, &line))?;
            }
        }
        Ok(())
    }
}
