//! Reports nodes that grant no locks yet, because they may have lost some.
//!
//! No advice offers to skip the delay: a node that has lost a held lock looks exactly like a new
//! one.

use std::time::Duration;

use super::each::each_node;
use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::{Delay, Survey};
use crate::output::format::time;

/// Why locks wait for the restart delay.
pub const WHY: &str = "this is normal on first use and after a server's start. A new client \
                       cannot tell those from a loss of data, so it waits until any lost lock \
                       would have expired";

/// The finding `what`, about a delay of these `nodes` that ends after `left`.
pub fn waiting(survey: &Survey, nodes: &[usize], what: String, left: Duration) -> Finding {
    let wait = Fix::advise(format!("wait, and run doctor again in {} s", left.as_secs() + 1));
    if nodes.iter().any(|index| survey.probes[*index].is_delayed_by_eviction) {
        let why = "a node that has evicted keys may have lost a held lock. So clients wait until \
                   their ledger of the locks there is one restart delay old";
        let fix = wait.and("if the wait returns, the client's error says why");
        return Finding::new(what, fix).because(why).temporary();
    }

    let fix = wait.and(
        "if the servers were already running, and used for these locks, look for a FLUSHALL or a \
         failover",
    );
    Finding::new(what, fix).because(WHY).temporary()
}

/// The finding about `nodes` that have yet to store the marker. `subject` says who gets no lock.
pub fn without_marker(survey: &Survey, nodes: &[usize], subject: &str) -> Finding {
    let has_just_started = |index: &usize| {
        let uptime = survey.servers[*index].field_number("uptime_in_seconds");
        uptime.is_some_and(|seconds| Duration::from_secs(seconds) < survey.ttl)
    };
    if nodes.iter().all(has_just_started) {
        return waiting(survey, nodes, format!("{subject} yet"), survey.ttl);
    }

    let what = format!("{subject} until the key {} is stored", survey.marker_key());
    let advice =
        "run doctor again. If this remains, find out why the server refuses to write that key";
    Finding::new(what, Fix::advise(advice)).because("clients need it to notice a loss of data")
}

pub fn too_young(survey: &Survey) -> Vec<Finding> {
    delays(survey, |left| ("another", left))
}

/// Like [`too_young`], but with the longest delay for all nodes, so that their findings are equal.
pub fn too_young_alike(survey: &Survey) -> Vec<Finding> {
    let known = survey.probes.iter().filter_map(|node| match node.delay? {
        Delay::EndsIn(left) => Some(left),
        Delay::NotBegun => None,
    });
    let longest = known.max().unwrap_or_default();
    delays(survey, |_| ("up to", longest))
}

/// `shown` gives the words and the time to show for a node's remaining delay.
fn delays(survey: &Survey, shown: impl Fn(Duration) -> (&'static str, Duration)) -> Vec<Finding> {
    const HIDDEN_AGE: &str = "a new client cannot tell whether this server has just restarted, so \
                              it can wait one TTL before it takes a lock here";

    each_node(survey, |index, _, server| {
        let delay = survey.probes.get(index)?.delay?;
        if server.hides_uptime() {
            let advice = "allow INFO (ACL +info). If your service shows no uptime there, keep \
                          the TTL at 30s or less, or give `run` a --wait that is longer than it";
            return Some(
                Finding::new("reports no uptime", Fix::advise(advice)).because(HIDDEN_AGE),
            );
        }
        if server.refuses_time {
            let fix = Fix::advise("allow TIME (ACL +time)");
            return Some(Finding::new("refuses TIME", fix).because(HIDDEN_AGE));
        }

        Some(match delay {
            Delay::EndsIn(left) => {
                let (bound, left) = shown(left);
                let what = format!("grants no locks for {bound} {}", time(left));
                waiting(survey, &[index], what, left)
            }
            Delay::NotBegun => without_marker(survey, &[index], "grants no locks"),
        })
    })
}
