//! Checks of the settings that determine how long a replicated group's failover takes, or that
//! prevent a failover or stop locks.

use std::time::Duration;

use redquorum::protocol::nodes::group::CONFIRMATION_VALIDITY;

use super::each::each_group;
use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::Survey;
use crate::output::format::count;

/// The estimated time that the Sentinels or the cluster need to elect a new primary.
const ELECTION: Duration = Duration::from_secs(1);

/// The TTL that the manual advises for a group, and the time to detect a failure that it allows
/// for. No advice is lower, since a server can hide settings that lengthen a failover.
const ADVISED_TTL_SECS: f64 = 30.0;
const ADVISED_DETECTION_SECS: f64 = 5.0;

/// The assumed speed of a full synchronisation, in bytes of the primary's memory per second.
const SYNC_RATE: u64 = 50_000_000;

/// A lock survives an outage if its TTL is at least this multiple of the outage's length.
///
/// `run` stops its command 0.74 TTL after the last renewal. A group's locks are renewed after a
/// fortieth of the TTL, but less often if they are many or the TTL is short. So this allows for a
/// renewal that is 0.1 TTL old when the outage begins, and for a first retry that is 0.05 TTL late.
const TTL_PER_OUTAGE: f64 = 1.8;

/// Like [`TTL_PER_OUTAGE`], for an address without `confirm`. Locks are then renewed only after a
/// third of the TTL.
const TTL_PER_OUTAGE_UNCONFIRMED: f64 = 2.9;

/// Reports the TTL that a held lock needs to survive a failover. Applies to a single node only:
/// with several, the others keep the lock valid.
pub fn failover_ttl(survey: &Survey) -> Vec<Finding> {
    if survey.endpoints.len() > 1 {
        return Vec::new();
    }

    each_group(survey, |index, group| {
        // Nothing can replace a primary without replicas.
        if group.replicas.is_empty() {
            return None;
        }

        let is_confirmed = group.confirm > Some(0);
        let outage = Outage::estimate(survey, index, is_confirmed);
        let factor = if is_confirmed { TTL_PER_OUTAGE } else { TTL_PER_OUTAGE_UNCONFIRMED };
        let needed_ttl = (outage.time.as_secs_f64() * factor).ceil();

        Some(if outage.includes_detection {
            known_outage(&outage, survey.ttl, needed_ttl)
        } else {
            unknown_detection(factor, needed_ttl)
        })
    })
}

/// The time in which a group that fails over extends no locks.
struct Outage {
    time: Duration,
    /// Whether the group has shown how long it takes to detect a crash.
    includes_detection: bool,
    /// What lengthens it, with the values.
    causes: Vec<String>,
    /// The settings that can shorten it.
    settings: Vec<&'static str>,
}

impl Outage {
    fn estimate(survey: &Survey, index: usize, is_confirmed: bool) -> Self {
        let mut outage = Self {
            time: ELECTION,
            includes_detection: false,
            causes: Vec::new(),
            settings: Vec::new(),
        };
        if let Some(Detection { time, setting, value }) = detection(survey, index) {
            outage.includes_detection = true;
            outage.add_setting(time, setting, value);
        }
        if !is_confirmed {
            return outage;
        }

        // The new primary waits out its predecessor's confirmation, and needs a replica in sync.
        outage.time = outage.time.saturating_add(CONFIRMATION_VALIDITY);
        let delay = sync_delay(survey, index);
        if delay > 0 {
            outage.add_setting(
                Duration::from_secs(delay),
                "repl-diskless-sync-delay",
                delay.into(),
            );
        }
        let copy = copy_time(survey, index);
        if copy > 0 {
            outage.time = outage.time.saturating_add(Duration::from_secs(copy));
            outage.causes.push(format!("an estimated {copy} s to copy the data to a replica"));
        }
        outage
    }

    fn add_setting(&mut self, time: Duration, setting: &'static str, value: u128) {
        self.time = self.time.saturating_add(time);
        self.causes.push(format!("{setting} {value}"));
        self.settings.push(setting);
    }
}

/// Says whether `ttl` outlasts the outage, for which it needs `needed_ttl` seconds.
fn known_outage(outage: &Outage, ttl: Duration, needed_ttl: f64) -> Finding {
    let duration = format!(
        "would take about {:.0} s to fail over ({})",
        outage.time.as_secs_f64(),
        outage.causes.join(", ")
    );
    if ttl.as_secs_f64() >= needed_ttl {
        let what = format!("{duration}, which a TTL of {ttl:?} outlasts");
        return Finding::new(what, Fix::advise("there is nothing to do"));
    }

    let fate = if ttl <= outage.time { "would be lost" } else { "could be lost" };
    let what = format!("{duration}, so locks with a TTL of {ttl:?} {fate}");
    let advice = format!(
        "to keep them, lower {} throughout the group, or use a TTL of {}s, which includes a \
         margin. New locks wait at least one TTL after a failover, and up to one after a holder's \
         crash. If your service has another TTL, pass it as --ttl",
        outage.settings.join(" and "),
        needed_ttl.max(ADVISED_TTL_SECS)
    );
    Finding::new(what, Fix::advise(advice).raises_ttl())
}

/// Gives the formula for the TTL. The rest of the outage needs `needed_ttl` seconds of it.
fn unknown_detection(factor: f64, needed_ttl: f64) -> Finding {
    let base = needed_ttl.max((ADVISED_TTL_SECS - factor * ADVISED_DETECTION_SECS).floor());
    let example = (base + factor * ADVISED_DETECTION_SECS).ceil();
    let what = "does not show whether it fails over automatically, or how soon";
    let advice = format!(
        "if it does, find out the time T in which a failure is detected. With Sentinel, that is \
         down-after-milliseconds, and in a cluster 1.5 × cluster-node-timeout. For a hosted \
         server, ask your provider. Held locks need a TTL of {factor} × T + {base} s: for example, \
         {example} s if T is {ADVISED_DETECTION_SECS} s"
    );
    Finding::new(what, Fix::advise(advice).raises_ttl())
}

/// How long it takes to detect a crash of the primary, and the setting responsible.
struct Detection {
    time: Duration,
    setting: &'static str,
    value: u128,
}

fn detection(survey: &Survey, index: usize) -> Option<Detection> {
    if let Some(time) =
        survey.members.get(index)?.seeds.iter().filter_map(|seed| seed.down_after).max()
    {
        return Some(Detection {
            time,
            setting: "down-after-milliseconds",
            value: time.as_millis(),
        });
    }
    let in_cluster = survey
        .servers_of(index)
        .filter(|(_, server)| server.setting("cluster-enabled") == Some("1"));
    let millis =
        in_cluster.filter_map(|(_, server)| server.setting_number("cluster-node-timeout")).max()?;
    // Add half the timeout, which the cluster's nodes may need to exchange their failure reports.
    let time = Duration::from_millis(millis.saturating_add(millis / 2));
    Some(Detection { time, setting: "cluster-node-timeout", value: millis.into() })
}

/// The longest delay, in seconds, before a new primary starts the full synchronisation of its first
/// replica.
fn sync_delay(survey: &Survey, index: usize) -> u64 {
    let diskless = survey
        .servers_of(index)
        .filter(|(_, server)| server.setting("repl-diskless-sync") == Some("yes"));
    diskless
        .filter_map(|(_, server)| server.setting_number("repl-diskless-sync-delay"))
        .max()
        .unwrap_or(0)
}

/// Estimates the seconds that a full synchronisation takes once it has begun, from the size of the
/// data and from the duration of the last snapshot. A snapshot is written and then loaded, so that
/// duration counts twice, less a second for its rounding.
fn copy_time(survey: &Survey, index: usize) -> u64 {
    let estimates = survey.servers_of(index).map(|(_, server)| {
        let number = |field| server.setting_number(field).unwrap_or(0);
        (number("used_memory") / SYNC_RATE)
            .max(number("rdb_last_bgsave_time_sec").saturating_sub(1).saturating_mul(2))
    });
    estimates.max().unwrap_or(0)
}

/// Reports settings that would prevent a failed primary from being replaced.
pub fn no_failover(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, group| {
        let seeds = &survey.members.get(index).filter(|members| !members.seeds.is_empty())?.seeds;
        let all_replicas_have = |name, value| {
            let mut settings =
                survey.replicas_of(index).map(|(_, server)| server.setting(name)).peekable();
            settings.peek().is_some() && settings.all(|setting| setting == Some(value))
        };
        let quorums: Vec<_> = seeds.iter().filter_map(|seed| seed.quorum).collect();
        let is_sentinel = seeds.iter().any(|seed| seed.down_after.is_some());

        let (cause, fix) = match quorums.first() {
            // With `confirm`, the check `unconfirmed` reports this.
            _ if group.replicas.is_empty() && group.unconfirmed.is_none() => (
                "no replica is connected to it".to_owned(),
                "add replicas, or start those that are down",
            ),
            Some((needed, known)) if quorums.iter().all(|(needed, known)| needed > known) => (
                format!(
                    "its quorum is {needed}, but it has {}",
                    count(*known as usize, "Sentinel")
                ),
                "start the missing Sentinels, or lower the quorum with SENTINEL SET on each. \
                 Sentinels find each other only if they can log in to the primary",
            ),
            _ if is_sentinel && all_replicas_have("slave_priority", "0") => (
                "every replica has replica-priority 0".to_owned(),
                "raise it on the replicas that may be promoted",
            ),
            _ if !is_sentinel && all_replicas_have("cluster-replica-no-failover", "yes") => (
                "every replica has cluster-replica-no-failover yes".to_owned(),
                "set it to no on the replicas that may be promoted",
            ),
            _ => return None,
        };
        Some(Finding::new(format!("cannot fail over: {cause}"), Fix::advise(fix)))
    })
}

pub fn full_coverage(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, _| {
        let mut shards = survey.servers_of(index).filter(|(_, server)| server.has_other_shards);
        shards
            .find(|(_, server)| server.setting("cluster-require-full-coverage") == Some("yes"))?;
        let advice = "if locks must go on meanwhile, set it to no on every server of the cluster. \
                      Other applications then find only some of their keys available";
        Some(Finding::new("has cluster-require-full-coverage yes", Fix::advise(advice)))
    })
}

pub fn min_replicas(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, group| {
        let servers = survey.servers_of(index).filter_map(|(endpoint, server)| {
            Some((
                &*endpoint.name,
                server.setting_number("min-replicas-to-write").filter(|wanted| *wanted > 0)?,
            ))
        });
        let (names, wanted): (Vec<_>, Vec<_>) = servers.unzip();
        let wanted = wanted.into_iter().max()?;
        let confirm = u64::from(group.confirm.unwrap_or(0));

        let advice = if wanted <= confirm {
            format!("there is nothing to do, since confirm={confirm} needs as many replicas")
        } else {
            format!(
                "unless your other data needs that many copies, lower it to {confirm} on these \
                 servers"
            )
        };
        let what = format!("has min-replicas-to-write {wanted} on {}", names.join(", "));
        Some(Finding::new(what, Fix::advise(advice)))
    })
}
