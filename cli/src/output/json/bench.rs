//! The output of `bench --json`. Doc comments become the descriptions in the schema.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

use super::results::Node;

/// The result of `bench`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "bench")]
pub struct Bench {
    pub nodes: Vec<Node>,
    pub needed: usize,
    pub one_client: Uncontended,
    pub one_node_slowed: Option<Uncontended>,
    pub slowed_by_ms: f64,
    /// The node that was slowed, such as n3.
    pub slowed_node: Option<String>,
    pub contended: Contended,
    /// The predicted latency without some nodes, computed from the rounds of `one_client`.
    pub what_if: Option<WhatIf>,
    /// Why the run has ended early. Null if it is complete.
    pub partial: Option<Partial>,
    /// No release was still pending at the end of the run.
    pub cleaned_up: bool,
}

/// The early end of a run. The figures of a part that has granted no lock are zero or null.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "partial")]
pub struct Partial {
    /// A signal has interrupted the run, or it has failed, as in an outage.
    #[schemars(extend("enum" = ["interrupted", "failed"]))]
    pub reason: &'static str,
    /// The part in which the run has ended. The parts run in the order of these values.
    #[schemars(extend("enum" = ["one_client", "contended", "one_node_slowed"]))]
    pub part: &'static str,
    pub message: String,
}

/// One client without contention.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "client")]
pub struct Uncontended {
    pub quorum: Series,
    pub release: Series,
    pub nodes: Vec<Series>,
    pub failed: u64,
    pub last_error: Option<String>,
}

/// Several clients that contend for one lock.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "contended")]
pub struct Contended {
    pub contenders: u32,
    pub per_second: f64,
    /// Jain's index of `shares`: 1 if they are even, 1/n if one of n contenders got every lock.
    pub fairness: f64,
    /// How many locks each contender got.
    pub shares: Vec<u64>,
    /// The most requests that began after one request, but were granted before it.
    pub max_overtakes: usize,
    pub wait: Series,
    pub hand_over: Series,
    pub failed: u64,
}

/// Latencies. A percentile is null if there are too few samples.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "series")]
pub struct Series {
    pub name: String,
    pub count: usize,
    pub missing: u64,
    pub min_ms: f64,
    pub max_ms: f64,
    pub mean_ms: f64,
    pub p50_ms: Option<f64>,
    pub p90_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub p99_9_ms: Option<f64>,
}

/// The result of `bench --rate`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "bench_rate")]
pub struct BenchRate {
    pub nodes: Vec<Node>,
    pub needed: usize,
    /// The duration of the run at each rate.
    pub duration_ms: f64,
    /// The results for each rate, in ascending order.
    pub rates: Vec<Rate>,
    pub highest_sustained_per_second: Option<u32>,
    /// A signal ended the run early.
    pub interrupted: bool,
    /// Every node confirmed that no key is left.
    pub cleaned_up: bool,
}

/// Open-loop load at one rate.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "rate")]
pub struct Rate {
    pub per_second: u32,
    pub achieved_per_second: f64,
    /// Whether the run at this rate reached its end, every request was granted, and at least 95 %
    /// of the rate was achieved.
    pub sustained: bool,
    /// The latency of the granted and the interrupted requests, counted from their scheduled start.
    pub latency: Series,
    /// The number of requests that were not granted, by kind: no_quorum, too_young, too_late,
    /// contended, not_started, interrupted or other.
    pub failures: BTreeMap<&'static str, u64>,
    pub failed_releases: u64,
    /// Requests that `--in-flight` delayed.
    pub held_back: u64,
    /// How late requests started, not counting delays caused by `--in-flight`.
    pub start_lag: Series,
    /// Whether the client could not keep up: the 99th percentile of `start_lag` exceeds 10 ms.
    pub client_behind: bool,
    pub timeline: Vec<Interval>,
    pub what_if: Option<WhatIf>,
}

/// The requests that were scheduled from `start_ms` until the next interval.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "interval")]
pub struct Interval {
    pub start_ms: f64,
    pub granted: usize,
    pub failed: usize,
    pub p50_ms: Option<f64>,
    pub max_ms: Option<f64>,
}

/// The time to a quorum, computed from each node's grant in the successful rounds.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "what_if")]
pub struct WhatIf {
    pub all_nodes: Series,
    pub without_each: Vec<Scenario>,
    pub without_worst_pair: Option<Scenario>,
    /// For each node, the number of rounds in which its grant completed the quorum.
    pub deciding_votes: Vec<u64>,
    /// A lower bound from the latency alone, without pauses of the process. Null if an acquire
    /// failed, or was interrupted after a long wait.
    pub suggested_ttl_ms: Option<f64>,
    pub ttl_rule: &'static str,
}

/// The measured rounds, replayed as if some nodes were missing.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "scenario")]
pub struct Scenario {
    pub without: Vec<String>,
    /// The predicted quorum latencies. `missing` counts the rounds that would have had no quorum.
    pub quorum: Series,
}
