//! Runs the commands of `docs/cli.md` and the README verbatim, and compares their output with the
//! page, ignoring numbers and the names of nodes, holders and servers.

use std::process::{Command, Output};

use nix::sys::signal::Signal;
use regex::Regex;

use crate::support::*;
use harness::{Group, Server, ServerSet};

const PAGE: &str = include_str!("../../../docs/cli.md");
const JOBS: &str = include_str!("../../../docs/jobs.md");
const JOBS_IN_DETAIL: &str = include_str!("../../../docs/reference/jobs.md");
const OPERATIONS: &str = include_str!("../../../docs/operations.md");
const PRODUCTION: &str = include_str!("../../../docs/production.md");
const README: &str = include_str!("../../../README.md");

/// The code block in this language that contains `words`.
#[track_caller]
fn block(page: &'static str, language: &str, words: &str) -> &'static str {
    let blocks = page.split("\n```").skip(1).step_by(2);
    let mut found = blocks
        .filter_map(|block| block.strip_prefix(language))
        .filter(|block| block.contains(words));
    let block = found.next().unwrap_or_else(|| panic!("no block has {words:?}"));
    assert!(found.next().is_none(), "two blocks have {words:?}");
    block
}

/// The commands and the output of a console block.
fn console(words: &str) -> (String, String) {
    let lines = || block(PAGE, "console\n", &format!("$ {words}")).lines();
    let calls = lines().filter_map(|line| line.strip_prefix("$ "));
    let printed = lines().filter(|line| !line.starts_with("$ "));
    (
        calls.map(|call| format!("{call}\n")).collect(),
        printed.map(|line| format!("{line}\n")).collect(),
    )
}

/// Normalises whatever differs from run to run.
fn alike(text: &str) -> String {
    let mut text = text.to_owned();
    for (pattern, word) in [
        (r"\\\n", " "),
        (r"(?m)^([0-9]+)$", "exit code ($1)"),
        (r"127\.0\.0\.1:[0-9]+", "NODE"),
        (r"pid [0-9]+ on \S+, since [0-9TZ:-]+", "PROCESS"),
        (r"pid [0-9]+ on \S+", "PROCESS"),
        (r"-p [0-9]+", "-p PORT"),
        (r"[0-9A-F]{16}…", "HOLDER"),
        (r"(Redis|Valkey) [0-9.]+", "SERVER"),
        // With fewer than a thousand samples there is no p99.9.
        (r"[0-9]+(\.[0-9]+)? ?(µs|ms|s|min)\b| - ", " TIME "),
        // Which nodes reply before the result is decided varies, and servers before 7.0 do not name
        // the holder.
        (r"held by (HOLDER|another) in TIME|not waited for", "ANSWER"),
        (r"most 1 other\b", "most 1 others"),
        (r", [0-9] pending of", " of"),
        (r"([^0-9.(])[0-9]+(\.[0-9]+)?\b", "${1}NUMBER"),
        (r"\s+", " "),
    ] {
        text = Regex::new(pattern).expect("a pattern").replace_all(&text, word).into_owned();
    }
    text
}

#[track_caller]
fn assert_alike(printed: &str, page: &str) {
    assert_eq!(alike(printed), alike(page), "printed:\n{printed}\nthe page:\n{page}");
}

/// Nodes, and a home whose configuration names them.
struct Home {
    cluster: ServerSet,
    scratch: Scratch,
}

impl Home {
    fn new() -> Self {
        Self::with(ServerSet::durable(5))
    }

    fn with(cluster: ServerSet) -> Self {
        let home = Self { cluster, scratch: Scratch::new() };
        let nodes = home.cluster.urls().join("\", \"");
        home.write(
            ".config/redquorum/config.toml",
            &format!("nodes = [\"{nodes}\"]\nprefix = \"{PREFIX}\"\nno-restart-delay = true\n"),
        );
        home.write("report.sh", "#!/bin/sh\necho report\n");
        assert_eq!(code(&home.shell("chmod +x report.sh")), 0);
        home
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.scratch.path(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("make a folder");
        std::fs::write(path, text).expect("write a file");
    }

    fn calls(&self, calls: &str) -> Command {
        let program = std::path::Path::new(env!("CARGO_BIN_EXE_redquorum"));
        let path = std::env::var("PATH").expect("a path");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("exec 2>&1\n{calls}")])
            .env("PATH", format!("{}:{path}", program.parent().expect("a folder").display()))
            .env("HOME", self.scratch.dir())
            .current_dir(self.scratch.dir());
        for name in
            ["REDQUORUM_NODES", "REDQUORUM_CONFIG", "XDG_CONFIG_HOME", "RUST_LOG", "COLUMNS"]
        {
            shell.env_remove(name);
        }
        shell
    }

    /// Runs these commands in a shell, in this home directory.
    fn shell(&self, calls: &str) -> Output {
        run_to_end(self.calls(calls))
    }

    /// Holds the page's lock until the result is dropped.
    fn held(&self) -> Running {
        let arguments = ["run", "--prefix", "locks:billing:", "report", "--", "sleep", "600"];
        let holder = spawn(cli(&self.cluster, &arguments));
        eventually("the lock is held", || {
            self.cluster.iter().all(|node| node.exists("locks:billing:report"))
        });
        let record = || {
            self.cluster[0]
                .get("locks:billing:{locks:billing:report}:redquorum:holder")
                .unwrap_or_default()
        };
        eventually("the holder is published", || {
            record().contains(&format!("pid {} ", holder.pid()))
        });
        holder
    }
}

/// A command under a lock gets its key and token. If another client holds the lock, `run` reports
/// that.
#[test]
fn run_output_matches_the_manual() {
    let home = Home::with(ServerSet::with_prefix(5, "locks:billing:"));
    let (calls, printed) = console("redquorum run");
    let (first, second) = calls.split_once('\n').expect("two calls");
    let fenced = home.shell(&format!("REDQUORUM_PREFIX=locks:billing: {first}"));
    let holder = home.held();
    let refused = home.shell(&format!("REDQUORUM_PREFIX=locks:billing: {second}"));
    assert_alike(&(out(&fenced) + &out(&refused)), &printed);
    holder.signal(Signal::SIGTERM);
}

/// The README's call also writes an HTML report.
#[test]
fn bench_output_matches_the_manual() {
    let home = Home::new();
    let calls = block(README, "sh\n", "redquorum doctor");
    let call = calls.lines().find(|call| call.starts_with("redquorum bench ")).expect("a call");
    let count: u32 = harness::repeats(100, 1_000);

    let output = home.shell(&call.replacen("bench", &format!("bench --count {count}"), 1));

    let shown = out(&output);
    assert_eq!(code(&output), 0, "{shown}");
    // `bench --help` explains these figures.
    for figure in ["An acquire takes", "locks a second", "fairness"] {
        assert!(shown.contains(figure), "{figure} is not in:\n{shown}");
    }
    assert!(home.scratch.read("bench.html").starts_with("<!doctype html>"));
}

/// Runs the README's commands on real nodes. `doctor` warns because of their settings.
#[test]
fn readme_commands_work() {
    let home = Home::new();
    let calls = block(README, "sh\n", "redquorum doctor");
    let export = README.lines().find(|line| line.starts_with("export REDQUORUM_PREFIX=")).unwrap();
    let nodes = home.cluster.urls().join(",");
    let mut seen = 0;
    // `bench` has its own test.
    for call in calls.lines().filter(|call| !call.starts_with("redquorum bench ")) {
        let short_call = call.replace("sleep 25", "sleep 1");
        let output = home.shell(&format!("{export} REDQUORUM_NODES={nodes}\n{short_call}"));
        let expected = if call.contains("doctor") { 1 } else { 0 };
        assert_eq!(code(&output), expected, "{call}: {}", out(&output));
        seen += 1;
    }
    assert_eq!(seen, 3, "{calls}");
}

/// `config` validates the addresses without connecting to them.
#[test]
fn the_readmes_node_lists_are_valid() {
    let list = Regex::new(r"(?:export REDQUORUM_NODES=|\| `)(\S*:[^`\s]+)").expect("a pattern");
    let lists: Vec<_> = list.captures_iter(README).map(|found| found[1].to_owned()).collect();
    assert_eq!(lists.len(), 6, "the nodes of Compose, and the table's five addresses");
    for list in lists {
        let output =
            run_to_end(cli_with(std::slice::from_ref(&list), &["config", "--prefix", "{locks}:"]));
        assert_eq!(code(&output), 0, "{list}: {}", err(&output));
    }
}

#[test]
fn documented_commands_install_the_help_files() {
    let home = Home::new();
    let calls = block(PAGE, "sh\n", "completions");
    let calls: String = calls
        .lines()
        .filter(|line| !line.starts_with("cargo "))
        .map(|line| format!("{line}\n"))
        .collect();
    let output = home.shell(&format!("set -e\n{calls}"));
    assert_eq!(code(&output), 0, "{}", out(&output));
    assert!(
        home.scratch
            .read(".local/share/bash-completion/completions/redquorum")
            .contains("_redquorum")
    );
    assert!(home.scratch.read(".local/share/man/man1/redquorum-run.1").starts_with(".ie"));
}

/// Any further key would replace a default that adapts to the network or the TTL.
#[test]
fn the_sample_config_files_set_only_nodes_and_prefix() {
    let home = Home::new();
    let help = out(&home.shell("redquorum help nodes"));
    let in_help = help
        .split("\n\n")
        .find_map(|part| part.strip_prefix("An example file:\n"))
        .expect("a sample");
    let nodes_line = Regex::new("nodes = .*").expect("a pattern");
    for sample in [block(PAGE, "toml\n", "nodes ="), in_help] {
        let keys: Vec<_> =
            sample.lines().filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(keys, ["nodes", "prefix"]);

        let nodes = format!("nodes = [\"{}\"]", home.cluster.urls().join("\", \""));
        home.write("mine.toml", &nodes_line.replace(sample, nodes.as_str()));
        let output =
            home.shell("redquorum --config mine.toml --no-restart-delay run --ttl 30s job -- true");
        assert_eq!(code(&output), 0, "{}", out(&output));
    }
}

#[test]
fn the_recipes_run_a_job_once() {
    let line = |text: &'static str, start| {
        text.lines().find_map(|line| line.trim().strip_prefix(start)).unwrap()
    };
    let service =
        line(include_str!("../../../deploy/systemd/nightly-report.service"), "ExecStart=");
    let arguments = line(include_str!("../../../deploy/kubernetes/cronjob.yaml"), "args: [");
    for recipe in [
        line(JOBS, "30 20 * * * ").to_owned(),
        service.replace("/usr/local/bin/nightly-report", "./report.sh"),
        format!("redquorum {}", arguments.replace([',', ']'], "")),
    ] {
        // A zone in which the scheduled times are hours away.
        let zone = "export TZ=NOON$(($(date -u +%k) - 12))";
        let call = recipe.replace("/usr/local/bin/", "").replace("--zone UTC", "");
        let output = Home::new().shell(&format!("set -e; {zone}\n{call}\n{call}"));
        let runs = out(&output).lines().filter(|line| line.starts_with("report")).count();
        assert_eq!((code(&output), runs), (0, 1), "{recipe}: {}", out(&output));
    }
}

/// Cron mails any output.
#[test]
fn the_documented_cron_lines_are_silent_on_a_standby() {
    let home = Home::with(durable_node());
    let (_, call) = block(JOBS, "crontab\n", "redquorum").split_once("/bin/").expect("a path");
    assert_eq!(out(&home.shell(call)), "report\n");
    assert_eq!(out(&home.shell(call)), "");
}

#[test]
fn the_documented_pipe_fails_with_its_first_program_and_keeps_the_last_backup() {
    let home = Home::with(durable_node());
    let command = block(JOBS, "sh\n", "pipefail").lines().next().expect("a command");
    let call = format!("redquorum run backup {command}");
    for (status, data) in [(0, "whole"), (3, "partial")] {
        home.write("dump", &format!("#!/bin/sh\necho {data}; exit {status}\n"));

        assert_eq!(code(&home.shell(&format!("chmod +x dump; {call}"))), status);
        assert_eq!(out(&home.shell("gzip -dc db.gz")), "whole\n");
    }
}

#[test]
fn the_documented_rsync_job_accepts_only_vanished_files() {
    let home = Home::with(durable_node());
    let help = out(&home.shell("redquorum run --help"));
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let command = Regex::new("-- sh -c 'rsync[^']*'").unwrap().find(&help).expect("a command");
    let command = command.as_str();
    let call = format!("redquorum run mirror {command}");
    for (status, expected) in [(0, 0), (24, 0), (23, 23)] {
        home.write("rsync", &format!("#!/bin/sh\nexit {status}\n"));

        assert_eq!(
            code(&home.shell(&format!("chmod +x rsync; PATH=$PWD:$PATH; {call}"))),
            expected
        );
    }
}

/// Both jobs start at midnight on two hosts.
#[test]
fn the_documented_jobs_on_one_resource_each_run_once_and_never_together() {
    let home = Home::with(durable_node());
    home.write("backup.sh", "#!/bin/sh\nmkdir busy && sleep 0.5 && rmdir busy && echo $1 >> ran\n");
    let jobs = block(PAGE, "sh\n", "repository").replace("\\\n", "");
    let starts: String = jobs.lines().map(|job| format!("{job} &\n{job} &\n")).collect();
    let mut shell = home.calls(&format!("chmod +x backup.sh\n{starts}wait"));
    // In this zone, the day has just begun.
    shell.env("TZ", jiff::Timestamp::now().strftime("ZONE+%H:%M").to_string());

    let shown = out(&run_to_end(shell));

    assert!(!shown.contains("busy") && !shown.contains("its own name"), "{shown}");
    assert_eq!(out(&home.shell("sort ran")), "full\nincremental\n", "{shown}");
}

#[test]
fn the_documented_remote_job_is_not_started_again_after_max_hold() {
    let home = Home::with(durable_node());
    home.write("psql", "#!/bin/sh\necho statement >> sent\nexec sleep 60\n");
    let call = block(JOBS_IN_DETAIL, "sh\n", "psql").replace("30m", "2s");
    let script =
        format!("chmod +x psql; export PATH=$PWD:$PATH TZ=NOON$(($(date -u +%k) - 12))\n{call}");

    let [first, second] = [(); 2].map(|()| home.shell(&script));

    assert!(
        code(&first) == exit::TIMED_OUT && out(&first).contains("started elsewhere"),
        "{first:?}"
    );
    assert_eq!(
        (code(&second), home.scratch.read("sent").as_str()),
        (exit::EXHAUSTED, "statement\n")
    );
}

#[test]
fn job_history_matches_the_manual() {
    let home = Home::new();
    for (day, command) in [(30, "false"), (31, "false"), (31, "true")] {
        let job = "--prefix locks:billing: nightly-report";
        home.shell(&format!("redquorum run --once 2026-01-{day} {job} -- {command}"));
    }
    let (call, printed) =
        block(JOBS_IN_DETAIL, "console\n$ ", "redquorum status").split_once('\n').unwrap();
    let untimed =
        |text: &str| Regex::new(r"T[0-9:]+Z").unwrap().replace_all(text.trim(), "").into_owned();
    assert_alike(&untimed(&out(&home.shell(call))), &untimed(printed));
}

/// A quorum remains in each case, so `nodes --check` would pass.
#[test]
fn the_documented_alert_notices_one_node_that_is_down_or_full() {
    let home = Home::new();
    let call = block(OPERATIONS, "sh\n", "--only availability");
    assert_eq!(code(&home.shell(call)), 0);

    home.cluster[0].command(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(code(&home.shell(call)), exit::DANGER);

    home.cluster[0].kill9();
    assert_eq!(code(&home.shell(call)), exit::DANGER);
}

#[test]
fn the_address_for_a_services_tests_gets_a_lock_on_a_new_server() {
    let page = include_str!("../../../docs/service-tests.md");
    let export = page.lines().find(|line| line.starts_with("export REDQUORUM_NODES="));
    let address = export.and_then(|line| line.split('\'').nth(1)).expect("the recipe");
    let cluster = ServerSet::just_started(1);
    let address = address.replace("6379", &cluster[0].port().to_string());

    call(&cluster, "run --nonblock --ttl 5m job -- true", exit::NO_QUORUM);
    call(&cluster, &format!("--nodes {address} run --nonblock --ttl 5m job -- true"), 0);
}

/// The address of the stage whose row begins with these words, with `server` as its host.
fn address_of_stage(stage: &str, server: &Server) -> String {
    let row = PRODUCTION.lines().find(|row| row.starts_with(&format!("| {stage}"))).expect("a row");
    let address = row.split('`').nth(1).expect("an address");
    let options = address.find('?').map_or("", |at| &address[at..]);
    format!("{}{options}", server.url())
}

/// Runs a plain command, and then a job, with default settings. Returns the job's exit code.
fn job_at_stage(stage: &str, server: &Server) -> i32 {
    let nodes = [address_of_stage(stage, server)];
    let run = |flags: &[&str]| {
        let arguments =
            [&["run", "--prefix", "locks:billing:"], flags, &["k", "--", "true"]].concat();
        run_to_end(cli_with(&nodes, &arguments))
    };
    let plain = run(&[]);
    assert_eq!(code(&plain), 0, "{stage}: {}", err(&plain));
    code(&run(&["--once", "1"]))
}

#[test]
fn each_stage_without_replicas_works_with_its_address() {
    assert_eq!(job_at_stage("A laptop", &ServerSet::just_started(1)[0]), 0);
    assert_eq!(job_at_stage("A server of your own", &durable_node()[0]), 0);
    assert_eq!(job_at_stage("A hosted server", &durable_node()[0]), 0);

    let cache = durable_node();
    cache.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    cache.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    assert_eq!(job_at_stage("A cache without", &cache[0]), exit::CONFIG);
}

#[test]
fn each_stage_with_a_replica_works_with_its_address() {
    let group = Group::stable(2, 0);
    let primary = &group[0];
    assert_eq!(job_at_stage("Replicas that nothing", primary), exit::CONFIG, "it has no file");
    assert_eq!(job_at_stage("One or two replicas", primary), 0);

    primary.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    primary.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    assert_eq!(job_at_stage("A cache with one", primary), exit::CONFIG);
}
