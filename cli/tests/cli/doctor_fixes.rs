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
    /// The affected user, if the commands change ACL permissions instead of settings.
    user: Option<&'static str>,
    prefix: &'static str,
}

const fn setting(fault: &'static str, commands: &'static [&'static [&'static str]]) -> Plant {
    Plant { fault, commands, user: None, prefix: "" }
}

const USER: &str = "a$p&p";

const fn permission(fault: &'static str, commands: &'static [&'static [&'static str]]) -> Plant {
    Plant { fault, commands, user: Some(USER), prefix: "app:" }
}

const PLANTS: [Plant; 15] = [
    setting("eviction-armed", &[&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]]),
    setting(
        "eviction",
        &[
            &["CONFIG", "SET", "maxmemory", "1gb"],
            &["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"],
        ],
    ),
    setting("needs-replicas", &[&["CONFIG", "SET", "min-replicas-to-write", "1"]]),
    setting("fsync", &[&["CONFIG", "SET", "appendfsync", "everysec"]]),
    setting("fsync-on-rewrite", &[&["CONFIG", "SET", "no-appendfsync-on-rewrite", "yes"]]),
    setting("aof-load-truncated", &[&["CONFIG", "SET", "aof-load-truncated", "yes"]]),
    setting("idle-timeout", &[&["CONFIG", "SET", "timeout", "2"]]),
    setting("no-append-only-file", &[&["CONFIG", "SET", "appendonly", "no"]]),
    setting(
        "fencing-counter",
        &[&["ZADD", "{a *?[b]! c}:redquorum:fence", "8999999999999996", "n"]],
    ),
    setting("memory-full", &[&["CONFIG", "SET", "maxmemory", "512kb"]]),
    setting("few-clients-left", &[&["CONFIG", "SET", "maxclients", "12"]]),
    permission(
        "line-command-refused",
        &[&["ACL", "SETUSER", USER, "-publish", "-zrank", "-client|setname"]],
    ),
    permission("line-command-refused", &[&["ACL", "SETUSER", USER, "resetchannels"]]),
    permission("no-tracking", &[&["ACL", "SETUSER", USER, "-client|tracking"]]),
    permission("lock-command-refused", &[&["ACL", "SETUSER", USER, "resetkeys", "~other:*"]]),
];

/// Three nodes, one of which has the fault, and their URLs.
struct Planted {
    cluster: ServerSet,
    urls: Vec<String>,
    prefix: &'static str,
    /// Idle connections, if those are the fault.
    _clients: Vec<TcpStream>,
}

impl Planted {
    fn new(plant: &Plant, with_file: bool) -> Self {
        let builder = || good().args(["--repl-diskless-sync-delay", "0"]);
        let server = |_| if with_file { builder().config_file() } else { builder() };
        let cluster = ServerSet::start_with(3, server);
        let mut urls = cluster.urls();
        if let Some(user) = plant.user {
            let permissions = [
                "ACL", "SETUSER", user, "reset", "on", ">s3cret", "~*", "&*", "+@all", "-@admin",
                "-acl",
            ];
            // What a client needs that belongs to those commands.
            cluster[1].command(&[&permissions[..], &["+config|get", "+client|list"]].concat());
            urls[1] = cluster[1].url_with(Some(user), Some("s3cret"), 0);
        }
        let clients = if plant.fault == "few-clients-left" { 8 } else { 0 };
        let connect = |_| TcpStream::connect(("127.0.0.1", cluster[1].port())).expect("connect");
        let _clients = (0..clients).map(connect).collect();
        for command in plant.commands {
            cluster[1].command(command);
        }
        if with_file {
            cluster[1].command(&["CONFIG", "REWRITE"]);
        }
        Self { cluster, urls, prefix: plant.prefix, _clients }
    }

    /// Without the restart delay, which follows many a fix.
    #[track_caller]
    fn findings(&self) -> (BTreeSet<String>, Value) {
        let (_, found, value) =
            diagnose(&self.urls, &["--no-restart-delay", "--prefix", self.prefix]);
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
        } else if let Some((_, rules)) = command.split_once(&format!(" SETUSER '{USER}'")) {
            let user = lines.iter_mut().find(|line| line.starts_with(&format!("user {USER} ")));
            user.expect("a rule").push_str(&rules.replace('\'', ""));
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
        // A server refuses to shut down while it writes its first append-only file.
        let is_zero = |field| planted.cluster[1].info("persistence", field).as_deref() == Some("0");
        eventually("the file is written", || {
            is_zero("aof_rewrite_scheduled") && is_zero("aof_rewrite_in_progress")
        });
        planted.cluster[1].restart();
        let (found, value) = planted.findings();
        assert!(found.is_empty(), "{} after a restart: {value:#}", plant.fault);
    }
}

/// The faults that this server version supports. The ACL faults need Redis 7.
fn plants() -> impl Iterator<Item = (usize, &'static Plant)> {
    let able = Server::start().version().at_least((7, 0), (0, 0));
    if !able {
        harness::skip_version("the ACL fixes need Redis 7");
    }
    PLANTS.iter().enumerate().filter(move |(_, plant)| able || plant.user.is_none())
}

/// Fixes every third fault, beginning with number `first`. Three tests share the faults so that
/// they run in parallel. Each takes turns among the shells, and among servers with a configuration
/// file and without.
fn fix_every_third_fault(first: usize) {
    harness::no_late_replies("hundreds of round trips in a row");
    let shells = shells();
    for (number, plant) in plants().filter(|(number, _)| number % 3 == first) {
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
    for (_, plant) in plants().take(harness::soak_size(PLANTS.len() as u64)) {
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
    // The fix for this sets two settings, the second of which is checked below.
    cluster[1].command(&["CONFIG", "SET", "appendfsync", "everysec"]);
    cluster[1].command(&["CONFIG", "SET", "aof-load-truncated", "yes"]);
    let urls =
        [cluster[0].url(), cluster[1].url_with(Some(USER), Some("s3cret"), 0), cluster[2].url()];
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
        format!("{:?}", cluster[1].command(&["CONFIG", "GET", "aof-load-truncated"])).contains("no")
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
    encrypted.command(&["CONFIG", "SET", "appendfsync", "everysec"]);
    let (_, found, value) = diagnose(&urls, &flags);
    assert_eq!(found, BTreeSet::from(["fsync".to_owned()]), "{value:#}");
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
        let planted = Planted::new(&setting("replica", &[]), with_file);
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

    let marker = nodes[0].get("redquorum:node").expect("a marker");
    nodes[2].command(&["SET", "redquorum:node", &marker]);
    let (found, value) = planted.findings();
    assert_eq!(found, BTreeSet::from(["copied-data".to_owned()]), "{value:#}");
    pasted("sh", &value["findings"][0]);
    let (found, value) = planted.findings();
    assert!(found.is_empty(), "{value:#}");
}
