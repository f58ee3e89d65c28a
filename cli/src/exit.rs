//! Exit codes, and the error type of all commands.

use std::io;

use redquorum::Report;

pub const OK: u8 = 0;
/// Invalid command-line arguments.
pub const USAGE: u8 = 64;
/// Too few nodes reply or can vote.
pub const NO_QUORUM: u8 = 69;
/// A bug in redquorum.
pub const INTERNAL: u8 = 70;
/// The operating system refused something.
pub const SYSTEM: u8 = 71;
/// Another client has the lock.
pub const HELD: u8 = 75;
/// The lock was lost while the command ran.
pub const LOST: u8 = 76;
/// The configuration is invalid or has no nodes.
pub const CONFIG: u8 = 78;
/// A job has used up its attempts for the period without succeeding.
pub const EXHAUSTED: u8 = 79;
/// A job's latest period has not succeeded recently enough.
pub const OVERDUE: u8 = 80;
/// The command was stopped by `--max-hold`. `timeout(1)` uses the same code.
pub const TIMED_OUT: u8 = 124;
/// The command exists but cannot be executed.
pub const NOT_RUN: u8 = 126;
/// The command was not found.
pub const NOT_FOUND: u8 = 127;
/// Added to the number of a terminating signal, as shells do.
pub const SIGNALLED: u8 = 128;
/// Standard output was closed by its reader. The same code as for SIGPIPE.
pub const BROKEN_PIPE: u8 = SIGNALLED + 13;

/// The table of exit codes for `--help` and the man pages.
pub const CODES: [(&str, &str); 16] = [
    ("0", "success; with `run`, the command ended with 0"),
    ("1", "`doctor` found a warning; `demo` failed a check"),
    ("2", "`doctor` found a danger for locks; `demo` could not start"),
    ("64", "wrong usage"),
    (
        "69",
        "no quorum: too few nodes reply, accept the login or can vote; a damaged fencing counter",
    ),
    ("70", "internal error"),
    ("71", "the operating system refused something; under `run`, a prompt cannot get the terminal"),
    ("75", "another client holds the lock (`run --held-code` sets another code)"),
    (
        "76",
        "the lock was lost or revoked, and `run` has stopped its command; `revoke` found no holder",
    ),
    (
        "78",
        "the configuration or the nodes are unusable or unsafe; the lock's name has other data;
         a job's clock, zone or name is wrong, or its nodes keep no records; `list` or `revoke`
         lacks a permission; `list` would disturb a full cache",
    ),
    ("79", "`run --attempts` found the attempts used up"),
    ("80", "`status --succeeded-within` found a failed period, or no such success"),
    ("124", "`run --max-hold` stopped the command, or what it had left behind"),
    ("126", "the command cannot be run"),
    ("127", "the command was not found"),
    ("128+n", "signal n ended the command, or redquorum"),
];

/// The kind of a failure, which determines its exit code and its name in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Usage,
    NotRevocable,
    NoQuorum,
    TooYoung,
    TooSlow,
    TokensExhausted,
    /// No majority of the nodes agrees on an answer.
    Unknown,
    Internal,
    System,
    NoTerminal,
    Held,
    HeldByOuterRun,
    HolderChanged,
    Lost,
    NotHeld,
    Config,
    Forbidden,
    AttemptsExhausted,
    MaxHold,
    BrokenPipe,
    /// The command could not be started. The code tells why, as a shell's does.
    NotRun {
        code: u8,
    },
    /// The command could not be stopped. The code tells why it had to stop.
    StillRunning {
        code: u8,
    },
}

impl Kind {
    pub fn code(self) -> u8 {
        match self {
            Self::Usage | Self::NotRevocable => USAGE,
            Self::NoQuorum
            | Self::TooYoung
            | Self::TooSlow
            | Self::TokensExhausted
            | Self::Unknown => NO_QUORUM,
            Self::Internal => INTERNAL,
            Self::System | Self::NoTerminal => SYSTEM,
            Self::Held | Self::HeldByOuterRun | Self::HolderChanged => HELD,
            Self::Lost | Self::NotHeld => LOST,
            Self::Config | Self::Forbidden => CONFIG,
            Self::AttemptsExhausted => EXHAUSTED,
            Self::MaxHold => TIMED_OUT,
            Self::BrokenPipe => BROKEN_PIPE,
            Self::NotRun { code } | Self::StillRunning { code } => code,
        }
    }

    /// The `error` field of the JSON event.
    pub fn name(self) -> &'static str {
        match self {
            Self::Usage => "usage",
            Self::NotRevocable => "not_revocable",
            Self::NoQuorum => "no_quorum",
            Self::TooYoung => "too_young",
            Self::TooSlow => "too_late",
            Self::TokensExhausted => "tokens_exhausted",
            Self::Unknown => "unknown",
            Self::Internal => "flaw",
            Self::System => "system",
            Self::NoTerminal => "no_terminal",
            Self::Held => "held",
            Self::HeldByOuterRun => "held_around",
            Self::HolderChanged => "holder_changed",
            Self::Lost => "lost",
            Self::NotHeld => "not_held",
            Self::Config => "config",
            Self::Forbidden => "forbidden",
            Self::AttemptsExhausted => "attempts_exhausted",
            Self::MaxHold => "max_hold",
            Self::BrokenPipe => "broken_pipe",
            Self::NotRun { .. } => "not_run",
            Self::StillRunning { .. } => "goes_on",
        }
    }
}

/// An error that ends the CLI, with its exit code and message.
#[derive(Clone, Debug)]
pub struct Failure {
    pub kind: Kind,
    /// The kind's exit code, unless `--held-code` has replaced it.
    pub code: u8,
    pub what: String,
    /// Advice on how to fix the error.
    pub next: Option<String>,
    /// Each node's reply, shown with `--verbose` and in JSON.
    pub nodes: Option<Box<Report>>,
}

impl Failure {
    pub fn new(kind: Kind, what: impl Into<String>) -> Self {
        Self { kind, code: kind.code(), what: what.into(), next: None, nodes: None }
    }

    pub fn usage(what: impl Into<String>) -> Self {
        Self::new(Kind::Usage, what)
    }

    pub fn config(what: impl Into<String>) -> Self {
        Self::new(Kind::Config, what)
    }

    pub fn system(what: impl Into<String>) -> Self {
        Self::new(Kind::System, what)
    }

    /// Sets the advice.
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::new(Kind::BrokenPipe, ""),
            _ => Self::system(error.to_string()),
        }
    }
}
