//! `redquorum doctor`: what is wrong with the nodes, why it matters, and how to fix it.

mod availability;
mod change;
mod checks;
mod diagnosis;
mod fix;
mod keys;
mod members;
mod merge;
mod model;
mod probe;
mod report;
mod server;
mod survey;
#[cfg(test)]
mod tests;

use std::time::Duration;

use clap::builder::PossibleValuesParser;
use futures::future::join_all;
use redquorum::{BuildError, Health, NodeFault};

use crate::client::data_ages::DataAges;
use crate::client::nodes::{
    conflicting_list, connect_observer, probe_nodes, topology_error, try_all_nodes,
    until_markers_are_read,
};
use crate::config::args::GlobalArgs;
use crate::config::duration::parse_duration;
use crate::config::{Config, RestartDelay, TTL};
use crate::exit::{self, Failure};
use crate::output::Output;
use checks::{CHECKS, CONFLICTING_LIST, all_checks};
use diagnosis::{diagnose, selects_a_step};
use members::Members;
use model::{Check, Level};
use report::{list, show, value};
use server::{ProbeError, ServerInfo};
use survey::{NodeView, Survey};

/// Finds what is wrong with the nodes, why it matters, and how to fix it.
///
/// It changes no settings, and writes only test locks and the keys that every client writes. Some
/// findings come with a command. Read its `cost` first: it can affect every application on that
/// server. For persistence and ACLs, it names the manual's steps instead, since a wrong order of
/// steps can lose data.
///
/// It also examines a primary's replicas, and the Sentinels or cluster nodes in the address. If a
/// server forbids a safety check, it gives the warning `unchecked`. It cannot detect a restored
/// backup: only clients that were running at the time warn of that.
///
/// The text leaves out findings that only follow from another one. They still count for the exit
/// code, and --json has them all. A finding marked `wait` ends by itself, as on new servers, but
/// counts until then.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Exit codes:\n  0 only notes, or nothing   1 warnings   2 locks fail or are in danger"
)]
pub struct Args {
    /// The TTL of your locks, against which latency and timeouts are checked [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,

    /// For how long the clocks of the nodes are compared
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1s")]
    pub clocks: Duration,

    /// Runs only these checks, separated by commas; exits with 1 if one cannot be made
    ///
    /// The notes one-node, fsync, no-append-only-file and no-spare-replica are warnings if they are
    /// named here.
    ///
    /// For monitoring, `availability` selects the checks for faults that keep a node from granting
    /// locks. They take test locks with random names, so the ACL must allow every key under the
    /// prefix. If it allows only your locks' names, `doctor` exits with 2 although those work.
    #[arg(
        long,
        value_name = "FAULT",
        value_delimiter = ',',
        value_parser = PossibleValuesParser::new(names(CHECKS.iter()).chain([availability::NAME])),
        hide_possible_values = true
    )]
    pub only: Vec<String>,

    /// Leaves out the findings of these checks, separated by commas
    ///
    /// Each finding shows the name of its check in brackets.
    #[arg(
        long,
        value_name = "FAULT",
        value_delimiter = ',',
        value_parser = PossibleValuesParser::new(names(all_checks())),
        hide_possible_values = true
    )]
    pub ignore: Vec<String>,

    /// Lists all checks
    #[arg(long)]
    pub list: bool,
}

fn names(checks: impl Iterator<Item = &'static Check>) -> impl Iterator<Item = &'static str> {
    checks.map(|fault| fault.name)
}

/// Exit code if the worst finding is a warning.
const EXIT_WARNING: u8 = 1;
/// Exit code if any finding is a danger.
const EXIT_DANGER: u8 = 2;

pub async fn run(global: &GlobalArgs, args: &Args, output: &Output) -> Result<u8, Failure> {
    if args.list {
        return list(output).map(|()| exit::OK);
    }
    let config = Config::find(global)?;
    let survey = examine(&config, args).await?;
    let diagnosis = diagnose(&survey, &args.only, &args.ignore);
    match output.json {
        true => output.value(&value(&survey, &diagnosis))?,
        false => show(output, &survey, &diagnosis)?,
    }
    Ok(exit_code(diagnosis.worst_level()))
}

fn exit_code(worst: Option<Level>) -> u8 {
    match worst {
        Some(Level::Danger) => EXIT_DANGER,
        Some(Level::Warning) => EXIT_WARNING,
        Some(Level::Note | Level::Price) | None => exit::OK,
    }
}

async fn examine(config: &Config, args: &Args) -> Result<Survey, Failure> {
    let ttl = args.ttl.or(config.ttl).unwrap_or(TTL);
    // The restart delay defaults to the TTL, so the client must be built with the TTL under test.
    let config = &Config { ttl: Some(ttl), ..config.clone() };

    let probing = async {
        // A configuration that the library rejects is an error here too, except for a duplicate
        // node, which `same-server` reports.
        let redlock = match connect_observer(config).await {
            Err(BuildError::DuplicateNode { .. }) => return Ok(Default::default()),
            Err(error) => return Err(Failure::from(error)),
            Ok(redlock) => redlock,
        };
        try_all_nodes(&redlock).await;
        until_markers_are_read(&redlock).await;
        let probes = probe_nodes(config, &redlock).await;
        redlock.close(Duration::ZERO).await;

        let name = redlock.client_name();
        let (_, lists, prefix) = checks::clients::parse_client_name(&name).unwrap_or_default();
        let (present, next) =
            lists.split_once('+').map_or((lists, None), |(present, next)| (present, Some(next)));
        Ok((probes, (present.to_owned(), next.map(str::to_owned)), prefix.to_owned()))
    };
    let (probes, lists, prefix_fingerprint) = probing.await?;

    let endpoints = config.all_nodes().filter_map(|node| config.endpoint(node)).enumerate();
    let endpoints: Vec<_> = endpoints
        .map(|(index, endpoint)| {
            probes.get(index).and_then(|node| endpoint.at_primary(&node.status)).unwrap_or(endpoint)
        })
        .collect();
    let mut servers = join_all(
        endpoints.iter().map(|endpoint| probe::probe_with_timeout(endpoint, config, args.clocks)),
    )
    .await;

    for ((server, node), address) in servers.iter_mut().zip(&probes).zip(config.all_nodes()) {
        // If no primary was found, the probe has reached a seed or a Sentinel. Discard its results,
        // since they do not describe the node.
        let is_sentinel = ["redis_mode", "server_mode"]
            .iter()
            .any(|field| server.info.get(*field).is_some_and(|mode| mode == "sentinel"));
        if let (Health::Down(_), Some(why)) = (&node.status.health, &node.status.error)
            && (address.is_group() || is_sentinel)
        {
            let error = match why.fault() {
                NodeFault::LoginRefused => ProbeError::Denied(why.to_string()),
                _ => ProbeError::NoPrimary(why.clone()),
            };
            *server = ServerInfo { error: Some(error), ..ServerInfo::default() };
        }
    }

    let members = endpoints
        .iter()
        .zip(&servers)
        .map(|(endpoint, primary)| Members::examine(config, endpoint, primary));
    let members = join_all(members).await.into_iter().map(|it| it.except(&servers)).collect();
    let topology_error = topology_error(config, &probes).await;
    // This can wait some seconds for a client that has just exited, which monitoring need not do.
    let checks_list = args.only.is_empty() || args.only.iter().any(|name| name == CONFLICTING_LIST);
    let conflicting_list = if checks_list { conflicting_list(config, &probes).await } else { None };

    // The default reply timeout adapts to the round trip. Accept up to a quarter of the TTL, so
    // that a lock can still be renewed in time.
    let max_adaptive_timeout = ttl / 4;
    Ok(Survey {
        ages: DataAges::of(config, probes.iter().map(|node| &node.status)),
        endpoints,
        servers,
        members,
        topology_error,
        conflicting_list,
        stray_prefix: config.stray_prefix(),
        allows_volatile_records: config.allow_volatile_records,
        probes: probes.iter().map(NodeView::of).collect(),
        is_changing_nodes: lists.1.is_some() || selects_a_step(&args.only),
        lists,
        prefix_fingerprint,
        prefix: config.prefix.clone(),
        ttl,
        reply_timeout: config.reply_timeout.unwrap_or(max_adaptive_timeout),
        delay_is_off: config.delay == RestartDelay::Off,
    })
}
