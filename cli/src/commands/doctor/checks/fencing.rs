//! Checks the fencing counters that the nodes store.

use std::time::Duration;

use crate::commands::doctor::change::Change;
use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::Survey;
use crate::output::format::{sanitize, time};

/// A fencing counter is reported as invalid if it is further than this ahead of the most advanced
/// clock. The margin allows for other clients' clocks.
const MAX_COUNTER_LEAD_MICROS: f64 = 60e6;

/// The most invalid counters that are reported per node.
const MAX_COUNTERS_SHOWN: usize = 10;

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
            let advice = if others.count() > survey.endpoints.len() / 2 {
                "a majority of the nodes has such a value, so your database may have stored tokens \
                 that high. Stop the lock's clients, delete the counter on all nodes, and reset \
                 any such tokens, since the new ones are smaller"
            } else {
                "find out what wrote it. Unless another program needs it, delete it"
            };
            let fix =
                Fix::advise(advice).run(endpoint, server, &[Change::DeleteCounter(name.clone())]);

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
            findings.push(Finding::new(what, fix).on(index));
        }
    }
    findings
}
