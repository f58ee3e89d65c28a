//! Routine events with default settings raise no critical alert, although requests that do not wait
//! fail meanwhile.

use std::time::Duration;

use harness::{Group, PREFIX, ServerSet};
use redquorum::{Redlock, RedlockBuilder};

use super::alerts::{RuleTest, SCRAPE_INTERVALS, SCRAPE_SECONDS, Scrape};
use super::service::Service;
use crate::support::{diagnose, exit};

/// A service with one request and one scrape a second. Time is counted in scrapes, so a pause of
/// the machine adds none.
struct Recording {
    service: Service,
    scrapes: Vec<Scrape>,
}

impl Recording {
    fn start(builder: RedlockBuilder) -> Self {
        Self { service: Service::start(builder), scrapes: Vec::new() }
    }

    fn until_votes(&mut self, votes: usize) {
        for _ in 0..180 {
            self.service.spawn_request();
            std::thread::sleep(Duration::from_secs(1));
            let is_reached = self.service.votes() == votes;
            self.scrapes.push(self.service.scrape());
            if is_reached {
                return;
            }
        }
        panic!("never {votes} votes: {:?}", self.service.redlock.nodes());
    }

    /// Records uneventful seconds without waiting for them.
    fn fast_forward(&mut self, seconds: usize) {
        for _ in 0..seconds / SCRAPE_SECONDS {
            let _ = self.service.request();
            self.scrapes.extend(vec![self.service.scrape(); SCRAPE_SECONDS]);
        }
    }

    fn assert_nothing_critical(mut self) {
        // Alerts on rates can fire after the event.
        self.fast_forward(120);
        for interval in SCRAPE_INTERVALS {
            let mut rules = RuleTest::new(interval);
            for offset in (0..interval).step_by(5) {
                rules.add_target(&format!("offset-{offset}"), &self.scrapes[offset..], 1);
            }
            rules.never_fires("severity='critical'", self.scrapes.len());
            rules.run();
        }
    }
}

#[test]
fn a_start_on_new_servers_is_not_critical() {
    let servers = ServerSet::just_started(3);
    let mut recording = Recording::start(Redlock::builder().nodes(servers.urls()).prefix(PREFIX));
    recording.until_votes(3);
    recording.assert_nothing_critical();

    let (code, _, report) = diagnose(&servers.urls(), &["--only", "availability", "--ttl", "1h"]);
    assert_eq!(code, exit::WARNING, "a restart delay is only a warning: {report}");
}

#[test]
fn a_rolling_restart_is_not_critical() {
    let servers = ServerSet::start(3);
    let mut recording = Recording::start(Redlock::builder().nodes(servers.urls()).prefix(PREFIX));
    recording.until_votes(3);
    for server in servers.iter() {
        server.stop();
        recording.until_votes(2);
        server.restart();
        recording.until_votes(3);
    }
    recording.assert_nothing_critical();
}

/// Several Sentinels could split their votes, and would then try again only after minutes.
#[test]
fn a_sentinel_failover_is_not_critical() {
    let group = Group::with_defaults(3, 1);
    group.sentinels()[0].command(&[
        "SENTINEL",
        "SET",
        Group::NAME,
        "down-after-milliseconds",
        "30000",
    ]);
    // The manual recommends this TTL for groups. It makes the pause 20 s longer than the default
    // does.
    let mut recording = Recording::start(
        Redlock::builder().nodes([group.url()]).prefix(PREFIX).ttl(Duration::from_secs(30)),
    );
    recording.until_votes(1);
    // Keeps the pause of the group's first use apart from that of the failover.
    recording.fast_forward(60);

    group[0].kill9();
    recording.until_votes(0);
    recording.until_votes(1);
    recording.assert_nothing_critical();
}
