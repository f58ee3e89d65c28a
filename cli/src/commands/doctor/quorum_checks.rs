//! Checks that compare the nodes or concern the quorum as a whole.

use std::time::Duration;

use redquorum::{Health, NodeFault, NodeVote};

use super::fault_advice::{advice_on_connection, advice_on_refusal};
use super::model::{Finding, Fix, Survey};
use super::node_checks::{WAIT_FOR_RESTART_DELAY, is_replica};
use super::probe::{Clock, ServerInfo};
use crate::client::nodes::{ListRole, NodeProbe, lists};
use crate::output::advice::{CHANGE_NODES, RAISE_TTL, RESTART};
use crate::output::format::{sanitize, time};

/// The tolerated clock offset. Clocks synchronised by NTP differ by milliseconds.
const MAX_OFFSET_MICROS: f64 = 1e6;

/// The tolerated difference in clock rate: half of the library's drift allowance.
pub const MAX_DRIFT: f64 = 0.005;

/// A fencing counter is reported as invalid if it is further than this ahead of the most advanced
/// clock. The margin allows for other clients' clocks.
const MAX_COUNTER_LEAD_MICROS: f64 = 60e6;

/// The most invalid counters that are reported per node.
const MAX_COUNTERS_SHOWN: usize = 10;

/// How far a client's clock may push fencing tokens ahead of the most advanced node's clock.
const MAX_TOKEN_LEAD_MICROS: f64 = 10e6;

pub fn quorum_finding(what: String, fix: impl Into<String>) -> Vec<Finding> {
    vec![Finding { node: None, what, fix: Fix::advice(fix) }]
}

pub fn same_server(survey: &Survey) -> Vec<Finding> {
    let duplicates = survey.reachable().filter_map(|(index, endpoint, _)| {
        let first = survey.duplicate_of(index)?;
        Some(Finding {
            node: Some(index),
            what: format!("is the same server as n{}", first + 1),
            fix: Fix::advice(format!(
                "take {} from the list of nodes, or name another server; {CHANGE_NODES}",
                endpoint.name
            )),
        })
    });
    duplicates.collect()
}

/// Reports primaries that have the same marker key, which indicates copied data. A replica also has
/// its primary's marker, but is reported by the `replica` check.
pub fn copied_data(survey: &Survey) -> Vec<Finding> {
    let marked: Vec<_> = survey
        .distinct()
        .filter(|(.., server)| !is_replica(server))
        .filter_map(|(index, endpoint, server)| Some((index, endpoint, server.marker.as_ref()?)))
        .collect();

    let copies = marked.iter().enumerate().filter_map(|(number, (index, endpoint, marker))| {
        let (first, ..) = marked.iter().take(number).find(|(.., earlier)| earlier == marker)?;
        Some(Finding {
            node: Some(*index),
            what: format!(
                "carries the marker of n{}: it was started from a copy of its data",
                first + 1
            ),
            fix: Fix::command(
                endpoint.delete(format!("{}redquorum:node", survey.prefix).as_bytes()),
            )
            .and(
                "it then votes again after the restart delay. If the servers share a data \
                 directory, first give each its own",
            )
            .and(RESTART),
        })
    });
    copies.collect()
}

/// Returns the clocks that could be read, and the median of the value that `of` selects.
fn clocks(survey: &Survey, of: impl Fn(&Clock) -> f64) -> (Vec<(usize, Clock)>, f64) {
    let read: Vec<_> =
        survey.distinct().filter_map(|(index, _, server)| Some((index, server.clock?))).collect();
    let mut values: Vec<_> = read.iter().map(|(_, clock)| of(clock)).collect();
    values.sort_by(f64::total_cmp);
    let median = values.get(values.len() / 2).copied().unwrap_or_default();
    (read, median)
}

/// Advises synchronising the clock of the node's host.
fn synchronise(survey: &Survey, index: usize) -> Fix {
    let host = survey.endpoints[index].host.as_deref().unwrap_or("this machine");
    Fix::advice(format!(
        "synchronise the clock of {host} with NTP: start chrony or systemd-timesyncd there"
    ))
}

pub fn clock_offset(survey: &Survey) -> Vec<Finding> {
    let (read, median) = clocks(survey, |clock| clock.offset);
    let off = read.into_iter().filter_map(|(index, clock)| {
        let off = clock.offset - median;
        (off.abs() > MAX_OFFSET_MICROS + clock.uncertainty).then(|| Finding {
            node: Some(index),
            what: format!(
                "its clock is {} {} the others",
                micros(off),
                if off > 0.0 { "ahead of" } else { "behind" }
            ),
            fix: synchronise(survey, index),
        })
    });
    off.collect()
}

pub fn clock_rate(survey: &Survey) -> Vec<Finding> {
    let (read, median) = clocks(survey, |clock| clock.drift);
    // The median is itself a measurement, so allow for the largest error of any clock.
    let median_uncertainty =
        read.iter().map(|(_, clock)| clock.rate_uncertainty).fold(0.0, f64::max);

    let off = read.into_iter().filter_map(|(index, clock)| {
        let off = clock.drift - median;
        (off.abs() > MAX_DRIFT + clock.rate_uncertainty + median_uncertainty).then(|| Finding {
            node: Some(index),
            what: format!(
                "its clock runs {:.1} % {} than the others",
                off.abs() * 100.0,
                if off > 0.0 { "faster" } else { "slower" }
            ),
            fix: synchronise(survey, index),
        })
    });
    let mut findings: Vec<_> = off.collect();

    // The median hides the drift of a single node, and a drift that all nodes share.
    if median.abs() > MAX_DRIFT + median_uncertainty {
        let way = if median > 0.0 { "faster" } else { "slower" };
        findings.extend(quorum_finding(
            format!(
                "the nodes' clocks run {:.1} % {way} than this machine's",
                median.abs() * 100.0
            ),
            "synchronise the nodes and this machine with NTP; if a clock is just being corrected, \
             check again later",
        ));
    }
    findings
}

/// Reports a quorum of nodes whose clocks are behind. A client that reaches only those nodes would
/// propose fencing tokens that are too low. If all nodes seem to be behind, the local clock is
/// probably ahead, which [`client_clock`] reports.
pub fn fencing_clocks(survey: &Survey) -> Vec<Finding> {
    let (read, _) = clocks(survey, |clock| clock.offset);
    let behind: Vec<_> = read
        .iter()
        .filter(|(_, clock)| clock.offset < -MAX_TOKEN_LEAD_MICROS - clock.uncertainty)
        .collect();
    if behind.len() <= survey.endpoints.len() / 2 || behind.len() == read.len() {
        return Vec::new();
    }
    let finding = |(index, clock): &(usize, Clock)| Finding {
        node: Some(*index),
        what: format!(
            "its clock is {} behind this machine's, and so are those of a quorum",
            micros(clock.offset)
        ),
        fix: synchronise(survey, *index),
    };
    behind.into_iter().map(finding).collect()
}

pub fn client_clock(survey: &Survey) -> Vec<Finding> {
    let (read, median) = clocks(survey, |clock| clock.offset);
    if read.is_empty() || median.abs() <= MAX_TOKEN_LEAD_MICROS {
        return Vec::new();
    }
    let way = if median < 0.0 { "ahead of" } else { "behind" };
    quorum_finding(
        format!("the clock of this machine is {} {way} the nodes'", micros(median)),
        "synchronise this machine's clock with NTP: start chrony or systemd-timesyncd",
    )
}

/// Reports counters that are unreadable or implausibly high. A valid token is at most ten seconds
/// ahead of the most advanced node's clock, or one more than the previous token.
pub fn fencing_counter(survey: &Survey) -> Vec<Finding> {
    let now =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let max_offset =
        survey.distinct().filter_map(|(.., server)| Some(server.clock?.offset)).fold(0.0, f64::max);
    let max_valid = now.as_micros() as f64 + max_offset + MAX_COUNTER_LEAD_MICROS;

    let mut findings = Vec::new();
    for (index, endpoint, server) in survey.distinct() {
        let mut invalid: Vec<_> = server
            .counters
            .iter()
            .filter(|(_, number)| number.is_none_or(|number| number as f64 > max_valid))
            .collect();
        invalid.sort();

        for (name, number) in invalid.into_iter().take(MAX_COUNTERS_SHOWN) {
            let others = survey.distinct().filter(|(_, _, server)| {
                server
                    .counters
                    .get(name)
                    .copied()
                    .flatten()
                    .is_some_and(|number| number as f64 > max_valid)
            });
            let fix = match others.count() > survey.endpoints.len() / 2 {
                false => Fix::command(endpoint.delete(name)),
                true => Fix::advice(
                    "give the lock another name, with a resource that has seen none of its tokens",
                ),
            };

            let name = sanitize(&String::from_utf8_lossy(name));
            let what = match *number {
                Some(number) => {
                    let by = time(Duration::from_micros(
                        (number as f64 - now.as_micros() as f64) as u64,
                    ));
                    format!("has the fencing counter {name} at {number}, {by} ahead of all clocks")
                }
                None => format!("has other data in place of the fencing counter {name}"),
            };
            findings.push(Finding { node: Some(index), what, fix });
        }
    }
    findings
}

fn micros(micros: f64) -> String {
    time(Duration::from_micros(micros.abs() as u64))
}

pub fn slow(survey: &Survey) -> Vec<Finding> {
    let mut took: Vec<_> = survey.distinct().filter_map(|(.., server)| server.round_trip).collect();
    took.sort();
    // The latency of a quorum is that of its slowest member.
    let Some(quorum_latency) = took.get(survey.endpoints.len() / 2).copied() else {
        return Vec::new();
    };
    if quorum_latency * 10 <= survey.ttl {
        return Vec::new();
    }
    quorum_finding(
        format!(
            "a quorum answers after {}, which is slow for a TTL of {:?}",
            time(quorum_latency),
            survey.ttl
        ),
        format!(
            "use a TTL of {:?} or more (--ttl, or `ttl` of the builder), or nearer nodes; \
             {RAISE_TTL}",
            quorum_latency.max(Duration::from_millis(1)) * 10
        ),
    )
}

/// Reports nodes that refuse locks, except those in `named`, for which another check gives the
/// reason.
pub fn refuses_locks(survey: &Survey, named: &[usize]) -> Vec<Finding> {
    let refusing = survey.probes.iter().enumerate().filter(|(index, _)| !named.contains(index));
    let findings = refusing.filter_map(|(index, node)| {
        let why = node.outage()?;
        if survey.servers.get(index).is_some_and(|server| server.stalls_on_writes) {
            return Some(Finding {
                node: Some(index),
                what: "takes no locks: it has replied to reads, but not to a batch of writes"
                    .to_owned(),
                fix: Fix::advice(
                    "the cause is not known. The server may have paused writes, which CLIENT \
                     UNPAUSE or FAILOVER ABORT ends; do not run those during a failover or \
                     shutdown. Or its disk may stall, or the network may drop large packets",
                ),
            });
        }

        let fix = match node.status.fault {
            Some(NodeFault::Timeout | NodeFault::TlsTimeout | NodeFault::HandshakeTimeout) => {
                "set a longer connect timeout, or use a nearer node"
            }
            Some(fault) => advice_on_connection(fault).unwrap_or_else(|| advice_on_refusal(fault)),
            None => advice_on_refusal(NodeFault::Other),
        };
        Some(Finding {
            node: Some(index),
            what: format!("takes no locks: {why}"),
            fix: Fix::advice(fix),
        })
    });
    findings.collect()
}

pub fn no_majority(survey: &Survey) -> Vec<Finding> {
    let lists = lists(survey.probes.iter(), |node| node.status.list);
    lists.into_iter().flat_map(|(label, list)| no_majority_of(survey, label, &list)).collect()
}

fn no_majority_of(survey: &Survey, label: ListRole, probes: &[&NodeProbe]) -> Vec<Finding> {
    // `probes` is empty if the library rejected the node list because of a duplicate. Count the
    // distinct reachable servers in that case.
    let (nodes, voting) = match probes.is_empty() {
        true => (
            survey.endpoints.len(),
            survey.distinct().filter(|(.., server)| !is_replica(server)).count(),
        ),
        false => (probes.len(), probes.iter().filter(|node| node.votes()).count()),
    };
    let needed = nodes / 2 + 1;
    if voting >= needed {
        return Vec::new();
    }

    // The time until each healthy node can vote, or `Duration::MAX` if it is unknown.
    let mut waits: Vec<_> = probes
        .iter()
        .filter(|node| node.status.health == Health::Up && node.refused.is_none())
        .filter_map(|node| match node.status.vote {
            NodeVote::Counts => Some(Duration::ZERO),
            NodeVote::TooYoung { remaining } => Some(remaining.unwrap_or(Duration::MAX)),
            _ => None,
        })
        .collect();
    waits.sort();

    let hides_age = survey.reachable().any(|(.., server)| server.hides_age());
    match waits.get(needed - 1) {
        Some(wait) => {
            let when = match *wait {
                Duration::MAX => "when their markers can be written".to_owned(),
                wait => format!("in {}", time(wait)),
            };
            quorum_finding(
                format!(
                    "{voting} of {nodes} {label} vote now, need {needed}: a quorum can vote \
                     {when}, after the restart delay"
                ),
                if hides_age {
                    "some nodes report no uptime or time, which delays each new client, although \
                     running clients may get locks: see the finding for each"
                        .to_owned()
                } else if survey.has_confirmed_group() {
                    format!("wait: locks are granted {when}")
                } else {
                    WAIT_FOR_RESTART_DELAY.to_owned()
                },
            )
        }
        None => quorum_finding(
            format!(
                "{} of {nodes} {label} are fit to vote, need {needed}",
                waits.len().max(voting)
            ),
            "fix the nodes listed above",
        ),
    }
}

pub fn even(survey: &Survey) -> Vec<Finding> {
    // During a reconfiguration, check the next list.
    let nodes = match lists(survey.probes.iter(), |node| node.status.list).pop() {
        Some((ListRole::Next, list)) => list.len(),
        _ => survey.endpoints.len(),
    };
    if nodes % 2 == 1 || nodes == 0 {
        return Vec::new();
    }
    quorum_finding(
        format!("{nodes} nodes survive the loss of {}, as {} do", nodes - nodes / 2 - 1, nodes - 1),
        format!("use {} or {} nodes; {CHANGE_NODES}", nodes - 1, nodes + 1),
    )
}

pub fn one_node(survey: &Survey) -> Vec<Finding> {
    if !matches!(&survey.endpoints[..], [only] if !only.node.is_group())
        || survey.topology_error.is_some()
    {
        return Vec::new();
    }
    quorum_finding(
        "there is one node only".to_owned(),
        format!(
            "if locking may pause while it is down, pass --ignore one-node. Otherwise use three \
             or five independent servers; {CHANGE_NODES}"
        ),
    )
}

pub fn versions_differ(survey: &Survey) -> Vec<Finding> {
    let version = |server: &ServerInfo| {
        let (name, version) = server.product()?;
        Some(format!("{name} {}", version.split('.').take(2).collect::<Vec<_>>().join(".")))
    };
    let mut versions: Vec<_> =
        survey.distinct().filter_map(|(.., server)| version(server)).collect();
    versions.sort();
    versions.dedup();
    if versions.len() < 2 {
        return Vec::new();
    }
    quorum_finding(
        format!("the nodes run {}", versions.join(" and ")),
        format!("upgrade the older ones; {RESTART}"),
    )
}
