//! What the callers saw during a day, and what the network did. It names no type of the library.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The time since the day began.
pub type Time = Duration;

pub const NEVER: Time = Duration::from_secs(1 << 30);
pub const SECOND: Duration = ms(1_000);

/// The default TTL, which all locks here have.
pub const TTL: Duration = ms(10_000);

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// A lock, an election or a job on one key, or several keys together.
    Keys(Vec<String>),
    Permit {
        name: String,
        permits: usize,
    },
    Read(String),
    Write(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Patience {
    SingleAttempt,
    Waits(Duration),
    /// The caller drops its future after this time.
    Cancels(Duration),
    Forever,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    Granted(Hold),
    /// The error said that somebody else has the lock.
    Held,
    Overloaded,
    /// Too few nodes voted, with the error's message.
    NoQuorum(String),
    /// Too little validity was left, with the error's message.
    TooSlow(String),
    Closed,
    Cancelled,
    /// Any other error, with its message.
    Failed(String),
    /// The day ended first.
    Pending,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hold {
    /// The latest deadline that the guard has shown.
    pub shown: Time,
    /// When the guard was dropped, or its release began.
    pub dropped: Time,
    /// When the holder was told of a loss, and the reason.
    pub lost: Option<(Time, String)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call {
    pub client: usize,
    pub target: Target,
    pub patience: Patience,
    /// A job reads and writes its records before it returns.
    pub is_job: bool,
    pub started: Time,
    pub ended: Time,
    pub outcome: Outcome,
}

/// A minority of the nodes was down.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restart {
    pub down: Range<Time>,
    pub loses_data: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Close {
    pub client: usize,
    pub at: Time,
    pub deadline: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// In the order of their start.
    pub calls: Vec<Call>,
    /// The longest round trip between any client and any node, outside the slow spell.
    pub round_trip: Duration,
    /// Whether some client is much further from one node than from a majority.
    pub has_slow_node: bool,
    /// When round trips took longer, and by how much at most.
    pub slow_spell: Option<(Range<Time>, Duration)>,
    pub restarts: Vec<Restart>,
    pub closes: Vec<Close>,
}

impl Target {
    pub fn names(&self) -> &[String] {
        match self {
            Self::Keys(names) => names,
            Self::Permit { name, .. } | Self::Read(name) | Self::Write(name) => std::slice::from_ref(name),
        }
    }

    /// Whether holders of the two count against each other.
    pub fn competes_with(&self, other: &Self) -> bool {
        let are_readers = matches!((self, other), (Self::Read(_), Self::Read(_)));
        !are_readers && self.names().iter().any(|name| other.names().contains(name))
    }

    /// How many competing holders keep a request out.
    pub fn capacity(&self) -> usize {
        if let Self::Permit { permits, .. } = self { *permits } else { 1 }
    }

    /// Whether a request takes this in steps, and so keeps others out before it is granted.
    pub fn is_taken_in_steps(&self) -> bool {
        self.names().len() > 1 || matches!(self, Self::Write(_))
    }
}

impl Call {
    pub fn hold(&self) -> Option<&Hold> {
        if let Outcome::Granted(hold) = &self.outcome { Some(hold) } else { None }
    }

    pub fn waits(&self) -> bool {
        self.patience != Patience::SingleAttempt
    }

    /// How many attempts the call may have in flight at once. A job's records count too.
    pub fn attempts(&self) -> usize {
        match self.target {
            _ if self.is_job => 6,
            Target::Write(_) => 2,
            _ => self.target.names().len(),
        }
    }

    pub fn span(&self) -> Range<Time> {
        self.started..self.ended
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, target, patience, is_job, started, ended, outcome } = self;
        let job = if *is_job { " as a job" } else { "" };
        write!(f, "{started:?} to {ended:?}, client {client}: {target:?}{job}, {patience:?}: {outcome:?}")
    }
}
