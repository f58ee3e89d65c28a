//! Which of the processes that a command leaves behind are stopped, and what `run` says about them.

use harness::ServerSet;
use nix::sys::signal::Signal::{SIGHUP, SIGKILL, SIGTERM};
use nix::sys::signal::kill;
use serde_json::json;

use super::programs::Subject;
use crate::schema::assert_events;
use crate::support::*;

/// Writes its PID to the file `$1`, and works until that is removed, at the latest with the test's
/// directory. It answers SIGTERM with the command `$2`.
pub const PROCESS: &str = r#"exec > /dev/null 2>&1
trap "echo TERM >> $1.signals; $2" TERM
echo $$ > $1
while [ -e $1 ]; do sleep 0.1; done"#;

const KILLED_STEP: &str = "timeout -s KILL 0.01 sleep 60";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    GoesOn,
    Stopped,
}

struct Deploy {
    cluster: ServerSet,
    scratch: Scratch,
}

impl Deploy {
    fn new() -> Self {
        let scratch = Scratch::new();
        std::fs::write(scratch.path("process"), PROCESS).expect("write a file");
        Self { cluster: ServerSet::start(1), scratch }
    }

    fn run(&self, flags: &str, script: &str) -> Running {
        self.run_under(&["sh"], flags, script)
    }

    fn run_under(&self, shell: &[&str], flags: &str, script: &str) -> Running {
        let mut command = cli(&self.cluster, &["run", "-q"]);
        command.args(flags.split_whitespace()).args(["job", "--"]).args(shell).arg("-ec");
        // The last command keeps the shell from using `exec`.
        command
            .arg(format!("ulimit -c 0; exec 2> log; {script}; :"))
            .current_dir(self.scratch.dir());
        spawn(command)
    }

    /// Runs a script that starts a worker in its process group, and a daemon outside it.
    fn run_with_both(&self, flags: &str, on_term: &str, last_step: &str) -> Running {
        let start =
            format!("sh process worker '{on_term}' & setsid sh process daemon '{on_term}' &");
        let wait = "until [ -s worker ] && [ -s daemon ]; do sleep 0.02; done";
        let running = self.run(flags, &format!("{start} {wait}; {last_step}"));
        for process in ["worker", "daemon"] {
            eventually("it is up", || self.scratch.read(process).ends_with('\n'));
        }
        running
    }

    fn wait_for(&self, process: &str) {
        eventually("it is up", || self.scratch.read(process).ends_with('\n'));
    }

    #[track_caller]
    fn fate(&self, process: &str) -> Fate {
        let signals = self.scratch.read(&format!("{process}.signals"));
        match (is_alive(self.scratch.pid(process)), signals.as_str()) {
            (true, "") => Fate::GoesOn,
            (false, "TERM\n") => Fate::Stopped,
            (is_alive, _) => panic!("the {process} got {signals:?}; alive: {is_alive}"),
        }
    }

    /// What a message calls the process.
    fn name(&self, process: &str) -> String {
        format!("sh (pid {})", self.scratch.pid(process))
    }

    fn finish(&self, process: &str) {
        std::fs::remove_file(self.scratch.path(process)).expect("remove a file");
    }
}

#[test]
fn services_outlive_a_failure_but_no_crash_and_each_stop_is_named() {
    use Fate::{GoesOn, Stopped};

    for (flags, last_step, commands_code, worker, daemon) in [
        // A script fails in an ordinary way, or loses its reader.
        ("", "false", 1, Stopped, GoesOn),
        ("", "exit 255", 255, Stopped, GoesOn),
        ("", "kill -PIPE $$", 141, Stopped, GoesOn),
        // A script's step crashes.
        ("", KILLED_STEP, 137, Stopped, Stopped),
        ("", "sh -c 'kill -ABRT $$'", 134, Stopped, Stopped),
        ("", "sh -c 'kill -SEGV $$'", 139, Stopped, Stopped),
        // A server crashes or ends. Its workers may have left the group, as PostgreSQL's do.
        ("", "kill -KILL $$", 137, Stopped, Stopped),
        ("", "kill -SEGV $$", 139, Stopped, Stopped),
        ("--signal-main-only", KILLED_STEP, 137, Stopped, Stopped),
        ("--signal-main-only", "true", 0, Stopped, Stopped),
    ] {
        let deploy = Deploy::new();

        let output = deploy.run_with_both(flags, "exit", last_step).end();

        let case = format!("{flags} {last_step}: {output:?}");
        assert_eq!((deploy.fate("worker"), deploy.fate("daemon")), (worker, daemon), "{case}");
        assert!(code(&output) == commands_code && !deploy.cluster[0].exists("locks:job"), "{case}");
        for (process, fate) in [("worker", worker), ("daemon", daemon)] {
            assert_eq!(err(&output).contains(&deploy.name(process)), fate == Stopped, "{case}");
        }
        assert_eq!(err(&output).contains("`setsid -f "), worker != daemon, "{case}");
    }
}

#[test]
fn a_command_that_leaves_nothing_behind_ends_without_a_message() {
    let deploy = Deploy::new();
    for flags in ["", "--signal-main-only"] {
        for script in ["true", "exit 137", "kill -KILL $$", "kill -PIPE $$", "kill -TERM $$"] {
            assert_eq!(err(&deploy.run(flags, script).end()), "", "{flags} {script}");
        }
    }
}

#[test]
fn only_the_processes_that_keep_the_lock_are_named_even_with_quiet() {
    let deploy = Deploy::new();
    let mut running = deploy.run_with_both("", ":", "false");
    let worker = deploy.name("worker");

    running.wait_for_stderr("keeping the lock");
    assert!(deploy.cluster[0].exists("locks:job"));
    deploy.finish("worker");

    let messages = err(&running.end());
    let (_, wait) = messages.split_once("keeping the lock").expect("the message");
    assert!(wait.contains(&worker) && !messages.contains(&deploy.name("daemon")), "{messages}");
    assert_eq!(deploy.fate("daemon"), Fate::GoesOn);
}

#[test]
fn a_daemon_that_ignores_a_stop_is_named_in_the_events() {
    let deploy = Deploy::new();
    let mut running = deploy.run("--json", "setsid sh process daemon : & wait");
    eventually("it is up", || deploy.scratch.read("daemon").ends_with('\n'));
    let processes = json!([{"pid": deploy.scratch.pid("daemon").as_raw(), "name": "sh"}]);

    running.signal(SIGTERM);
    running.wait_for_stderr("keeping the lock");
    deploy.finish("daemon");

    let output = running.end();
    assert_events(&output);
    for name in ["stopping_leftovers", "draining"] {
        assert_eq!(event(&output, name)["processes"], processes, "{name}");
    }
}

/// No SIGCHLD tells `run` of that, and with this TTL no other deadline wakes it in time.
#[test]
fn the_wait_ends_when_the_last_worker_leaves_the_group() {
    let deploy = Deploy::new();
    let script =
        "(sh process worker : & trap '' TERM; : > up; wait; exec setsid sh process daemon) &
        until [ -s worker ] && [ -e up ]; do sleep 0.02; done; exit 1";
    let mut running = deploy.run("--ttl 10m", script);
    running.wait_for_stderr("keeping the lock");

    deploy.finish("worker");

    assert!(running.ends_within(TIMEOUT));
}

#[test]
fn a_success_whose_background_jobs_are_interrupted_is_none() {
    for flags in ["", "--once 1 --allow-volatile-records --trust-exit-code"] {
        let deploy = Deploy::new();
        let mut running = deploy.run_with_both(flags, "exit", "true");
        running.wait_for_stderr("keeping the lock");

        let output = stop(running);

        assert_eq!(code(&output), exit::TERMINATED, "{output:?}");
        assert_eq!([deploy.fate("worker"), deploy.fate("daemon")], [Fate::Stopped, Fate::GoesOn]);
        assert_eq!(err(&output).contains("is not recorded as done"), !flags.is_empty());
    }
}

#[test]
fn a_lost_lock_ends_the_wait_for_background_jobs_and_spares_services() {
    let deploy = Deploy::new();
    let mut running = deploy.run_with_both("", "exit", "true");
    running.wait_for_stderr("keeping the lock");

    deploy.cluster.command(&["SET", "locks:job", "thief"]);

    assert_eq!(code(&running.end()), exit::LOST);
    assert_eq!([deploy.fate("worker"), deploy.fate("daemon")], [Fate::Stopped, Fate::GoesOn]);
}

#[test]
fn a_trap_that_exits_with_0_after_a_stop_spares_no_service() {
    let deploy = Deploy::new();
    let last_step = "trap 'exit 0' TERM; echo > trapped; wait";
    let running = deploy.run_with_both("", "exit", last_step);
    deploy.wait_for("trapped");

    assert_eq!(code(&stop(running)), 0);
    assert_eq!([deploy.fate("worker"), deploy.fate("daemon")], [Fate::Stopped; 2]);
}

#[test]
fn a_hangup_after_a_success_stops_the_whole_session_and_no_service() {
    let deploy = Deploy::new();
    let script = "setsid -f sh process daemon exit; set -m; sh process worker exit & true";
    let mut running = deploy.run_under(&["bash"], "", script);
    running.wait_for_stderr("keeping the lock");

    running.signal(SIGHUP);

    assert_eq!(code(&running.end()), exit::SIGNALLED + SIGHUP as i32);
    assert_eq!([deploy.fate("worker"), deploy.fate("daemon")], [Fate::Stopped, Fate::GoesOn]);
}

#[test]
fn a_job_whose_leftover_meets_max_hold_is_repeated_only_with_again() {
    const JOB: &str = "--once 1 --allow-volatile-records";
    let deploy = Deploy::new();
    let flags = format!("{JOB} --max-hold 5s");
    let running = deploy.run_with_both(&flags, "exit", "true");
    let standby = deploy.run(JOB, "echo ran");

    let output = running.end();
    assert_eq!(code(&output), exit::TIMED_OUT, "{output:?}");
    let worker = deploy.name("worker");
    for text in ["exited with 0", &worker, "only with --again", "then runs without the lock"] {
        assert!(err(&output).contains(text), "{text}: {output:?}");
    }

    let output = standby.end();
    assert_eq!((code(&output), out(&output).as_str()), (exit::EXHAUSTED, ""), "{output:?}");
    let run = |flags, code| call(&deploy.cluster, &format!("run {JOB} {flags}"), code);
    run("--attempts 3 job -- true", exit::EXHAUSTED);
    call(&deploy.cluster, "status --succeeded-within 1h job", exit::OVERDUE);
    assert!(out(&call(&deploy.cluster, "status job", 0)).contains(&worker));

    run("--again job -- false", 1);
    run("job -- true", exit::EXHAUSTED);
    run("--again job -- true", 0);
    run("job -- false", 0);
    assert_eq!(json(&deploy.cluster, "status job")["history"][0]["attempt"], 3);
}

#[test]
fn a_job_whose_wait_ends_by_a_signal_or_a_lost_lock_is_taken_over() {
    for is_lost in [false, true] {
        let deploy = Deploy::new();
        let job = "--once 1 --allow-volatile-records";
        let mut running = deploy.run_with_both(job, "exit", "true");
        running.wait_for_stderr("keeping the lock");

        if is_lost {
            call(&deploy.cluster, "revoke job", 0);
        } else {
            running.signal(SIGTERM);
        }

        assert_ne!(code(&running.end()), 0);
        assert_eq!(out(&deploy.run(job, "echo ran").end()), "ran\n");
    }
}

/// Starts a timer, and waits until it sleeps. `kill $!` cancels it, but leaves its `sleep`.
const TIMER: &str = "(sleep 600 & echo $! > sleep; wait; echo late) &
    until [ -s sleep ] && grep -qx sleep /proc/$(cat sleep)/comm; do sleep 0.02; done";

#[test]
fn the_sleep_of_a_timeout_is_work_only_while_its_subshell_lives() {
    let timeout = format!("exec > log; {TIMER}");

    let deploy = Deploy::new();
    let running = deploy.run("", &format!("{timeout}; kill $!"));
    deploy.wait_for("sleep");
    let _sleep = Subject(deploy.scratch.pid("sleep"));
    let output = running.end();
    assert_eq!((code(&output), err(&output).as_str()), (0, ""));

    let deploy = Deploy::new();
    let mut running = deploy.run("", &timeout);
    running.wait_for_stderr("keeping the lock");
    drop(Subject(deploy.scratch.pid("sleep")));
    assert_eq!((code(&running.end()), deploy.scratch.read("log").as_str()), (0, "late\n"));
}

/// It has the script's output, so a reader such as `cat` would wait for it.
#[test]
fn a_failure_stops_the_sleep_of_a_cancelled_timer() {
    let deploy = Deploy::new();
    let running = deploy.run("", &format!("{TIMER}; kill $!; exit 3"));
    deploy.wait_for("sleep");
    let sleep = Subject(deploy.scratch.pid("sleep"));

    let output = running.end();

    assert!(code(&output) == 3 && !is_alive(sleep.0), "{output:?}");
    assert!(err(&output).ends_with(&format!(": sleep (pid {})\n", sleep.0)), "{output:?}");
}

#[test]
fn a_filter_is_named_with_the_sleep_that_it_waits_for() {
    let deploy = Deploy::new();
    let script = format!("exec > >(exec tee output); {TIMER}; kill $!");
    let running = deploy.run_under(&["bash"], "--max-hold 10s", &script);
    deploy.wait_for("sleep");
    let _sleep = Subject(deploy.scratch.pid("sleep"));

    let messages = err(&running.end());

    for start in ["keeping the lock", "exited with 0"] {
        let message = messages.lines().find(|line| line.contains(start)).expect(start);
        assert!(message.contains("tee (pid") && message.contains("sleep (pid"), "{message}");
    }
}

/// Starts a service that never reaps `feeder`, its child in the script's process group.
fn with_feeder(feeder: &str) -> String {
    format!(
        "exec > log; (({feeder}) & exec setsid sleep 600) & echo $! > service
        until grep -qx sleep /proc/$!/comm; do sleep 0.02; done; : > detached"
    )
}

#[test]
fn a_zombie_keeps_no_lock() {
    for (last_step, expected) in [("true", 0), ("kill -KILL $$", 137)] {
        let deploy = Deploy::new();
        let start = with_feeder("until [ -e detached ]; do sleep 0.02; done");
        let running = deploy.run("", &format!("{start}; {last_step}"));
        deploy.wait_for("service");
        let service = Subject(deploy.scratch.pid("service"));

        assert_eq!(code(&running.end()), expected);
        assert_eq!(is_alive(service.0), expected == 0);
    }
}

#[test]
fn a_zombie_whose_other_thread_works_keeps_the_lock() {
    let deploy = Deploy::new();
    let program = "import ctypes, os, threading, time
def work():
    while os.path.exists('threads'): time.sleep(0.05)
    os._exit(0)
threading.Thread(target=work).start()
print(os.getpid(), file=open('feeder', 'w'), flush=True)
ctypes.CDLL(None).pthread_exit(None)";
    std::fs::write(deploy.scratch.path("threads"), program).expect("write a file");
    let start = with_feeder("exec python3 threads");
    let wait =
        "until [ -s feeder ] && grep -q zombie /proc/$(cat feeder)/status; do sleep 0.1; done";
    let mut running = deploy.run("", &format!("{start}; {wait}"));
    deploy.wait_for("service");
    let _service = Subject(deploy.scratch.pid("service"));

    running.wait_for_stderr("python3 (pid");
    deploy.finish("threads");

    assert_eq!(code(&running.end()), 0);
}

#[test]
fn what_an_entry_scripts_helper_starts_later_is_not_the_commands() {
    for (end, expected) in [("exit 0", 0), ("exit 1", 1), ("kill -KILL $$", 137)] {
        let deploy = Deploy::new();
        let entry = "(until [ -e began ]; do sleep 0.02; done
            (sh process stranger exit &); : > orphaned) > log 2>&1 & exec \"$@\"";
        let script = format!(
            ": > began; until [ -e orphaned ] && [ -s stranger ]; do sleep 0.02; done; {end}"
        );
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", entry, "sh"]).current_dir(deploy.scratch.dir());
        wrap(&mut shell, &cli(&deploy.cluster, &["run", "job", "--", "sh", "-c", &script]));

        let output = spawn(shell).end();

        assert_eq!((code(&output), err(&output).as_str()), (expected, ""));
        assert_eq!(deploy.fate("stranger"), Fate::GoesOn);
    }
}

#[test]
fn the_advice_for_a_service_works_wherever_it_stands() {
    let deploy = Deploy::new();
    let mut running = deploy.run("", "sh process worker exit & true");
    running.wait_for_stderr("`-- setsid COMMAND`");
    let message = err(&stop(running));
    let advice = message.split('`').find(|part| part.contains("SERVICE")).expect("the advice");
    let start = advice.replace("SERVICE", "sh -c 'exec 3>&1; . ./process' sh daemon exit");

    // `timeout` stays as the parent of its command, as `sudo -u` does.
    for form in [
        "START",
        "cd . && START &",
        "start() { START; }; start &",
        "timeout 1h START &",
        "exec > >(tee output); START",
    ] {
        let deploy = Deploy::new();
        let script = format!("{}\ntrue", form.replace("START", &start));

        let output = deploy.run_under(&["bash"], "", &script).end();

        assert_eq!((code(&output), err(&output).as_str()), (0, ""), "{form}");
        deploy.wait_for("daemon");
        assert_eq!(deploy.fate("daemon"), Fate::GoesOn, "{form}");
    }
}

#[test]
fn under_setsid_the_step_of_a_killed_shell_keeps_the_lock() {
    for signal in [SIGTERM, SIGKILL] {
        let deploy = Deploy::new();
        let script = "echo $$ > shell; sh process worker :";
        let mut running = deploy.run_under(&["setsid", "sh"], "--json", script);
        deploy.wait_for("worker");

        kill(deploy.scratch.pid("shell"), signal).expect("send a signal");

        running.wait_for_stderr("keeping the lock");
        call(&deploy.cluster, "run --nonblock job -- true", exit::HELD);
        deploy.finish("worker");
        assert_eq!(code(&running.end()), exit::SIGNALLED + signal as i32);
    }
}

#[test]
fn under_setsid_a_script_can_reload_on_a_hangup() {
    let deploy = Deploy::new();
    let script = "trap 'echo > reloaded' HUP; echo > up; while [ -e up ]; do sleep 0.02 || :; done";
    let running = deploy.run_under(&["setsid", "sh"], "", script);
    deploy.wait_for("up");

    running.signal(SIGHUP);

    deploy.wait_for("reloaded");
    deploy.finish("up");
    assert_eq!(code(&running.end()), 0);
}
