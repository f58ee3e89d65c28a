//! How old each node's data is, beside the restart delay that this command assumed. A service with a longer delay may
//! still be waiting for a node that votes here.

use std::time::Duration;

use redquorum::NodeStatus;

use crate::config::Config;
use crate::exit::Failure;
use crate::output::Output;
use crate::output::format::{millis, time, wrap};
use crate::output::style::{Tone, width};

#[derive(Clone, Debug, Default)]
pub struct DataAges {
    ages: Vec<Option<Duration>>,
    restart_delay: Option<Duration>,
}

impl DataAges {
    pub fn of<'a>(config: &Config, nodes: impl IntoIterator<Item = &'a NodeStatus>) -> Self {
        Self {
            ages: nodes.into_iter().map(|node| node.data_age).collect(),
            restart_delay: config.restart_delay(),
        }
    }

    pub fn restart_delay_ms(&self) -> Option<f64> {
        self.restart_delay.map(millis)
    }

    pub fn ages_ms(&self) -> Vec<Option<f64>> {
        self.ages.iter().map(|age| age.map(millis)).collect()
    }

    /// Prints nothing if no age is known.
    pub fn show(&self, output: &Output) -> Result<(), Failure> {
        let known =
            (1..).zip(&self.ages).filter_map(|(number, age)| Some(format!("n{number} {}", time((*age)?))));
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
