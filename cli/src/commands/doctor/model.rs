//! The doctor's checks and their findings.

use super::fix::Fix;
use super::survey::Survey;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Informational. It does not affect the exit code.
    Note,
    /// The known price of a sound set-up. It is a note, unless `--only` names its check.
    Price,
    /// Should be fixed, although locks still work.
    Warning,
    /// Locks fail, or may be held twice.
    Danger,
}

impl Level {
    pub fn name(self) -> &'static str {
        match self {
            Self::Note | Self::Price => "note",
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
    /// The server of that node's group that has the fault, unless it is the primary.
    pub member: Option<Member>,
    /// What was observed. If there is a node, this continues a sentence that begins with its name.
    pub what: String,
    /// Replaces the check's explanation.
    pub why: Option<String>,
    /// Replaces the check's level.
    level: Option<Level>,
    pub fix: Fix,
    /// Whether the fault ends by itself, after a known time.
    pub is_temporary: bool,
}

impl Finding {
    /// A finding about the nodes as a whole, until [`Self::on`] names one.
    pub fn new(what: impl Into<String>, fix: Fix) -> Self {
        Self {
            node: None,
            member: None,
            what: what.into(),
            why: None,
            level: None,
            fix,
            is_temporary: false,
        }
    }

    pub fn on(self, node: usize) -> Self {
        Self { node: Some(node), ..self }
    }

    pub fn of_member(self, role: &'static str, address: &str) -> Self {
        Self { member: Some(Member { role, address: address.to_owned() }), ..self }
    }

    pub fn because(self, why: impl Into<String>) -> Self {
        Self { why: Some(why.into()), ..self }
    }

    /// Makes this finding a warning, although its check reports a price.
    pub fn into_warning(self) -> Self {
        Self { level: Some(Level::Warning), ..self }
    }

    pub fn level(&self, check: &Check) -> Level {
        self.level.unwrap_or(check.level)
    }

    pub fn temporary(self) -> Self {
        Self { is_temporary: true, ..self }
    }
}

/// A replica, a Sentinel or a cluster node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub role: &'static str,
    pub address: String,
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

impl Diagnosis {
    pub fn worst_level(&self) -> Option<Level> {
        self.findings.iter().map(|(check, finding)| finding.level(check)).max()
    }
}
