//! A series of latency samples, and its statistics.

use std::time::Duration;

use crate::output::format::{millis, time};
use crate::output::json;

/// The percentiles shown in tables.
pub const PERCENTILES: [(&str, f64); 4] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9)];

/// Latency samples in the order of measurement.
#[derive(Clone, Debug)]
pub struct Series {
    pub name: String,
    /// Each sample's time since the start of the phase, and its latency.
    pub points: Vec<(Duration, Duration)>,
    /// The number of requests that got no reply in time.
    pub missing: u64,
}

impl Series {
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), points: Vec::new(), missing: 0 }
    }

    pub fn add(&mut self, at: Duration, took: Duration) {
        self.points.push((at, took));
    }

    pub fn len(&self) -> usize {
        self.points.len()
    }

    /// The nearest-rank percentile, or zero for an empty series.
    pub fn percentile(&self, percentile: f64) -> Duration {
        let mut took: Vec<_> = self.points.iter().map(|(_, took)| *took).collect();
        let Some(last) = took.len().checked_sub(1) else { return Duration::ZERO };
        *took.select_nth_unstable(self.rank(percentile).min(last)).1
    }

    /// The zero-based index of a percentile in the sorted samples. It is computed in integer
    /// thousandths to avoid floating-point rounding.
    fn rank(&self, percentile: f64) -> usize {
        (self.len() * (percentile * 10.0).round() as usize).div_ceil(1_000).saturating_sub(1)
    }

    /// Whether there are enough samples to tell this percentile apart from the maximum.
    pub fn has(&self, percentile: f64) -> bool {
        self.len() > 0 && (percentile >= 100.0 || self.rank(percentile) + 1 < self.len())
    }

    pub fn min(&self) -> Duration {
        self.points.iter().map(|(_, took)| *took).min().unwrap_or_default()
    }

    pub fn max(&self) -> Duration {
        self.points.iter().map(|(_, took)| *took).max().unwrap_or_default()
    }

    fn mean(&self) -> Duration {
        let all: Duration = self.points.iter().map(|(_, took)| *took).sum();
        u32::try_from(self.len())
            .ok()
            .filter(|count| *count > 0)
            .map_or(Duration::ZERO, |count| all / count)
    }

    pub fn value(&self) -> json::Series {
        let [p50_ms, p90_ms, p99_ms, p99_9_ms] = PERCENTILES.map(|(_, percentile)| {
            self.has(percentile).then(|| millis(self.percentile(percentile)))
        });
        json::Series {
            name: self.name.clone(),
            count: self.len(),
            missing: self.missing,
            min_ms: millis(self.min()),
            max_ms: millis(self.max()),
            mean_ms: millis(self.mean()),
            p50_ms,
            p90_ms,
            p99_ms,
            p99_9_ms,
        }
    }
}

/// Formats a percentile, or "-" if there are too few samples for it.
pub fn format_percentile(series: &Series, percentile: f64) -> String {
    if series.has(percentile) { time(series.percentile(percentile)) } else { "-".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The 99.9th percentile needs at least 1,000 samples.
    #[test]
    fn percentiles_need_enough_samples() {
        let mut series = Series::new("any");
        (1..=1_000)
            .rev()
            .for_each(|millis| series.add(Duration::ZERO, Duration::from_millis(millis)));
        for (percentile, millis) in [(50.0, 500), (99.0, 990), (99.9, 999), (100.0, 1_000)] {
            assert_eq!(series.percentile(percentile), Duration::from_millis(millis));
        }
        series.points.pop();
        assert_eq!(
            (format_percentile(&series, 99.9), format_percentile(&series, 90.0)),
            ("-".to_owned(), "901 ms".to_owned())
        );
    }
}
