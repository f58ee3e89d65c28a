//! Torture: several client processes use five real servers, with faults of all kinds between them.
//! An independent checker then reads the clients' notes. `settings.rs` lists the environment
//! variables that change a run.
//!
//! A second test changes the nodes throughout. A third, `web_service`, holds renewed locks in two
//! axum services with blocked workers, bursts and cancelled handlers, while two servers fail.
//! `make soak` also runs the clients on one and on three Sentinel groups. Its runs of ten minutes
//! or more must meet `Limits::SOAK` and `LEAST_SHARE`.
//!
//! Overtaking counts only between waiters in the same queue, and not during a fault, a failover, or
//! a stall longer than the reply timeout. Outside `make soak`, the clients limit their rate, to
//! leave CPU time for the servers.
//!
//! Servers are paused, killed, flushed, restored and replaced, links fail, replies are omitted or
//! repeated, passwords are rotated, and clocks are stepped. The checker shares no code with the
//! library. It searches for two holders at once, falling tokens, overtaken waiters and leftover
//! keys. The speed targets of the long runs need an idle machine.

#![cfg(target_os = "linux")]

mod checker;
#[path = "../protocol/features.rs"]
#[allow(dead_code, reason = "only the simulation merges and prints counts")]
mod features;
mod groups;
mod history;
mod node_status;
mod nodes;
mod passwords;
mod probed_faults;
mod reconfiguration;
mod run;
mod servers;
mod settings;
mod time;
mod web_service;
mod worker;

use std::path::PathBuf;
use std::time::Duration;

use checker::{Findings, calm_rate, check};
use features::{Feature, Meetings};
use history::{Kind, Request};
use nodes::Nodes;
use run::RunRecord;
use settings::seconds;

/// The longest TTL of all clients. A node that was wiped does not vote for about as long.
const TTL: Duration = Duration::from_secs(2);

const REPLY_TIMEOUT: Duration = ms(300);

const LONG_RUN: Duration = Duration::from_secs(600);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// With all kinds of faults: never two holders, tokens that rise, order in the queue while all is
/// well, no key left, no panic.
#[test]
fn invariants_hold_in_a_short_torture_run() {
    torture(Nodes::servers(), Duration::from_secs(22), "short");
}

/// The same for an hour, with checks that need a long time.
#[test]
#[ignore = "an hour"]
fn invariants_hold_in_a_long_torture_run() {
    torture(Nodes::servers(), seconds(3_600), "long");
}

/// The same on the five nodes of docker-compose.yml, which are paused, killed and cut off their
/// network. `make soak` starts them first.
#[test]
#[ignore = "needs the nodes of docker-compose.yml"]
fn invariants_hold_on_containers() {
    let project =
        std::env::var("REDQUORUM_PROJECT").expect("REDQUORUM_PROJECT names the project that is up");
    torture(Nodes::containers(&project), seconds(60), "containers");
}

/// The same while all clients change their nodes.
#[test]
#[ignore = "ten minutes"]
fn invariants_hold_while_nodes_change() {
    torture(Nodes::servers(), seconds(600), "changing");
}

/// Not a test, but the program of each client of a run, which runs it in a process of its own.
#[test]
#[ignore = "the child process of another test"]
fn child_process_runs_a_torture_client() {
    let Ok(nodes) = std::env::var("REDQUORUM_CHILD_NODES") else { return };
    let folder = PathBuf::from(std::env::var_os("REDQUORUM_CHILD_FOLDER").expect("a folder"));
    let nodes = nodes.split(',').map(str::to_owned).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(worker::run(nodes, &folder));
}

/// Only a long run on an otherwise idle machine says something about rates.
fn torture(nodes: Nodes, length: Duration, name: &str) {
    // In less time, chance does not bring every kind of fault. A shortened long run is run and
    // judged as a short one.
    let has_time = length >= LONG_RUN;
    let (long, changing) = (name == "long" && has_time, name == "changing");
    settings::validate(if changing { &["KINDS", "HASTY"] } else { &["KINDS"] });
    let seed = settings::seed();
    println!("seed {seed}");
    let folder = tempfile::tempdir().expect("a folder");
    if name == "short" {
        std::fs::write(folder.path().join(worker::PACED), "").expect("a file");
    }
    // A short run begins with the faults that are rarest by chance. A long one has all of them
    // sooner or later.
    let mut planned = run::plan(&nodes, changing);
    let first = Kind::SHIFTING.into_iter().chain(Kind::NOTICED);
    let first: Vec<_> = first.filter(|kind| !long && planned.contains(kind)).collect();
    if !(long || changing && has_time) && settings::text("KINDS").is_none() {
        planned.clone_from(&first);
    }
    let batches_sets = nodes.have_multi_set();
    let record = run::execute(nodes, length, seed, &first, changing, folder.path());
    let requests = history::read(folder.path());
    let lists: &[&[usize]] = if changing { &reconfiguration::LISTS } else { &[&[0, 1, 2, 3, 4]] };
    let findings = check(&requests, &record.faults, &record.lives, lists);

    let mut figures = figures(
        &record,
        &requests,
        &findings,
        &history::meetings(folder.path()),
        &planned,
        length,
        long,
    );
    let processes: std::collections::BTreeSet<_> =
        requests.iter().map(|request| request.process).collect();
    let remarks: Vec<_> = processes
        .into_iter()
        .flat_map(|process| history::remarks(folder.path(), process, 0, u64::MAX))
        .collect();
    figures.push(lost_locks(&remarks, &requests, &record, lists, has_time));
    figures.push(misread_replies(&remarks, &record));
    let remarks: Vec<_> = remarks.into_iter().map(|(_, what)| what).collect();
    figures.extend(batches_sets.then(|| batches(&remarks)));
    for figure in &figures {
        let mark = if figure.met { "" } else { "   <- missed" };
        println!("{:<60} {:>24}   {}{mark}", figure.what, figure.value, figure.bar);
    }
    for kind in Kind::ALL {
        let (times, held) = record.count(kind, &requests);
        println!("    {:<50} {times:>6} times, {held:>6} locks held when they came", kind.name());
    }
    for request in &findings.available.1 {
        explain("late", request, &record, folder.path());
    }
    if let Some((_, request)) = findings.healing.last() {
        let times: Vec<_> = findings.healing.iter().map(|(nanos, _)| nanos / 1_000_000).collect();
        println!("recoveries in ms: {times:?}");
        explain("slowest recovery", request, &record, folder.path());
    }

    let mut broken = findings.broken();
    broken.extend(record.failed.iter().cloned());
    broken.extend(
        figures
            .iter()
            .filter(|figure| !figure.met)
            .map(|figure| format!("{}: {}", figure.what, figure.value)),
    );
    if !broken.is_empty() {
        // What a person needs to find the cause.
        let kept = folder.keep();
        panic!(
            "seed {seed}, histories in {}:\n{}\n{:?}",
            kept.display(),
            broken.join("\n"),
            findings.available.1.first()
        );
    }
}

/// The nanoseconds before and after an event that may explain it.
const AROUND: u64 = 4_000_000_000;

fn print_faults(record: &RunRecord, event: u64) {
    for fault in
        record.faults.iter().filter(|it| it.to + AROUND >= event && it.from <= event + AROUND / 2)
    {
        let [from, to] = [fault.from, fault.to].map(|at| (at as f64 - event as f64) / 1e9);
        println!("    {from:+.3} to {to:+.3} s: {:?} {:?}", fault.target, fault.kind);
    }
}

/// Prints what happened around a slow request.
fn explain(what: &str, request: &Request, record: &RunRecord, folder: &std::path::Path) {
    let ago = |at: u64| (at as f64 - request.asked as f64) / 1e9;
    let ended = match &request.end {
        history::End::Held(hold) => format!("granted {:.3} s later", ago(hold.granted)),
        history::End::Failed { at, why } => format!("{why} {:.3} s later", ago(*at)),
        history::End::Open => "without an end".to_owned(),
    };
    println!(
        "{what}: {} at {:.3} s, {ended}",
        request.key,
        (request.asked - record.from) as f64 / 1e9
    );
    print_faults(record, request.asked);
    let (from, to) = (request.asked.saturating_sub(AROUND), request.asked + AROUND);
    for (at, what) in history::remarks(folder, request.process, from, to) {
        println!("    {:+.3} s: {what}", ago(at));
    }
}

/// The requirements that depend on the machine.
struct Limits {
    /// Acquisitions per second.
    rate: f64,
    /// The percentage of free locks that are granted within a second while a quorum is healthy.
    availability: f64,
    /// The 99th percentile of the time from a majority's return to the first grant.
    recovery: Duration,
    /// Pairs of waiters whose order is checked.
    pairs: usize,
}

impl Limits {
    /// The rate is just below that of two slow, idle cores in a debug build. A frozen server can
    /// take 300 ms to reply once it resumes, and a client may then be in a backoff of up to 250 ms.
    const SOAK: Self = Self { rate: 250.0, availability: 99.99, recovery: ms(550), pairs: 300 };

    /// For a run of ten minutes in which the nodes change.
    const CHANGING: Self = Self { rate: 10.0, availability: 98.0, recovery: ms(3_000), pairs: 40 };

    /// A short run may share its machine, so it only prints its speed.
    const NONE: Self = Self { rate: 0.0, availability: 0.0, recovery: LONG_RUN, pairs: 0 };
}

/// The percentage of its rate without faults that a long run must reach overall.
const LEAST_SHARE: f64 = 70.0;

/// A measured value and its requirement.
struct Figure {
    what: &'static str,
    value: String,
    bar: String,
    met: bool,
}

/// The requirements, and the measured figures.
fn figures(
    record: &RunRecord,
    requests: &[Request],
    findings: &Findings,
    meetings: &Meetings,
    planned: &[Kind],
    length: Duration,
    long: bool,
) -> Vec<Figure> {
    let hours = length.as_secs_f64() / 3_600.0;
    let mut figures = Vec::new();
    let mut figure = |what, value: String, bar: &str, met| {
        figures.push(Figure { what, value, bar: bar.to_owned(), met })
    };
    let none = |found: usize| (found.to_string(), "0", found == 0);
    for (what, found) in [
        ("two valid holds of one lock at a time", findings.overlaps.len()),
        ("tokens that do not rise", findings.inversions.len()),
        ("overtaken in the queue while all was well", findings.overtakings.len()),
        ("keys left on the servers", record.leftovers.len()),
        ("clients that failed or panicked", record.failed.len()),
    ] {
        let (value, bar, met) = none(found);
        figure(what, value, bar, met);
    }
    let faults = record.faults.len();
    figure("faults", faults.to_string(), "400 in an hour", faults as f64 >= 400.0 * hours);
    // A fault that never came proves nothing, nor does one that came only while no lock was held.
    let missing = planned.iter().filter(|kind| {
        let (times, held) = record.count(**kind, requests);
        times == 0 || (long && held == 0)
    });
    let (value, bar, met) = none(missing.count());
    figure("planned kinds of fault that came never, or to no lock", value, bar, met);
    if let Some(steps) = record.steps {
        let enough = steps >= reconfiguration::expected(length);
        figure(
            "steps of a change of nodes that all clients took",
            steps.to_string(),
            "2 in a minute",
            enough,
        );
    }
    let pool = requests.iter().filter(|request| request.key.starts_with("pool"));
    let (reads, others): (Vec<_>, Vec<_>) =
        pool.partition(|request| request.task == history::READER);
    let value = format!("{}, {}", reads.len(), others.len());
    figure(
        "holds of mixed primitives: shared, exclusive",
        value,
        "some",
        !reads.is_empty() && !others.is_empty(),
    );
    let limits = if long {
        Limits::SOAK
    } else if length >= LONG_RUN {
        Limits::CHANGING
    } else {
        Limits::NONE
    };
    let rate = findings.acquisitions as f64 / length.as_secs_f64();
    let value = format!("{rate:.0}, {} in all", findings.acquisitions);
    figure("acquisitions per second", value, &limits.rate.to_string(), rate >= limits.rate);
    let (asked, late) = (findings.available.0, findings.available.1.len());
    let available = findings.availability() * 100.0;
    let value = format!("{available:.4} % of {asked}, {late} late");
    let bar = format!("{} %", limits.availability);
    figure(
        "granted within 1 s while a quorum is well",
        value,
        &bar,
        asked > late && available >= limits.availability,
    );
    let healed = Duration::from_nanos(findings.healed(0.99));
    let value = match findings.healing.len() {
        0 => "not measured".to_owned(),
        times => format!("{healed:.3?}, {times} times"),
    };
    let bar = format!("{:?}", limits.recovery);
    figure(
        "from the return of a majority to the first grant, p99",
        value,
        &bar,
        healed <= limits.recovery
            && !(long && planned.contains(&Kind::Frozen) && findings.healing.is_empty()),
    );
    // Clients with different lists wait in different queues.
    if record.steps.is_none() {
        let pairs = findings.in_order;
        figure(
            "pairs of waiters checked for their order",
            pairs.to_string(),
            &limits.pairs.to_string(),
            pairs >= limits.pairs,
        );
    }
    // Groups have runs of their own.
    let apart = meetings
        .missing()
        .into_iter()
        .filter(|(_, other)| *other != Feature::ReplicatedGroup)
        .count();
    figure(
        "pairs of features that never acted on one key",
        apart.to_string(),
        "0 in a long run",
        apart == 0 || !long,
    );
    if long {
        let torture = record.from..record.from + length.as_nanos() as u64;
        let calm = calm_rate(requests, &record.faults, torture).unwrap_or(f64::NAN);
        let share = 100.0 * rate / calm;
        figure(
            "acquisitions, as a share of the rate without faults",
            format!("{share:.0} % of {calm:.0} a second"),
            &format!("{LEAST_SHARE} %"),
            share >= LEAST_SHARE,
        );
        let growth = growth(&record.memory);
        figure(
            "growth of a client's memory, second quarter to last",
            format!("{:.1} MiB", growth / 1_048_576.0),
            "4 MiB",
            growth <= 4.0 * 1_048_576.0,
        );
    }
    figures
}

/// A renewed lock survives while a majority works, unless the machine has stalled a client.
///
/// A shared machine can also starve the servers and proxies, while it still wakes a sleeping thread
/// promptly. Replies then miss the fixed timeout of these clients, which shows in the free locks
/// too.
fn lost_locks(
    remarks: &[(u64, String)],
    requests: &[Request],
    record: &RunRecord,
    lists: &[&[usize]],
    has_machine: bool,
) -> Figure {
    let remarked = |start| remarks.iter().filter(move |(_, what)| what.starts_with(start));
    let mut losses = Vec::new();
    for (at, what) in remarked(worker::RENEWED_LOCK_LOST) {
        let is_near = |start, within: Duration| {
            remarked(start).any(|(other, _)| at.abs_diff(*other) <= within.as_nanos() as u64)
        };
        let is_starved = is_near(worker::STARVED, 2 * TTL)
            || !has_machine && is_near(worker::LATE_FREE_LOCK, TTL);
        let has_expired = what.contains(&redquorum::Lost::Expired.to_string());
        let was_forgotten =
            !has_expired && checker::met_early_restart(requests, &record.faults, *at);
        if checker::must_survive(&record.faults, lists, *at) && !is_starved && !was_forgotten {
            println!("{at}: {what}");
            print_faults(record, *at);
            losses.push(at);
        }
    }
    let what = "renewed locks lost while a majority was well, at";
    Figure { what, value: format!("{losses:?}"), bar: "none".to_owned(), met: losses.is_empty() }
}

/// Only one kind of fault changes the replies. At all other times, a client must understand each
/// one.
fn misread_replies(remarks: &[(u64, String)], record: &RunRecord) -> Figure {
    let miscounts = || record.faults.iter().filter(|fault| fault.kind == Kind::MiscountedReply);
    let is_explained =
        |at: u64| miscounts().any(|fault| (fault.from..fault.to + AROUND / 2).contains(&at));
    let count = remarks
        .iter()
        .filter(|(at, what)| what.contains("out of sync") && !is_explained(*at))
        .count();
    let what = "connections given up for a reply that was not understood";
    Figure { what, value: count.to_string(), bar: "0".to_owned(), met: count == 0 }
}

/// How many batches of sets were granted, and how many found a key held.
fn batches(remarks: &[String]) -> Figure {
    let [granted, refused] = ["batch of sets: AllSet", "batch of sets: NoneSet"]
        .map(|outcome| remarks.iter().filter(|what| *what == outcome).count());
    let value = format!("{granted}, {refused}");
    Figure {
        what: "batches of sets: granted, refused",
        value,
        bar: "some".to_owned(),
        met: granted > 0 && refused > 0,
    }
}

/// By how many bytes the median of the last quarter is above that of the second.
fn growth(memory: &[u64]) -> f64 {
    let middle = |part: &[u64]| {
        let mut part = part.to_vec();
        part.sort_unstable();
        part.get(part.len() / 2).copied().unwrap_or_default() as f64
    };
    let quarter = memory.len() / 4;
    middle(&memory[3 * quarter..]) - middle(&memory[quarter..2 * quarter])
}
