//! `bench --rate`: open-loop load at one or more rates, and its output.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redquorum::{NodeStatus, Redlock};

use super::open_loop::{self, Schedule};
use super::step::Step;
use super::what_if::{ONE_NODE, WhatIf};
use super::{CLOSE_TIMEOUT, UNCONFIRMED_RELEASES, bar, show_what_if, show_wrapped};
use crate::client::nodes::{NodeProbe, until_connected_nodes_vote};
use crate::client::quorum::needed;
use crate::config::duration::{Wait, parse_duration, parse_wait};
use crate::exit::Failure;
use crate::output::format::{count, millis, time};
use crate::output::style::Tone;
use crate::output::table::{Table, cell};
use crate::output::{Output, json, stderr};

const MAX_RATE: u32 = 1_000_000;
const MAX_RATES: usize = 20;
const DURATIONS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(86_400);

/// The most requests in one run. This bounds memory use, since each request keeps a sample of about
/// 500 bytes.
const MAX_REQUESTS: u64 = 2_000_000;

/// How often progress is printed if standard error is no terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

// The flags of `bench --rate`. This is not a doc comment, because clap would use that as the
// command's description.
#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Open-loop load")]
pub struct LoadArgs {
    /// Starts this many requests a second; separate several rates by commas
    ///
    /// The percentiles cover only granted requests. A rate is called sustained if every request was
    /// granted, and at least 95 % of the rate was achieved. One run can make at most 2,000,000
    /// requests, for which it needs up to 1 GB of memory.
    #[arg(
        long,
        value_name = "N",
        value_delimiter = ',',
        value_parser = parse_rate,
        allow_negative_numbers = true,
        conflicts_with_all = ["count", "contenders", "slow"]
    )]
    pub rate: Vec<u32>,

    /// How long each rate is kept up
    #[arg(
        long,
        default_value = "10s",
        value_name = "TIME",
        value_parser = parse_length,
        requires = "rate"
    )]
    duration: Duration,

    /// The most requests in flight; further ones wait, which counts as latency
    #[arg(
        long,
        default_value_t = 1000,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=100_000),
        requires = "rate"
    )]
    in_flight: u32,

    /// How long a request may retry before it counts as failed; 0 for one attempt
    #[arg(
        long,
        default_value = "5s",
        value_name = "TIME",
        value_parser = parse_wait,
        requires = "rate"
    )]
    wait: Wait,
}

fn parse_rate(text: &str) -> Result<u32, String> {
    let rate = text.trim().parse().ok().filter(|rate| (1..=MAX_RATE).contains(rate));
    rate.ok_or(format!("expected a whole number of requests a second, from 1 to {MAX_RATE}"))
}

fn parse_length(text: &str) -> Result<Duration, String> {
    let length = parse_duration(text).ok().filter(|length| DURATIONS.contains(length));
    length.ok_or("expected a duration from 100ms to 24h, such as 10s".to_owned())
}

impl LoadArgs {
    /// Returns one schedule for each value of `--rate`, in ascending order. Empty if the flag was
    /// not given.
    pub fn schedules(&self) -> Result<Vec<Schedule>, Failure> {
        let mut rates = self.rate.clone();
        rates.sort_unstable();
        rates.dedup();
        if rates.len() > MAX_RATES {
            return Err(Failure::usage(format!(
                "{} rates are too many: at most {MAX_RATES}",
                rates.len()
            )));
        }

        let schedule = |rate| Schedule {
            rate,
            duration: self.duration,
            max_in_flight: self.in_flight,
            wait: self.wait,
        };
        let schedules: Vec<_> = rates.into_iter().map(schedule).collect();
        match schedules.iter().map(Schedule::requests).sum() {
            0..=MAX_REQUESTS => Ok(schedules),
            requests => Err(Failure::usage(format!(
                "{requests} requests are too many: at most {MAX_REQUESTS} in a run"
            ))
            .next("lower --rate or --duration")),
        }
    }
}

/// The results of an open-loop run, with one step per rate.
pub struct Load {
    pub nodes: Vec<NodeStatus>,
    pub duration: Duration,
    pub steps: Vec<Step>,
    pub interrupted: bool,
    /// Whether every release was confirmed before the client was closed.
    is_clean: bool,
}

/// Runs each schedule, and closes the client. After a signal it returns what was measured so far.
pub async fn measure(
    redlock: &Redlock,
    key: &str,
    schedules: &[Schedule],
    output: &Output,
) -> Result<Load, Failure> {
    static MUST_END: AtomicBool = AtomicBool::new(false);

    until_connected_nodes_vote(redlock).await;
    #[cfg(unix)]
    crate::signals::startup::wind_down_on_termination(&MUST_END);

    let duration = schedules.first().map_or(Duration::ZERO, |schedule| schedule.duration);
    let total = duration * schedules.len() as u32;
    let mut next_line = PROGRESS_INTERVAL;
    let bar = bar(output, total.as_millis() as u64);

    let mut runs = Vec::new();
    for schedule in schedules.iter().take_while(|_| !MUST_END.load(Ordering::Relaxed)) {
        let rate = schedule.rate;
        let before = duration * runs.len() as u32;
        bar.set_message(format!("{rate} a second"));
        let progress = |elapsed: Duration| {
            let done = before + elapsed.min(duration);
            bar.set_position(done.as_millis() as u64);
            if done >= next_line && done < total && !output.json && !std::io::stderr().is_terminal()
            {
                stderr::enqueue(
                    format!("redquorum: {rate} a second, {} of {}\n", time(done), time(total))
                        .as_bytes(),
                );
                next_line += PROGRESS_INTERVAL;
            }
        };

        runs.push(
            open_loop::run(redlock, format!("{key}:{rate}"), *schedule, &MUST_END, progress)
                .await?,
        );
    }
    bar.finish_and_clear();

    let nodes = redlock.nodes();
    let is_clean = redlock.close(CLOSE_TIMEOUT).await;
    let steps = runs.into_iter().map(|run| Step::of(run, &nodes)).collect();
    Ok(Load { nodes, duration, steps, interrupted: MUST_END.load(Ordering::Relaxed), is_clean })
}

impl Load {
    /// The step with the highest rate that was sustained.
    pub fn highest(&self) -> Option<&Step> {
        self.steps.iter().rfind(|step| step.is_sustained())
    }

    /// Returns the what-if analysis to show, and its rate. It is taken from the highest sustained
    /// rate, or from the lowest rate if none was sustained.
    pub fn what_if(&self) -> Option<(u32, &WhatIf)> {
        self.highest()
            .into_iter()
            .chain(&self.steps)
            .find_map(|step| Some((step.rate(), step.what_if.as_ref()?)))
    }

    pub fn notes(&self) -> Vec<String> {
        let left = (!self.is_clean).then(|| UNCONFIRMED_RELEASES.to_owned());
        self.steps.iter().flat_map(Step::notes).chain(left).collect()
    }

    /// The line that marks the results of an interrupted run.
    pub fn partial_notice(&self) -> Option<&'static str> {
        self.interrupted.then_some("Partial results: a signal ended the run.")
    }

    pub fn show(&self, output: &Output) -> Result<(), Failure> {
        if let Some(notice) = self.partial_notice() {
            show_wrapped(output, Tone::Bad, notice)?;
        }

        let nodes = count(self.nodes.len(), "node");
        let needed = needed(&self.nodes);
        output.line(format!(
            "{nodes}, quorum {needed}; {} at each rate, latency from the scheduled start\n",
            time(self.duration)
        ))?;

        let mut table = Table::new(&Step::head());
        for step in &self.steps {
            let tone = if step.is_sustained() { Tone::Plain } else { Tone::Warning };
            table.row(step.row().into_iter().map(|text| cell(tone, text)));
        }
        output.show(&table)?;
        output.line("")?;

        self.notes().iter().try_for_each(|note| show_wrapped(output, Tone::Bad, note))?;
        output.line(match self.highest() {
            Some(step) => format!("Highest sustained rate: {}/s", step.rate()),
            None if self.interrupted => "No rate was sustained to its end.".to_owned(),
            None => "No rate was sustained.".to_owned(),
        })?;

        match self.what_if() {
            _ if self.nodes.len() == 1 => show_wrapped(output, Tone::Plain, ONE_NODE),
            Some((rate, what_if)) => show_what_if(output, &format!("what if, {rate}/s"), what_if),
            None => Ok(()),
        }
    }

    pub fn value(&self) -> json::BenchRate {
        json::BenchRate {
            nodes: (1..)
                .zip(&self.nodes)
                .map(|(number, node)| NodeProbe::of(node).value(number))
                .collect(),
            needed: needed(&self.nodes),
            duration_ms: millis(self.duration),
            rates: self.steps.iter().map(Step::value).collect(),
            highest_sustained_per_second: self.highest().map(Step::rate),
            interrupted: self.interrupted,
            cleaned_up: self.is_clean,
        }
    }
}
