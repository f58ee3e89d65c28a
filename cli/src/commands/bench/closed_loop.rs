//! The default benchmark: one client, then contenders, then one client with a slowed node.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use indicatif::ProgressBar;
use redis::ConnectionAddr;
use redquorum::{Health, Redlock, RedlockBuilder};

use super::measure::{self, Pace};
use super::monitor::{Cause, Monitor};
use super::results::{Measured, Part, Partial};
use super::what_if::WhatIf;
use super::{Args, CLOSE_TIMEOUT, bar};
use crate::client::nodes::{connect_observer, try_all_nodes, until_connected_nodes_vote};
use crate::config::Config;
use crate::exit::{Failure, Kind};
use crate::output::Output;
use crate::proxy::{Mode, Proxy};

/// Without `--count`, a part ends after this many locks or this time, whichever comes first.
const DEFAULT_COUNT: u32 = 1000;
const DEFAULT_PART_LIMIT: Duration = Duration::from_secs(15);

/// The phase with a slowed node ends after this time, or after twice the duration of the first
/// phase if that is longer. Without a limit it would take minutes if every quorum needs that node.
const SLOW_PHASE_LIMIT: Duration = Duration::from_secs(5);

/// The default timeout for connecting to the slowed node.
const PROXY_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The connect timeout is raised for the slowed node, by at most this much.
const MAX_EXTRA_CONNECT_TIME: Duration = Duration::from_secs(5);

/// Runs each part, and closes the client. After a signal or an outage, it returns what was measured
/// so far.
pub async fn measure(
    redlock: &Redlock,
    config: &Config,
    key: &str,
    args: &Args,
    output: &Output,
) -> Measured {
    until_connected_nodes_vote(redlock).await;
    let pace = Pace {
        count: args.count.unwrap_or(DEFAULT_COUNT),
        limit: if args.count.is_some() { Duration::MAX } else { DEFAULT_PART_LIMIT },
        slowed_by: Duration::ZERO,
    };
    let bar = bar(output, u64::from(pace.count) * 3);
    let monitor = Arc::new(Monitor::new(redlock, key));
    let parts = Parts { redlock, config, key, args, pace, bar: &bar, monitor: &monitor };

    let mut measured = monitor.supervise(parts.run()).await;

    bar.finish_and_clear();
    measured.nodes = redlock.nodes();
    measured.is_clean &= redlock.close(CLOSE_TIMEOUT).await;
    measured
}

/// What the parts of one run share.
struct Parts<'a> {
    redlock: &'a Redlock,
    config: &'a Config,
    key: &'a str,
    args: &'a Args,
    pace: Pace,
    bar: &'a ProgressBar,
    monitor: &'a Arc<Monitor>,
}

impl Parts<'_> {
    async fn run(&self) -> Measured {
        let mut measured = self.one_client().await;
        self.end_part(Part::OneClient, &mut measured).await;

        if measured.partial.is_none() {
            self.contenders(&mut measured).await;
            self.end_part(Part::Contended, &mut measured).await;
        }
        if measured.partial.is_none() {
            self.slowed_node(&mut measured).await;
            self.end_part(Part::Slowed, &mut measured).await;
        }
        measured
    }

    /// Marks the results as partial if the run cannot go on.
    async fn end_part(&self, part: Part, measured: &mut Measured) {
        // Requests that fail at once can use up a part before the monitor notices the outage.
        if measured.failed() > 0 {
            self.monitor.check_nodes().await;
        }
        measured.partial = self.monitor.cause().map(|cause| Partial { part, cause });
    }

    async fn one_client(&self) -> Measured {
        self.bar.set_message("one client");
        let uncontended =
            measure::uncontended(self.redlock, self.key, self.pace, self.bar, self.monitor).await;

        let nodes = self.redlock.nodes();
        Measured {
            what_if: WhatIf::of(&nodes, &uncontended.samples),
            nodes,
            count: self.args.count,
            uncontended,
            slowed: None,
            slowed_node: 0,
            slowed_by: self.args.slow,
            contended: measure::Contended::empty(),
            contenders: self.args.contenders,
            partial: None,
            is_clean: true,
        }
    }

    async fn contenders(&self, measured: &mut Measured) {
        self.bar.set_position(self.pace.count.into());
        self.bar.set_message(format!("{} contenders", self.args.contenders));
        let Some(clients) = self.connect(&self.config.builder(), self.args.contenders).await else {
            return;
        };

        measured.contended =
            measure::contended(&clients, self.key, self.pace, self.bar, self.monitor).await;
        measured.is_clean &= close(&clients).await;
    }

    async fn slowed_node(&self, measured: &mut Measured) {
        self.bar.set_position(u64::from(self.pace.count) * 2);
        self.bar.set_message("one node slowed");
        let candidates = match &measured.what_if {
            Some(what_if) => what_if.by_importance(),
            None => (0..self.config.nodes.len()).collect(),
        };
        let (node, builder) = match slow_down(self.config, self.args, &candidates).await {
            Ok(Some(slowed)) => slowed,
            Ok(None) => return,
            Err(failure) => return self.monitor.stop(Cause::Failure(failure)),
        };
        let Some(clients) = self.connect(&builder, 1).await else { return };

        // Without that node, the figures would show a node that is down, not a slow one.
        if !is_up(&clients[0], node) {
            if is_reachable(self.config, node).await {
                let what = format!("n{} did not connect through the proxy that slows it", node + 1);
                let failure = Failure::new(Kind::NoQuorum, what);
                self.monitor.stop(Cause::Failure(failure.next("set a longer --connect-timeout")));
            }
            return;
        }

        let limit = SLOW_PHASE_LIMIT.max(measured.uncontended.took * 2).min(self.pace.limit);
        let pace = Pace { limit, slowed_by: self.args.slow, ..self.pace };
        let mut slowed =
            measure::uncontended(&clients[0], self.key, pace, self.bar, self.monitor).await;
        measured.is_clean &= close(&clients).await;

        // Show the node's real address instead of the proxy's.
        for (series, named) in slowed.nodes.iter_mut().zip(&measured.uncontended.nodes) {
            series.name.clone_from(&named.name);
        }
        measured.slowed_node = node + 1;
        measured.slowed = Some(slowed).filter(|slowed| slowed.locks() > 0);
    }

    /// Connects clients that each have their own connections. `None` if the run has stopped.
    async fn connect(&self, builder: &RedlockBuilder, count: u32) -> Option<Vec<Redlock>> {
        let mut clients = Vec::new();
        for _ in 0..count {
            match self.monitor.until_stopped(builder.clone().build()).await? {
                Ok(client) => clients.push(client),
                Err(error) => {
                    self.monitor.stop(Cause::Failure(error.into()));
                    return None;
                }
            }
        }

        self.monitor
            .until_stopped(join_all(clients.iter().map(until_connected_nodes_vote)))
            .await?;
        Some(clients)
    }
}

fn is_up(client: &Redlock, node: usize) -> bool {
    client.nodes().get(node).is_some_and(|node| node.health == Health::Up)
}

/// Whether a client can connect to this node without a proxy.
async fn is_reachable(config: &Config, node: usize) -> bool {
    let Ok(observer) = connect_observer(config).await else { return false };
    try_all_nodes(&observer).await;
    is_up(&observer, node)
}

/// Returns whether the nodes have confirmed every release.
async fn close(clients: &[Redlock]) -> bool {
    !join_all(clients.iter().map(|client| client.close(CLOSE_TIMEOUT))).await.contains(&false)
}

/// Starts a delaying proxy for the first of `candidates` that uses plain TCP. Returns that node's
/// index and a builder whose client connects through the proxy.
async fn slow_down(
    config: &Config,
    args: &Args,
    candidates: &[usize],
) -> Result<Option<(usize, RedlockBuilder)>, Failure> {
    let over_tcp = |node: &usize| {
        let info = config.nodes.get(*node).filter(|node| !node.is_group())?.connection_info()?;
        let ConnectionAddr::Tcp(host, port) = info.addr() else { return None };
        Some((*node, format!("{host}:{port}"), info))
    };
    let Some((node, target, info)) =
        candidates.iter().find_map(over_tcp).filter(|_| config.nodes.len() > 1)
    else {
        return Ok(None);
    };

    let port = Proxy::start(target, Mode::DelayReplies(args.slow)).await?.port();
    let slow = config.nodes[node].through_local_port(info, port);
    // The proxy is silent while it checks who has connected, and delays the handshake, too.
    let timeout = config.connect_timeout.unwrap_or(PROXY_CONNECT_TIMEOUT)
        + (args.slow * 10).min(MAX_EXTRA_CONNECT_TIME);
    let settings = config.settings().connect_timeout(timeout).startup_timeout(timeout);
    Ok(Some((
        node,
        settings.nodes(&config.nodes[..node]).node(slow).nodes(&config.nodes[node + 1..]),
    )))
}
