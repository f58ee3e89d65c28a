//! Faults of the nodes together.

use std::time::Duration;

use redquorum::{Health, NodeVote};

use super::model::{Finding, Fix, Survey};
use super::node_checks::is_replica;
use super::probe::{Clock, ServerInfo};
use crate::client::nodes::{NodeProbe, lists};
use crate::output::format::{count, sanitize, time};

/// Clocks that agree with NTP are off by milliseconds.
const OFFSET: f64 = 1e6;

/// Half of the allowance that the library makes for clocks of different rates.
pub const RATE: f64 = 0.005;

/// By so much a counter may be ahead of the foremost clock, and be honest: clocks are read by several.
const COUNTER_AHEAD: f64 = 60e6;

/// Of more clients at one step only the number is told.
const CLIENTS_SHOWN: usize = 5;

/// Of more counters of one node nothing is said.
const COUNTERS_SHOWN: usize = 10;

/// By so much a client's clock may move fencing tokens ahead of the foremost node's.
const TOKENS: f64 = 10e6;

fn of_set(what: String, fix: impl Into<String>) -> Vec<Finding> {
    vec![Finding { node: None, what, fix: Fix::advice(fix) }]
}

pub fn same_server(survey: &Survey) -> Vec<Finding> {
    let doubles = survey.reachable().filter_map(|(index, endpoint, _)| {
        let first = survey.duplicate_of(index)?;
        Some(Finding {
            node: Some(index),
            what: format!("is the same server as n{}", first + 1),
            fix: Fix::advice(format!(
                "take {} from the list of nodes, or name another server",
                endpoint.name
            )),
        })
    });
    doubles.collect()
}

/// A replica is a copy, too, and told as a replica.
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
            what: format!("carries the marker of n{}: it was started from a copy of its data", first + 1),
            fix: Fix::command(endpoint.delete(format!("{}redquorum:node", survey.prefix).as_bytes()))
                .and("it then votes again after the restart delay"),
        })
    });
    copies.collect()
}

/// The clocks that could be read, and the one in the middle.
fn clocks(survey: &Survey, of: impl Fn(&Clock) -> f64) -> (Vec<(usize, Clock)>, f64) {
    let read: Vec<_> =
        survey.distinct().filter_map(|(index, _, server)| Some((index, server.clock?))).collect();
    let mut values: Vec<_> = read.iter().map(|(_, clock)| of(clock)).collect();
    values.sort_by(f64::total_cmp);
    let middle = values.get(values.len() / 2).copied().unwrap_or_default();
    (read, middle)
}

/// Servers take their time from their machine.
fn synchronise(survey: &Survey, index: usize) -> Fix {
    let host = survey.endpoints[index].host.as_deref().unwrap_or("this machine");
    Fix::advice(format!("synchronise the clock of {host} with NTP: start chrony or systemd-timesyncd there"))
}

pub fn clock_offset(survey: &Survey) -> Vec<Finding> {
    let (read, middle) = clocks(survey, |clock| clock.ahead);
    let off = read.into_iter().filter_map(|(index, clock)| {
        let off = clock.ahead - middle;
        (off.abs() > OFFSET + clock.uncertainty).then(|| Finding {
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
    let (read, middle) = clocks(survey, |clock| clock.gains);
    // The one in the middle was read no better than the others.
    let of_the_middle = read.iter().map(|(_, clock)| clock.rate_uncertainty).fold(0.0, f64::max);
    let off = read.into_iter().filter_map(|(index, clock)| {
        let off = clock.gains - middle;
        (off.abs() > RATE + clock.rate_uncertainty + of_the_middle).then(|| Finding {
            node: Some(index),
            what: format!(
                "its clock runs {:.1} % {} than the others",
                off.abs() * 100.0,
                if off > 0.0 { "faster" } else { "slower" }
            ),
            fix: synchronise(survey, index),
        })
    });
    off.collect()
}

/// A quorum of nodes that hold back each client which has met no others. If all nodes are behind, this machine is
/// probably ahead: that is another fault.
pub fn fencing_clocks(survey: &Survey) -> Vec<Finding> {
    let (read, _) = clocks(survey, |clock| clock.ahead);
    let behind: Vec<_> = read.iter().filter(|(_, clock)| clock.ahead < -TOKENS - clock.uncertainty).collect();
    if behind.len() <= survey.endpoints.len() / 2 || behind.len() == read.len() {
        return Vec::new();
    }
    let finding = |(index, clock): &(usize, Clock)| Finding {
        node: Some(*index),
        what: format!(
            "its clock is {} behind this machine's, and so are those of a quorum",
            micros(clock.ahead)
        ),
        fix: synchronise(survey, *index),
    };
    behind.into_iter().map(finding).collect()
}

pub fn client_clock(survey: &Survey) -> Vec<Finding> {
    let (read, middle) = clocks(survey, |clock| clock.ahead);
    if read.is_empty() || middle.abs() <= TOKENS {
        return Vec::new();
    }
    let way = if middle < 0.0 { "ahead of" } else { "behind" };
    of_set(
        format!("the clock of this machine is {} {way} the nodes'", micros(middle)),
        "synchronise this machine's clock with NTP: start chrony or systemd-timesyncd",
    )
}

/// Counters that are unreadable, or ahead of every clock. A client draws numbers that are ten seconds ahead of the foremost
/// node at most, and each token is one more than the last.
pub fn fencing_counter(survey: &Survey) -> Vec<Finding> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let ahead = survey.distinct().filter_map(|(.., server)| Some(server.clock?.ahead)).fold(0.0, f64::max);
    let most = now.as_micros() as f64 + ahead + COUNTER_AHEAD;
    let mut findings = Vec::new();
    for (index, endpoint, server) in survey.distinct() {
        let mut far: Vec<_> = server
            .counters
            .iter()
            .filter(|(_, number)| number.is_none_or(|number| number as f64 > most))
            .collect();
        far.sort();
        for (name, number) in far.into_iter().take(COUNTERS_SHOWN) {
            let others = survey.distinct().filter(|(_, _, server)| {
                server.counters.get(name).copied().flatten().is_some_and(|number| number as f64 > most)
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
                    let by = time(Duration::from_micros((number as f64 - now.as_micros() as f64) as u64));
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
    // The one that completes a quorum decides.
    let Some(deciding) = took.get(survey.endpoints.len() / 2).copied() else { return Vec::new() };
    if deciding * 10 <= survey.ttl {
        return Vec::new();
    }
    of_set(
        format!("a quorum answers after {}, which is slow for a TTL of {:?}", time(deciding), survey.ttl),
        format!(
            "use a TTL of {:?} or more (--ttl, or `ttl` of the builder), or nearer nodes",
            deciding.max(Duration::from_millis(1)) * 10
        ),
    )
}

/// Nodes that take no lock for a reason that no other fault names.
pub fn refuses_locks(survey: &Survey, named: &[usize]) -> Vec<Finding> {
    let refusing = survey.probes.iter().enumerate().filter(|(index, _)| !named.contains(index));
    let findings = refusing.filter_map(|(index, node)| {
        let why = match (&node.refused, &node.status.health) {
            (Some(why), _) | (None, Health::Down(why)) => why.clone(),
            (None, Health::Suspect | Health::Connecting) => "it is silent".to_owned(),
            _ => return None,
        };
        let fix = if why.contains("LOADING") {
            "wait until it has loaded its data"
        } else if why.contains("no connection within") {
            "set a longer connect timeout, or use a nearer node"
        } else {
            "fix the cause that the server names; its log may have details"
        };
        Some(Finding { node: Some(index), what: format!("takes no locks: {why}"), fix: Fix::advice(fix) })
    });
    findings.collect()
}

pub fn no_majority(survey: &Survey) -> Vec<Finding> {
    let lists = lists(survey.probes.iter(), |node| node.status.list);
    lists.into_iter().flat_map(|(called, list)| no_majority_of(survey, called, &list)).collect()
}

fn no_majority_of(survey: &Survey, called: &str, probes: &[&NodeProbe]) -> Vec<Finding> {
    // Nothing was seen if the library refuses the list: one server is named twice then.
    let (nodes, voting) = match probes.is_empty() {
        true => {
            (survey.endpoints.len(), survey.distinct().filter(|(.., server)| !is_replica(server)).count())
        }
        false => (probes.len(), probes.iter().filter(|node| node.votes()).count()),
    };
    let needed = nodes / 2 + 1;
    if voting >= needed {
        return Vec::new();
    }
    // Those that vote later, if nothing else is wrong with them. How long that takes may not be known.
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
    let seen_uptime = survey.reachable().all(|(.., server)| server.info.contains_key("uptime_in_seconds"));
    match waits.get(needed - 1) {
        Some(wait) => {
            let when = match *wait {
                Duration::MAX => "when their markers can be written".to_owned(),
                wait => format!("in {}", time(wait)),
            };
            of_set(
                format!(
                    "{voting} of {nodes}{called} nodes vote now, need {needed}: a quorum can vote {when}"
                ),
                if !seen_uptime {
                    "some nodes report no uptime: see the finding for each".to_owned()
                } else if survey.has_confirmed_group() {
                    format!("wait: locks are granted {when}")
                } else {
                    "wait for the restart delay; if the nodes were just set up and hold nothing, use --no-restart-delay"
                        .to_owned()
                },
            )
        }
        None => of_set(
            format!("{} of {nodes}{called} nodes are fit to vote, need {needed}", waits.len().max(voting)),
            "fix the nodes listed above",
        ),
    }
}

/// A client's own name, the short names of its lists, and that of its prefix, which may be empty.
pub fn parts_of_name(name: &str) -> Option<(&str, &str, &str)> {
    let (name, lists) = name.rsplit_once('@')?;
    let (lists, prefix) = lists.split_once('/').unwrap_or((lists, ""));
    Some((name, lists, prefix))
}

/// The clients that do not have the doctor's lists. They have the present list only, the next list only, another list, too,
/// or no list of the doctor's.
fn other_steps(survey: &Survey) -> [Vec<String>; 4] {
    let mut steps = [const { Vec::new() }; 4];
    let (present, next) = &survey.lists;
    let mut clients: Vec<_> =
        survey.distinct().flat_map(|(.., server)| server.clients.iter().flatten()).collect();
    clients.sort();
    clients.dedup();
    for (name, host) in clients {
        let Some((name, lists, prefix)) = parts_of_name(name) else { continue };
        if prefix != survey.short_prefix {
            continue;
        }
        let has = |wanted: &String| lists.split('+').any(|list| list == wanted);
        let step = match (has(present), next.as_ref().map(has), lists.contains('+')) {
            (true, Some(true), _) | (true, None, false) => continue,
            (false, Some(false) | None, _) => 3,
            (.., true) => 2,
            (true, ..) => 0,
            (false, ..) => 1,
        };
        steps[step].push(format!("{name} at {host}"));
    }
    steps
}

pub fn step_skipped(survey: &Survey) -> Vec<Finding> {
    let [present, next, ..] = other_steps(survey);
    if present.is_empty() || next.is_empty() {
        return Vec::new();
    }
    let what = "some clients have the present list only, and others the next list only";
    of_set(what.to_owned(), "give both lists to all of them at once, or stop those with one of the lists")
}

pub fn step_open(survey: &Survey) -> Vec<Finding> {
    let called = ["the present list only", "the next list only", "another list, too"];
    let steps = other_steps(survey);
    let told: Vec<_> = steps.iter().zip(called).filter_map(|(clients, has)| told(clients, has)).collect();
    if told.is_empty() {
        return Vec::new();
    }
    of_set(told.join(", "), "wait until all clients have the lists that this command has, then check again")
}

pub fn other_lists(survey: &Survey) -> Vec<Finding> {
    let [.., others] = other_steps(survey);
    let told = told(&others, "none of these lists of nodes");
    let fix = "if they use the same locks, give them the same nodes, written in the same way";
    told.map_or_else(Vec::new, |told| of_set(told, fix))
}

/// How many clients have something, and the names of some. `None` for no client.
fn told(clients: &[String], what: &str) -> Option<String> {
    let has = if clients.len() == 1 { "has" } else { "have" };
    let more = if clients.len() > CLIENTS_SHOWN { ", …" } else { "" };
    let some = clients.iter().take(CLIENTS_SHOWN).map(String::as_str).collect::<Vec<_>>().join(", ");
    (!clients.is_empty()).then(|| format!("{} {has} {what} ({some}{more})", count(clients.len(), "client")))
}

pub fn even(survey: &Survey) -> Vec<Finding> {
    // In a change of nodes, the list that stays is judged.
    let nodes = match lists(survey.probes.iter(), |node| node.status.list).pop() {
        Some((" next", list)) => list.len(),
        _ => survey.endpoints.len(),
    };
    if nodes % 2 == 1 || nodes == 0 {
        return Vec::new();
    }
    of_set(
        format!("{nodes} nodes survive the loss of {}, as {} do", nodes - nodes / 2 - 1, nodes - 1),
        format!("add one node, or take one away, on all clients at once: {} or {}", nodes - 1, nodes + 1),
    )
}

pub fn one_node(survey: &Survey) -> Vec<Finding> {
    if !matches!(&survey.endpoints[..], [only] if !only.node.is_group()) || survey.topology_error.is_some() {
        return Vec::new();
    }
    of_set("there is one node only".to_owned(), "name three or five independent servers on all clients")
}

pub fn versions_differ(survey: &Survey) -> Vec<Finding> {
    let version = |server: &ServerInfo| {
        let (name, version) = server.product()?;
        Some(format!("{name} {}", version.split('.').take(2).collect::<Vec<_>>().join(".")))
    };
    let mut versions: Vec<_> = survey.distinct().filter_map(|(.., server)| version(server)).collect();
    versions.sort();
    versions.dedup();
    if versions.len() < 2 {
        return Vec::new();
    }
    of_set(format!("the nodes run {}", versions.join(" and ")), "upgrade the older ones, one at a time")
}
