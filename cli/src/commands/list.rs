//! `redquorum list`: all held locks.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use redquorum::{NodeStatus, NodeVote};

use crate::client::lock_view::{Expiry, LockView};
use crate::client::nodes::{connect_reader, try_all_nodes};
use crate::client::permits::Permits;
use crate::client::prefixed_name::note_prefixed_name;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::exit::{self, Failure, Kind};
use crate::output::Output;
use crate::output::format::{escape_controls, shell_quote, strip_errno};
use crate::output::json::{self, Event};
use crate::output::style::Tone;
use crate::output::table::{Table, cell, plain};

/// The spinner appears only if the scan takes longer than this.
const PROGRESS_AFTER: Duration = Duration::from_millis(300);

/// Lists the held locks.
///
/// It scans every node, which needs the SCAN permission and takes longer on a large database. Locks
/// of other libraries are not listed; `status` shows them by name. The same goes for a lock that a
/// full cache has evicted.
///
/// If the server also holds other data, give a prefix or the start of the names. Otherwise `list`
/// reads all your strings, which marks them as recently used unless the server has CLIENT NO-TOUCH.
/// A full LRU or LFU cache would then evict its hot keys, so there `list` exits with 78.
///
/// While too few nodes vote, as after a restart, held locks may be missing. It then shows what it
/// has found, and exits with 69.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// The most locks to show
    #[arg(
        long,
        value_name = "N",
        default_value_t = 10_000,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub limit: u32,

    /// The names to list, without the prefix: * matches any text, ? one byte
    #[arg(default_value = "*")]
    pub pattern: String,
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let config = Config::find(global)?;
    note_prefixed_name(&config, &args.pattern, output);
    let redlock = connect_reader(&config).await?;
    try_all_nodes(&redlock).await;

    let bar = if output.json { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    let spinner = bar.clone();
    let began = Instant::now();
    let progress = move |keys| {
        if began.elapsed() > PROGRESS_AFTER {
            spinner.set_message(format!("about {keys} keys scanned"));
            spinner.tick();
        }
    };
    let listing =
        redlock.list(&args.pattern).limit(args.limit as usize).on_progress(progress).await;
    bar.finish_and_clear();
    let listing = listing?;

    let nodes = redlock.nodes();
    // A pattern without wildcards may be the name of a semaphore.
    let permits = if is_name(&args.pattern) {
        Permits::fetch(&redlock, &args.pattern).await.ok()
    } else {
        None
    };
    redlock.close(Duration::ZERO).await;

    let locks = listing.locks.into_iter().map(|lock| {
        let name = lock.key().strip_prefix(config.prefix.as_bytes()).unwrap_or(lock.key());
        (String::from_utf8_lossy(name).into_owned(), LockView::new(lock, &nodes))
    });
    let permits = permits
        .into_iter()
        .flat_map(|permits| [permits.held, permits.unknown])
        .flatten()
        .map(|permit| (permit.name, permit.lock));
    let mut locks: Vec<_> = locks.chain(permits).collect();
    let truncated = listing.truncated || locks.len() > args.limit as usize;
    locks.truncate(args.limit as usize);

    if output.json {
        let locks = locks.into_iter().map(entry).collect();
        output.value(&json::List { locks, may_miss_locks: listing.may_miss_locks, truncated })?;
    } else if locks.is_empty() && listing.may_miss_locks {
        output.line("not known: no lock was found, but too few nodes vote to rule one out")?;
    } else if locks.is_empty() {
        output.line(escape_controls(&no_match(&args.pattern)))?;
    } else {
        output.show_records(&table(locks))?;
    }

    if let Some(nodes) = listing.unscanned {
        output.remark(
            &Event::WARNING,
            None,
            &strip_errno(&format!("some nodes were not scanned: {nodes}")),
        );
    }
    if let Some(nodes) = listing.non_voting.as_ref().filter(|_| !listing.may_miss_locks) {
        let text = format!("some nodes do not vote, so a held lock may show no holder: {nodes}");
        output.remark(&Event::WARNING, None, &text);
    }
    for (number, node) in (1..).zip(&nodes) {
        if let Some(cause) = lasting_cause_of_delay(node) {
            output.remark(&Event::WARNING, None, &format!("n{number} {cause}"));
        }
    }
    if truncated {
        output.remark(
            &Event::WARNING,
            None,
            "more locks match: narrow the pattern, or raise --limit",
        );
    }

    if listing.may_miss_locks {
        let nodes = listing.non_voting.map(|nodes| format!(": {nodes}")).unwrap_or_default();
        let what = format!("held locks may be missing, because too few nodes vote{nodes}");
        return Err(Failure::new(Kind::Unknown, what)
            .next("try again after the restart delay; `redquorum doctor` checks each node"));
    }
    Ok(exit::OK)
}

/// Why the node would be in its restart delay for the next call too, however much later.
fn lasting_cause_of_delay(node: &NodeStatus) -> Option<&'static str> {
    if !matches!(node.vote, NodeVote::TooYoung { remaining: Some(_) } | NodeVote::Unsafe) {
        None
    } else if node.uptime.is_none() {
        Some(
            "reports no uptime, so each new client starts a restart delay for it: allow INFO (ACL \
             +info)",
        )
    } else if node.time.is_none() {
        Some(
            "does not report its time, so each new client may start a restart delay for it: allow \
             TIME (ACL +time)",
        )
    } else {
        None
    }
}

fn is_name(pattern: &str) -> bool {
    !pattern.contains(['*', '?'])
}

fn no_match(pattern: &str) -> String {
    if pattern == "*" {
        return "no locks are held".to_owned();
    }
    let mut text = format!("no held lock matches \"{pattern}\"");
    if is_name(pattern) {
        text +=
            &format!("; for names that begin with it, use {}", shell_quote(&format!("{pattern}*")));
    }
    text
}

fn table(locks: Vec<(String, LockView)>) -> Table {
    let mut table = Table::new(&["lock", "remaining", "waiting", "votes", "holder"]);
    for (name, lock) in locks {
        table.row([
            plain(name),
            plain(lock.remaining().map_or("-".to_owned(), Expiry::describe)),
            plain(lock.waiters().cell()),
            plain(format!("{}/{}", lock.votes(), lock.nodes().len())),
            match lock.who() {
                Some(who) => plain(who),
                None if lock.is_writer_waiting() => plain("none; a writer is waiting"),
                None if lock.answered() < lock.nodes().len() => {
                    cell(Tone::Warning, "no majority seen")
                }
                None => cell(Tone::Warning, "no majority"),
            },
        ]);
    }
    table
}

fn entry((key, lock): (String, LockView)) -> json::ListedLock {
    json::ListedLock {
        key,
        holder: lock.shown_value().map(str::to_owned),
        details: lock.details(),
        remaining_ms: lock.remaining().and_then(Expiry::millis),
        waiting: lock.waiters().seen,
        may_miss_waiters: lock.waiters().may_be_more,
        votes: lock.votes(),
        answered: lock.answered(),
    }
}
