//! The figures of a run.
//!
//! Times are in microseconds, rates in events a second.

/// The client with which all others are compared.
pub const BASELINE: &str = "baseline";
/// This library.
pub const OURS: &str = "redquorum";

/// The runtimes that are measured.
pub const RUNTIMES: [&str; 2] = ["multi-thread", "current-thread"];

/// All nodes are up, and the locks are plain.
pub const HEALTHY: &str = "healthy";
/// One node's process is stopped, with its connections still open.
pub const HUNG: &str = "one node hung";
/// One node's process is killed.
pub const DEAD: &str = "one node dead";
/// Each lock has a fencing token.
pub const FENCED: &str = "fenced";

/// One client in one situation: what an acquire and a release cost.
#[derive(Debug)]
pub struct Row {
    /// Which client.
    pub who: String,
    /// What is measured, or which fault the nodes have.
    pub situation: String,
    /// The kind of tokio runtime.
    pub runtime: String,
    /// How many nodes there are.
    pub nodes: usize,
    /// How many tasks run at a time, each with its own keys.
    pub tasks: usize,
    /// From the call to the held lock.
    pub acquire: Latency,
    /// From the call of release to its end.
    pub release: Latency,
    /// Acquire and release together.
    pub cycle: Latency,
    /// Cycles a second.
    pub rate: f64,
    /// The client's processor time for a cycle, in microseconds.
    pub cpu: f64,
    /// The processor time of all servers for a cycle, in microseconds.
    pub served: f64,
    /// How many cycles were measured.
    pub cycles: u64,
    /// How many attempts acquired nothing.
    pub failures: u64,
    /// Whether the measurement was given up, since the client did not return.
    pub stuck: bool,
    /// The figures of each round, for ratios within a round.
    pub rounds: Vec<Round>,
}

/// Medians over the rounds; the maximum is that of all.
#[derive(Clone, Copy, Default, Debug)]
#[allow(missing_docs)]
pub struct Latency {
    pub p50: f64,
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
}

/// One round of one client.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub struct Round {
    pub acquire: Latency,
    pub release: Latency,
    pub cycle: Latency,
    pub rate: f64,
    pub cpu: f64,
    pub served: f64,
}

/// Processes that contend for one lock.
#[derive(Debug)]
pub struct Contention {
    /// Which client, and how it waits.
    pub who: String,
    /// How many processes.
    pub processes: usize,
    /// How many tasks in each.
    pub tasks: usize,
    /// For how long each holds the lock, in microseconds.
    pub hold: u64,
    /// The figures of each round.
    pub rounds: Vec<Turns>,
    /// For each grant of the last round: its time in seconds, and the wait before it in
    /// milliseconds.
    pub timeline: Vec<(f64, f64)>,
}

/// One round of contention. Waits are in milliseconds.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub struct Turns {
    pub rate: f64,
    pub wait_p50: f64,
    pub wait_p99: f64,
    pub longest: f64,
    /// Jain's index of fairness over the tasks' shares: 1 if all got the same.
    pub jain: f64,
    /// The same over the processes.
    pub jain_processes: f64,
    /// From a release to the next grant, in microseconds.
    pub gap_p50: f64,
    pub gap_p99: f64,
    /// Commands to all nodes for an acquisition.
    pub commands: f64,
    /// Holds that began before the last one had ended. They break mutual exclusion.
    pub overlaps: u64,
    /// Tasks that still waited at the end.
    pub waiting: u64,
}

/// The median of one figure over the rounds.
pub fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    let middle = figures.len() / 2;
    match figures.len() {
        0 => f64::NAN,
        odd if odd % 2 == 1 => figures[middle],
        _ => (figures[middle - 1] + figures[middle]) / 2.0,
    }
}

/// The median of the ratios of two clients, each within a round.
pub fn ratio(one: &Row, other: &Row, of: impl Fn(&Round) -> f64) -> f64 {
    median(one.rounds.iter().zip(&other.rounds).map(|(one, other)| of(one) / of(other)).collect())
}
