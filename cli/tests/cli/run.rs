//! `run`: the command's environment, its exit code, and Ctrl-C at each stage.

use std::io::Write as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::*;
use crate::terminal::Terminal;
use harness::{Server, ServerSet};

#[test]
fn environment_streams_and_exit_code_pass_through() {
    let cluster = ServerSet::start(3);
    let script = "cat; echo $REDQUORUM_KEY $REDQUORUM_TTL_MS $REDQUORUM_FENCING_TOKEN; echo oops >&2; exit 42";
    let mut command =
        cli(&cluster, &["run", "--fenced", "--ttl", "5s", "job", "--", "sh", "-c", script]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the tool runs");
    child.stdin.take().expect("a pipe").write_all(b"through\n").expect("it reads");

    let output = child.wait_with_output().expect("it ends");

    assert_eq!(code(&output), 42, "{output:?}");
    let (first, second) = (out(&output), err(&output));
    let words: Vec<_> = first.split_whitespace().collect();
    assert_eq!(words[..3], ["through", "job", "5000"]);
    assert!(words[3].parse::<u64>().is_ok_and(|token| token > 0), "{first}");
    assert_eq!(second, "oops\n", "the tool itself has nothing to say");
    for server in cluster.iter() {
        eventually("the lock is released", || !server.exists("locks:job"));
    }
}

#[test]
fn an_inherited_fencing_token_is_not_passed_to_the_command() {
    let cluster = ServerSet::start(1);
    let mut command =
        cli(&cluster, &["run", "job", "--", "sh", "-c", "echo [$REDQUORUM_FENCING_TOKEN]"]);
    command.env("REDQUORUM_FENCING_TOKEN", "4711");
    assert_eq!(out(&run_to_end(command)), "[]\n");
}

/// Covers a signal, a missing or non-executable command, a held lock, no quorum, a usage error, and
/// no nodes.
#[test]
fn each_outcome_has_its_exit_code() {
    let cluster = ServerSet::start(3);
    let run = |args: &[&str]| run_to_end(cli(&cluster, &[&["run"], args].concat()));

    assert_eq!(code(&run(&["job", "--", "true"])), 0);
    assert_eq!(code(&run(&["job", "--", "sh", "-c", "kill -TERM $$"])), exit::SIGNALLED + 15);
    // A real-time signal has no name.
    assert_eq!(code(&run(&["job", "--", "sh", "-c", "kill -34 $$"])), exit::SIGNALLED + 34);
    assert_eq!(code(&run(&["job", "--", "redquorum-no-such-command"])), exit::NOT_FOUND);
    assert_eq!(code(&run(&["job", "--", "/dev/null"])), exit::NOT_RUN);
    // Like other wrappers, the CLI runs a script without a shebang line through the shell.
    let scratch = Scratch::new();
    let script = scratch.path("script");
    std::fs::write(&script, "exit $1\n").expect("a script");
    std::fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .expect("set");
    assert_eq!(code(&run(&["job", "--", script.to_str().expect("a path"), "5"])), 5);
    assert_eq!(code(&run(&["job"])), exit::USAGE);
    assert_eq!(code(&run(&["--ttl", "soon", "job", "--", "true"])), exit::USAGE);
    assert_eq!(code(&run(&["--ttl", "1s", "--grace", "900ms", "job", "--", "true"])), exit::USAGE);
    assert_eq!(code(&run(&["--signal", "NONE", "job", "--", "true"])), exit::USAGE);
    assert_eq!(code(&run(&["", "--", "true"])), exit::USAGE);
    let none = run_to_end(cli_without_nodes(&["run", "job", "--", "true"]));
    assert_eq!(code(&none), exit::CONFIG);
    assert!(err(&none).contains("REDQUORUM_NODES"), "{}", err(&none));

    cluster.command(&["SET", "locks:job", "k3q9w1b7y2n8c4v6"]);
    let held = run(&["--wait", "0", "job", "--", "true"]);
    assert_eq!(code(&held), exit::HELD);
    assert!(err(&held).contains("another library's lock"), "{}", err(&held));
    assert_eq!(code(&run(&["--wait", "100ms", "-E", "9", "job", "--", "true"])), 9);

    cluster[0].kill9();
    cluster[1].kill9();
    let few = run(&["--wait", "0", "job", "--", "true"]);
    assert_eq!(code(&few), exit::NO_QUORUM);
    let message = err(&few);
    assert!(
        message.contains(&cluster[0].port().to_string()) && message.contains("doctor"),
        "{message}"
    );
}

/// A fresh node may have lost its memory: with the restart delay on, it does not vote, and the
/// error says what to do.
#[test]
fn nodes_in_their_restart_delay_form_no_quorum() {
    let cluster = ServerSet::just_started(1);
    let mut command = cli_without_nodes(&[
        "--reply-timeout",
        "5s",
        "run",
        "--ttl",
        "60s",
        "--wait",
        "0",
        "job",
        "--",
        "true",
    ]);
    command.env("REDQUORUM_NODES", cluster.urls().join(","));
    let output = run_to_end(command);
    assert_eq!(code(&output), exit::NO_QUORUM);
    assert!(err(&output).contains("try again with --wait "), "{}", err(&output));
}

/// A signal to the CLI reaches the command's whole process group, and the CLI exits with the
/// command's code.
#[test]
fn signals_reach_the_whole_process_group() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let script = "trap 'echo command >> $0; wait; exit 7' USR1; \
                  sh -c 'trap \"echo child >> $0; exit\" USR1; echo up >> $0; while :; do sleep 0.01; done' $0 & \
                  while :; do sleep 0.01; done";
    let trace = scratch.path("trace");
    let trace = trace.to_str().expect("a path");
    let running = spawn(cli(&cluster, &["run", "job", "--", "sh", "-c", script, trace]));
    eventually("the child is up", || scratch.read("trace").contains("up"));

    running.signal(Signal::SIGUSR1);

    assert_eq!(code(&running.end()), 7);
    let message = scratch.read("trace");
    assert!(message.contains("child") && message.contains("command"), "{message}");
}

/// The command does not run, and the waiter leaves the queue.
#[test]
fn ctrl_c_while_waiting_ends_the_wait() {
    let cluster = ServerSet::start(3);
    let mut holder = spawn(cli(&cluster, &["run", "job", "--", "sleep", "60"]));
    eventually("the lock is held", || cluster.iter().all(|server| server.exists("locks:job")));
    let waiter = spawn(cli(&cluster, &["--json", "run", "--wait", "forever", "job", "--", "true"]));
    eventually("it waits in the queue", || {
        cluster.iter().any(|server| server.exists("locks:{locks:job}:redquorum:line"))
    });

    waiter.signal(Signal::SIGINT);
    let output = waiter.end();

    assert_eq!(code(&output), exit::INTERRUPTED, "{output:?}");
    eventually("the queue is empty", || {
        !cluster.iter().any(|server| server.exists("locks:{locks:job}:redquorum:line"))
    });
    holder.signal(Signal::SIGINT);
    holder = spawn(cli(&cluster, &["run", "job", "--", "true"]));
    assert_eq!(code(&holder.end()), 0);
}

/// The command handles Ctrl-C itself, and the lock is released after it exits.
#[test]
fn ctrl_c_while_holding_ends_the_command() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let script =
        "trap 'echo cleaned >> $0; exit 5' INT; echo up >> $0; while :; do sleep 0.01; done";
    let trace = scratch.path("trace");
    let running = spawn(cli(
        &cluster,
        &["run", "job", "--", "sh", "-c", script, trace.to_str().expect("a path")],
    ));
    eventually("the command is up", || scratch.read("trace").contains("up"));

    running.signal(Signal::SIGINT);

    assert_eq!(code(&running.end()), 5);
    assert!(scratch.read("trace").contains("cleaned"));
    for server in cluster.iter() {
        eventually("the lock is released", || !server.exists("locks:job"));
    }
}

/// Invariant: Ctrl-C ends a script as it does without the CLI, both while the command runs and
/// while the CLI waits for the lock.
#[test]
fn ctrl_c_also_ends_the_calling_script() {
    let cluster = ServerSet::start(1);
    for is_held in [false, true] {
        let scratch = Scratch::new();
        let holder = is_held.then(|| spawn(cli(&cluster, &["run", "job", "--", "sleep", "60"])));
        eventually("the lock is held, or not", || cluster[0].exists("locks:job") == is_held);
        let script = "cd $0; echo $$ > pid; for step in 1 2; do echo $step >> steps; \"$@\"; done";
        let run = cli(&cluster, &["run", "--wait", "forever", "job", "--", "sleep", "30"]);
        let mut shell = std::process::Command::new("bash");
        wrap(shell.args(["-c", script]).arg(scratch.dir()), &run);
        let Some(terminal) = Terminal::open(shell) else { return harness::skip("no tmux") };
        let sleeps =
            || terminal.tmux(&["display", "-p", "#{pane_current_command}"]).stdout == b"sleep\n";
        match is_held {
            true => terminal.shows("waiting for lock"),
            false => eventually("the command has the terminal", sleeps),
        }

        terminal.type_in("C-c");

        let pid = scratch.pid("pid");
        eventually("the script ends", || !is_alive(pid));
        assert_eq!(scratch.read("steps"), "1\n", "held by another: {is_held}");
        drop(holder);
        cluster[0].command(&["DEL", "locks:job"]);
    }
}

#[test]
fn ctrl_c_while_releasing_keeps_the_exit_code() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let (go, trace) = (scratch.path("go"), scratch.path("trace"));
    let script =
        "echo up >> $1; while [ -e $1 -a ! -e $0 ]; do sleep 0.01; done; echo ending >> $1; exit 3";
    let args = [go.to_str().expect("a path"), trace.to_str().expect("a path")];
    let running = spawn(cli(
        &cluster,
        &[
            "run",
            "--ttl",
            "60s",
            "--reply-timeout",
            "5s",
            "job",
            "--",
            "sh",
            "-c",
            script,
            args[0],
            args[1],
        ],
    ));
    eventually("the command is up", || scratch.read("trace").contains("up"));
    cluster.iter().for_each(Server::freeze);
    std::fs::write(&go, "").expect("write a file");
    eventually("the command ends", || scratch.read("trace").contains("ending"));
    // The CLI waits for replies that never come. It forwards signals until it notices that the
    // command has exited.
    let pid = running.pid();
    let asking = std::thread::spawn(move || {
        for _ in 0..200 {
            std::thread::sleep(std::time::Duration::from_millis(20));
            if nix::sys::signal::kill(pid, Signal::SIGINT).is_err() {
                return;
            }
        }
    });

    let output = running.end();

    cluster.iter().for_each(Server::thaw);
    asking.join().expect("no panic");
    assert_eq!(code(&output), 3, "{output:?}");
}

/// Leftover processes are reported. With --wait-for-all the lock is held until they exit.
#[test]
fn wait_for_all_flag_holds_the_lock_until_background_processes_exit() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let (go, trace) = (scratch.path("go"), scratch.path("trace"));
    let script = "(setsid sh -c 'echo up >> $1; while [ -e $1 -a ! -e $0 ]; do sleep 0.01; done' $0 $1 >/dev/null 2>&1 &); exit 4";
    let args = [go.to_str().expect("a path"), trace.to_str().expect("a path")];
    let left = spawn(cli(&cluster, &["run", "one", "--", "sh", "-c", script, args[0], args[1]]));
    let output = left.end();
    assert_eq!(code(&output), 4);
    assert!(err(&output).contains("--wait-for-all"), "{}", err(&output));

    eventually("the first daemon is up", || scratch.read("trace") == "up\n");
    let kept = spawn(cli(
        &cluster,
        &["run", "--wait-for-all", "two", "--", "sh", "-c", script, args[0], args[1]],
    ));
    eventually("the second daemon is up", || scratch.read("trace") == "up\nup\n");
    // The command itself has long ended then.
    std::thread::sleep(std::time::Duration::from_millis(300));
    assert!(cluster[0].exists("locks:two"));
    std::fs::write(&go, "").expect("write a file");
    assert_eq!(code(&kept.end()), 4);
}

#[test]
#[cfg(target_os = "linux")]
fn wait_for_all_flag_forwards_termination_signals_to_daemons() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let daemon = "trap 'echo asked >> $0; exit' TERM; while [ -d /proc/$1 ]; do sleep 0.01; done; \
                  echo up >> $0; while :; do sleep 0.01; done";
    let script = "(setsid sh -c \"$1\" $0 $$ >/dev/null 2>&1 &); exit 4";
    let trace = scratch.path("trace");
    let mut command = cli(&cluster, &["run", "--wait-for-all", "job", "--", "sh", "-c", script]);
    command.arg(&trace).arg(daemon);
    let mut running = spawn(command);
    eventually("the daemon is up", || scratch.read("trace").contains("up"));

    running.signal(Signal::SIGTERM);

    assert!(running.ends_within(TIMEOUT), "it waits for the daemon");
    assert_eq!((code(&running.end()), scratch.read("trace").as_str()), (4, "up\nasked\n"));
}

/// Invariant: the CLI neither waits for nor kills children that it inherited from a shell that
/// exec'd it, or their orphans that are older than the command.
#[test]
#[cfg(target_os = "linux")]
fn inherited_children_are_neither_awaited_nor_killed() {
    let cluster = ServerSet::start(3);
    let runs =
        std::env::var("REDQUORUM_STRANGERS").map_or(4, |runs| runs.parse().expect("a number"));
    for run in 0..runs {
        let scratch = Scratch::new();
        let (agent, orphan, gone) =
            (scratch.path("agent"), scratch.path("orphan"), scratch.path("gone"));
        // An agent of the shell's, and an orphan that one of the agents leaves behind while the
        // command runs.
        let before = "orphan=$1; shift; sleep 77 >/dev/null 2>&1 & echo $! > $0; \
                      (setsid sleep 78 & echo $! > $orphan.new; \
                       until [ -s ${0%/*}/gone ]; do sleep 0.05; done; \
                       mv $orphan.new $orphan) >/dev/null 2>&1 & \
                      until [ -s $orphan.new ]; do sleep 0.05; done; exec \"$@\"";
        let lost = run % 2 == 1;
        let script = match lost {
            true => {
                "trap '' TERM; (setsid sleep 79 >/dev/null 2>&1 & echo $! > $0); sleep 30; sleep 30"
            }
            false => {
                "(setsid sh -c 'sleep 0.5; exit' >/dev/null 2>&1 & echo $! > $0); \
                      until [ -s ${0%/*}/orphan ]; do sleep 0.05; done"
            }
        };
        let program = env!("CARGO_BIN_EXE_redquorum");
        let hold = if lost { "2s" } else { "30s" };
        let mut command = std::process::Command::new("sh");
        command.args(["-c", before]).arg(&agent).arg(&orphan).arg(program);
        command.args([
            "--no-restart-delay",
            "run",
            "--wait-for-all",
            "--ttl",
            "5s",
            "--grace",
            "1s",
            "--max-hold",
            hold,
            "job",
        ]);
        command.args(["--", "sh", "-c", script]).arg(&gone);
        command
            .env("REDQUORUM_NODES", cluster.urls().join(","))
            .env("REDQUORUM_PREFIX", PREFIX)
            .env("XDG_CONFIG_HOME", "/nonexistent");
        command.stdin(Stdio::null());
        let output = spawn(command).end();

        assert_eq!(code(&output), if lost { exit::TIMED_OUT } else { 0 }, "{output:?}");
        let lives = |name: &str| {
            let pid = scratch.pid(name);
            (pid, is_alive(pid))
        };
        let (agent, orphan, daemon) = (lives("agent"), lives("orphan"), lives("gone"));
        assert!(
            agent.1 && orphan.1,
            "run {run}: a stranger was ended: {agent:?} {orphan:?} {output:?}"
        );
        assert!(!daemon.1, "run {run}: the command's daemon is left: {daemon:?}");
        for (stranger, _) in [agent, orphan] {
            let _ = nix::sys::signal::kill(stranger, Signal::SIGKILL);
        }
    }
}

/// Invariant: a daemon that changes its process title, which overwrites its environment, still
/// counts as the command's: the lock is held for it, and it is killed.
#[test]
#[cfg(target_os = "linux")]
fn a_daemon_that_overwrites_its_environment_is_still_tracked() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let daemon = "exit if fork; setsid; $0 = 'worker: busy'; open F, '>', $ARGV[0]; print F $$; close F; sleep 20";
    // The CLI has a child that is not the command's.
    let mut command = std::process::Command::new("sh");
    command.args([
        "-c",
        "sleep 5 >/dev/null 2>&1 & exec \"$@\"",
        "sh",
        env!("CARGO_BIN_EXE_redquorum"),
    ]);
    command.args(["--no-restart-delay", "run", "--wait-for-all", "--max-hold", "3s", "job", "--"]);
    command.args(["perl", "-MPOSIX", "-e", daemon]).arg(scratch.path("pid")).stdin(Stdio::null());
    command.env("REDQUORUM_NODES", cluster.urls().join(",")).env("XDG_CONFIG_HOME", "/nonexistent");
    command.env("REDQUORUM_PREFIX", PREFIX);

    let output = spawn(command).end();

    assert_eq!(code(&output), exit::TIMED_OUT, "{output:?}");
    let daemon = scratch.pid("pid");
    assert!(!is_alive(daemon), "it is left");
}

/// Invariant: node addresses may contain passwords, so the command gets them only with
/// --pass-nodes.
#[test]
fn node_addresses_reach_the_command_only_with_the_pass_nodes_flag() {
    let cluster = ServerSet::start(1);
    let script = "echo [$REDQUORUM_NODES]; env | grep -c ^REDQUORUM_RUN=";
    let run = |flags: &[&str]| {
        let args = [&["run"], flags, &["job", "--", "sh", "-c", script]].concat();
        out(&run_to_end(cli(&cluster, &args)))
    };
    assert_eq!(run(&[]), "[]\n1\n");
    assert_eq!(run(&["--pass-nodes"]), format!("[{}]\n1\n", cluster.urls()[0]));

    let nested =
        [env!("CARGO_BIN_EXE_redquorum"), "--no-restart-delay", "run", "inner", "--", "true"];
    let inner = |flags: &[&str]| {
        let args = [&["run"], flags, &["outer", "--"], &nested[..]].concat();
        let mut command = cli(&cluster, &args);
        command.env("XDG_CONFIG_HOME", "/nonexistent");
        run_to_end(command)
    };
    let without = inner(&[]);
    assert!(code(&without) != 0 && err(&without).contains("--pass-nodes"), "{without:?}");
    assert_eq!(code(&inner(&["--pass-nodes"])), 0);
}

#[test]
fn a_nested_call_does_not_fall_back_to_other_nodes_in_a_file() {
    let (cluster, others, scratch) = (ServerSet::start(1), ServerSet::start(1), Scratch::new());
    let file = scratch.path("config.toml").display().to_string();
    let nested = |in_file: &ServerSet, outer: &[&str], inner: &[&str]| {
        std::fs::write(&file, format!("nodes = '{}'", in_file[0].url())).expect("write a file");
        let inner = [&[env!("CARGO_BIN_EXE_redquorum"), "run"], inner, &["inner", "--", "true"]];
        let mut command =
            cli(&cluster, &[&["run"], outer, &["outer", "--"], &inner.concat()].concat());
        command.env("REDQUORUM_CONFIG", &file);
        run_to_end(command)
    };

    let refused = nested(&others, &[], &[]);
    assert!(
        code(&refused) == exit::CONFIG && err(&refused).contains("--pass-nodes"),
        "{refused:?}"
    );

    assert_eq!(code(&nested(&others, &["--pass-nodes"], &[])), 0);
    assert_eq!(code(&nested(&others, &[], &["--config", &file])), 0);
    assert_eq!(code(&nested(&others, &[], &["--nodes", &others[0].url()])), 0);
    assert_eq!(code(&nested(&cluster, &[], &[])), 0, "the file has the same nodes");
}

/// Invariant: the CLI has passwords in memory, so it dumps no core even if core dumps are enabled.
#[cfg(target_os = "linux")]
#[test]
fn a_crash_leaves_no_core_dump_with_passwords() {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    let (cluster, folder) = (ServerSet::start(1), tempfile::tempdir().expect("a folder"));
    let with_dumps = |program: &str, args: &[&str]| {
        let mut command = Command::new("sh");
        let script = "ulimit -c unlimited 2>/dev/null; exec \"$@\"";
        command.args(["-c", script, "sh", program]).args(args).current_dir(folder.path());
        command.env("REDQUORUM_NODES", cluster.urls().join(",")).env("REDQUORUM_PREFIX", PREFIX);
        command
    };
    let crash = with_dumps("sh", &["-c", "kill -ABRT $$"]).status().expect("a shell");
    if !crash.core_dumped() {
        return harness::skip("this machine makes no dumps");
    }
    let args = ["--no-restart-delay", "run", "job", "--", "sleep", "60"];
    let mut child =
        with_dumps(env!("CARGO_BIN_EXE_redquorum"), &args).spawn().expect("the tool runs");
    eventually("it holds the lock", || cluster[0].exists("locks:job"));

    let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).expect("a process id"));
    nix::sys::signal::kill(pid, Signal::SIGABRT).expect("a signal");

    let ended = child.wait().expect("it ends");
    assert_eq!((ended.signal(), ended.core_dumped()), (Some(Signal::SIGABRT as i32), false));
}

#[test]
fn max_hold_stops_the_command() {
    let cluster = ServerSet::start(3);
    let output = run_to_end(cli(
        &cluster,
        &[
            "--json",
            "run",
            "--ttl",
            "3s",
            "--grace",
            "1s",
            "--max-hold",
            "4s",
            "job",
            "--",
            "sh",
            "-c",
            "trap '' TERM; while :; do sleep 0.1; done",
        ],
    ));
    assert_eq!(code(&output), exit::TIMED_OUT, "{output:?}");
    let left = event(&output, "gone")["validity_ms"].as_f64().expect("a number");
    assert!(left > 0.0, "{output:?}");
}

/// Invariant: --wait also covers nodes that are down at the start, and ends at its limit.
#[test]
fn wait_flag_also_waits_for_nodes_that_are_down() {
    let cluster = ServerSet::start(3);
    cluster.iter().for_each(Server::freeze);
    let mut waiting = spawn(cli(&cluster, &["run", "--wait", "forever", "job", "--", "true"]));
    waiting.wait_for_stderr("waiting for lock");
    cluster.iter().for_each(Server::thaw);
    let output = waiting.end();
    assert_eq!(code(&output), 0, "{output:?}");
    assert!(
        err(&output).contains("0 of 3 nodes answered"),
        "it says what it waits for: {output:?}"
    );

    cluster.iter().for_each(Server::freeze);
    let began = Instant::now();
    let output = run_to_end(cli(&cluster, &["run", "--wait", "5s", "job", "--", "true"]));
    let took = began.elapsed();
    cluster.iter().for_each(Server::thaw);
    assert_eq!(code(&output), exit::NO_QUORUM, "{output:?}");
    let message = regex::Regex::new("gave up after ([5-9]|[1-9][0-9])[.]").expect("a pattern");
    assert!(message.is_match(&err(&output)), "it tells the whole time: {output:?}");
    assert!(took > Duration::from_millis(4_900), "{took:?}");
}

/// Invariant: the command gets all of --max-hold, whatever the TTL, and the error names that limit.
#[test]
fn max_hold_is_not_shortened_by_the_grace_period() {
    let cluster = ServerSet::start(3);
    let began = Instant::now();
    let output = run_to_end(cli(
        &cluster,
        &["run", "--ttl", "20s", "--max-hold", "1500ms", "job", "--", "sleep", "60"],
    ));
    let took = began.elapsed();
    assert_eq!(code(&output), exit::TIMED_OUT, "{output:?}");
    assert!(took >= Duration::from_millis(1_500), "{took:?}");
    assert!(
        err(&output).contains("--max-hold allows") && !err(&output).contains("lost"),
        "{output:?}"
    );
    assert!(cluster.iter().all(|server| !server.exists("locks:job")), "it is released at once");
}

/// A held lock is reported in one line. -v adds the nodes, and -q leaves only the exit code.
#[test]
fn verbosity_controls_how_a_held_lock_is_reported() {
    let cluster = ServerSet::start(3);
    cluster.command(&["SET", "locks:job", "k3q9w1b7y2n8c4v6"]);
    let message = |flags: &[&str], expected: i32| {
        let output = run_to_end(cli(
            &cluster,
            &[&["run", "--wait", "0"], flags, &["job", "--", "true"]].concat(),
        ));
        assert_eq!(code(&output), expected, "{output:?}");
        err(&output)
    };
    let usual = message(&[], exit::HELD);
    assert_eq!(
        usual,
        "redquorum: the key of lock \"locks:job\" has a foreign value of 16 bytes, which redquorum did not \
         write: it is another library's lock, or an application's data\n"
    );
    assert_eq!(message(&["-q", "-E", "0"], 0), "");
    let port = cluster[0].port().to_string();
    assert!(message(&["-v"], exit::HELD).contains(&port) && !usual.contains(&port));

    cluster.command(&["SET", "locks:job", "private data"]);
    let hinted = message(&[], exit::CONFIG);
    assert!(hinted.contains("if the key holds data") && !hinted.contains("private"), "{hinted}");
}

/// A key may look like a flag. A missing key is a usage error.
#[test]
fn a_key_may_begin_with_a_dash() {
    let cluster = ServerSet::start(1);
    let run = |args: &[&str]| run_to_end(cli(&cluster, &[&["run"], args].concat()));
    let output = run(&["--", "-key", "--", "sh", "-c", "echo $REDQUORUM_KEY $0 $1", "--", "-x"]);
    assert_eq!((code(&output), out(&output).as_str()), (0, "-key -- -x\n"), "{output:?}");
    assert_eq!(code(&run_to_end(cli(&cluster, &["status", "--free", "--", "-key"]))), 0);
    for args in [&["--", "true"][..], &["--", "key", "--"], &["--", "key", "true", "--"]] {
        let output = run(args);
        assert!(
            code(&output) == exit::USAGE && err(&output).contains("name of the lock is missing"),
            "{args:?}: {output:?}"
        );
    }
}

/// Invariant: SIGTSTP to the CLI suspends it and its command, but no other process of its group.
#[test]
fn sigtstp_suspends_only_run_and_its_command() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    // The CLI shares a job with another process, under a shell with job control.
    let mut inner =
        cli(&cluster, &["run", "--ttl", "60s", "job", "--", "sh", "-c", ": > $0; exec sleep 60"]);
    inner.arg(scratch.path("up"));
    let script = "set -m; (sh -c 'while :; do date +%s%N > $0; sleep 0.01; done' $0/beat & exec \"$@\") & echo $! > $0/pid; \
                  while [ -e $0/pid ]; do sleep 0.05; done";
    let mut shell = std::process::Command::new("bash");
    wrap(shell.args(["-c", script]).arg(scratch.dir()), &inner);
    let shell = spawn(shell);
    eventually("the lock is held", || cluster.iter().all(|server| server.exists("locks:job")));
    // Until its command starts, the CLI is a standby, which is suspended only on a terminal.
    eventually("the command is up", || scratch.path("up").exists());
    let pid = scratch.pid("pid");
    let state = || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next())
    };

    nix::sys::signal::kill(pid, Signal::SIGTSTP).expect("it is there");
    eventually("the tool is stopped", || state() == Some('T'));
    let before = scratch.read("beat");
    eventually("the other one goes on", || scratch.read("beat") != before);

    nix::sys::signal::kill(pid, Signal::SIGCONT).expect("it is there");
    eventually("the tool goes on", || state() != Some('T'));
    nix::sys::signal::killpg(pid, Signal::SIGTERM).expect("it is there");
    std::fs::remove_file(scratch.path("pid")).expect("it is there");
    let _ = shell.end();
}

/// A TTL or grace that leaves no time is refused, with the numbers that were given.
#[test]
fn a_ttl_or_grace_that_leaves_no_time_is_refused() {
    let cluster = ServerSet::start(3);
    let run = |flags: &[&str]| {
        run_to_end(cli(&cluster, &[&["run"], flags, &["job", "--", "true"]].concat()))
    };
    for (flags, number) in
        [(&["--ttl", "60ms"][..], "60ms"), (&["--ttl", "1s", "--grace", "700ms"], "700ms")]
    {
        let output = run(flags);
        assert!(
            code(&output) == exit::USAGE && err(&output).contains(number),
            "{flags:?}: {output:?}"
        );
    }
    assert_eq!(code(&run(&["--grace", "0"])), 0);
}

/// Invariant: a nested call fails at once if an enclosing run holds its lock. It can still acquire
/// another lock, or the same name on other nodes.
#[test]
fn a_nested_run_on_the_same_lock_fails_at_once() {
    let (cluster, others, scratch) = (ServerSet::start(3), ServerSet::start(1), Scratch::new());
    let program = [env!("CARGO_BIN_EXE_redquorum"), "--no-restart-delay"];
    let run = |key: &'static str| {
        [&program[..], &["run", "--pass-nodes", "--wait", "forever", key, "--"]].concat()
    };
    let nested = |inner: &[&str]| {
        run_to_end(cli(&cluster, &[&["run", "--pass-nodes", "job", "--"], inner].concat()))
    };
    let parts = scratch.path("parts");
    let acquire = [
        "acquire",
        "job",
        "--ttl=10s",
        "--wait",
        "forever",
        "--parts",
        parts.to_str().expect("a path"),
    ];
    for own in [
        [run("job"), vec!["true"]].concat(),
        [run("another"), run("job"), vec!["true"]].concat(),
        [&program[..], &acquire].concat(),
    ] {
        let output = nested(&own);
        assert!(
            code(&output) == exit::HELD && err(&output).contains("wait for itself"),
            "{output:?}"
        );
    }
    assert_eq!(code(&nested(&[run("another"), vec!["true"]].concat())), 0);
    let other = others[0].url();
    let elsewhere = [&program[..], &["--nodes", &other, "run", "job", "--", "true"]].concat();
    assert_eq!(code(&nested(&elsewhere)), 0);
}

/// Invariant: a command that ran for too long has its whole grace: the lock is held meanwhile.
#[test]
fn the_full_grace_period_applies_after_max_hold() {
    let cluster = ServerSet::start(3);
    for (grace, expected) in [("0", 0.0), ("300ms", 300.0), ("500ms", 500.0), ("30s", 30_000.0)] {
        let flags = ["--json", "run", "--ttl", "20s", "--max-hold", "50ms", "--grace", grace];
        let output =
            run_to_end(cli(&cluster, &[&flags[..], &["job", "--", "sleep", "60"]].concat()));
        assert_eq!(code(&output), exit::TIMED_OUT, "{output:?}");
        let stopping = event(&output, "stopping");
        assert_eq!(stopping["kill_in_ms"].as_f64(), Some(expected), "--grace {grace}: {stopping}");
    }
}

/// A `run` whose command has reached `--max-hold`, and cleans up until the file `busy` is removed.
fn cleaning_up(cluster: &ServerSet, scratch: &Scratch) -> Running {
    let script =
        "trap 'echo cleaning >&2; while [ -e busy ]; do sleep 0.02; done; : > clean; exit' TERM
        : > busy; sleep 600";
    let flags = ["--json", "run", "--ttl", "4s", "--max-hold", "2s", "job", "--", "sh", "-c"];
    let mut command = cli(cluster, &flags);
    command.arg(script).current_dir(scratch.dir());
    let mut running = spawn(command);
    running.wait_for_stderr("cleaning");
    running
}

#[test]
fn a_cleanup_after_max_hold_can_outlast_the_ttl_under_the_lock() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let running = cleaning_up(&cluster, &scratch);

    call(&cluster, "run --wait 5s job -- true", exit::HELD);
    std::fs::remove_file(scratch.path("busy")).expect("remove a file");

    let output = running.end();
    assert!(code(&output) == exit::TIMED_OUT && scratch.path("clean").exists(), "{output:?}");
    assert_eq!(event(&output, "stopping")["kill_in_ms"].as_f64(), Some(30_000.0));
}

#[test]
fn an_outage_ends_a_cleanup_after_max_hold_before_the_lock_expires() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let running = cleaning_up(&cluster, &scratch);

    cluster[0].freeze();

    let output = running.end();
    assert!(code(&output) == exit::TIMED_OUT && !scratch.path("clean").exists(), "{output:?}");
    assert_eq!(event(&output, "gone")["late_ms"].as_f64(), Some(0.0), "{output:?}");
}

/// Waiting does not help if nodes have also failed, so the error names them beside the restart
/// delay.
#[test]
fn a_restart_delay_error_also_names_failed_nodes() {
    let cluster = ServerSet::just_started(3);
    cluster[0].kill9();
    let mut command =
        cli_without_nodes(&["run", "--ttl", "10m", "--wait", "0", "job", "--", "true"]);
    command.env("REDQUORUM_NODES", cluster.urls().join(","));
    let output = run_to_end(command);
    let (message, port) = (err(&output), cluster[0].port().to_string());
    assert!(code(&output) == exit::NO_QUORUM && message.contains("restart delay"), "{output:?}");
    assert!(message.contains(&port) && message.contains("redquorum doctor"), "{output:?}");
}

/// A longer TTL helps against outages. It does not help if another client deletes or overwrites the
/// key.
#[test]
fn no_longer_ttl_is_suggested_when_another_client_removes_the_key() {
    let cluster = ServerSet::start(3);
    for (spoil, expected) in
        [(&["SET", "locks:job", "thief"][..], "prefix"), (&["DEL", "locks:job"], "deleted")]
    {
        let run = spawn(cli(&cluster, &["run", "--ttl", "3s", "job", "--", "sleep", "60"]));
        eventually("the lock is held", || cluster.iter().all(|server| server.exists("locks:job")));
        cluster.command(spoil);
        let output = run.end();
        cluster.command(&["DEL", "locks:job"]);
        assert_eq!(code(&output), exit::LOST, "{output:?}");
        assert!(
            err(&output).contains(expected) && !err(&output).contains("--ttl"),
            "{spoil:?}: {output:?}"
        );
    }
}

/// On a terminal, the command becomes the foreground process group, so it gets Ctrl-C.
#[test]
fn the_command_gets_the_terminal_and_ctrl_c() {
    let cluster = ServerSet::start(3);
    let script = "trap \"echo caught; exit 9\" INT; echo ready; read line; echo read $line; while :; do sleep 0.01; done";
    let Some(terminal) = Terminal::open(cli(&cluster, &["run", "job", "--", "sh", "-c", script]))
    else {
        return harness::skip("needs tmux");
    };
    terminal.shows("ready");
    terminal.type_in("word");
    terminal.type_in("Enter");
    terminal.shows("read word");
    terminal.type_in("C-c");
    terminal.shows("ended 9");
    assert!(terminal.screen().contains("caught"));
}
