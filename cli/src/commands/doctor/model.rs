//! What the checks examine, and what they report.

use std::time::Duration;

use redquorum::GroupStatus;

use super::members::Members;
use super::probe::ServerInfo;
use crate::client::nodes::NodeProbe;
use crate::config::endpoint::Endpoint;

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Worth knowing.
    Note,
    /// Worth mending.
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

/// A kind of fault.
pub struct Check {
    /// One word, for machines.
    pub name: &'static str,
    pub level: Level,
    /// Why it matters.
    pub why: &'static str,
    pub needs: Needs,
    pub find: fn(&Survey) -> Vec<Finding>,
}

/// A fault that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Which node, counted from zero; `None` if it is the set of nodes.
    pub node: Option<usize>,
    pub what: String,
    pub fix: Fix,
}

/// What to do about a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fix {
    /// Lines for a shell, each of which works as it stands.
    pub commands: Vec<String>,
    /// What no command can do, or what else is to be known.
    pub advice: String,
}

impl Fix {
    pub fn advice(words: impl Into<String>) -> Self {
        Self { advice: words.into(), commands: Vec::new() }
    }

    pub fn command(command: String) -> Self {
        Self { advice: String::new(), commands: vec![command] }
    }

    /// With something to know beside the commands.
    pub fn and(mut self, words: &str) -> Self {
        let space = if self.advice.is_empty() || words.is_empty() { "" } else { "; " };
        self.advice += &format!("{space}{words}");
        self
    }
}

/// All that was found out about the nodes.
pub struct Survey {
    pub endpoints: Vec<Endpoint>,
    /// For a group, its primary.
    pub servers: Vec<ServerInfo>,
    pub members: Vec<Members>,
    /// Why a client refuses to start, if the nodes are Sentinels, replicas or a misconfigured group.
    pub topology_error: Option<String>,
    /// As the library sees them; nothing if it refuses to.
    pub probes: Vec<NodeProbe>,
    /// The short names of the present list and of the next one.
    pub lists: (String, Option<String>),
    /// The short name of the prefix. Clients with another one have other locks.
    pub short_prefix: String,
    pub prefix: String,
    pub ttl: Duration,
    pub reply_timeout: Duration,
    pub delay_is_off: bool,
}

impl Survey {
    /// The node's group, if its address names one by discovery or with `confirm`.
    pub fn group(&self, index: usize) -> Option<&GroupStatus> {
        let group = self.probes.get(index)?.status.group.as_ref()?;
        (group.primary.is_some() || group.confirm > Some(0)).then_some(group)
    }

    /// The `confirm` of the node's address, if its server has replicas or should have.
    pub fn confirm(&self, index: usize) -> Option<u8> {
        self.probes.get(index)?.status.group.as_ref()?.confirm
    }

    /// Whether any node's primary must be confirmed. Its guarantee depends on the restart delay.
    pub fn has_confirmed_group(&self) -> bool {
        (0..self.probes.len()).any(|index| self.confirm(index) > Some(0))
    }

    /// The node's replicas that could be examined.
    pub fn replicas_of(&self, index: usize) -> impl Iterator<Item = (&Endpoint, &ServerInfo)> {
        self.members.get(index).into_iter().flat_map(Members::reachable)
    }

    /// The node's primary, and then the same replicas.
    pub fn servers_of(&self, index: usize) -> impl Iterator<Item = (&Endpoint, &ServerInfo)> {
        self.endpoints.get(index).zip(self.servers.get(index)).into_iter().chain(self.replicas_of(index))
    }

    /// The nodes that could be asked, each server once: what is wrong with it is told once.
    pub fn distinct(&self) -> impl Iterator<Item = (usize, &Endpoint, &ServerInfo)> {
        self.reachable().filter(|(index, ..)| self.duplicate_of(*index).is_none())
    }

    /// The nodes that could be asked.
    pub fn reachable(&self) -> impl Iterator<Item = (usize, &Endpoint, &ServerInfo)> {
        let all = self.endpoints.iter().zip(&self.servers).enumerate();
        all.filter(|(_, (_, server))| server.error.is_none())
            .map(|(index, (endpoint, server))| (index, endpoint, server))
    }

    /// The first node of the list that is the same server.
    pub fn duplicate_of(&self, index: usize) -> Option<usize> {
        let run = |index: usize| self.servers.get(index)?.info.get("run_id");
        let name = |index: usize| self.endpoints.get(index).map(|endpoint| &endpoint.name);
        // If a user must not ask, the same address is all there is.
        let is_same = |other: &usize| {
            name(*other) == name(index) || (run(index).is_some() && run(*other) == run(index))
        };
        self.reachable().map(|(other, ..)| other).take_while(|other| *other < index).find(is_same)
    }
}

/// What a check needs from a server. Without it, finding nothing proves nothing.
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
