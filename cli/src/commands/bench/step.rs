//! The statistics of an open-loop run at one rate, and whether that rate was sustained.

use std::collections::BTreeMap;
use std::time::Duration;

use redquorum::NodeStatus;

use super::open_loop::Run;
use super::sample::{Ending, Sample};
use super::series::{PERCENTILES, Series, format_percentile};
use super::what_if::WhatIf;
use crate::output::format::{millis, time};
use crate::output::json;

/// A rate counts as sustained if no request failed and the achieved rate is at least this fraction
/// of it.
const MIN_ACHIEVED_SHARE: f64 = 0.95;

/// The client is reported as the bottleneck if more than 1 % of the requests start later than this.
/// Waiting for the in-flight limit does not count.
const MAX_LAG: Duration = Duration::from_millis(10);

/// The most intervals of a timeline in JSON.
const MAX_INTERVALS: usize = 100;

pub struct Step {
    pub run: Run,
    /// The latencies of granted requests. Interrupted requests are included with the time that they
    /// had waited.
    pub latency: Series,
    /// How long the failed requests took to fail.
    pub failed: Series,
    pub failures: BTreeMap<&'static str, u64>,
    /// Grants per second.
    pub achieved: f64,
    pub what_if: Option<WhatIf>,
}

impl Step {
    pub fn of(run: Run, nodes: &[NodeStatus]) -> Self {
        let mut latency = Series::new("latency");
        let mut failed = Series::new("failed");
        let mut failures = BTreeMap::new();
        for sample in &run.samples {
            if sample.outcome == Ending::Granted {
                latency.add(sample.scheduled, sample.latency());
            } else {
                failed.add(sample.scheduled, sample.latency());
                *failures.entry(sample.outcome.name()).or_default() += 1;
            }
        }

        // Measure the duration up to the last grant, so that a backlog lowers the achieved rate.
        // Subtract the minimum latency, which is not backlog.
        let last = latency.points.iter().map(|(at, took)| *at + *took).max().unwrap_or_default();
        let planned =
            run.interrupted.map_or(run.schedule.duration, |at| at.min(run.schedule.duration));
        // Count a full interval for every request, even if the run ends partway through the last
        // one.
        let planned =
            planned.max(Duration::from_secs(run.samples.len() as u64) / run.schedule.rate.max(1));
        let achieved =
            latency.len() as f64 / planned.max(last.saturating_sub(latency.min())).as_secs_f64();

        // An interrupted request counts with its wait so far, but not toward the achieved rate.
        for sample in run.samples.iter().filter(|sample| sample.outcome == Ending::Interrupted) {
            latency.add(sample.scheduled, sample.latency());
        }
        latency.points.sort_by_key(|(at, _)| *at);
        Self { what_if: WhatIf::of(nodes, &run.samples), run, latency, failed, failures, achieved }
    }

    pub fn rate(&self) -> u32 {
        self.run.schedule.rate
    }

    pub fn is_sustained(&self) -> bool {
        self.run.interrupted.is_none()
            && self.failures.is_empty()
            && self.achieved >= MIN_ACHIEVED_SHARE * f64::from(self.rate())
    }

    fn is_client_behind(&self) -> bool {
        self.run.lag.percentile(99.0) > MAX_LAG
    }

    pub fn head() -> Vec<&'static str> {
        let percentiles = PERCENTILES.map(|(name, _)| name);
        [&["rate", "achieved"][..], &percentiles, &["max", "failed", "sustained"]].concat()
    }

    /// This rate's table row, with the columns of [`Self::head`].
    pub fn row(&self) -> Vec<String> {
        let latencies = PERCENTILES.iter().map(|(_, percentile)| *percentile).chain([100.0]);
        let failed =
            self.failed.len() as u64 - self.failures.get(Ending::Interrupted.name()).unwrap_or(&0);
        let verdict = if self.run.interrupted.is_some() {
            "-"
        } else if self.is_sustained() {
            "yes"
        } else {
            "no"
        };
        [format!("{}/s", self.rate()), format!("{:.0}/s", self.achieved)]
            .into_iter()
            .chain(latencies.map(|percentile| format_percentile(&self.latency, percentile)))
            .chain([failed.to_string(), verdict.to_owned()])
            .collect()
    }

    /// Notes that supplement the row: kinds of failure, and anything that limited the load.
    pub fn notes(&self) -> Vec<String> {
        let Run { schedule, held_back, failed_releases, interrupted, lag, .. } = &self.run;
        let kinds: Vec<_> =
            self.failures.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        let notes = [
            interrupted.map(|at| format!("interrupted after {}", time(at))),
            (!kinds.is_empty()).then(|| format!("not granted: {}", kinds.join(", "))),
            self.failures.contains_key(Ending::Interrupted.name()).then(|| {
                "interrupted requests count with their wait so far, so the latencies are lower \
                 bounds"
                    .to_owned()
            }),
            (*failed_releases > 0).then(|| format!("{failed_releases} releases failed")),
            (*held_back > 0).then(|| {
                format!(
                    "{held_back} requests were delayed by --in-flight {}",
                    schedule.max_in_flight
                )
            }),
            self.is_client_behind().then(|| {
                format!(
                    "this client fell behind: 1 % of the requests started {} late or more",
                    time(lag.percentile(99.0))
                )
            }),
        ];
        notes.into_iter().flatten().map(|note| format!("{}/s: {note}", self.rate())).collect()
    }

    pub fn value(&self) -> json::Rate {
        let interval = |samples: &[Sample]| {
            let mut granted = Series::new("");
            for sample in samples.iter().filter(|sample| sample.outcome == Ending::Granted) {
                granted.add(sample.scheduled, sample.latency());
            }
            let figure =
                |percentile| (granted.len() > 0).then(|| millis(granted.percentile(percentile)));
            json::Interval {
                start_ms: samples.first().map_or(0.0, |sample| millis(sample.scheduled)),
                granted: granted.len(),
                failed: samples.len() - granted.len(),
                p50_ms: figure(50.0),
                max_ms: figure(100.0),
            }
        };

        let samples = &self.run.samples;
        json::Rate {
            per_second: self.rate(),
            achieved_per_second: (self.achieved * 10.0).round() / 10.0,
            sustained: self.is_sustained(),
            latency: self.latency.value(),
            failures: self.failures.clone(),
            failed_releases: self.run.failed_releases,
            held_back: self.run.held_back,
            start_lag: self.run.lag.value(),
            client_behind: self.is_client_behind(),
            timeline: samples
                .chunks(samples.len().div_ceil(MAX_INTERVALS).max(1))
                .map(interval)
                .collect(),
            what_if: self.what_if.as_ref().map(WhatIf::value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::bench::open_loop::Schedule;
    use crate::config::duration::Wait;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Simulates one second at 100 requests per second. `request` returns the latency, start lag
    /// and outcome of each.
    fn step(request: impl Fn(u64) -> (u64, u64, Ending)) -> Step {
        let schedule =
            Schedule { rate: 100, duration: ms(1_000), max_in_flight: 1_000, wait: Wait::No };
        let mut samples = Vec::new();
        let mut lag = Series::new("");
        for number in 0..schedule.requests() {
            let scheduled = ms(10 * number);
            let (latency, late, outcome) = request(number);
            samples.push(Sample {
                scheduled,
                ..Sample::new(scheduled + ms(late), scheduled + ms(latency), outcome)
            });
            lag.add(scheduled, ms(late));
        }
        Step::of(
            Run { schedule, samples, lag, held_back: 0, failed_releases: 0, interrupted: None },
            &[],
        )
    }

    #[test]
    fn a_rate_counts_as_sustained_only_without_growing_latency_or_failures() {
        let distant = step(|_| (300, 0, Ending::Granted));
        assert!(distant.is_sustained() && distant.achieved == 100.0 && distant.notes().is_empty());

        let backlog = step(|number| (10 * number, 0, Ending::Granted));
        assert!(
            !backlog.is_sustained() && (50.0..51.0).contains(&backlog.achieved),
            "{}",
            backlog.achieved
        );

        let failing =
            step(|number| (1, 0, if number == 7 { Ending::NoQuorum } else { Ending::Granted }));
        assert!(!failing.is_sustained());
        assert_eq!(failing.notes(), ["100/s: not granted: 1 no_quorum"]);
    }

    #[test]
    fn delayed_request_starts_count_as_client_side_latency() {
        let late =
            step(
                |number| {
                    if number < 5 { (51, 50, Ending::Granted) } else { (1, 0, Ending::Granted) }
                },
            );
        assert!(late.is_client_behind() && late.latency.percentile(99.0) == ms(51));
    }
}
