//! `redquorum status`: shows a lock's holder, remaining TTL and waiters on every node.
//!
//! A lock is reported as held or free only if a majority of eligible nodes agrees. Otherwise its
//! state is unknown.

use std::time::Duration;

use redquorum::protocol::lock::message::HolderValue;
use redquorum::{JobRun, NodeInspection, Redlock};

use crate::client::data_ages::DataAges;
use crate::client::history;
use crate::client::latest_period::LatestPeriod;
use crate::client::lock_view::{Expiry, LockView, State, shown_value};
use crate::client::nodes::{connect_reader, current, try_all_nodes};
use crate::client::permits::{Permits, namesake_warning};
use crate::client::prefixed_name::note_prefixed_name;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::config::endpoint::{Endpoint, pasteable};
use crate::exit::{self, Failure, Kind};
use crate::output::Output;
use crate::output::format::{escape_controls, millis, sanitize, strip_errno, time};
use crate::output::json::{self, Event};
use crate::output::style::Tone;
use crate::output::table::{Table, cell, plain};

/// Shows who holds a lock, for how long, and who waits. For a scheduled job, also its latest
/// periods.
///
/// A lock is called held or free only if a majority of the nodes says so. Otherwise its state is
/// unknown, and the exit code is 69. A known state gives 0, whether held or free.
///
/// A lock's queue is on a single node. So if any node does not reply, the waiters are "not known",
/// or "at least" so many. `list` and `watch` then show ? or 1+, and the JSON sets may_miss_waiters.
/// Waiters that were killed count until the next release, and those without the queue never.
///
/// This command, `watch`, `list` and `revoke` also take a semaphore's name. It counts as held if
/// any permit is in use. NAME:slot:N names a single permit.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// For scripts: exits with 0 if the lock is free, with 75 if it or any permit is held, with 69
    /// if that is not known
    #[arg(long)]
    pub free: bool,

    /// For monitoring a scheduled job: prints one line, and exits with 0 if its latest period
    /// succeeded at most this long ago, else with 80. While a period's first attempt is running,
    /// the period before it counts
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "free")]
    pub succeeded_within: Option<Duration>,

    /// The lock's name
    pub key: String,
}

/// The plain lock, the semaphore permits and the job history that exist under one name.
struct Named {
    lock: LockView,
    permits: Permits,
    history: Option<Vec<JobRun>>,
    latest_period: Option<LatestPeriod>,
    ages: DataAges,
    /// For each node, the server that has its keys.
    primaries: Vec<Option<Endpoint>>,
}

impl Named {
    async fn fetch(redlock: &Redlock, config: &Config, key: &str) -> Result<Self, Failure> {
        let (lock, permits, history) = tokio::join!(
            LockView::fetch(redlock, key),
            Permits::fetch(redlock, key),
            redlock.history(key)
        );
        let lock = lock?;
        let runs = history.as_deref().unwrap_or_default();
        // A history without its success records would show a finished period as overdue.
        let (history, latest_period) = match LatestPeriod::fetch(redlock, key, runs, &lock).await {
            Ok(latest_period) => (history.ok(), latest_period),
            Err(_) => (None, None),
        };
        let ages = DataAges::of(config, &current(redlock));
        let primaries = config.primaries(redlock);
        Ok(Self { lock, permits: permits?, history, latest_period, ages, primaries })
    }

    fn state(&self) -> State {
        self.permits.state_with(&self.lock)
    }

    fn may_miss_waiters(&self) -> bool {
        let may_be_semaphore = !self.permits.is_empty() || self.permits.may_be_more();
        self.lock.waiters().may_be_more || (may_be_semaphore && self.permits.waiters().may_be_more)
    }

    /// The message that explains why the lock's state is unknown.
    fn doubt(&self) -> String {
        match &self.permits.error {
            Some(error) if self.lock.state() == State::Free => error.to_string(),
            _ => self.permits.unknown.first().map_or(&self.lock, |permit| &permit.lock).summary(),
        }
    }

    fn show(&self, output: &Output, config: &Config, key: &str) -> Result<(), Failure> {
        let Self { lock, permits, history, .. } = self;
        if (permits.is_empty() && permits.unknown.is_empty()) || lock.state() == State::Held {
            show_lock(output, config, key, lock, &self.primaries)?;
        }
        if !permits.is_empty() {
            output.line(format!(
                "semaphore \"{}\": {}",
                sanitize(key),
                output.paint(Tone::Strong, &permits.summary())
            ))?;
            output.show_records(&permits.table())?;
        }
        for permit in &permits.unknown {
            show_lock(output, config, &permit.name, &permit.lock, &self.primaries)?;
        }

        self.ages.show(output)?;
        if let Some(runs) = history.as_ref().filter(|runs| !runs.is_empty()) {
            output.line("")?;
            output.show_records(&history::table(runs, lock))?;
        }
        if history.is_none() && self.state() == State::Unknown {
            output.line("\nIf this is a scheduled job, its history cannot be read either.")?;
        }
        Ok(())
    }

    /// Prints the state of the job's latest period, and returns the exit code for
    /// `--succeeded-within`.
    fn check_job(&self, output: &Output, key: &str, limit: Duration) -> Result<u8, Failure> {
        if self.history.is_none() {
            let what = format!("too few nodes reported the history of job \"{key}\"");
            return Err(
                Failure::new(Kind::Unknown, what).next("`redquorum doctor` checks each node")
            );
        }
        let latest = self.latest_period.as_ref();
        let mut summary = latest
            .map_or_else(|| "no finished period is on record".to_owned(), LatestPeriod::summary);
        if latest.is_some_and(|latest| latest.is_outside(limit)) {
            summary += &format!(", which is not within {}", time(limit));
        }
        if !output.json {
            output.line(escape_controls(&format!("job \"{key}\": {summary}")))?;
        }
        Ok(if latest.is_some_and(|latest| latest.succeeded_within(limit)) {
            exit::OK
        } else {
            exit::OVERDUE
        })
    }
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let config = Config::find_for_names(global)?;
    note_prefixed_name(&config, &args.key, output);
    let redlock = connect_reader(&config).await?;
    let mut found = Named::fetch(&redlock, &config, &args.key).await?;
    if found.state() == State::Unknown
        || (args.succeeded_within.is_some() && found.history.is_none())
    {
        // The nodes that have not connected yet may decide the result, so wait for them and read
        // again.
        try_all_nodes(&redlock).await;
        found = Named::fetch(&redlock, &config, &args.key).await?;
    }
    redlock.close(Duration::ZERO).await;

    match output.json {
        true => output.value(&value(&args.key, &found))?,
        false if args.succeeded_within.is_some() => {}
        false => found.show(output, &config, &args.key)?,
    }
    if found.lock.state() == State::Held && !found.permits.is_empty() {
        output.remark(&Event::WARNING, Some(&args.key), &namesake_warning(&args.key));
    }

    if let Some(limit) = args.succeeded_within {
        return found.check_job(output, &args.key, limit);
    }
    match found.state() {
        State::Unknown if output.json => {
            Err(Failure::new(Kind::Unknown, found.doubt())
                .next("`redquorum doctor` checks each node"))
        }
        // The printed summary already gives the reason, so add only the advice.
        State::Unknown => {
            output.remark(&Event::WARNING, None, "`redquorum doctor` checks each node");
            Ok(exit::NO_QUORUM)
        }
        State::Held if args.free => Ok(exit::HELD),
        State::Held | State::Free => Ok(exit::OK),
    }
}

fn show_lock(
    output: &Output,
    config: &Config,
    key: &str,
    found: &LockView,
    primaries: &[Option<Endpoint>],
) -> Result<(), Failure> {
    let shown = sanitize(key);
    output.line(format!("lock \"{shown}\": {}", output.paint(Tone::Strong, &found.summary())))?;
    if let Some(description) = found.description() {
        output.line(format!("holder: {description}"))?;
    }

    let mut table = Table::new(&["", "node", "holder", "remaining", "waiting"]);
    let mut endless = Vec::new();
    for (index, NodeInspection { address, state, .. }) in found.nodes().iter().enumerate() {
        let (name, address) = (plain(format!("n{}", index + 1)), plain(&**address));
        match state {
            Err(why) => table.row([name, address, cell(Tone::Bad, strip_errno(why))]),
            Ok(state) => table.row([
                name,
                address,
                state.holder.as_deref().map_or(cell(Tone::Faint, "none"), plain),
                match (state.remaining, &state.holder) {
                    (Some(left), _) => plain(time(left)),
                    (None, Some(_)) => {
                        let endpoint = primaries.get(index).and_then(Option::as_ref);
                        // A key of another type is certainly an application's data, so no delete is
                        // suggested.
                        endless.extend(
                            endpoint.filter(|_| state.stored != Some(HolderValue::NotALock)),
                        );
                        cell(Tone::Warning, Expiry::Never.describe())
                    }
                    (None, None) => plain("-"),
                },
                plain(state.waiting.to_string()),
            ]),
        }
    }
    output.show(&table)?;

    if !endless.is_empty() {
        output.line(if found.looks_like_lock() {
            "\nA key without an expiry stays until it is deleted. Only if its holder is gone, \
             delete it, or the lock gets two holders:"
        } else {
            "\nThis looks like an application's data, so check --prefix and the name. Only if it \
             is a lock whose holder is gone, delete it:"
        })?;
        let key = format!("{}{key}", config.prefix);
        let commands: Vec<_> =
            endless.iter().map(|endpoint| endpoint.delete_if_no_ttl(key.as_bytes())).collect();
        pasteable(&commands).iter().try_for_each(|command| output.line(format!("  {command}")))?;
    }
    Ok(())
}

/// The JSON output of `status`.
fn value(
    key: &str,
    named @ Named { lock: found, permits, history, latest_period, ages, .. }: &Named,
) -> json::Status {
    let ages_ms = ages.ages_ms();
    let node = |(number, node): (usize, &NodeInspection)| {
        let state = node.state.as_ref().ok();
        let holder = state.and_then(shown_value);
        json::StatusNode {
            node: format!("n{number}"),
            address: node.address.to_string(),
            holder: holder.map(str::to_owned),
            remaining_ms: state.and_then(|state| state.remaining).map(millis),
            never_expires: holder.is_some() && state.is_some_and(|state| state.remaining.is_none()),
            waiting: state.map(|state| state.waiting),
            data_age_ms: ages_ms.get(number - 1).copied().flatten(),
            trouble: node.state.as_ref().err().cloned(),
        }
    };

    let held = match named.state() {
        State::Held => Some(true),
        State::Free => Some(false),
        State::Unknown => None,
    };
    json::Status {
        key: key.to_owned(),
        state: named.state().name(),
        held,
        holder: found.shown_value().map(str::to_owned),
        details: found.details(),
        remaining_ms: found.remaining().and_then(Expiry::millis),
        never_expires: found.remaining() == Some(Expiry::Never),
        waiting: found.waiters().seen.saturating_add(permits.waiters().seen),
        may_miss_waiters: named.may_miss_waiters(),
        answered: found.answered(),
        needed: found.needed(),
        nodes: (1..).zip(found.nodes()).map(node).collect(),
        restart_delay_ms: ages.restart_delay_ms(),
        permits: permits.values(),
        history: history.as_ref().map(|runs| runs.iter().map(history::value).collect()),
        latest_period: latest_period.as_ref().map(LatestPeriod::value),
    }
}
