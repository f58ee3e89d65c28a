//! `redquorum bench`: measures lock latency and throughput on the configured nodes.

mod html;
mod load;
mod measure;
mod open_loop;
mod plot;
mod results;
mod sample;
mod series;
mod step;
mod what_if;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use redis::ConnectionAddr;
use redquorum::{Redlock, RedlockBuilder};

use crate::client::nodes::{NodeProbe, remaining_restart_delay, try_all_nodes};
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::exit::{self, Failure};
use crate::output::file::{AtomicFile, MODE_PUBLIC};
use crate::output::format::{count, millis, time, wrap};
use crate::output::style::{Tone, width};
use crate::output::table::{Table, cell};
use crate::output::{Output, json, stderr};
use crate::proxy::{Mode, Proxy};
use load::LoadArgs;
use measure::{Pace, Uncontended};
use results::{Measured, shortfalls};
use series::{PERCENTILES, Series, format_percentile};
use what_if::{ONE_NODE, WhatIf};

/// Measures locks on these nodes.
///
/// By default it measures one request after the other, contention and hand-over, and then slows down the node that matters
/// most, by a proxy in this process. That last part ends after 5 s, or after twice the time of the first.
///
/// With --rate, requests start on a schedule instead, and latency counts from the scheduled start. That shows outages and
/// overload: without it, a server that stalls for a second delays just one request. Ctrl-C then reports what was measured.
///
/// With several nodes, both predict the latency without each node and give a lower bound for the TTL. It uses keys of its own, and leaves none behind.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  redquorum bench\n  redquorum bench --count 5000 --contenders 16 --html bench.html\n  redquorum bench --rate 200 --duration 1m --csv samples.csv\n  redquorum bench --rate 1000,2000,4000,8000 --html load.html\n  redquorum bench --json > bench.json"
)]
pub struct Args {
    /// How many times a lock is acquired and released in each phase
    #[arg(short, long, default_value_t = 1000, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    pub count: u32,

    /// How many clients contend for one lock
    #[arg(long, default_value_t = 4, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=256))]
    pub contenders: u32,

    /// The delay that is added to the slowed node's replies
    #[arg(long, default_value = "50ms", value_name = "TIME", value_parser = parse_duration)]
    pub slow: Duration,

    /// Writes plots to this self-contained HTML file
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,

    /// Writes every request, with each node's time, to this CSV file
    ///
    /// The columns are part, scheduled_ms, started_ms, latency_ms and outcome. Further columns (n1_ms, n2_ms, …) give the time
    /// until each node granted the lock, or are empty if no grant was seen.
    #[arg(long, value_name = "FILE")]
    pub csv: Option<PathBuf>,

    #[command(flatten)]
    pub load: LoadArgs,
}

/// The phase with a slowed node ends after this time, or after twice the duration of the first phase if that is longer.
/// Without a limit it would take minutes if every quorum needs that node.
const SLOW_PHASE_LIMIT: Duration = Duration::from_secs(5);

/// The connect timeout is raised for the slowed node, by at most this much.
const MAX_EXTRA_CONNECT_TIME: Duration = Duration::from_secs(5);

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    if args.html.is_some() && args.html == args.csv {
        return Err(Failure::usage("--html and --csv name the same file".to_owned()));
    }
    let schedules = args.load.schedules()?;
    let config = Config::find(global)?;
    let create =
        |path: &Option<PathBuf>| path.as_deref().map(|path| AtomicFile::new(path, MODE_PUBLIC)).transpose();
    let page = create(&args.html)?;
    let samples = create(&args.csv)?;
    let write = |file: Option<AtomicFile>, text: &dyn Fn() -> String| {
        file.map_or(Ok(()), |file| file.finish(text().as_bytes()))
    };
    let key = format!("redquorum-bench:{:016x}", rand::random::<u64>());
    let redlock = config.builder().build().await?;
    try_all_nodes(&redlock).await;
    if let Some(remaining) = remaining_restart_delay(&redlock).filter(|_| !output.json) {
        let notice = format!("redquorum: waiting {} for nodes in their restart delay\n", time(remaining));
        stderr::enqueue(notice.as_bytes());
    }
    // Warm up with one lock, which loads the scripts and surfaces configuration errors.
    redlock.lock(&key).await?.release().await.map_err(Failure::from)?;

    if schedules.is_empty() {
        let measured = closed_loop(&redlock, &config, &key, args, output).await?;
        write(page, &|| html::page(&measured))?;
        write(samples, &|| measured.csv())?;
        if output.json { output.value(&value(&measured)) } else { show(output, &measured) }?;
    } else {
        let load = load::measure(&redlock, &key, &schedules, output).await?;
        let parts = || load.steps.iter().map(|step| (format!("rate_{}", step.rate()), &step.run.samples[..]));
        write(page, &|| html::load_page(&load))?;
        write(samples, &|| sample::csv(load.nodes.len(), parts()))?;
        if output.json { output.value(&load.value()) } else { load.show(output) }?;
    }
    for (what, file) in [("Plots", &args.html), ("Samples", &args.csv)] {
        if let (Some(file), false) = (file, output.json) {
            output.line(format!("{what} written to {}", file.display()))?;
        }
    }
    Ok(exit::OK)
}

/// Measures one client, contenders, and one client with a slow node. Closes the client.
async fn closed_loop(
    redlock: &Redlock,
    config: &Config,
    key: &str,
    args: &Args,
    output: &Output,
) -> Result<Measured, Failure> {
    let bar = bar(output, u64::from(args.count) * 3);
    bar.set_message("one client");
    let pace = Pace { count: args.count, limit: None, slowed_by: Duration::ZERO };
    let uncontended = measure::uncontended(redlock, key, pace, &bar).await;
    let limit = SLOW_PHASE_LIMIT.max(uncontended.took * 2);
    bar.set_message(format!("{} contenders", args.contenders));
    let contended = measure::contended(&config.builder(), key, args.count, args.contenders, &bar).await?;
    bar.set_message("one node slowed");
    let what_if = WhatIf::of(&redlock.nodes(), &uncontended.samples);
    let candidates =
        what_if.as_ref().map_or_else(|| (0..config.nodes.len()).collect(), WhatIf::by_importance);
    let mut slowed_node = 0;
    let slowed = match slowed(config, args, &candidates).await? {
        Some((node, builder)) => {
            slowed_node = node + 1;
            let slow = builder.build().await?;
            let pace = Pace { limit: Some(limit), slowed_by: args.slow, ..pace };
            let mut measured = measure::uncontended(&slow, key, pace, &bar).await;
            slow.close(Duration::from_secs(1)).await;
            // Show the node's real address instead of the proxy's.
            for (series, named) in measured.nodes.iter_mut().zip(&uncontended.nodes) {
                series.name.clone_from(&named.name);
            }
            Some(measured)
        }
        None => None,
    };
    bar.finish_and_clear();
    let nodes = redlock.nodes();
    redlock.close(Duration::from_secs(1)).await;
    Ok(Measured {
        nodes,
        count: args.count,
        uncontended,
        what_if,
        slowed,
        slowed_node,
        slowed_by: args.slow,
        contended,
        contenders: args.contenders,
    })
}

fn bar(output: &Output, length: u64) -> ProgressBar {
    if output.json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg:18} {bar:32} {percent:>3} %  {eta} left");
    ProgressBar::new(length).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Starts a delaying proxy for the first of `candidates` that uses plain TCP. Returns that node's index and a
/// builder whose client connects through the proxy.
async fn slowed(
    config: &Config,
    args: &Args,
    candidates: &[usize],
) -> Result<Option<(usize, RedlockBuilder)>, Failure> {
    let over_tcp = |node: &usize| {
        let info = config.nodes.get(*node).filter(|node| !node.is_group())?.connection_info()?;
        let ConnectionAddr::Tcp(host, port) = info.addr() else { return None };
        Some((*node, format!("{host}:{port}"), info))
    };
    let Some((node, target, info)) = candidates.iter().find_map(over_tcp).filter(|_| config.nodes.len() > 1)
    else {
        return Ok(None);
    };
    let port = Proxy::start(target, Mode::DelayReplies(args.slow)).await?.port();
    let slow = info.set_addr(ConnectionAddr::Tcp("127.0.0.1".to_owned(), port));
    let mut settings = config.settings();
    if let Some(timeout) = config.connect_timeout {
        // The proxy delays the handshake, too.
        settings = settings.connect_timeout(timeout + (args.slow * 10).min(MAX_EXTRA_CONNECT_TIME));
    }
    Ok(Some((node, settings.nodes(&config.nodes[..node]).node(slow).nodes(&config.nodes[node + 1..]))))
}

fn show(output: &Output, measured: &Measured) -> Result<(), Failure> {
    let needed = measured.nodes.len() / 2 + 1;
    let quorum = &measured.uncontended.quorum;
    if quorum.len() > 0 {
        let [median, most] = [50.0, 99.0].map(|percentile| time(quorum.percentile(percentile)));
        let share = if quorum.has(99.0) { "99 %" } else { "all" };
        let answer = format!("An acquire takes {median} at the median, and {share} take at most {most}.");
        output.line(output.paint(Tone::Strong, &answer))?;
    }
    output.line(format!(
        "{}, quorum {needed}; {} locks in each part\n",
        count(measured.nodes.len(), "node"),
        measured.count
    ))?;
    let part = |title: &str, series: &[&Series], highlight: &str| -> Result<(), Failure> {
        let mut head = vec![title];
        head.extend(PERCENTILES.iter().map(|(name, _)| *name));
        head.push("max");
        let mut table = Table::new(&head);
        for series in series {
            let tone = if series.name == highlight { Tone::Good } else { Tone::Plain };
            let mut row = vec![cell(tone, &series.name)];
            let all = PERCENTILES.iter().map(|(_, percentile)| *percentile).chain([100.0]);
            row.extend(all.map(|percentile| cell(tone, format_percentile(series, percentile))));
            table.row(row);
        }
        output.show(&table)?;
        output.line("")
    };
    let rows = |uncontended: &'_ Uncontended| -> Vec<Series> {
        uncontended.nodes.iter().chain([&uncontended.quorum, &uncontended.release]).cloned().collect()
    };
    let first = rows(&measured.uncontended);
    part("one client", &first.iter().collect::<Vec<_>>(), "quorum")?;
    if let Some(slowed) = &measured.slowed {
        let title = format!("n{} slowed by {}", measured.slowed_node, time(measured.slowed_by));
        part(&title, &rows(slowed).iter().collect::<Vec<_>>(), "quorum")?;
    }
    let contended = &measured.contended;
    part(&format!("{} contenders", measured.contenders), &[&contended.wait, &contended.gaps], "hand-over")?;
    output.line(format!("{:.0} locks a second, each held {}", contended.rate(), time(measure::HOLD)))?;
    output.line(format!(
        "fairness {:.3} (1 is even); a request was overtaken by at most {}",
        contended.fairness(),
        count(contended.max_overtakes, "other")
    ))?;
    shortfalls(measured).iter().try_for_each(|text| show_wrapped(output, Tone::Bad, text))?;
    if measured.slowed.is_none() {
        output.line("No node was slowed down: that takes two nodes, one of them at redis://")?;
    }
    if measured.nodes.len() == 1 {
        return show_wrapped(output, Tone::Plain, ONE_NODE);
    }
    measured.what_if.iter().try_for_each(|what_if| show_what_if(output, "what if", what_if))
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
    wrap(text, usize::from(width())).iter().try_for_each(|line| output.line(output.paint(tone, line)))
}

pub fn value(measured: &Measured) -> json::Bench {
    let uncontended = |uncontended: &Uncontended| json::Uncontended {
        quorum: uncontended.quorum.value(),
        release: uncontended.release.value(),
        nodes: uncontended.nodes.iter().map(Series::value).collect(),
        failed: uncontended.failed,
        last_error: uncontended.last_error.clone(),
    };
    let contended = &measured.contended;
    json::Bench {
        nodes: (1..).zip(&measured.nodes).map(|(number, node)| NodeProbe::of(node).value(number)).collect(),
        needed: measured.nodes.len() / 2 + 1,
        one_client: uncontended(&measured.uncontended),
        one_node_slowed: measured.slowed.as_ref().map(uncontended),
        slowed_by_ms: millis(measured.slowed_by),
        slowed_node: measured.slowed.as_ref().map(|_| format!("n{}", measured.slowed_node)),
        what_if: measured.what_if.as_ref().map(WhatIf::value),
        contended: json::Contended {
            contenders: measured.contenders,
            per_second: (contended.rate() * 10.0).round() / 10.0,
            fairness: (contended.fairness() * 1e4).round() / 1e4,
            shares: contended.shares.clone(),
            max_overtakes: contended.max_overtakes,
            wait: contended.wait.value(),
            hand_over: contended.gaps.value(),
            failed: contended.failed,
        },
    }
}
