//! Invariant: every command that `doctor` suggests works when pasted into a shell. It fixes the
//! fault and causes no other. With the same change in the configuration file, as `doctor` advises,
//! the fix survives a restart.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::*;
use crate::terminal::Terminal;
use harness::{Server, ServerSet};

/// Pastes a finding's commands into an interactive shell, and returns the output.
#[track_caller]
pub fn pasted(shell: &str, finding: &Value) -> String {
    let commands = finding["commands"].as_array().expect("commands");
    assert!(!commands.is_empty(), "{finding}");
    assert!(finding["mend"].to_string().contains("Cost: "), "{finding}");
    // After it, a server that loads modules by flags does not start again.
    assert!(!finding["commands"].to_string().contains("REWRITE"), "{finding}");
    let flags: &[&str] = match shell {
        "bash" => &["--norc", "--noprofile", "-i"],
        "zsh" => &["-f", "-i"],
        _ => &["-i"],
    };
    let mut child = Command::new(shell)
        .args(flags)
        .env("PS1", "")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a shell");
    let mut prompt = child.stdin.take().expect("a pipe");
    for command in commands {
        writeln!(prompt, "{}", command.as_str().expect("text")).expect("it reads");
    }
    drop(prompt);
    let output = child.wait_with_output().expect("it ends");
    let message = out(&output) + &err(&output);
    for trouble in [
        "ERR",
        "NOPERM",
        "NOAUTH",
        "READONLY",
        "not found",
        "no matches",
        "syntax error",
        "Could not",
    ] {
        assert!(!message.contains(trouble), "{shell}: {finding}: {message}");
    }
    message
}

/// The installed shells.
fn shells() -> Vec<&'static str> {
    let is_there = |shell: &&str| Command::new(shell).args(["-c", "exit"]).output().is_ok();
    let (shells, missing): (_, Vec<_>) = ["sh", "bash", "zsh"].into_iter().partition(is_there);
    if !missing.is_empty() {
        harness::skip(&format!("needs {missing:?}"));
    }
    shells
}

/// A fault, and the commands that cause it on one node.
struct Plant {
    fault: &'static str,
    commands: &'static [&'static [&'static str]],
}

const fn setting(fault: &'static str, commands: &'static [&'static [&'static str]]) -> Plant {
    Plant { fault, commands }
}

const USER: &str = "a$p&p";

const PLANTS: [Plant; 6] = [
    setting("eviction-armed", &[&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]]),
    setting("needs-replicas", &[&["CONFIG", "SET", "min-replicas-to-write", "1"]]),
    setting("idle-timeout", &[&["CONFIG", "SET", "timeout", "2"]]),
    setting(
        "fencing-counter",
        &[&["ZADD", "locks:{locks:a *?[b]! c}:redquorum:fence", "8999999999999996", "n"]],
    ),
    setting("memory-full", &[&["CONFIG", "SET", "maxmemory", "512kb"]]),
    setting("few-clients-left", &[&["CONFIG", "SET", "maxclients", "12"]]),
];

/// Three nodes, one of which has the fault, and their URLs.
struct Planted {
    cluster: ServerSet,
    urls: Vec<String>,
    /// Idle connections, if those are the fault.
    _clients: Vec<TcpStream>,
}

impl Planted {
    fn new(plant: &Plant, with_file: bool) -> Self {
        let builder = || good().args(["--repl-diskless-sync-delay", "0"]);
        let server = |_| if with_file { builder().config_file() } else { builder() };
        let cluster = ServerSet::start_with(3, server);
        let urls = cluster.urls();
        let clients = if plant.fault == "few-clients-left" { 8 } else { 0 };
        let connect = |_| TcpStream::connect(("127.0.0.1", cluster[1].port())).expect("connect");
        let _clients = (0..clients).map(connect).collect();
        for command in plant.commands {
            cluster[1].command(command);
        }
        if with_file {
            cluster[1].command(&["CONFIG", "REWRITE"]);
        }
        Self { cluster, urls, _clients }
    }

    /// Without the restart delay, which follows many a fix.
    #[track_caller]
    fn findings(&self) -> (BTreeSet<String>, Value) {
        let (_, found, value) = diagnose(&self.urls, &["--no-restart-delay"]);
        (found, value)
    }
}

/// Makes the changes of a finding's commands in the configuration file too.
fn edit_configuration(server: &Server, finding: &Value) {
    let path = server.info("server", "config_file").expect("a file");
    let mut lines: Vec<_> =
        std::fs::read_to_string(&path).expect("a file").lines().map(str::to_owned).collect();

    for command in finding["commands"][0].as_str().expect("a command").split(" && ") {
        if let Some((_, setting)) = command.split_once(" CONFIG SET ") {
            lines.push(setting.to_owned());
        }
    }
    std::fs::write(path, lines.join("\n") + "\n").expect("write the file");
}

/// Injects a fault, and fixes it with the suggested commands.
#[track_caller]
fn fix(plant: &Plant, shell: &str, with_file: bool) {
    let planted = Planted::new(plant, with_file);
    let (found, value) = planted.findings();
    assert_eq!(found, BTreeSet::from([plant.fault.to_owned()]), "{value:#}");

    let finding = &value["findings"][0];
    pasted(shell, finding);

    let (found, value) = planted.findings();
    assert!(found.is_empty(), "{} in {shell}: {value:#}", plant.fault);
    if with_file {
        edit_configuration(&planted.cluster[1], finding);
        planted.cluster[1].restart();
        let (found, value) = planted.findings();
        assert!(found.is_empty(), "{} after a restart: {value:#}", plant.fault);
    }
}

/// Fixes every third fault, beginning with number `first`. Three tests share the faults so that
/// they run in parallel. Each takes turns among the shells, and among servers with a configuration
/// file and without.
fn fix_every_third_fault(first: usize) {
    harness::no_late_replies("hundreds of round trips in a row");
    let shells = shells();
    for (number, plant) in PLANTS.iter().enumerate().filter(|(number, _)| number % 3 == first) {
        fix(plant, shells[number / 3 % shells.len()], number % 2 == 0);
    }
}

#[test]
fn suggested_commands_fix_the_first_third_of_the_faults() {
    fix_every_third_fault(0);
}

#[test]
fn suggested_commands_fix_the_second_third_of_the_faults() {
    fix_every_third_fault(1);
}

#[test]
fn suggested_commands_fix_the_last_third_of_the_faults() {
    fix_every_third_fault(2);
}

/// Every fault in each shell, on each kind of server.
#[test]
#[ignore = "takes minutes; part of make soak"]
fn suggested_commands_work_in_every_shell() {
    let shells = shells();
    assert_eq!(shells.len(), 3, "sh, bash and zsh are needed: {shells:?}");
    let mut fixed = 0;
    for plant in PLANTS.iter().take(harness::soak_size(PLANTS.len() as u64)) {
        for shell in &shells {
            for with_file in [false, true] {
                fix(plant, shell, with_file);
                fixed += 1;
            }
        }
    }
    println!("{fixed} faults mended by what was offered");
}

/// The human-readable output can be pasted as it is, including wrapped lines. Each command prompts
/// for the password, and does not read the next line as one.
#[test]
fn each_pasted_command_prompts_for_its_own_password() {
    let cluster = ServerSet::start_with(3, |_| good());
    cluster[1].command(&["ACL", "SETUSER", USER, "reset", "on", ">s3cret", "~*", "&*", "+@all"]);
    // One finding then has a command for each of these servers.
    cluster[2].command(&["ACL", "SETUSER", USER, "reset", "on", ">s3cret", "~*", "&*", "+@all"]);
    for server in &cluster[1..] {
        server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    }
    let as_user = |server: &Server| server.url_with(Some(USER), Some("s3cret"), 0);
    let urls = [cluster[0].url(), as_user(&cluster[1]), as_user(&cluster[2])];
    let mut doctor = cli_without_nodes(&["--no-restart-delay", "doctor", "--clocks", "10ms"]);
    doctor.env("REDQUORUM_NODES", urls.join(","));
    let shown = out(&run_to_end(doctor));
    // The commands end their finding, and are copied with their indentation.
    let lines: Vec<_> = shown
        .lines()
        .skip_while(|line| !line.contains("redis-cli"))
        .take_while(|line| !line.is_empty())
        .collect();

    let mut shell = Command::new("sh");
    shell.arg("-i");
    let Some(terminal) = Terminal::open(shell) else { return harness::skip("no tmux") };
    terminal.tmux(&["set-buffer", &format!("clear; {}\n", lines.join("\n"))]);
    terminal.tmux(&["paste-buffer"]);
    for asked in 1..=2 {
        eventually("it asks for a password", || {
            terminal.screen().matches("input password").count() == asked
        });
        terminal.type_in("s3cret");
        terminal.type_in("Enter");
    }
    eventually("both commands have run", || {
        cluster.iter().all(|server| {
            server.info("memory", "maxmemory_policy").as_deref() == Some("noeviction")
        })
    });
}

/// `doctor` examines and fixes a TLS-only server with a private root certificate like any other.
#[test]
fn suggested_commands_work_over_tls() {
    let cli = Command::new("redis-cli").arg("--help").output().map(|help| out(&help) + &err(&help));
    if !cfg!(feature = "tls")
        || !Server::supports_tls()
        || !cli.is_ok_and(|help| help.contains("--tls"))
    {
        return harness::skip("no TLS here");
    }
    let (cluster, encrypted, scratch) =
        (ServerSet::start_with(2, |_| good()), good().tls().start(), Scratch::new());
    let file = scratch.path("our roots.pem");
    std::fs::copy(encrypted.ca(), &file).expect("a file");
    let urls = [cluster[0].url(), cluster[1].url(), encrypted.url()];
    let flags = ["--tls-roots", file.to_str().expect("a path")];
    assert_eq!(diagnose(&urls, &flags).1, BTreeSet::new());
    encrypted.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let (_, found, value) = diagnose(&urls, &flags);
    assert_eq!(found, BTreeSet::from(["eviction-armed".to_owned()]), "{value:#}");
    pasted("sh", &value["findings"][0]);
    assert_eq!(diagnose(&urls, &flags).1, BTreeSet::new());
    // Without the root certificate, the server is reported as unreachable because of its
    // certificate.
    let (_, found, value) = diagnose(&urls, &[]);
    assert!(
        found.contains("unreachable") && value.to_string().contains("certificate"),
        "{value:#}"
    );
}

/// For a server without `CONFIG`, `doctor` advises editing its configuration and restarting it.
#[test]
fn a_server_without_config_gets_advice_instead_of_commands() {
    let cluster = ServerSet::start_with(3, |_| {
        good().args(["--maxmemory-policy", "allkeys-lru", "--rename-command", "CONFIG", ""])
    });
    let (_, found, value) = diagnose(&cluster.urls(), &[]);
    assert!(found.contains("eviction-armed"), "{value:#}");
    for finding in value["findings"].as_array().expect("findings") {
        assert_eq!(finding["commands"], serde_json::json!([]), "{finding}");
        assert!(
            finding["level"] == "note"
                || finding["mend"].as_str().expect("words").contains("restart it"),
            "{finding}"
        );
    }
}

/// The commands first promote the replica, and only then reset the marker that it copied.
#[test]
fn suggested_commands_promote_a_replica_and_reset_its_marker() {
    for (shell, with_file) in shells().into_iter().zip([true, false, true]) {
        let mut planted = Planted::new(&setting("replica", &[]), with_file);
        // Otherwise clients would refuse the primary too.
        planted.urls[0] += "?confirm=0";
        let nodes = &planted.cluster;
        // The markers are there.
        assert_eq!(code(&run_to_end(cli(nodes, &["run", "job", "--", "true"]))), 0);
        nodes[1].command(&["REPLICAOF", "127.0.0.1", &nodes[0].port().to_string()]);
        eventually("it is in step", || {
            nodes[1].info("replication", "master_link_status").as_deref() == Some("up")
        });
        let (found, value) = planted.findings();
        assert_eq!(found, BTreeSet::from(["replica".to_owned()]), "{value:#}");
        pasted(shell, &value["findings"][0]);
        let (found, value) = planted.findings();
        assert!(found.iter().all(|fault| fault == "promoted"), "{shell}: {value:#}");
    }
}

/// Deleting the marker makes sense only on a server that has been detached.
#[test]
fn a_chain_of_commands_stops_at_an_error_reply() {
    let mut planted = Planted::new(&setting("replica", &[]), false);
    planted.urls[0] += "?confirm=0";
    let nodes = &planted.cluster;
    nodes[1].command(&["CONFIG", "SET", "replica-read-only", "no"]);
    nodes[1].follow(&nodes[0]);
    nodes[0].until_replicas(1);
    let (_, _, value) = diagnose(&planted.urls, &["--only", "replica"]);
    nodes[1].command(&["ACL", "SETUSER", "default", "-replicaof"]);

    let chain = value["findings"][0]["commands"][0].as_str().expect("a command");
    let output = Command::new("sh").args(["-c", chain]).output().expect("a shell");

    assert!(
        !output.status.success() && nodes[1].exists("locks:redquorum:node"),
        "{chain}: {output:?}"
    );
}

/// Covers a replica that is not in the node list, and a node with a copy of another's data.
#[test]
fn suggested_commands_fix_unlisted_replicas_and_copied_data() {
    let planted = Planted::new(&setting("has-replicas", &[]), false);
    let nodes = &planted.cluster;
    let replica = good().start();
    replica.command(&["REPLICAOF", "127.0.0.1", &nodes[1].port().to_string()]);
    eventually("it is in step", || {
        replica.info("replication", "master_link_status").as_deref() == Some("up")
    });
    let (found, value) = planted.findings();
    assert_eq!(found, BTreeSet::from(["has-replicas".to_owned()]), "{value:#}");
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    eventually("it has none now", || planted.findings().0.is_empty());

    let marker = nodes[0].get("locks:redquorum:node").expect("a marker");
    nodes[2].command(&["SET", "locks:redquorum:node", &marker]);
    let (found, value) = planted.findings();
    assert_eq!(found, BTreeSet::from(["copied-data".to_owned()]), "{value:#}");
    pasted("sh", &value["findings"][0]);
    let (found, value) = planted.findings();
    assert!(found.is_empty(), "{value:#}");
}
