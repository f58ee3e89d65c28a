//! The notes of a run: one line for each event, written by the clients and by the process that
//! makes the faults.
//!
//! A line is written in one piece and never buffered, so that a client killed with SIGKILL leaves
//! all its notes.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::features::{Feature, Features, Meetings};
use super::time::{Nanos, Time};

/// The task whose holds are shared.
pub const READER: usize = 10;

/// Writes what one client does.
#[derive(Clone)]
pub struct Pen(Arc<File>, Time);

impl Pen {
    /// Opens the file of this process.
    pub fn new(folder: &Path, time: Time) -> Self {
        let file = folder.join(format!("{}.history", std::process::id()));
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(file)
            .expect("a file for the history");
        Self(Arc::new(file), time)
    }

    fn now(&self) -> Nanos {
        self.1.now()
    }

    fn line(&self, line: &str) {
        (&*self.0).write_all(line.as_bytes()).expect("the history is written");
    }

    /// A task asks for a lock, at the moment that is returned.
    pub fn asked(&self, task: usize, key: &str) -> Nanos {
        let at = self.now();
        self.line(&format!("a {at} {task} {key}\n"));
        at
    }

    /// A node has confirmed that the task is in its queue.
    pub fn queued(&self, task: usize, node: &str) {
        self.line(&format!("q {} {task} {node}\n", self.now()));
    }

    /// It has the lock, which stays valid for this time.
    pub fn granted(&self, task: usize, at: Nanos, left: Duration, token: u64) {
        self.line(&format!("g {} {task} {} {token}\n", self.now(), until(at, left)));
    }

    /// It still has the lock, which stays valid for this time.
    pub fn holds(&self, task: usize, at: Nanos, left: Duration) {
        self.line(&format!("h {} {task} {}\n", self.now(), until(at, left)));
    }

    /// It is about to release the lock.
    pub fn releases(&self, task: usize) {
        self.line(&format!("r {} {task}\n", self.now()));
    }

    /// Something that may explain why a request was late. One line.
    pub fn remark(&self, what: &str) {
        self.line(&format!("# {} {}\n", self.now(), what.replace('\n', " ")));
    }

    /// A feature has acted on this key.
    pub fn used(&self, feature: Feature, key: &str) {
        self.line(&format!("#used {} {key}\n", feature as usize));
    }

    /// It gave up, or was refused, for this reason in one word.
    pub fn failed(&self, task: usize, why: &str) {
        self.line(&format!("x {} {task} {why}\n", self.now()));
    }
}

fn until(at: Nanos, left: Duration) -> Nanos {
    at + u64::try_from(left.as_nanos()).unwrap_or(u64::MAX / 2)
}

/// One request for a lock, and how it ended.
#[derive(Clone, Debug)]
pub struct Request {
    pub process: u32,
    pub task: usize,
    pub key: String,
    pub asked: Nanos,
    /// Each confirmation that it is in a queue: when, and from which node.
    pub queued: Vec<(Nanos, String)>,
    pub end: End,
}

#[derive(Clone, Debug)]
pub enum End {
    /// The client was killed before the end, or the run was over.
    Open,
    Failed {
        at: Nanos,
        why: String,
    },
    Held(Hold),
}

/// The time for which one client held a lock, as it says itself.
#[derive(Clone, Debug)]
pub struct Hold {
    pub granted: Nanos,
    /// When it released the lock, or when the validity ended that it saw last.
    pub ended: Nanos,
    /// Zero if it asked for none.
    pub token: u64,
}

impl Request {
    pub fn hold(&self) -> Option<&Hold> {
        match &self.end {
            End::Held(hold) => Some(hold),
            _ => None,
        }
    }
}

/// Each client process and its notes.
fn histories(folder: &Path) -> impl Iterator<Item = (u32, String)> {
    let paths =
        fs::read_dir(folder).expect("the folder of histories").flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "history")).map(
        |path| {
            let process =
                path.file_stem().and_then(|name| name.to_str()?.parse().ok()).expect("a process");
            let mut text = fs::read_to_string(&path).expect("a history");
            // A process that was killed may have left half a line.
            text.truncate(text.rfind('\n').unwrap_or(0));
            (process, text)
        },
    )
}

/// Reads what all clients wrote, in the order in which they asked.
pub fn read(folder: &Path) -> Vec<Request> {
    let mut requests: Vec<_> =
        histories(folder).flat_map(|(process, text)| parse(process, &text)).collect();
    requests.sort_by_key(|request| request.asked);
    requests
}

/// Which features have acted on the same key.
pub fn meetings(folder: &Path) -> Meetings {
    let mut keys: HashMap<String, Features> = HashMap::new();
    for (_, text) in histories(folder) {
        for (feature, key) in
            text.lines().filter_map(|line| line.strip_prefix("#used ")?.split_once(' '))
        {
            keys.entry(key.to_owned())
                .or_default()
                .insert(Feature::ALL[feature.parse::<usize>().expect("a feature")]);
        }
    }
    let mut meetings = Meetings::default();
    keys.into_values().for_each(|features| meetings.add(features));
    meetings
}

/// What the client in this process remarked between two moments.
pub fn remarks(folder: &Path, process: u32, from: Nanos, to: Nanos) -> Vec<(Nanos, String)> {
    let text = fs::read_to_string(folder.join(format!("{process}.history"))).unwrap_or_default();
    let remark = |line: &str| {
        let (at, what) = line.strip_prefix("# ")?.split_once(' ')?;
        Some((at.parse().ok()?, what.to_owned()))
    };
    text.lines().filter_map(remark).filter(|(at, _)| (from..=to).contains(at)).collect()
}

fn parse(process: u32, text: &str) -> Vec<Request> {
    let (mut requests, mut open): (Vec<Request>, HashMap<usize, Request>) = Default::default();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let mut next = || words.next().unwrap_or_else(|| panic!("{line:?}"));
        let kind = next();
        let number = |word: &str| word.parse::<u64>().unwrap_or_else(|_| panic!("{line:?}"));
        let (at, task) = (number(next()), number(next()) as usize);
        if kind == "a" {
            let asked = Request {
                process,
                task,
                key: next().to_owned(),
                asked: at,
                queued: Vec::new(),
                end: End::Open,
            };
            requests.extend(open.insert(task, asked));
            continue;
        }
        let Some(request) = open.get_mut(&task) else { panic!("{line:?} without a request") };
        match (kind, &mut request.end) {
            ("q", End::Open) => request.queued.push((at, next().to_owned())),
            ("g", end @ End::Open) => {
                let (ended, token) = (number(next()), number(next()));
                *end = End::Held(Hold { granted: at, ended, token });
            }
            // The lock was extended, or the client looked at the same end again.
            ("h", End::Held(hold)) => hold.ended = hold.ended.max(number(next())),
            ("r", End::Held(hold)) => hold.ended = hold.ended.min(at),
            ("x", end @ End::Open) => *end = End::Failed { at, why: next().to_owned() },
            _ => panic!("{line:?} after {:?}", request.end),
        }
    }
    requests.extend(open.into_values());
    requests
}

/// A fault: its kind, its target, its beginning and its end.
#[derive(Clone, Debug)]
pub struct Fault {
    pub kind: Kind,
    pub target: Target,
    pub from: Nanos,
    pub to: Nanos,
}

/// The target of a fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    Node(usize),
    /// A client by its place, which several processes may take in turn.
    Client(usize),
}

/// The kind of a fault.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Kind {
    Frozen,
    Crashed,
    Wiped,
    BlackHole,
    Disconnected,
    LostReplies,
    MiscountedReply,
    RotatedPassword,
    Reset,
    Slow,
    FullMemory,
    FailedSave,
    FlushedScripts,
    Paused,
    Killed,
    SteppedClock,
    FlushedAll,
    Restored,
    Promoted,
    SteppedNode,
    StoodStill,
}

impl Kind {
    pub const ALL: [Self; 21] = [
        Self::Frozen,
        Self::Crashed,
        Self::Wiped,
        Self::BlackHole,
        Self::Disconnected,
        Self::LostReplies,
        Self::MiscountedReply,
        Self::RotatedPassword,
        Self::Reset,
        Self::Slow,
        Self::FullMemory,
        Self::FailedSave,
        Self::FlushedScripts,
        Self::Paused,
        Self::Killed,
        Self::SteppedClock,
        Self::FlushedAll,
        Self::Restored,
        Self::Promoted,
        Self::SteppedNode,
        Self::StoodStill,
    ];

    /// Those that a client has to notice by looking at its nodes: see [`super::probed_faults`].
    pub const NOTICED: [Self; 5] =
        [Self::SteppedNode, Self::FlushedAll, Self::StoodStill, Self::Promoted, Self::Restored];

    /// Those that a short run has besides, since either can shift the replies of a connection.
    pub const SHIFTING: [Self; 2] = [Self::MiscountedReply, Self::RotatedPassword];

    pub fn name(self) -> &'static str {
        match self {
            Self::Frozen => "frozen (SIGSTOP)",
            Self::Crashed => "crashed (SIGKILL), back after a while",
            Self::Wiped => "wiped and restarted",
            Self::BlackHole => "cut off, bytes held",
            Self::Disconnected => "off its network",
            Self::LostReplies => "replies held",
            Self::MiscountedReply => "one reply omitted or repeated",
            Self::RotatedPassword => "a new password, known to the clients first",
            Self::Reset => "connections reset",
            Self::Slow => "slow link",
            Self::FullMemory => "out of memory",
            Self::FailedSave => "cannot save",
            Self::FlushedScripts => "scripts flushed",
            Self::Paused => "client paused (SIGSTOP)",
            Self::Killed => "client killed (SIGKILL)",
            Self::SteppedClock => "client's wall clock stepped",
            Self::FlushedAll => "all nodes flushed at once",
            Self::Restored => "an older copy of its directory put back",
            Self::Promoted => "a replica promoted behind its address",
            Self::SteppedNode => "node's clock stepped, and set back",
            Self::StoodStill => "all clients stopped, and their clock with them",
        }
    }
}
