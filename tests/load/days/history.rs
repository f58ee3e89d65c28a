//! What the callers saw during a day, and what the network did. It names no type of the library.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The time since the day began.
pub type Time = Duration;

pub const NEVER: Time = Duration::from_secs(1 << 30);
pub const SECOND: Duration = ms(1_000);

/// The default TTL, which all locks have on a day with faults.
pub const TTL: Duration = ms(10_000);

pub const MINIMUM_HOLD: Duration = ms(300);

/// The TTL, with a margin for drift.
const RESTART_DELAY: Duration = ms(10_300);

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

/// How a single key is requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    Lock,
    Fenced,
    Election,
    Job,
    MinimumHold,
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
    /// Too few nodes voted in time, with the error's message.
    NoQuorum(String),
    Closed,
    /// The caller left, or its client was killed.
    Cancelled,
    /// Any other error, with its message.
    Failed(String),
    /// The day ended first.
    Pending,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Hold {
    /// The latest deadline that the guard has shown.
    pub shown: Time,
    /// When the guard was dropped, or its release began.
    pub dropped: Time,
    /// When the holder was told of a loss, and the reason.
    pub lost: Option<(Time, String)>,
    pub token: Option<u64>,
    /// The result of resuming its parts, and of doing so again after their release.
    pub resumed: Option<Resumed>,
    pub resumed_again: Option<Resumed>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resumed {
    Held,
    Lost,
    Unknown,
    /// The client was closed, or the parts had expired.
    Refused,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call {
    pub client: usize,
    pub target: Target,
    pub patience: Patience,
    pub form: Form,
    pub started: Time,
    pub ended: Time,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    Crash,
    /// A crash, after which the node is empty.
    DataLoss,
    Hang,
    LostReplies,
    /// The node hangs for a moment, again and again.
    Stalls(Stalls),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stalls {
    /// The node runs for 10 ms in 100.
    Throttling,
    /// Each client's connection stalls at times of its own.
    PacketLoss,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    pub failure: Failure,
    pub nodes: Vec<usize>,
    /// If set, only this client's routes fail.
    pub client: Option<usize>,
    pub during: Range<Time>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Kill {
    pub client: usize,
    pub at: Time,
}

/// One value that a node had under a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredKey {
    pub key: String,
    pub node: usize,
    /// `None` for the value that readers share.
    pub client: Option<usize>,
    /// For a reservation: when its waiter had last polled this node.
    pub polled: Option<Time>,
    /// When its client first wrote it here. That is [`NEVER`] for a reservation that was not
    /// claimed.
    pub claimed: Time,
    /// When any node first executed a release of this value, or [`NEVER`].
    pub released: Time,
    pub during: Range<Time>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tombstone {
    pub key: String,
    pub node: usize,
    pub during: Range<Time>,
}

/// A node has executed a client's poll of a queue. A call's first poll makes its entry there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Poll {
    pub key: String,
    pub node: usize,
    pub client: usize,
    pub at: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seen {
    Held,
    Free,
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inspection {
    pub client: usize,
    pub key: String,
    pub during: Range<Time>,
    pub seen: Seen,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Close {
    pub client: usize,
    pub at: Time,
    pub deadline: Duration,
    pub ended: Time,
    /// The result, unless the day ended first.
    pub is_clean: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// In the order of their start.
    pub calls: Vec<Call>,
    /// The longest round trip between any client and any node, outside the slow spell.
    pub round_trip: Duration,
    /// The clients that are equally far from all nodes.
    pub equidistant: Vec<usize>,
    pub nodes: usize,
    /// The clients that do not have the default [`TTL`].
    pub ttls: BTreeMap<usize, Duration>,
    /// When round trips took longer, and by how much at most.
    pub slow_spell: Option<(Range<Time>, Duration)>,
    pub faults: Vec<Fault>,
    /// If all clients are busy enough to notice stalls: the time from which no queue may be on a
    /// node that keeps stalling.
    pub queues_moved_by: Option<Time>,
    pub kill: Option<Kill>,
    pub closes: Vec<Close>,
    pub inspections: Vec<Inspection>,
    pub keys: Vec<StoredKey>,
    /// Those that holders have written for their lost locks.
    pub tombstones: Vec<Tombstone>,
    /// In the order of their execution.
    pub polls: Vec<Poll>,
    /// What all nodes together have executed.
    pub commands: u64,
}

impl Fault {
    /// The time for which its nodes could not vote.
    pub fn without_vote(&self) -> Range<Time> {
        let delay = if self.failure == Failure::DataLoss { RESTART_DELAY } else { Duration::ZERO };
        self.during.start..self.during.end + delay
    }
}

impl StoredKey {
    /// The name of its lock, also for a slot or a gate.
    pub fn name(&self) -> &str {
        let name = self.key.split_once(":slot:").map_or(self.key.as_str(), |(name, _)| name);
        name.trim_start_matches('{').trim_end_matches("}:redquorum:gate")
    }
}

impl Target {
    pub fn names(&self) -> &[String] {
        match self {
            Self::Keys(names) => names,
            Self::Permit { name, .. } | Self::Read(name) | Self::Write(name) => {
                std::slice::from_ref(name)
            }
        }
    }

    pub fn is_read(&self) -> bool {
        matches!(self, Self::Read(_))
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

    pub fn is_refused_try(&self) -> bool {
        !self.waits() && self.outcome == Outcome::Held
    }

    /// When its holder may have relied on the lock.
    pub fn work(&self) -> Option<Range<Time>> {
        self.hold().map(|hold| self.ended..hold.dropped.min(hold.shown))
    }

    pub fn has_left_parts(&self) -> bool {
        self.hold()
            .is_some_and(|hold| matches!(hold.resumed, Some(Resumed::Unknown | Resumed::Refused)))
    }

    pub fn span(&self) -> Range<Time> {
        self.started..self.ended
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, target, patience, form, started, ended, outcome } = self;
        write!(
            f,
            "{started:?} to {ended:?}, client {client}: {target:?} as {form:?}, {patience:?}: {outcome:?}"
        )
    }
}
