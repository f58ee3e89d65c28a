//! A command that names a lock does not start without a prefix, since it would take another key.

use std::process::{Command, Output};

use harness::ServerSet;

use crate::support::*;
use crate::terminal::Terminal;

const PROGRAM: &str = env!("CARGO_BIN_EXE_redquorum");

/// The CLI with nodes, but without the variable for the prefix.
fn unprefixed(servers: &ServerSet, args: &[&str]) -> Command {
    let mut command = cli(servers, args);
    command.env_remove("REDQUORUM_PREFIX");
    command
}

#[track_caller]
fn assert_refused(output: &Output) {
    let message = err(output);
    assert!(code(output) == exit::CONFIG && out(output).is_empty(), "{output:?}");
    assert!(message.contains("no prefix is set"), "{message}");
    assert!(message.contains("do not invent one") && message.contains("--prefix ''"), "{message}");
}

#[test]
fn each_command_that_names_a_lock_is_refused() {
    let (servers, scratch) = (ServerSet::start(1), Scratch::new());
    let connections = servers[0].total_connections_received();

    for words in
        ["run job -- echo ran", "acquire --ttl 10s --parts parts job", "status job", "revoke job"]
    {
        let mut command = unprefixed(&servers, &words.split(' ').collect::<Vec<_>>());
        command.current_dir(scratch.dir());
        assert_refused(&run_to_end(command));
    }

    assert_eq!(servers[0].total_connections_received(), connections);
}

#[test]
fn watch_needs_a_prefix_only_with_a_name() {
    let servers = ServerSet::start(1);
    let script = format!("{PROGRAM} watch job; read line; {PROGRAM} watch");
    let mut shell = cli_at("sh", &["-c", &script]);
    shell.env("REDQUORUM_NODES", servers.urls().join(",")).env("REDQUORUM_PREFIX", "");
    let Some(terminal) = Terminal::open(shell) else { return harness::skip("needs tmux") };

    terminal.shows("no prefix is set");
    terminal.enter("");
    terminal.shows("of 1 vote");
}

/// Cron and `sudo` start a program with an environment of their own, as `env -i` does.
#[test]
fn a_lost_or_empty_variable_gives_no_second_holder() {
    let (servers, scratch) = (ServerSet::start(1), Scratch::new());
    let file = scratch.path("config.toml");
    std::fs::write(&file, format!("nodes = {:?}", servers.urls())).expect("written");
    let file = file.to_str().expect("UTF-8");
    let holder = holding(&servers, "job");

    for environment in ["-i", "REDQUORUM_PREFIX="] {
        let call = [environment, PROGRAM, "--config", file, "run", "job", "--", "echo", "ran"];
        let output = run_to_end(cli_at("env", &call));

        assert_refused(&output);
        assert!(err(&output).contains(file), "{output:?}");
    }
    stop(holder);
}

#[test]
fn a_nested_run_does_not_inherit_the_flag() {
    let servers = ServerSet::start(1);
    let outer = ["run", "-q", "--pass-nodes", "--prefix", PREFIX, "outer", "--"];
    let nested = |flags: &[&str]| {
        let inner = [&[PROGRAM, "run"], flags, &["inner", "--", "echo", "ran"]].concat();
        run_to_end(unprefixed(&servers, &[&outer[..], &inner].concat()))
    };

    let refused = nested(&[]);

    assert_refused(&refused);
    assert!(err(&refused).contains("does not pass its --prefix on"), "{refused:?}");
    assert_eq!(out(&nested(&["--prefix", PREFIX])), "ran\n");
}

#[test]
fn an_empty_prefix_in_a_flag_or_the_file_locks_the_bare_key() {
    let (servers, scratch) = (ServerSet::with_prefix(1, ""), Scratch::new());
    let file = scratch.path("config.toml");
    std::fs::write(&file, "prefix = \"\"").expect("written");

    let holder = spawn(unprefixed(&servers, &["run", "--prefix", "", "job", "--", "sleep", "600"]));
    eventually("the bare key is locked", || servers[0].exists("job"));
    let mut rival = unprefixed(&servers, &["run", "--wait", "0", "job", "--", "true"]);
    rival.env("REDQUORUM_CONFIG", &file);

    assert_eq!(code(&run_to_end(rival)), exit::HELD);
    stop(holder);
}

#[test]
fn the_other_commands_need_no_prefix() {
    let (servers, scratch) = (ServerSet::with_prefix(1, ""), Scratch::new());
    for words in [
        "acquire --prefix= --ttl 10s --parts parts job",
        "list",
        "nodes",
        "config",
        "doctor --only availability",
        "extend --parts parts",
        "release --parts parts",
    ] {
        let mut command = unprefixed(&servers, &words.split(' ').collect::<Vec<_>>());
        command.current_dir(scratch.dir());
        let output = run_to_end(command);

        assert_eq!(code(&output), 0, "{words}: {output:?}");
    }
}

#[test]
fn the_metrics_of_a_run_record_the_refusal() {
    let (servers, scratch) = (ServerSet::start(1), Scratch::new());
    let mut command = unprefixed(&servers, &["run", "--metrics", "job.prom", "job", "--", "true"]);
    command.current_dir(scratch.dir());

    assert_refused(&run_to_end(command));

    let metrics = scratch.read("job.prom");
    assert!(metrics.contains("redquorum_run_exit_code{key=\"job\"} 78"), "{metrics}");
    assert!(metrics.contains("redquorum_run_acquired{key=\"job\"} 0"), "{metrics}");
}
