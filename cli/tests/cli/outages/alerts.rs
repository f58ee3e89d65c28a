//! Runs the shipped alert rules on recorded metrics, with `promtool`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Scratch, err, out};

/// The value of each series.
pub type Scrape = BTreeMap<String, String>;

/// Reads the counters and gauges of a Prometheus text. No alert reads a time.
pub fn parse_scrape(text: &str) -> Scrape {
    let samples = text.lines().filter(|line| !line.starts_with('#') && !line.contains("_seconds"));
    samples
        .filter_map(|line| line.rsplit_once(' '))
        .map(|(series, value)| (series.into(), value.into()))
        .collect()
}

/// A common scrape interval.
pub const SCRAPE_SECONDS: usize = 15;
/// That interval, and the default of Prometheus.
pub const SCRAPE_INTERVALS: [usize; 2] = [SCRAPE_SECONDS, 60];

pub struct RuleTest {
    scrape_seconds: usize,
    series: Vec<Value>,
    expectations: Vec<Value>,
}

impl RuleTest {
    pub fn new(scrape_seconds: usize) -> Self {
        Self { scrape_seconds, series: Vec::new(), expectations: Vec::new() }
    }

    /// Adds a target whose recorded metrics count as `seconds_apart`, however fast they were taken.
    pub fn add_target(&mut self, job: &str, recorded: &[Scrape], seconds_apart: usize) {
        let scrapes: Vec<_> =
            recorded.iter().step_by(self.scrape_seconds / seconds_apart).cloned().collect();
        for series in scrapes.iter().flat_map(Scrape::keys).collect::<BTreeSet<_>>() {
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let values: Vec<_> = scrapes
                .iter()
                .map(|scrape| scrape.get(series).map_or("_", String::as_str))
                .collect();
            self.series.push(json!({ "series": format!("{name}{{job='{job}',instance='app',{labels}"), "values": values.join(" ") }));
        }
    }

    /// Expects that an alert with these labels fires at this time.
    pub fn fires(&mut self, labels: &str, seconds: usize) {
        self.expect_empty(&format!("absent(ALERTS{{alertstate='firing',{labels}}})"), seconds);
    }

    /// Expects that an alert with these labels has fired by this time.
    pub fn has_fired(&mut self, labels: &str, seconds: usize) {
        self.expect_empty(
            &format!("absent_over_time(ALERTS{{alertstate='firing',{labels}}}[1h])"),
            seconds,
        );
    }

    /// Expects that no alert with these labels fires up to this time.
    pub fn never_fires(&mut self, labels: &str, seconds: usize) {
        self.expect_empty(
            &format!("last_over_time(ALERTS{{alertstate='firing',{labels}}}[1h])"),
            seconds,
        );
    }

    /// Expects that a query has no result at this time.
    pub fn expect_empty(&mut self, query: &str, seconds: usize) {
        self.expectations
            .push(json!({ "expr": query, "eval_time": format!("{seconds}s"), "exp_samples": [] }));
    }

    pub fn run(self) {
        let test = json!({
            "rule_files": [harness::top().join("deploy/prometheus/alerts.yml")],
            "evaluation_interval": "5s",
            "tests": [{ "interval": format!("{}s", self.scrape_seconds), "input_series": self.series, "promql_expr_test": self.expectations }],
        });
        let scratch = Scratch::new();
        let file = scratch.path("test.yml");
        std::fs::write(&file, test.to_string()).expect("a file");
        let Ok(output) = Command::new("promtool").args(["test", "rules"]).arg(file).output() else {
            return harness::skip("needs promtool");
        };
        assert!(output.status.success(), "{}{}{test}", out(&output), err(&output));
    }
}
