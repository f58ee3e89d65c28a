//! The flags of `run`.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueHint;
use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::calendar::crontab::Crontab;
use super::calendar::period::{Every, Period, parse_id, parse_retention};
use super::calendar::zone::{local_zone, parse_zone};
use super::help::{MORE, TRAILER};
use crate::client::identity::{identity, parse_reason};
use crate::client::nested::Access;
use crate::config::duration::{WaitArgs, WrittenTtl, parse_duration, parse_ttl};
use crate::exit::Failure;

/// Runs a command while holding a lock.
///
/// The lock is renewed for as long as the command runs, and released afterwards. Signals are
/// forwarded to the command's process group.
///
/// What the command leaves behind must not work without the lock. After a success, the lock is held
/// until its background jobs have ended. After a failure, `run` stops them with their descendants,
/// and names them. In a script, start the server that needs the lock with `exec`, and a service
/// that must outlive the script as `setsid -f ./service > service.log 2>&1`. Such a service ends
/// too only if the script crashes or is stopped. If you cannot change the script, write -- setsid
/// ./script: all that it leaves behind, even work, then runs without the lock.
///
/// Your shell runs pipes, redirections and && outside the lock, even if the command is skipped. So
/// put them into the command: -- bash -o pipefail -c './dump | gzip > db.tmp && mv db.tmp db.gz'.
/// With pipefail, a failure of ./dump fails the command, and db.gz keeps the last backup.
///
/// To count another exit code as a success, such as rsync's 24, test for it inside the command:
/// -- sh -c 'rsync -a src/ dst/; code=$?; [ $code = 24 ] || exit $code'.
///
/// If the lock cannot be renewed, the command gets --signal, and is killed before the next holder
/// can begin. On Linux this includes processes that left the group. Work that it started elsewhere,
/// such as a query through psql or a program through ssh, can go on.
///
/// The command finds the key in REDQUORUM_KEY, the TTL in milliseconds in REDQUORUM_TTL_MS, and
/// with --fenced the fencing token in REDQUORUM_FENCING_TOKEN. Send the token with each write, so
/// that the resource can store it and refuse older ones. If the command reads before it writes, the
/// resource must store the token at that read too.
///
/// If a waiting `run` has no quorum for 10s, or for one TTL if that is shorter, it warns once and
/// names each failed node with the cause, except with -q.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = MORE,
    after_long_help = TRAILER,
    override_usage = "redquorum run [OPTIONS] <KEY> -- <COMMAND>..."
)]
pub struct Args {
    /// How long the lock stays held after a crash. Every client of this lock needs a
    /// --restart-delay of at least this time [default: 10s]
    ///
    /// It must be at least 100ms.
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    pub ttl: Option<WrittenTtl>,

    #[command(flatten)]
    pub wait: WaitArgs,

    /// Asks for a fencing token
    #[arg(short, long)]
    pub fenced: bool,

    /// The signal that stops the command when the lock is lost: TERM, INT, HUP, … or a number
    #[arg(
        short,
        long,
        value_name = "SIGNAL",
        default_value = "TERM",
        value_parser = SignalName,
        hide_possible_values = true
    )]
    pub signal: String,

    /// Sends signals, including --signal, to the command but not to its child processes. Use it
    /// for a server that stops its workers itself
    ///
    /// Once the command has ended, any remaining children get TERM, and the lock is held until they
    /// have ended too. If the lock is lost, all of them are still killed in time. A shell passes no
    /// signals on, so let it start the server with `exec`.
    #[arg(long)]
    pub signal_main_only: bool,

    /// The time between --signal and SIGKILL. If the lock cannot be renewed, the command gets
    /// --signal this long before the lock expires [default: a quarter of the TTL; 30s after
    /// --max-hold]
    ///
    /// More than half the TTL needs --max-hold, and applies only to that.
    ///
    /// If the nodes have lost the key, the default is at most 8s, since a client with default
    /// settings can get the lock 10s after that loss.
    #[arg(short, long, value_name = "TIME", value_parser = parse_duration)]
    pub grace: Option<Duration>,

    /// The longest that the command may run: then it gets --signal, and is killed after --grace, or
    /// as soon as the lock cannot be renewed
    ///
    /// If work survives that, as under sudo, the lock is kept until the work has ended.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub max_hold: Option<Duration>,

    /// Keeps the lock until everything that the command started has ended, even its daemons
    ///
    /// Use it for a command whose work detaches itself. All processes go on under the lock even if
    /// the command fails or crashes. To end them, send TERM to `run`.
    #[arg(long)]
    pub wait_for_all: bool,

    /// Keeps REDQUORUM_NODES, which may hold passwords, in the command's environment, for nested
    /// `redquorum` calls
    #[arg(long)]
    pub pass_nodes: bool,

    /// Writes the outcome to this file, in the Prometheus text format
    ///
    /// The metrics are exit_code, acquired, lost, wait_seconds, held_seconds and end_time_seconds,
    /// each with the prefix redquorum_run_. The file also has redquorum_lasting_hazards, which
    /// counts the unsafe settings that the run has found, even with --quiet.
    #[arg(long, value_name = "FILE")]
    pub metrics: Option<PathBuf>,

    /// Exit code if another client holds the lock
    ///
    /// Use 0 with care: the holder may have crashed, and then nobody does the work.
    #[arg(
        short = 'E',
        long,
        alias = "conflict-exit-code",
        value_name = "CODE",
        default_value_t = crate::exit::HELD
    )]
    pub held_code: u8,

    /// Prints only errors, the processes that `run` stops or waits for, and a scheduled
    /// job's own warnings. Hides the warnings about unsafe servers, and prints nothing if another
    /// client holds the lock, unless a scheduled job has waited for it in vain
    #[arg(short, long)]
    pub quiet: bool,

    /// Why the lock is held, for `status` and `list`: up to 400 bytes. They also show the host,
    /// process id and start time
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    pub reason: Option<String>,

    /// If the command ends sooner than this, the lock is not released, and stays held until its TTL
    /// has run out
    ///
    /// The TTL must be longer than this time. With --nonblock, such a quick command runs at most
    /// once in each TTL.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub hold_at_least: Option<Duration>,

    /// Also locks this key: all keys or none, without deadlock. May be repeated
    ///
    /// With --fenced, REDQUORUM_FENCING_TOKENS has one token for each key, separated by spaces, the
    /// main key's first.
    #[arg(long, value_name = "KEY", group = "kind", help_heading = KINDS)]
    pub also: Vec<String>,

    /// Lets up to N commands run at a time, at most 256. Each finds its number, from 0, in
    /// REDQUORUM_SLOT
    ///
    /// A `run` without this flag does not count towards N, even under the same name.
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=256),
        group = "kind",
        help_heading = KINDS
    )]
    pub permits: Option<u16>,

    /// Shares the lock with other --shared commands, as a reader
    ///
    /// It cannot be combined with --reason or --fenced.
    #[arg(long, conflicts_with_all = ["fenced", "reason"], group = "kind", help_heading = KINDS)]
    pub shared: bool,

    /// Holds back new --shared commands while it waits, so that they cannot starve it
    #[arg(long, group = "kind", help_heading = KINDS)]
    pub writer: bool,

    /// Lets the command succeed only once for each time in this crontab schedule, such as
    /// '30 20 * * *' or @daily; further calls exit with 0. It starts nothing itself: give the
    /// schedule of the cron job or timer that calls it. Each job needs its own KEY
    ///
    /// It takes the five fields of crontab(5). If your scheduler has another syntax, use --every.
    /// Kubernetes reads a schedule with both a weekday and a step for the day of the month
    /// differently, such as '0 3 */2 * 1', so write that step as 1-31/2.
    ///
    /// A host's clock may be a little off, so a start just before a scheduled time counts for that
    /// time. The margin is 30s, or a tenth of a period that is under five minutes.
    #[arg(
        long,
        value_name = "CRON",
        value_parser = Crontab::parse,
        groups = ["kind", "period", "calendar"],
        help_heading = JOBS
    )]
    pub schedule: Option<Crontab>,

    /// Like --schedule, with the current hour, day, week or month as the period
    ///
    /// With `day`, a run that is delayed past midnight counts for the next day.
    #[arg(
        long,
        value_name = "UNIT",
        hide_possible_values = true,
        groups = ["kind", "period", "calendar"],
        help_heading = JOBS
    )]
    pub every: Option<Every>,

    /// Like --schedule, with a period that you name, such as a date. The command finds the period
    /// in REDQUORUM_PERIOD
    ///
    /// It names a single period, so an interval such as 24h or daily is refused. So are surrounding
    /// space and invisible characters, such as a Windows line ending, since a host without them
    /// would run the job again.
    ///
    /// An ID that recurs would be skipped as done the next time, so use --every instead. Without
    /// --retention, a bare day of the year, time, weekday, week, month or quarter is refused, such
    /// as 01-31, 20:30, Mon, W04 or Q1. So is a weekday's full name, a week or a quarter in an ID
    /// without other digits, such as backup-Monday or report-Q1. The last, this and the next year
    /// count as years, so in 2027, 27-01 passes as a month.
    ///
    /// Other IDs can recur too. So without --retention, `run` warns if it skips for a success that
    /// is 20h old, or 32d for such a month. It does not if the ID has a four-digit year, or seven
    /// hexadecimal digits in a row, as a Git hash has.
    #[arg(
        long,
        value_name = "PERIOD-ID",
        value_parser = parse_id,
        groups = ["kind", "period"],
        help_heading = JOBS
    )]
    pub once: Option<String>,

    /// The time zone of --schedule or --every, such as Europe/Berlin. It must be the scheduler's
    /// [default: TZ, or else the host's zone]
    ///
    /// Zones other than UTC need tzdata.
    #[arg(
        long,
        value_name = "ZONE",
        value_parser = parse_zone,
        requires = "calendar",
        conflicts_with = "once",
        help_heading = JOBS
    )]
    pub zone: Option<TimeZone>,

    /// Starts the command at most N times in the period, on all hosts together; then exits with 79
    /// [default: no limit]
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..),
        requires = "period",
        help_heading = JOBS
    )]
    pub attempts: Option<u32>,

    /// Runs the command even if the period has succeeded or has no attempt left
    ///
    /// It also overrides the refusal of a start with a wrong clock, time zone or schedule. A
    /// failure does not undo an earlier success.
    #[arg(long, requires = "period", help_heading = JOBS)]
    pub again: bool,

    /// How long a period is remembered [default: three times the longest period, and at least 7d]
    ///
    /// A value that is too short for the schedule is refused. With --once, the default is guessed
    /// from the period's ID. Set this flag if the guess is too short, or if a job that runs every
    /// few minutes would fill the nodes.
    ///
    /// A week or a month, such as 2027-W04, 2027-01 or 27-01, is kept for three of them. A day, a
    /// local time or a number, such as 2027-01-31, 2027-01-31_20 or 4711, is kept for 7d. A
    /// timestamp such as 2027-01-31T20:30:00Z is kept for 3 years in the first ten runs, and then
    /// for 100 times the interval between them, but from 7d to 3 years. Any other ID, such as
    /// release-42, 2027 or 2027-Q1, is kept for 3 years.
    #[arg(
        long,
        value_name = "TIME",
        value_parser = parse_retention,
        requires = "period",
        help_heading = JOBS
    )]
    pub retention: Option<Duration>,

    /// Counts exit code 0 as a success even after a stop signal: for a command that finishes its
    /// work on TERM
    #[arg(long, requires = "period", help_heading = JOBS)]
    pub trust_exit_code: bool,

    /// Accepts nodes that can evict keys or have no append-only file. A finished period can then
    /// run again
    #[arg(long, requires = "period", help_heading = JOBS)]
    pub allow_volatile_records: bool,

    /// The lock's name. If it begins with a dash, put an extra `--` before it
    #[arg(default_value = "", hide_default_value = true)]
    pub key: String,

    /// The command and its arguments, after `--`
    #[arg(
        last = true,
        required = true,
        value_name = "COMMAND",
        value_hint = ValueHint::CommandWithArguments
    )]
    pub command: Vec<OsString>,
}

impl Args {
    /// The flags that `-h` shows, with texts that keep it to one screen.
    pub const SHORT_HELP: [(&str, &str); 10] = [
        ("ttl", "How long a crash blocks others [default: 10s]"),
        ("wait", "How long to wait [default: 30s]"),
        ("nonblock", "Exits with 75 at once if the lock is held"),
        ("fenced", "Sets REDQUORUM_FENCING_TOKEN for the command"),
        ("max_hold", "Stops the command after this time"),
        ("quiet", "Prints only errors and a job's warnings"),
        ("schedule", "Runs once for each time of a cron schedule"),
        ("attempts", "Limits the starts for each such time"),
        ("nodes", "The nodes [env: REDQUORUM_NODES]"),
        ("prefix", "The keys' prefix [env: REDQUORUM_PREFIX]"),
    ];

    /// The names of all locks, in the order given.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        [&self.key].into_iter().chain(&self.also).map(String::as_str)
    }

    /// The metadata with which this run describes itself on the nodes.
    pub fn identity(&self) -> String {
        identity(self.schedule.as_ref().map(Crontab::fingerprint), self.reason.as_deref())
    }

    pub fn access(&self) -> Access {
        match self.permits {
            Some(permits) => Access::Permit(permits.into()),
            None if self.shared => Access::Shared,
            None => Access::Exclusive,
        }
    }

    /// The period of a scheduled job that starts `now`.
    pub fn period(&self, now: Timestamp) -> Result<Option<Period>, Failure> {
        let zone = || self.zone.clone().map_or_else(local_zone, Ok);
        let period = match (&self.schedule, self.every, &self.once) {
            (Some(crontab), ..) => Period::of_schedule(crontab, zone()?, now, self.retention)?,
            (_, Some(every), _) => Period::of_unit(every, zone()?, now, self.retention)?,
            (.., Some(id)) => Period::named(id, now, self.retention)?,
            _ => return Ok(None),
        };
        Ok(Some(period))
    }

    /// Extracts the key from `run -- -key -- command`, where clap parses everything after the first
    /// `--` as the command.
    pub fn find_key(&mut self, was_given: bool) -> Result<(), Failure> {
        if was_given {
            return Ok(());
        }
        let [key, dashes, ..] = self.command.as_slice() else { return Err(no_key()) };
        match key.to_str().filter(|_| dashes == "--" && self.command.len() > 2) {
            Some(key) => self.key = key.to_owned(),
            None => return Err(no_key()),
        }
        self.command.drain(..2);
        Ok(())
    }
}

const KINDS: &str = "Kinds of lock";
const JOBS: &str = "Scheduled jobs";

fn no_key() -> Failure {
    Failure::usage("the name of the lock is missing").next("redquorum run KEY -- COMMAND")
}

/// A value parser that accepts any string, but lists the common signals for shell completion.
#[derive(Clone, Copy, Debug)]
struct SignalName;

impl TypedValueParser for SignalName {
    type Value = String;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        StringValueParser::new().parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            ["TERM", "INT", "HUP", "QUIT", "USR1", "USR2", "KILL"]
                .into_iter()
                .map(PossibleValue::new),
        ))
    }
}
