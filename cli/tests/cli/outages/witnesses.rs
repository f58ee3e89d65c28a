//! Everything that must notice a node's outage: with that node alone, and as the first of three.

use std::thread;
use std::time::Duration;

use harness::{Poller, ServerSet, Sharded};
use redquorum::{AcquireError, Redlock};

use super::alerts::{RuleTest, SCRAPE_INTERVALS, SCRAPE_SECONDS, Scrape};
use super::service::Service;
use crate::support::*;

/// For how long an outage is recorded, on the clock of the alerts.
const RECORDED_SECONDS: usize = 300;
/// For how long the client is idle before that.
const IDLE_SECONDS: usize = 120;

/// What shows an outage to a client that is already connected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sign {
    /// Its probes, so that even an idle client knows.
    Probe,
    FirstRequest,
    /// Only the errors of its requests. The node still counts as voting, since it may grant other
    /// keys.
    EachRequest,
}

/// How an outage must be reported.
pub struct Outage {
    pub sign: Sign,
    /// A part of `{error}`.
    pub error: &'static str,
    /// The check of `doctor`, and a part of its finding.
    pub finding: (&'static str, &'static str),
}

struct Deployment {
    urls: Vec<String>,
    service: Service,
    before_outage: Scrape,
}

pub struct Witnesses {
    alone: Deployment,
    of_three: Deployment,
    _healthy: ServerSet,
}

impl Witnesses {
    /// Returns once the node at `url` votes.
    pub fn of(url: String) -> Self {
        let healthy = ServerSet::with_prefix(2, Sharded::PREFIX);
        let alone = Deployment::start(vec![url.clone()]);
        let of_three = Deployment::start([vec![url], healthy.urls()].concat());
        Self { alone, of_three, _healthy: healthy }
    }

    pub fn assert_outage(&self, outage: &Outage) {
        let (alone, of_three) = thread::scope(|scope| {
            let of_three = scope.spawn(|| self.of_three.assert_outage(outage));
            (self.alone.assert_outage(outage), of_three.join().expect("reported as one of three"))
        });
        let end = IDLE_SECONDS + RECORDED_SECONDS;
        for interval in SCRAPE_INTERVALS {
            let mut rules = RuleTest::new(interval);
            rules.add_target("alone", &alone, SCRAPE_SECONDS);
            rules.add_target("of_three", &of_three, SCRAPE_SECONDS);
            if outage.sign == Sign::EachRequest {
                rules.fires("job='alone',severity='critical'", IDLE_SECONDS + 180);
            } else {
                // At 15 s, this leaves 10 s of two minutes for the client to notice, and 15 s for
                // the first scrape. The alert must not depend on failed requests, since callers may
                // give up first.
                rules.fires(
                    "job='alone',severity='critical',outcome=''",
                    IDLE_SECONDS + interval + 80,
                );
            }
            let warning = "job='of_three',alertname=~'RedquorumNode(Down|NotVoting)'";
            if interval == SCRAPE_SECONDS {
                rules.fires(warning, end);
            } else {
                // Rare scrapes can show a node that keeps reconnecting as down and as not voting in
                // turn.
                rules.has_fired(warning, end);
            }
            rules.never_fires("job='of_three',severity='critical'", end);
            rules.run();
        }
    }

    /// The same clients must work again.
    pub fn assert_recovery(&self) {
        self.alone.until_all_vote();
        self.of_three.until_all_vote();
        eventually("doctor finds nothing", || self.alone.doctor().0 == 0);
    }
}

impl Deployment {
    fn start(urls: Vec<String>) -> Self {
        let builder =
            Redlock::builder().nodes(urls.clone()).prefix(Sharded::PREFIX).allow_other_lists();
        let mut deployment =
            Self { urls, service: Service::start(builder), before_outage: Scrape::new() };
        deployment.until_all_vote();
        deployment.before_outage = deployment.service.scrape();
        deployment
    }

    fn until_all_vote(&self) {
        let Self { urls, service, .. } = self;
        self.until("all vote", || {
            service.votes() == urls.len()
                && service.redlock.has_quorum()
                && service.request().is_ok()
        });
    }

    #[track_caller]
    fn until(&self, what: &str, condition: impl FnMut() -> bool) {
        let Self { service, .. } = self;
        assert!(
            Poller::new(TIMEOUT).block_until(condition),
            "never: {what}: {:?}: {:?}",
            service.request(),
            service.redlock.nodes()
        );
    }

    fn doctor(&self) -> (i32, serde_json::Value) {
        let (code, _, report) =
            diagnose(&self.urls, &["--prefix", Sharded::PREFIX, "--only", "availability"]);
        (code, report)
    }

    /// Returns the metrics of the idle time, and then those from the moment at which the client has
    /// noticed the outage.
    fn assert_outage(&self, outage: &Outage) -> Vec<Scrape> {
        let Self { urls, service, .. } = self;
        let has_quorum = urls.len() > 1;
        if outage.sign != Sign::EachRequest {
            self.until("the client notices", || {
                if outage.sign == Sign::FirstRequest {
                    let _ = service.request();
                }
                service.votes() == urls.len() - 1 && service.redlock.has_quorum() == has_quorum
            });
        }
        if has_quorum {
            self.until("the others grant", || service.request().is_ok());
        } else {
            self.until(outage.error, || {
                service.request().is_err_and(|error| error.with_cure().contains(outage.error))
            });
        }

        let mut scrapes = vec![self.before_outage.clone(); IDLE_SECONDS / SCRAPE_SECONDS];
        for _ in 0..=RECORDED_SECONDS / SCRAPE_SECONDS {
            let result = service.request();
            if !has_quorum {
                let error = result.expect_err("the only node grants nothing");
                assert!(matches!(error, AcquireError::NoQuorum { .. }), "{error:#}");
                assert!(!error.is_contention() && !error.is_overload(), "{error:#}");
            }
            // Spreads the scrapes over some probes and reconnections, which must not reset an
            // alert.
            thread::sleep(Duration::from_millis(250));
            scrapes.push(service.scrape());
        }

        let check = run_to_end(cli_with(urls, &["--prefix", Sharded::PREFIX, "nodes", "--check"]));
        assert_eq!(code(&check), if has_quorum { 0 } else { exit::NO_QUORUM }, "{check:?}");
        let (code, report) = self.doctor();
        let (fault, words) = outage.finding;
        let first = &report["findings"][0];
        let text = format!("{} {}", first["what"], first["mend"]);
        assert!(
            code == exit::DANGER && first["fault"] == fault && text.contains(words),
            "{report}"
        );
        scrapes
    }
}
