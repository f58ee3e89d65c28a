//! The doctor's data types: the information collected from the nodes, the checks, and their
//! findings.

use std::time::Duration;

use redquorum::GroupStatus;

use super::members::Members;
use super::probe::ServerInfo;
use crate::client::data_ages::DataAges;
use crate::client::nodes::NodeProbe;
use crate::config::endpoint::Endpoint;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Informational. It does not affect the exit code.
    Note,
    /// Should be fixed, although locks still work.
    Warning,
    /// Locks fail, or may be held twice.
    Danger,
}

impl Level {
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Danger => "danger",
        }
    }
}

/// A check for one kind of fault.
pub struct Check {
    /// The identifier used in JSON and by `--only` and `--ignore`.
    pub name: &'static str,
    pub level: Level,
    /// The consequence of the fault, shown to the user.
    pub why: &'static str,
    pub needs: Needs,
    pub availability: Availability,
    pub find: fn(&Survey) -> Vec<Finding>,
}

/// What a check's findings say about whether locks are granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Unaffected,
    /// They explain why a node grants no locks.
    Cause,
    /// The same, but they include settings under which the node still grants.
    PossibleCause,
    /// A node grants no locks, and no other check says why.
    Unexplained,
    /// Too few nodes vote.
    NoQuorum,
    /// A node is in its restart delay.
    Delayed,
}

impl Availability {
    pub fn explains_an_outage(self) -> bool {
        matches!(self, Self::Cause | Self::PossibleCause)
    }
}

/// One occurrence of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The index of the node, or `None` if the finding concerns the nodes as a whole.
    pub node: Option<usize>,
    pub what: String,
    pub fix: Fix,
}

/// What to do about a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fix {
    /// Shell commands that can be pasted unchanged.
    pub commands: Vec<String>,
    /// Manual steps, or notes on the commands.
    pub advice: String,
}

impl Fix {
    pub fn advice(words: impl Into<String>) -> Self {
        Self { advice: words.into(), commands: Vec::new() }
    }

    pub fn command(command: String) -> Self {
        Self { advice: String::new(), commands: vec![command] }
    }

    /// Appends to the advice.
    pub fn and(mut self, words: &str) -> Self {
        let space = if self.advice.is_empty() || words.is_empty() { "" } else { "; " };
        self.advice += &format!("{space}{words}");
        self
    }
}

/// Everything collected from the nodes, as input for the checks.
pub struct Survey {
    pub endpoints: Vec<Endpoint>,
    /// One entry per node. For a replicated group, it describes the primary.
    pub servers: Vec<ServerInfo>,
    pub members: Vec<Members>,
    /// Why a client refuses to start, if the nodes are Sentinels, replicas or a misconfigured
    /// group.
    pub topology_error: Option<String>,
    /// The library's view of each node. Empty if it rejected the list because of a duplicate.
    pub probes: Vec<NodeProbe>,
    /// Fingerprints of the current and the next node list, as they appear in client names.
    pub lists: (String, Option<String>),
    /// Whether a change of nodes is under way: this command has a next list, or selects the check
    /// of a step.
    pub is_changing_nodes: bool,
    /// Fingerprint of the key prefix. Clients with a different prefix share no locks with this one.
    pub prefix_fingerprint: String,
    pub prefix: String,
    pub ttl: Duration,
    pub reply_timeout: Duration,
    pub delay_is_off: bool,
    pub ages: DataAges,
}

impl Survey {
    /// The status of the node's replicated group, if its address uses discovery or a `confirm` of
    /// at least 1.
    pub fn group(&self, index: usize) -> Option<&GroupStatus> {
        let group = self.probes.get(index)?.status.group.as_ref()?;
        (group.primary.is_some() || group.confirm > Some(0)).then_some(group)
    }

    /// The `confirm` option of the node's address. `None` if it has no such option, or is not a
    /// replicated group.
    pub fn confirm(&self, index: usize) -> Option<u8> {
        self.probes.get(index)?.status.group.as_ref()?.confirm
    }

    /// Whether any node's address has `confirm` of at least 1. Such a node is safe across failovers
    /// only with the restart delay.
    pub fn has_confirmed_group(&self) -> bool {
        (0..self.probes.len()).any(|index| self.confirm(index) > Some(0))
    }

    /// The node's replicas that could be examined.
    pub fn replicas_of(&self, index: usize) -> impl Iterator<Item = (&Endpoint, &ServerInfo)> {
        self.members.get(index).into_iter().flat_map(Members::reachable)
    }

    /// The node's primary, followed by the replicas that could be examined.
    pub fn servers_of(&self, index: usize) -> impl Iterator<Item = (&Endpoint, &ServerInfo)> {
        self.endpoints
            .get(index)
            .zip(self.servers.get(index))
            .into_iter()
            .chain(self.replicas_of(index))
    }

    /// The reachable nodes without duplicates, so that each server's faults are reported once.
    pub fn distinct(&self) -> impl Iterator<Item = (usize, &Endpoint, &ServerInfo)> {
        self.reachable().filter(|(index, ..)| self.duplicate_of(*index).is_none())
    }

    /// The nodes that were probed without an error.
    pub fn reachable(&self) -> impl Iterator<Item = (usize, &Endpoint, &ServerInfo)> {
        let all = self.endpoints.iter().zip(&self.servers).enumerate();
        all.filter(|(_, (_, server))| server.error.is_none())
            .map(|(index, (endpoint, server))| (index, endpoint, server))
    }

    /// The first earlier node that is the same server as node `index`.
    pub fn duplicate_of(&self, index: usize) -> Option<usize> {
        let run = |index: usize| self.servers.get(index)?.info.get("run_id");
        let name = |index: usize| self.endpoints.get(index).map(|endpoint| &endpoint.name);
        // If `INFO` is denied there is no run ID, and only the addresses can be compared.
        let is_same = |other: &usize| {
            name(*other) == name(index) || (run(index).is_some() && run(*other) == run(index))
        };
        self.reachable().map(|(other, ..)| other).take_while(|other| *other < index).find(is_same)
    }
}

/// The information that a check requires from a server. Without it, the check cannot count as
/// passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    Connection,
    /// This field of `INFO`, or the setting of the same name.
    Info(&'static str),
    /// A setting that only `CONFIG GET` shows.
    Setting(&'static str),
    Time,
    /// Clock readings that are exact enough to compare rates.
    ClockRate,
    ClientList,
    /// Further connections, and something to tell their servers apart.
    Samples,
    Scan,
}

/// The result of the selected checks.
pub struct Diagnosis {
    pub findings: Vec<(&'static Check, Finding)>,
    pub completed: usize,
    pub not_checked: Vec<&'static str>,
    /// Findings that `--ignore` left out.
    pub ignored: usize,
}
