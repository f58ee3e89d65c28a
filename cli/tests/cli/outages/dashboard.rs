//! The shipped dashboard tells "all is well" from "no client reports".

use harness::{PREFIX, ServerSet};
use redquorum::Redlock;
use serde_json::Value;

use super::alerts::RuleTest;
use super::service::Service;
use crate::support::{eventually, good};

fn panels() -> Vec<Value> {
    let path = harness::top().join("deploy/grafana/dashboard.json");
    let text = std::fs::read_to_string(path).expect("the dashboard");
    let dashboard: Value = serde_json::from_str(&text).expect("JSON");
    dashboard["panels"].as_array().expect("panels").clone()
}

fn targets(panel: &Value) -> &[Value] {
    panel["targets"].as_array().expect("targets")
}

/// The query as Grafana sends it for one job.
fn query(target: &Value, job: &str) -> String {
    target["expr"].as_str().expect("a query").replace("$job", job).replace("$__rate_interval", "4m")
}

#[test]
fn each_panel_has_a_description_and_suits_a_scrape_every_minute() {
    for panel in panels() {
        assert!(panel["description"].is_string(), "{panel}");
        for target in targets(&panel) {
            // Grafana takes this for the scrape interval, and otherwise assumes 15 s.
            let has_rate = target["expr"].to_string().contains("$__rate_interval");
            assert_eq!(target["interval"] == "1m", has_rate, "{target}");
        }
    }
}

#[test]
fn a_panel_says_none_only_if_a_client_reports_no_fault() {
    let healthy = ServerSet::start_with(1, |_| good());
    let evicting = ServerSet::start_with(1, |_| {
        good().args(["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"])
    });
    let mut test = RuleTest::new(60);
    for (job, nodes) in [("healthy", &healthy), ("evicting", &evicting)] {
        let service = Service::start(Redlock::builder().nodes(nodes.urls()).prefix(PREFIX));
        eventually("a vote", || service.votes() == 1);
        test.add_target(job, &[service.scrape()], 60);
    }

    let mut hazard_panels = 0;
    for panel in panels() {
        assert_ne!(panel["fieldConfig"]["defaults"]["noValue"], "None", "{panel}");
        for target in targets(&panel) {
            test.expect_empty(&query(target, "silent"), 0);
            if target["legendFormat"] != "{{hazard}}" {
                continue;
            }

            hazard_panels += 1;
            for (job, shown) in [("healthy", "none"), ("evicting", "eviction")] {
                let actual = query(target, job);
                let expected = format!("label_replace(vector(0), 'hazard', '{shown}', '', '')");
                test.expect_empty(&format!("({actual}) unless {expected}"), 0);
                test.expect_empty(&format!("{expected} unless ({actual})"), 0);
            }
        }
    }

    assert_eq!(hazard_panels, 2);
    test.run();
}
