//! `redquorum bench`: how fast locks are on these nodes.

mod delay_proxy;
mod html;
mod measure;
mod plot;
mod results;
mod series;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use redis::ConnectionAddr;
use redquorum::RedlockBuilder;

use crate::client::nodes::NodeProbe;
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::exit::{self, Failure};
use crate::output::file::{ANYONE, AtomicFile};
use crate::output::format::{millis, time, wrap};
use crate::output::style::{Tone, width};
use crate::output::table::{Table, cell};
use crate::output::{Output, json};
use measure::{Pace, Uncontended};
use results::{Measured, shortfalls};
use series::{PERCENTILES, Series, tail};

/// Measures locks on these nodes.
///
/// It measures acquiring and releasing, contention and hand-over, then the same with one node slowed down by a proxy in this
/// process. It uses keys of its own, which it takes back. The servers are left alone.
///
/// Takes some seconds with near nodes. The part with the slow node ends after 5 s, or after twice the time of the first part.
/// It then says how many locks it measured.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  redquorum bench\n  redquorum bench --count 5000 --contenders 16 --html bench.html\n  redquorum bench --json > bench.json"
)]
pub struct Args {
    /// How many times a lock is acquired and released, for each part
    #[arg(short, long, default_value_t = 1000, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    pub count: u32,

    /// How many contend for one lock
    #[arg(long, default_value_t = 4, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=256))]
    pub contenders: u32,

    /// How much later a slowed node answers
    #[arg(long, default_value = "50ms", value_name = "TIME", value_parser = parse_duration)]
    pub slow: Duration,

    /// Writes plots to this self-contained HTML file
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}

/// The part with one slow node takes no longer than this, or than twice the first part. If every lock needs that node, all of
/// them would take minutes.
const SLOW_PART: Duration = Duration::from_secs(5);

/// The most that a slow node may take longer to connect.
const CONNECTING: Duration = Duration::from_secs(5);

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let config = Config::find(global)?;
    let page = args.html.as_deref().map(|path| AtomicFile::new(path, ANYONE)).transpose()?;
    let key = format!("redquorum-bench:{:016x}", rand::random::<u64>());
    let redlock = config.builder().build().await?;
    // One lock before the first that is measured: scripts are loaded, and what cannot work is told.
    redlock.lock(&key).await?.release().await.map_err(Failure::from)?;

    let bar = bar(output, u64::from(args.count) * 3);
    bar.set_message("one client");
    let pace = Pace { count: args.count, limit: None, slowed_by: Duration::ZERO };
    let uncontended = measure::uncontended(&redlock, &key, pace, &bar).await;
    let limit = SLOW_PART.max(uncontended.took * 2);
    bar.set_message(format!("{} contenders", args.contenders));
    let contended = measure::contended(&config.builder(), &key, args.count, args.contenders, &bar).await?;
    bar.set_message("one node slowed");
    let slowed = match slowed(&config, args).await? {
        Some(builder) => {
            let slow = builder.build().await?;
            let pace = Pace { limit: Some(limit), slowed_by: args.slow, ..pace };
            let mut measured = measure::uncontended(&slow, &key, pace, &bar).await;
            slow.close(Duration::from_secs(1)).await;
            // The proxy's address would not tell which node it is.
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
    let measured = Measured {
        nodes,
        count: args.count,
        uncontended,
        slowed,
        slowed_by: args.slow,
        contended,
        contenders: args.contenders,
    };

    if let Some(page) = page {
        page.finish(html::page(&measured).as_bytes())?;
    }
    match output.json {
        true => output.value(&value(&measured))?,
        false => show(output, &measured, args)?,
    }
    Ok(exit::OK)
}

fn bar(output: &Output, length: u64) -> ProgressBar {
    if output.json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg:18} {bar:32} {percent:>3} %  {eta} left");
    ProgressBar::new(length).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// A builder of a client whose last node answers later; `None` if that cannot be.
async fn slowed(config: &Config, args: &Args) -> Result<Option<RedlockBuilder>, Failure> {
    let Some((last, others)) = config.nodes.split_last().filter(|(_, others)| !others.is_empty()) else {
        return Ok(None);
    };
    let Some(info) = last.connection_info().filter(|_| !last.is_group()) else { return Ok(None) };
    let ConnectionAddr::Tcp(host, port) = info.addr() else { return Ok(None) };
    let port = delay_proxy::start(format!("{host}:{port}"), args.slow).await?;
    let slow = info.clone().set_addr(ConnectionAddr::Tcp("127.0.0.1".to_owned(), port));
    let mut settings = config.settings();
    if let Some(timeout) = config.connect_timeout {
        // The proxy delays the handshake, too.
        settings = settings.connect_timeout(timeout + (args.slow * 10).min(CONNECTING));
    }
    Ok(Some(settings.nodes(others).node(slow)))
}

fn show(output: &Output, measured: &Measured, args: &Args) -> Result<(), Failure> {
    let needed = measured.nodes.len() / 2 + 1;
    output.line(format!(
        "{} nodes, quorum {needed}; {} locks in each part\n",
        measured.nodes.len(),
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
            row.extend(all.map(|percentile| cell(tone, tail(series, percentile))));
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
        let title = format!("n{} slowed by {}", measured.nodes.len(), time(measured.slowed_by));
        part(&title, &rows(slowed).iter().collect::<Vec<_>>(), "quorum")?;
    }
    let contended = &measured.contended;
    part(&format!("{} contenders", measured.contenders), &[&contended.wait, &contended.gaps], "hand-over")?;
    output.line(format!("{:.0} locks a second, each held {}", contended.rate(), time(measure::HOLD)))?;
    output.line(format!("fairness {:.3} (1 is even)", contended.fairness()))?;
    for text in shortfalls(measured) {
        let lines = wrap(&text, usize::from(width()));
        lines.iter().try_for_each(|line| output.line(output.paint(Tone::Bad, line)))?;
    }
    if measured.slowed.is_none() {
        output.line("No node was slowed down: that takes two nodes, the last of them at redis://")?;
    }
    match &args.html {
        Some(file) => output.line(format!("Plots written to {}", file.display())),
        None => Ok(()),
    }
}

/// All of it for machines.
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
        contended: json::Contended {
            contenders: measured.contenders,
            per_second: (contended.rate() * 10.0).round() / 10.0,
            fairness: (contended.fairness() * 1e4).round() / 1e4,
            shares: contended.shares.clone(),
            wait: contended.wait.value(),
            hand_over: contended.gaps.value(),
            failed: contended.failed,
        },
    }
}
