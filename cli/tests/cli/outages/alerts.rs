//! Runs the shipped alert rules on recorded metrics, with `promtool`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Scratch, err, out};

/// The value of each series.
pub type Scrape = BTreeMap<String, String>;

pub const SCRAPE_SECONDS: usize = 15;

#[derive(Default)]
pub struct RuleTest {
    series: Vec<Value>,
    expectations: Vec<Value>,
}

impl RuleTest {
    /// Adds a target whose scrapes count as [`SCRAPE_SECONDS`] apart, however fast they were taken.
    pub fn add_target(&mut self, job: &str, scrapes: &[Scrape]) {
        for series in scrapes.iter().flat_map(Scrape::keys).collect::<BTreeSet<_>>() {
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let values: Vec<_> =
                scrapes.iter().map(|scrape| scrape.get(series).map_or("_", String::as_str)).collect();
            self.series.push(json!({ "series": format!("{name}{{job='{job}',instance='app',{labels}"), "values": values.join(" ") }));
        }
    }

    /// Expects that an alert with these labels fires at this time.
    pub fn fires(&mut self, labels: &str, seconds: usize) {
        self.expect_empty(&format!("absent(ALERTS{{alertstate='firing',{labels}}})"), seconds);
    }

    /// Expects that no alert with these labels fires up to this time.
    pub fn never_fires(&mut self, labels: &str, seconds: usize) {
        self.expect_empty(&format!("last_over_time(ALERTS{{alertstate='firing',{labels}}}[1h])"), seconds);
    }

    fn expect_empty(&mut self, query: &str, seconds: usize) {
        self.expectations
            .push(json!({ "expr": query, "eval_time": format!("{seconds}s"), "exp_samples": [] }));
    }

    pub fn run(self) {
        let test = json!({
            "rule_files": [harness::top().join("deploy/prometheus/alerts.yml")],
            "evaluation_interval": "5s",
            "tests": [{ "interval": format!("{SCRAPE_SECONDS}s"), "input_series": self.series, "promql_expr_test": self.expectations }],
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
