//! What commands write to standard output with `--json`. Doc comments become the descriptions in
//! the schema.

use schemars::JsonSchema;
use serde::Serialize;

/// The result of `status`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "status")]
pub struct Status {
    pub key: String,
    #[schemars(extend("enum" = ["held", "free", "unknown"]))]
    pub state: &'static str,
    /// Whether the lock is held. Null if that is not known.
    pub held: Option<bool>,
    /// The value that a majority of the nodes stores. Of another program's, only its length.
    pub holder: Option<String>,
    #[serde(flatten)]
    pub details: HolderDetails,
    /// How long a majority of the nodes will still have the holder's key.
    pub remaining_ms: Option<f64>,
    pub never_expires: bool,
    pub waiting: u32,
    /// Not every queue could be read, so `waiting` is a lower bound.
    pub may_miss_waiters: bool,
    pub answered: usize,
    /// The fewest nodes that can form a quorum. During a change of nodes, that is a majority of
    /// each list.
    pub needed: usize,
    pub nodes: Vec<StatusNode>,
    /// The restart delay by which votes were judged. Null if it is turned off.
    pub restart_delay_ms: Option<f64>,
    /// The permits in use, if the name belongs to a semaphore. If there are any, the state is
    /// `held`, and `waiting` includes the semaphore's waiters.
    pub permits: Vec<Permit>,
    /// The recent periods of a scheduled job, newest first. Null if too few nodes replied.
    pub history: Option<Vec<JobRun>>,
    /// The latest period in `history` that is not running now. Null if there is none.
    pub latest_period: Option<LatestPeriod>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "latest_period")]
pub struct LatestPeriod {
    pub period: String,
    /// How long ago the period succeeded. Null if it has not.
    pub succeeded_ago_ms: Option<f64>,
}

/// The last attempt in one period of a job.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "job_run")]
pub struct JobRun {
    pub period: String,
    /// The number of the attempt within its period, from 1.
    pub attempt: u32,
    /// Who ran the attempt. `run` writes "pid PID on HOST", followed by ": REASON" if --reason was
    /// given.
    pub runner: String,
    /// When the attempt started, in UTC by the runner's clock.
    pub started_at: String,
    pub ended_at: Option<String>,
    /// The attempt's result. It is `unknown` while the attempt runs, and after a crash or a lost
    /// lock.
    #[schemars(extend("enum" = ["succeeded", "failed", "unknown"]))]
    pub result: &'static str,
    /// Why the attempt failed.
    pub reason: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct HolderDetails {
    /// The holder's metadata. `run` writes "pid PID on HOST", followed by ": REASON" if --reason
    /// was given.
    pub metadata: Option<String>,
    /// When a holder with metadata acquired the lock, in UTC by its own clock.
    pub acquired_at: Option<String>,
    /// The number of readers that share the lock. Null for any other kind of holder.
    pub readers: Option<u32>,
    pub revoked: bool,
    /// The holder is a request for several keys that still waits for another one.
    pub holder_is_waiting: bool,
    /// A writer waits for the lock, and holds back new readers.
    pub writer_is_waiting: bool,
}

/// A semaphore's permit that is in use.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "permit")]
pub struct Permit {
    pub slot: usize,
    /// The name of the slot's lock.
    pub key: String,
    pub holder: Option<String>,
    #[serde(flatten)]
    pub details: HolderDetails,
    pub remaining_ms: Option<f64>,
}

/// The result of `list`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "list")]
pub struct List {
    pub locks: Vec<ListedLock>,
    /// Too few nodes vote, so a lock that is not listed may be held.
    pub may_miss_locks: bool,
    /// More locks match than --limit allows.
    pub truncated: bool,
}

/// An entry of `list`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "listed_lock")]
pub struct ListedLock {
    pub key: String,
    /// Null if no value has a majority.
    pub holder: Option<String>,
    #[serde(flatten)]
    pub details: HolderDetails,
    pub remaining_ms: Option<f64>,
    pub waiting: u32,
    /// Not every queue could be read, so `waiting` is a lower bound.
    pub may_miss_waiters: bool,
    /// How many nodes store the most frequent value.
    pub votes: usize,
    pub answered: usize,
}

/// The result of `revoke`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "revoke")]
pub struct Revoke {
    pub key: String,
    /// The revoked value, or only its length if redquorum did not write it.
    pub holder: String,
    pub free_in_ms: f64,
    /// Shell commands that free the lock at once. They can cause two holders unless the current
    /// holder is dead.
    pub delete_commands: Vec<String>,
    /// Shell commands that put the value back, in case it was an application's data. Empty for a
    /// lock of redquorum.
    pub restore_commands: Vec<String>,
}

/// A lock on one node.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "status_node")]
pub struct StatusNode {
    /// The position in the list: n1 is the first.
    pub node: String,
    pub address: String,
    pub holder: Option<String>,
    pub remaining_ms: Option<f64>,
    pub never_expires: bool,
    pub waiting: Option<u32>,
    /// How long the node is known to have kept its data. A new client needs that to exceed its
    /// restart delay.
    pub data_age_ms: Option<f64>,
    /// Why the node did not reply.
    pub trouble: Option<String>,
}

/// The result of `nodes`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "nodes")]
pub struct Nodes {
    /// The fewest nodes that can form a quorum. During a change of nodes, that is a majority of
    /// each list.
    pub needed: usize,
    pub voting: usize,
    pub nodes: Vec<Node>,
    /// The restart delay by which votes were judged. Null if it is turned off.
    pub restart_delay_ms: Option<f64>,
}

/// The state of one node.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "node")]
pub struct Node {
    /// The position in the list: n1 is the first.
    pub node: String,
    pub address: String,
    #[schemars(extend("enum" = ["up", "connecting", "silent", "down"]))]
    pub state: &'static str,
    #[schemars(extend("enum" = ["counts", "too_young", "replica", "same_server", "several_servers", "unconfirmed", "refused", "none"]))]
    pub vote: &'static str,
    #[schemars(extend("enum" = ["present", "next", "both"]))]
    pub list: &'static str,
    /// The remaining time of the node's restart delay.
    pub votes_in_ms: Option<f64>,
    /// Why the node is down or refuses locks.
    pub trouble: Option<String>,
    pub version: Option<String>,
    /// `primary` or `replica`.
    pub role: Option<String>,
    pub run_id: Option<String>,
    pub uptime_ms: Option<u64>,
    /// How long the node is known to have kept its data. A new client needs that to exceed its
    /// restart delay.
    pub data_age_ms: Option<f64>,
    pub persistence: Option<String>,
    pub eviction_policy: Option<String>,
    #[schemars(extend("enum" = ["allowed", "replaced", "missing", null]))]
    pub scripts: Option<&'static str>,
    pub round_trip_ms: Option<f64>,
    /// The node's replication state, if its address names a group or its server has replicas.
    pub group: Option<Group>,
}

/// A primary and its replicas.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "group")]
pub struct Group {
    /// The server that Sentinel or the cluster named; null for a plain address.
    pub primary: Option<String>,
    pub replicas: Vec<Replica>,
    /// How many replicas must acknowledge; null if the address does not say.
    pub confirm: Option<u8>,
    /// Why the primary is not confirmed.
    pub unconfirmed: Option<String>,
}

/// A replica, as its primary reports it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "replica")]
pub struct Replica {
    pub address: String,
    pub in_sync: bool,
}

/// The result of `doctor`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "doctor")]
pub struct Doctor {
    pub nodes: usize,
    /// How many checks were completed.
    pub looked_for: usize,
    /// Checks that could not be completed.
    pub not_checked: Vec<&'static str>,
    /// Findings that --ignore left out.
    pub ignored: usize,
    pub findings: Vec<Finding>,
    /// The connected clients with this command's prefix, each as `name at host`.
    pub clients_checked: Vec<String>,
    /// Those with another prefix, which only the check other-prefix sees.
    pub clients_skipped: Vec<String>,
    /// The restart delay by which votes were judged. Null if it is turned off.
    pub restart_delay_ms: Option<f64>,
    /// For each node, how long it is known to have kept its data. A new client needs that to exceed
    /// its restart delay.
    pub data_ages_ms: Vec<Option<f64>>,
}

/// A fault that `doctor` found.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "finding")]
pub struct Finding {
    pub fault: &'static str,
    #[schemars(extend("enum" = ["note", "warning", "danger"]))]
    pub level: &'static str,
    /// The affected node. Null if the finding concerns the nodes as a whole.
    pub node: Option<String>,
    pub address: Option<String>,
    pub what: String,
    pub why: String,
    /// What to do. If there are commands, it says when to run them, and what they cost.
    pub mend: String,
    /// Shell commands that fix the fault. They can affect other users of the server: see `mend`.
    pub commands: Vec<String>,
}

/// An entry of `doctor --list`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "check")]
pub struct Check {
    pub fault: &'static str,
    #[schemars(extend("enum" = ["note", "warning", "danger"]))]
    pub level: &'static str,
    pub why: &'static str,
}

/// The result of `acquire`, `extend` or `release`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "step")]
pub struct Step {
    #[schemars(extend("enum" = ["acquired", "extended", "released"]))]
    pub event: &'static str,
    pub time: String,
    pub key: String,
    pub validity_ms: f64,
    /// Set by `acquire --fenced`.
    pub fencing_token: Option<u64>,
}

/// An entry of `config`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "setting")]
pub struct Setting {
    pub setting: &'static str,
    pub value: String,
    /// The setting's source: a flag, an environment variable, the path of the configuration file,
    /// or `default`.
    pub from: String,
}
