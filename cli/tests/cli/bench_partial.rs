//! A `bench` that a signal or an outage ends reports what it has measured, marked as partial.

use std::collections::BTreeSet;
use std::process::Output;
use std::time::Duration;

use harness::{Mode, Proxy, Server, ServerSet};
use nix::sys::signal::Signal::{SIGINT, SIGTERM};
use serde_json::Value;

use crate::schema::assert_as;
use crate::support::*;

const COUNT: usize = 60;
const CONTENDERS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    OneClient,
    Contended,
    Slowed,
}

impl Part {
    const ALL: [Self; 3] = [Self::OneClient, Self::Contended, Self::Slowed];

    fn name(self) -> &'static str {
        match self {
            Self::OneClient => "one_client",
            Self::Contended => "contended",
            Self::Slowed => "one_node_slowed",
        }
    }
}

/// Two nodes, so that each lock needs both. Their distance makes each part last for seconds.
struct Bench {
    cluster: ServerSet,
    proxies: Vec<Proxy>,
    scratch: Scratch,
}

impl Bench {
    fn new() -> Self {
        Self::on(ServerSet::start(2))
    }

    fn on(cluster: ServerSet) -> Self {
        let proxies = cluster.proxies();
        proxies.iter().for_each(|proxy| proxy.replies(Mode::Delay(Duration::from_millis(50))));
        Self { cluster, proxies, scratch: Scratch::new() }
    }

    fn start(&self, flags: &str) -> Running {
        let urls: Vec<_> = self.proxies.iter().map(Proxy::url).collect();
        let mut command = cli_with(&urls, &["bench", "--csv", "csv", "--html", "html"]);
        command.args(PROXY_TIMEOUT).args(flags.split_whitespace()).current_dir(self.scratch.dir());
        let mut running = spawn(command);
        self.wait_for_numbered_lock(&mut running);
        running
    }

    /// Returns once that part has had some locks.
    fn run_until(&self, part: Part, flags: &str) -> Running {
        let mut running = self.start(&format!("--count {COUNT} --contenders {CONTENDERS} {flags}"));
        if part >= Part::Contended {
            self.wait_for_turns(&mut running);
        }
        if part == Part::Slowed {
            self.wait_for_numbered_lock(&mut running);
        }
        running
    }

    /// Waits until the contended key has had several holders, each on both nodes.
    fn wait_for_turns(&self, running: &mut Running) {
        let mut holders = BTreeSet::new();
        running.wait_until("contenders take turns", || {
            for key in bench_keys(&self.cluster[0]).iter().filter(|key| key.split(':').count() == 3)
            {
                let holder = self.cluster[0].get(key);
                if holder == self.cluster[1].get(key) {
                    holders.extend(holder);
                }
            }
            holders.len() as u64 >= 2 * CONTENDERS
        });
    }

    /// Only a client without contenders numbers its keys.
    fn wait_for_numbered_lock(&self, running: &mut Running) {
        let number = |key: &String| key.rsplit(':').next()?.parse::<u16>().ok();
        running.wait_until("it has had locks", || {
            bench_keys(&self.cluster[0]).iter().any(|key| number(key) > Some(3))
        });
    }

    fn granted(&self, part: Part) -> usize {
        let is_grant = |row: &&str| row.starts_with(part.name()) && row.contains(",granted,");
        self.scratch.read("csv").lines().filter(is_grant).count()
    }

    #[track_caller]
    fn assert_files_are_marked(&self, reason: &str) {
        assert!(self.scratch.read("html").contains("Partial results"));
        let csv = self.scratch.read("csv");
        let (head, rows) = csv.split_once('\n').expect("a header");
        assert!(
            head.ends_with(",partial") && rows.lines().all(|row| row.ends_with(reason)),
            "{csv}"
        );
    }

    #[track_caller]
    fn assert_files_end_in(&self, last: Part, reason: &str) {
        self.assert_files_are_marked(reason);
        assert!(self.granted(last) < COUNT);
        for part in Part::ALL {
            assert_eq!(self.granted(part) > 0, part <= last, "{part:?}");
        }
        let has_contention = self.scratch.read("html").contains("fairness");
        assert_eq!(has_contention, last >= Part::Contended);
    }

    #[track_caller]
    fn assert_no_key_is_left(&self) {
        assert_eq!(self.cluster.iter().flat_map(bench_keys).collect::<Vec<_>>(), [""; 0]);
    }
}

fn bench_keys(server: &Server) -> Vec<String> {
    server.keys().into_iter().filter(|key| key.contains("bench")).collect()
}

#[track_caller]
fn partial_json(output: &Output, part: Part, reason: &str) -> Value {
    let value: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_as("bench", &value);
    assert!(
        value["partial"]["part"] == part.name() && value["partial"]["reason"] == reason,
        "{value:#}"
    );
    value
}

#[test]
fn ctrl_c_in_each_part_gives_a_partial_report_and_leaves_no_key() {
    for part in Part::ALL {
        let bench = Bench::new();
        let running = bench.run_until(part, "");

        running.signal(SIGINT);

        let output = running.end();
        let shown = out(&output);
        assert!(
            code(&output) == exit::INTERRUPTED && shown.starts_with("Partial results"),
            "{output:?}"
        );
        assert!(
            shown.contains(&format!("{} locks with one client", bench.granted(Part::OneClient))),
            "{shown}"
        );
        assert_eq!(shown.contains("fairness"), part >= Part::Contended, "{shown}");
        assert!(!shown.contains("slow-node test was skipped"), "{shown}");
        bench.assert_files_end_in(part, "interrupted");
        bench.assert_no_key_is_left();
    }
}

#[test]
fn sigterm_in_each_part_gives_partial_json_and_leaves_no_key() {
    for part in Part::ALL {
        let bench = Bench::new();
        let running = bench.run_until(part, "--json");

        running.signal(SIGTERM);

        let output = running.end();
        assert_eq!(code(&output), exit::TERMINATED, "{output:?}");
        let value = partial_json(&output, part, "interrupted");
        assert_eq!(value["contended"]["wait"]["count"], bench.granted(Part::Contended));
        bench.assert_files_end_in(part, "interrupted");
        bench.assert_no_key_is_left();
    }
}

#[test]
fn an_interrupted_rate_is_marked_as_partial_too() {
    let bench = Bench::new();

    let output = stop(bench.start("--rate 50 --duration 1h"));

    assert!(out(&output).starts_with("Partial results"), "{output:?}");
    bench.assert_files_are_marked("interrupted");
    bench.assert_no_key_is_left();
}

#[track_caller]
fn assert_outage_ends(part: Part, fault: fn(&Server)) {
    let bench = Bench::new();
    let running = bench.run_until(part, "--json");

    fault(&bench.cluster[1]);

    let output = running.end();
    assert_eq!(code(&output), exit::NO_QUORUM, "{output:?}");
    let value = partial_json(&output, part, "failed");
    let failed_waits = value["contended"]["failed"].as_u64().expect("a count");
    assert!(failed_waits <= CONTENDERS, "they went on waiting: {value:#}");
    assert_eq!(failed_waits > 0, part == Part::Contended, "{value:#}");
    let failed_node = format!("n2 127.0.0.1:{}", bench.proxies[1].port());
    for message in [&value["partial"]["message"], &event(&output, "error")["message"]] {
        assert!(message.to_string().contains(&failed_node), "{message}");
    }
    bench.assert_files_end_in(part, "failed");
    assert_eq!(bench_keys(&bench.cluster[0]), [""; 0]);
}

#[test]
fn an_outage_ends_the_first_part() {
    assert_outage_ends(Part::OneClient, Server::kill9);
}

#[test]
fn an_outage_ends_the_contenders_part() {
    assert_outage_ends(Part::Contended, Server::kill9);
}

#[test]
fn a_hung_node_ends_the_contenders_part() {
    assert_outage_ends(Part::Contended, Server::freeze);
}

#[test]
fn an_outage_ends_the_slowed_part() {
    assert_outage_ends(Part::Slowed, Server::kill9);
}

#[test]
fn a_restart_delay_does_not_end_the_run() {
    let bench = Bench::new();
    let running = bench.run_until(Part::Contended, "--restart-delay 15s --slow 1ms");

    bench.cluster[1].restart();

    let output = running.end();
    assert!(output.status.success() && !out(&output).contains("Partial"), "{output:?}");
    assert_eq!(bench.granted(Part::Contended), COUNT);
}

/// The third node might return with a vote, so a request for a lock waits to its limit.
#[test]
fn a_restart_delay_beside_a_dead_node_does_not_end_the_run() {
    harness::no_late_replies("it needs two nodes to have the same brief holder at once");
    let bench = Bench::on(ServerSet::start(3));
    let running = bench.run_until(Part::Contended, "--restart-delay 15s --slow 1ms");

    bench.cluster[2].kill9();
    bench.cluster[1].restart();

    let output = running.end();
    assert!(output.status.success() && !out(&output).contains("Partial"), "{output:?}");
}
