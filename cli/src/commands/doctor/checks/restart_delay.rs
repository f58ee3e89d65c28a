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

/// The advice for a delay that ends after `left`.
pub fn wait(left: Duration) -> Fix {
    Fix::advise(format!(
        "wait, and run doctor again in {} s. If the servers were already running and in use, look \
         for a FLUSHALL or a failover",
        left.as_secs() + 1
    ))
}

pub fn too_young(survey: &Survey) -> Vec<Finding> {
    delays(survey, |left| waiting("another", left))
}

/// Like [`too_young`], but with the longest delay for all nodes, so that their findings are equal.
pub fn too_young_alike(survey: &Survey) -> Vec<Finding> {
    let known = survey.probes.iter().filter_map(|node| match node.delay? {
        Delay::EndsIn(left) => Some(left),
        Delay::NotBegun => None,
    });
    let longest = known.max().unwrap_or_default();
    delays(survey, |_| waiting("up to", longest))
}

fn waiting(bound: &str, left: Duration) -> Finding {
    Finding::new(format!("grants no locks for {bound} {}", time(left)), wait(left)).temporary()
}

/// `describe` makes the finding for a delay whose end is known.
fn delays(survey: &Survey, describe: impl Fn(Duration) -> Finding) -> Vec<Finding> {
    const HIDDEN_AGE: &str = "a new client cannot tell whether this server has just restarted, so \
                              it can wait one TTL before it takes a lock here";

    each_node(survey, |index, _, server| {
        let delay = survey.probes.get(index)?.delay?;
        if server.hides_uptime() {
            let advice = "allow INFO (ACL +info). If your service shows no uptime there, give \
                          `run` a --wait that is longer than the TTL";
            return Some(
                Finding::new("reports no uptime", Fix::advise(advice)).because(HIDDEN_AGE),
            );
        }
        if server.refuses_time {
            let fix = Fix::advise("allow TIME (ACL +time)");
            return Some(Finding::new("refuses TIME", fix).because(HIDDEN_AGE));
        }

        Some(match delay {
            Delay::EndsIn(left) => describe(left),
            Delay::NotBegun => {
                let what =
                    format!("grants no locks until it has stored the key {}", survey.marker_key());
                let fix = Fix::advise("check that it accepts writes to this key from this user");
                Finding::new(what, fix).because("clients need this key to notice a loss of data")
            }
        })
    })
}
