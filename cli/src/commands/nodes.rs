//! `redquorum nodes`: the state of each node as a client sees it.

use std::path::PathBuf;
use std::time::Duration;

use redquorum::{Health, NodeList, NodeVote};

use crate::client::data_ages::DataAges;
use crate::client::nodes::{
    NodeProbe, SAMPLES, connect_observer, list_name, lists, probe_nodes, state, topology_error,
    try_all_nodes, until_markers_are_read, vote,
};
use crate::client::quorum::{self, majority};
use crate::config::Config;
use crate::config::args::GlobalArgs;
use crate::config::endpoint::shown_address;
use crate::exit::{self, Failure, Kind};
use crate::output::Output;
use crate::output::advice::CHANGE_NODES;
use crate::output::file::{AtomicFile, MODE_PUBLIC};
use crate::output::format::{strip_errno, time, wrap};
use crate::output::json::{self, Event};
use crate::output::metrics::Metrics;
use crate::output::style::{Tone, width};
use crate::output::table::{Table, cell, plain};

/// Shows each node's state, version, vote and round-trip time
#[derive(clap::Args, Clone, Debug)]
#[command(long_about = NODES_LONG)]
pub struct Args {
    // Each check causes about 70 cache misses, which show in the servers' monitoring.
    /// For health checks: prints nothing, and exits with 0 as soon as a quorum can vote
    #[arg(long)]
    pub check: bool,

    /// Also writes the nodes to this file, in the Prometheus text format
    ///
    /// The metrics are redquorum_node_votes, redquorum_node_round_trip_seconds and
    /// redquorum_nodes_needed.
    #[arg(long, value_name = "FILE")]
    pub metrics: Option<PathBuf>,
}

const NODES_LONG: &str = "\
Shows each node's state, version, vote and round-trip time

It tries a lock on each node, and exits with 69 if too few nodes vote. A node in its restart delay \
does not vote. `nodes`, `status` and `doctor` then show that delay, and for how long the node has \
had its data; with -v they always do. The CLI's delay is 10 s, or 30 s on a group. If your \
service's TTL or delay is longer, pass it as --restart-delay, or a vote can show that your service \
does not count yet.

The nodes are looked for in this order; the first place that names any is used:
  1. --nodes, repeated or with commas
  2. REDQUORUM_NODES, with commas or blanks
  3. the file of --config or REDQUORUM_CONFIG; else the first that exists of
     $XDG_CONFIG_HOME/redquorum/config.toml (~/.config if that is not set)
     and /etc/redquorum.toml

A primary with replicas is one node, which survives a failover with these addresses:
  redis+sentinel://s1:26379,s2:26379,s3:26379/mymaster
  redis+cluster://n1:6379,n2:6379,n3:6379?confirm=1   (with a prefix such as locks:{billing}:)
  redis://primary:6379?confirm=1

An example file:
  nodes = [\"redis://a\", \"redis://:password@b\", \"redis://c\"]
  prefix = \"locks:billing:\"

Add other keys only where you need them:
  ttl, password-file, tls-roots, tls-cert, tls-key, probe-interval, no-address-check,
  allow-unusual-prefix, allow-volatile-records
      Like the flags of the same names.
  wait, restart-delay, no-restart-delay, connect-timeout, reply-timeout
      Likewise. Each replaces a default that adapts to the TTL or the network.
  next-nodes
      The new list, while the nodes are being changed.
  retry-delay
      The range of pauses for waiters without a queue: [\"20ms\", \"250ms\"].

Each key also has an environment variable, such as REDQUORUM_TTL. A flag overrides the variable, \
                          which overrides the file.

All clients of a lock need the same nodes and prefix, and a restart delay that covers the longest \
                          TTL that any of them uses.";

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    let config = Config::find(global)?;
    let redlock = connect_observer(&config).await?;

    // With `--check` alone, nothing is printed and a quorum is enough. The other nodes are awaited
    // only if a node of that quorum refuses locks.
    let is_silent = args.check && args.metrics.is_none() && !output.json;
    if is_silent && require_quorum(&probe_nodes(&config, &redlock).await).is_ok() {
        return Ok(exit::OK);
    }

    try_all_nodes(&redlock).await;
    for _ in 0..SAMPLES {
        let _ = redlock.inspect("redquorum-nodes").await;
    }
    until_markers_are_read(&redlock).await;
    let nodes = probe_nodes(&config, &redlock).await;
    redlock.close(Duration::ZERO).await;
    let needed = quorum::needed(nodes.iter().map(|node| &node.status));
    let ages = DataAges::of(&config, nodes.iter().map(|node| &node.status));

    if let Some(path) = &args.metrics {
        AtomicFile::new(path, MODE_PUBLIC)?.finish(metrics(&nodes).as_bytes())?;
    }

    if output.json {
        let voting = nodes.iter().filter(|node| node.votes()).count();
        let nodes: Vec<_> = (1..).zip(&nodes).map(|(number, node)| node.value(number)).collect();
        output.value(&json::Nodes {
            needed,
            voting,
            nodes,
            restart_delay_ms: ages.restart_delay_ms(),
        })?;
    } else if !args.check {
        show(output, &config, &nodes)?;
        ages.show(output)?;
    }

    for (index, node) in nodes.iter().enumerate().filter(|_| !args.check) {
        if let NodeVote::SameServer { earlier } = node.status.vote {
            let text = describe_duplicate(&nodes, index + 1, earlier);
            output.remark(
                &Event::SameServer {
                    node: format!("n{}", index + 1),
                    earlier: format!("n{earlier}"),
                },
                None,
                &text,
            );
        }
    }

    let Err(failure) = require_quorum(&nodes) else { return Ok(exit::OK) };
    Err(match topology_error(&config, &nodes).await {
        Some(cause) => Failure { what: format!("{}: {cause}", failure.what), ..failure },
        None => failure,
    })
}

/// Why two nodes, given by their numbers, have one vote. Run IDs tell one server from two that have
/// loaded the same data.
fn describe_duplicate(nodes: &[NodeProbe], later: usize, earlier: usize) -> String {
    let run_id = |number: usize| nodes.get(number - 1)?.status.run_id.as_ref();
    let same = format!(
        "n{later} is the same server as n{earlier} and has no vote of its own; take one of the \
         two addresses from the list; {CHANGE_NODES}"
    );
    let copy = format!(
        "n{later} has a copy of the data of n{earlier} and no vote of its own; give each server \
         its own data directory, and run `redquorum doctor` for the next step"
    );
    match run_id(later).zip(run_id(earlier)) {
        Some((one, other)) if one == other => same,
        Some(_) => copy,
        None => format!("either {same}. Or {copy}"),
    }
}

fn require_quorum(nodes: &[NodeProbe]) -> Result<(), Failure> {
    for (role, list) in lists(nodes.iter(), |node| node.status.list) {
        let voting = list.iter().filter(|node| node.votes()).count();
        let needed = majority(list.len());
        if voting < needed {
            let what = format!("{voting} of {} {role} can vote, need {needed}", list.len());
            let next = if list.iter().any(|node| node.outage().is_some()) {
                "`redquorum doctor` shows what is wrong and how to fix it"
            } else if list.iter().any(|node| node.status.is_delayed_by_eviction) {
                "a node has evicted keys, and votes after a restart delay. If that returns, run \
                 `redquorum doctor`"
            } else {
                "wait: this is normal on first use and after a server's start. If it lasts, run \
                 `redquorum doctor`"
            };
            return Err(Failure::new(Kind::NoQuorum, what).next(next));
        }
    }
    Ok(())
}

/// The nodes in the Prometheus text format.
fn metrics(nodes: &[NodeProbe]) -> String {
    let mut text = Metrics::default();
    let needed: Vec<_> = lists(nodes.iter(), |node| node.status.list)
        .into_iter()
        .map(|(role, list)| ([("list", role.label().to_owned())], majority(list.len()) as f64))
        .collect();
    let needed = needed.iter().map(|(labels, needed)| (&labels[..], *needed));
    text.add("redquorum_nodes_needed", "How many nodes of a list decide", needed);

    let labels: Vec<_> = (1..)
        .zip(nodes)
        .map(|(number, node)| {
            [("node", format!("n{number}")), ("address", node.status.address.to_string())]
        })
        .collect();
    let votes = labels
        .iter()
        .zip(nodes)
        .map(|(labels, node)| (&labels[..], f64::from(u8::from(node.votes()))));
    text.add("redquorum_node_votes", "Whether the grants of a node count now", votes);

    let trips = labels
        .iter()
        .zip(nodes)
        .filter_map(|(labels, node)| Some((&labels[..], node.status.round_trip?.as_secs_f64())));
    text.add("redquorum_node_round_trip_seconds", "How long a node takes to answer", trips);
    text.text
}

fn show(output: &Output, config: &Config, nodes: &[NodeProbe]) -> Result<(), Failure> {
    let is_changing = nodes.iter().any(|node| node.status.list != NodeList::Present);
    let heads = ["", "node", "state", "vote", "server", "up for", "round trip", "list"];
    let mut table = Table::new(&heads[..if is_changing { 8 } else { 7 }]);
    let none = || "-".to_owned();
    let addresses: Vec<_> = config.all_nodes().collect();

    for (index, NodeProbe { status: node, refused }) in nodes.iter().enumerate() {
        let (state, tone) = match (&node.health, refused) {
            (Health::Up, Some(_)) => ("refuses locks".to_owned(), Tone::Bad),
            (Health::Down(_), _) => ("down".to_owned(), Tone::Bad),
            _ => state(node),
        };
        let (vote, vote_tone) =
            if refused.is_some() { ("-".to_owned(), Tone::Faint) } else { vote(node) };

        let cells = [
            plain(format!("n{}", index + 1)),
            match addresses.get(index).filter(|address| address.is_group()) {
                Some(_) => plain("group"),
                None => plain(&*node.address),
            },
            cell(tone, state),
            cell(vote_tone, vote),
            plain(node.version.as_deref().map_or_else(none, str::to_owned)),
            plain(node.uptime.map_or_else(none, seconds)),
            plain(node.round_trip.map_or_else(none, time)),
        ];
        // The JSON's "present" would read as "is there".
        let list = if node.list == NodeList::Present { "current" } else { list_name(node.list) };
        table.row(cells.into_iter().chain(is_changing.then(|| plain(list))));
    }
    output.show(&table)?;

    // Group addresses and server errors are too long for a column, so they follow the table.
    for (number, NodeProbe { status: node, refused }) in (1..).zip(nodes) {
        let mut label = format!("n{number}");
        let address = addresses.get(number - 1).map(|address| shown_address(address));
        if let Some(address) = address.filter(|address| **address != *node.address) {
            output.line(format!("{:<4}{address}", std::mem::take(&mut label)))?;
        }

        let (why, tone) = match (&node.health, refused, &node.group) {
            (Health::Down(why), ..) | (Health::Up, Some(why), _) => (strip_errno(why), Tone::Bad),
            (.., Some(group)) if group.unconfirmed.is_some() => (group.to_string(), Tone::Bad),
            (.., Some(group)) => (
                group.to_string(),
                if group.confirm.is_some() { Tone::Faint } else { Tone::Warning },
            ),
            _ => continue,
        };
        for line in wrap(&why, usize::from(width()).saturating_sub(4)) {
            output.line(format!(
                "{:<4}{}",
                std::mem::take(&mut label),
                output.paint(tone, &line)
            ))?;
        }
    }
    Ok(())
}

/// Formats an uptime without fractions of a second, which servers do not report.
fn seconds(uptime: Duration) -> String {
    match uptime.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        _ => time(uptime),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_is_formatted_in_whole_seconds_or_minutes() {
        let shown = |millis| seconds(Duration::from_millis(millis));
        assert_eq!((shown(2), shown(29_999)), ("0 s".to_owned(), "29 s".to_owned()));
        assert_eq!((shown(119_999), shown(120_000)), ("119 s".to_owned(), "2 min".to_owned()));
    }
}
