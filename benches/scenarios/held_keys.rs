//! The rate of free locks while some attempts find their key held. A held key fails a whole `MSETEX`, so the client is
//! compared with one that may not use the command.

use redquorum_bench::baseline::Baseline;
use redquorum_bench::goal::Goal;
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::nodes::N;
use redquorum_bench::ours::{HELD_KEYS, How, Ours, held_key};
use redquorum_bench::results::{BASELINE, HEALTHY, OURS, ratio};
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{self, Table};

const UNBATCHED: &str = "without MSETEX";

/// No worse, but for the spread between equal clients.
const GOAL: Goal = Goal::AtLeast(0.95);

pub fn run(settings: &Settings) -> crate::Outcome {
    let rows = compare(&[64], settings, async |nodes| {
        let mut hold = vec!["MSET".to_owned()];
        hold.extend((0..HELD_KEYS).flat_map(|number| [held_key(number), "another client".to_owned()]));
        for server in nodes.healthy() {
            server.command(&hold);
        }
        let mut entrants =
            vec![Entrant::new(BASELINE, HEALTHY, N, Baseline::connect(&nodes.urls(N), None).await?)];
        for percent in [1, 20] {
            for (who, urls) in [(OURS, nodes.urls(N)), (UNBATCHED, nodes.urls_without(N, "msetex"))] {
                let client = Ours::connect(&urls, How::AmongHeld(percent)).await?;
                entrants.push(Entrant::new(who, &format!("{percent} % held"), N, client));
            }
        }
        Ok(entrants)
    })?;
    println!("{}", table::cycles(&rows));
    let mut goals = Table::new(["64 tasks", "rate to that without MSETEX", "goal"]);
    for pair in rows.windows(2).filter(|pair| pair[1].who == UNBATCHED) {
        let rate = ratio(&pair[0], &pair[1], |round| round.rate);
        let case = format!("{}, {}", pair[0].situation, pair[0].runtime);
        goals.push([case, format!("{rate:.2}"), GOAL.judge(&[rate])]);
    }
    println!("{goals}");
    Ok(())
}
