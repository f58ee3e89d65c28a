//! `redquorum bench`: measures lock latency and throughput on the configured nodes.

mod closed_loop;
mod html;
mod load;
mod measure;
mod monitor;
mod open_loop;
mod plot;
mod report;
mod results;
mod sample;
mod series;
mod step;
mod what_if;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::client::nodes::{remaining_restart_delay, try_all_nodes};
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::exit::{self, Failure};
use crate::output::file::{AtomicFile, MODE_PUBLIC};
use crate::output::format::{time, wrap};
use crate::output::style::{Tone, width};
use crate::output::table::{Table, cell};
use crate::output::{Output, stderr};
use load::LoadArgs;
use what_if::WhatIf;

/// How long to wait at the end of a run for pending releases.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

const UNCONFIRMED_RELEASES: &str =
    "some nodes did not confirm every release: those keys end with their TTL";

/// Measures locks on these nodes.
///
/// By default it has three parts: one client alone, several clients that contend for one lock, and
/// one client while a local proxy slows down the node that matters most. If the nodes grant no lock
/// for 10 s, it reports what it has measured, marked as partial, and exits with 69. A restart delay
/// does not count as such an outage.
///
/// With --rate, requests start on a schedule instead, and latency counts from the scheduled start.
/// Use that to measure an outage or an overload, since a stall then delays every request that is
/// due. Such a run goes on during an outage, counts the failed requests, and exits with 0.
///
/// The fairness (Jain's index) is 1 if all contenders got the lock equally often. If it is well
/// below 1, run `doctor`: the clients may lack an ACL permission that the queue needs.
///
/// With several nodes, it also predicts the latency without each node, and gives a lower bound for
/// the TTL. That leaves no time for a pause of your process, so choose a much longer TTL.
///
/// To compare two lists of nodes, compare their tables `what if`. Give each run its own prefix,
/// such as locks:billing:three:. The manual's ACL for locks:billing: allows those keys, but not the
/// channels that wake their waiters, so contended locks then look slow.
///
/// Ctrl-C or TERM ends it with a partial report. It uses keys of its own, and deletes them, but
/// leaves those on an unreachable node to expire.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Examples:\n  redquorum bench\n  redquorum bench --count 5000 \
                        --contenders 16 --html bench.html\n  redquorum bench --rate 200 \
                        --duration 1m --csv samples.csv\n  redquorum bench --rate \
                        1000,2000,4000,8000 --html load.html\n  redquorum bench --json > \
                        bench.json")]
pub struct Args {
    /// How many times a lock is acquired and released in each part
    /// [default: 1000, or as many as fit into 15 s]
    ///
    /// The part with a slowed node may have fewer. It lasts at most twice as long as the first
    /// part, or 5 s if that is longer.
    #[arg(
        short,
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(10..=1_000_000)
    )]
    pub count: Option<u32>,

    /// How many clients contend for one lock
    #[arg(
        long,
        default_value_t = 4,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(2..=256)
    )]
    pub contenders: u32,

    /// The delay that is added to the slowed node's replies
    #[arg(long, default_value = "50ms", value_name = "TIME", value_parser = parse_duration)]
    pub slow: Duration,

    /// Writes plots to this self-contained HTML file
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,

    /// Writes every request, with each node's time, to this CSV file. Of the contenders' requests,
    /// it has only the granted ones
    ///
    /// The columns are part, scheduled_ms, started_ms, latency_ms and outcome. Further columns
    /// (n1_ms, n2_ms, …) give the time until each node granted the lock, or are empty if no grant
    /// was seen. A run that has ended early adds the column partial, with the reason: interrupted
    /// or failed.
    #[arg(long, value_name = "FILE")]
    pub csv: Option<PathBuf>,

    #[command(flatten)]
    pub load: LoadArgs,
}

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    if args.html.is_some() && args.html == args.csv {
        return Err(Failure::usage("--html and --csv name the same file".to_owned()));
    }
    let schedules = args.load.schedules()?;
    let config = Config::find(global)?;
    let create = |path: &Option<PathBuf>| {
        path.as_deref().map(|path| AtomicFile::new(path, MODE_PUBLIC)).transpose()
    };
    let page = create(&args.html)?;
    let samples = create(&args.csv)?;
    let write = |file: Option<AtomicFile>, text: &dyn Fn() -> String| {
        file.map_or(Ok(()), |file| file.finish(text().as_bytes()))
    };

    let key = format!("redquorum-bench:{:016x}", rand::random::<u64>());
    let redlock = config.builder().build().await?;
    try_all_nodes(&redlock).await;
    if let Some(remaining) = remaining_restart_delay(&redlock).filter(|_| !output.json) {
        let notice =
            format!("redquorum: waiting {} until all nodes grant locks\n", time(remaining));
        stderr::enqueue(notice.as_bytes());
    }
    // Warm up with one lock, which loads the scripts and surfaces configuration errors.
    redlock.lock(&key).await?.release().await.map_err(Failure::from)?;

    let mut failure = None;
    if schedules.is_empty() {
        let measured = closed_loop::measure(&redlock, &config, &key, args, output).await;
        write(page, &|| html::page(&measured))?;
        write(samples, &|| measured.csv())?;
        if output.json {
            output.value(&report::value(&measured))
        } else {
            report::show(output, &measured)
        }?;
        failure = measured.partial.and_then(results::Partial::into_failure);
    } else {
        let load = load::measure(&redlock, &key, &schedules, output).await?;
        let parts = || {
            load.steps.iter().map(|step| (format!("rate_{}", step.rate()), &step.run.samples[..]))
        };
        write(page, &|| html::load_page(&load))?;
        write(samples, &|| {
            sample::csv(
                load.nodes.len(),
                parts(),
                load.interrupted.then_some(sample::Ending::Interrupted.name()),
            )
        })?;
        if output.json { output.value(&load.value()) } else { load.show(output) }?;
    }

    for (what, file) in [("Plots", &args.html), ("Samples", &args.csv)] {
        if let (Some(file), false) = (file, output.json) {
            output.line(format!("{what} written to {}", file.display()))?;
        }
    }
    failure.map_or(Ok(exit::OK), Err)
}

fn bar(output: &Output, length: u64) -> ProgressBar {
    if output.json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg:18} {bar:32} {percent:>3} %  {eta} left");
    ProgressBar::new(length).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

fn show_what_if(output: &Output, title: &str, what_if: &WhatIf) -> Result<(), Failure> {
    let mut table = Table::new(&[&[title], &WhatIf::HEAD[1..]].concat());
    for row in what_if.rows() {
        table.row(row.map(|text| cell(Tone::Plain, text)));
    }
    output.line("")?;
    output.show(&table)?;
    output.line("")?;
    show_wrapped(output, Tone::Plain, &what_if.coverage())?;
    show_wrapped(output, Tone::Plain, &what_if.advice())
}

fn show_wrapped(output: &Output, tone: Tone, text: &str) -> Result<(), Failure> {
    wrap(text, usize::from(width()))
        .iter()
        .try_for_each(|line| output.line(output.paint(tone, line)))
}
