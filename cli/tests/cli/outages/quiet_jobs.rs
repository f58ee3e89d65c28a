//! A job with `-q` prints no hazard, so the file of `--metrics` must raise the alert.

use std::time::Duration;

use harness::{Mode, Proxy, ServerSet};

use super::alerts::{RuleTest, Scrape, parse_scrape};
use crate::support::*;

const ALERT: &str = "alertname='RedquorumUnsafeSetup'";

/// Runs a job with the flags of the manual's crontab line, and returns its metrics.
fn run_job(nodes: &ServerSet, name: &str, command: &[&str]) -> Scrape {
    let scratch = Scratch::new();
    let mut run = cli(nodes, &["run", "-q", "--schedule", "30 20 * * *", "--zone", "UTC"]);
    run.args(["--max-hold", "30m", "--wait", "2h", "--metrics"]).arg(scratch.path("job.prom"));
    // Without this flag, a server that evicts would refuse the job.
    run.args(["--allow-volatile-records", name, "--"]).args(command);

    let output = run_to_end(run);

    assert_eq!((code(&output), err(&output)), (0, String::new()));
    parse_scrape(&scratch.read("job.prom"))
}

fn count<'a>(scrape: &'a Scrape, job: &str, hazard: &str) -> Option<&'a str> {
    let series = format!("redquorum_lasting_hazards{{key=\"{job}\",hazard=\"{hazard}\"}}");
    scrape.get(&series).map(String::as_str)
}

#[test]
fn a_quiet_job_on_a_server_that_evicts_fires_the_alert() {
    let evicting = ServerSet::start_with(1, |_| {
        good().args(["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"])
    });

    let ran = run_job(&evicting, "report", &["true"]);
    let skipped = run_job(&evicting, "report", &["true"]);
    let safe = run_job(&ServerSet::start_with(1, |_| good()), "backup", &["true"]);

    assert_eq!(count(&ran, "report", "eviction"), Some("1"), "{ran:#?}");
    assert_eq!(count(&skipped, "report", "eviction"), Some("1"), "{skipped:#?}");
    assert_eq!(count(&safe, "backup", "eviction"), None, "{safe:#?}");
    // The collector refuses a series that two files have.
    assert!(ran.keys().all(|series| !safe.contains_key(series)), "{ran:#?}");

    let mut rules = RuleTest::new(60);
    rules.add_target("evicting", &vec![ran; 8], 60);
    rules.add_target("safe", &vec![safe; 8], 60);
    rules.fires(&format!("{ALERT},job='evicting',hazard='eviction'"), 360);
    rules.never_fires(&format!("{ALERT},job='safe'"), 360);
    rules.run();
}

/// A short command ends before a distant node has connected.
#[test]
fn the_file_denies_no_hazard_of_a_node_that_has_not_replied() {
    let nodes = ServerSet::start_with(3, |_| good());
    nodes[2].command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    nodes[2].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let (distant, scratch) = (Proxy::start(&nodes[2]), Scratch::new());
    let eviction = |mode| {
        distant.replies(mode);
        let urls = [nodes[0].url(), nodes[1].url(), distant.url()];
        let mut run = cli_with(&urls, &["run", "-q", "--metrics"]);
        run.arg(scratch.path("job.prom")).args(["report", "--", "true"]);
        assert_eq!(code(&run_to_end(run)), 0);
        count(&parse_scrape(&scratch.read("job.prom")), "report", "eviction").map(str::to_owned)
    };

    assert_eq!(eviction(Mode::Delay(Duration::from_millis(100))).as_deref(), Some("1"));
    assert_eq!(eviction(Mode::Hold), None);
}

/// The file stays until the next run, so a hazard that has passed would alert for a whole period.
#[test]
fn a_hazard_that_ends_during_the_run_is_not_in_the_file() {
    let nodes = ServerSet::start_with(1, |_| {
        good().args(["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"])
    });
    let scratch = Scratch::new();
    let proxy = Proxy::start(&nodes[0]);
    let mut run = cli_with(&[proxy.url()], &["run", "-vv", "--metrics"]);
    run.arg(scratch.path("job.prom")).args(["report", "--", "sleep", "600"]);
    let mut running = spawn(run);
    running.wait_for_stderr("acquired after");

    // A client reads the server's settings when it connects.
    nodes.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    proxy.reset();
    running.wait_for_stderr("renewed");
    let output = stop(running);

    let scrape = parse_scrape(&scratch.read("job.prom"));
    assert!(err(&output).contains("hazard=eviction"), "{}", err(&output));
    assert_eq!(count(&scrape, "report", "eviction"), None, "{scrape:#?}");
}
