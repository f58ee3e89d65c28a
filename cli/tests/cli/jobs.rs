//! Scheduled jobs: `run --once`, `--every` and `--hold-at-least`, and their history in `status`.

use std::process::Command;
use std::time::Duration;

use harness::{Mode, Proxy, ServerSet};
use nix::sys::signal::Signal;

use crate::schema::assert_events;
use crate::support::*;
use crate::terminal::Terminal;

const DONE: &str = "locks:{locks:job}:31:redquorum:done";

/// A job whose command has started, and exits with 0 on a stop signal.
fn graceful(cluster: &ServerSet, flags: &[&str]) -> Running {
    let script = "trap 'exit 0' TERM INT HUP; echo started >&2; while :; do sleep 0.05; done";
    let mut running = spawn(cli(
        cluster,
        &[&["--json", "run"], flags, &["job", "--", "sh", "-c", script]].concat(),
    ));
    running.wait_for_stderr("started");
    running
}

#[test]
fn a_signalled_job_is_not_marked_done_without_trust_exit_code() {
    let cluster = ServerSet::durable(3);
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        let running = graceful(&cluster, &["--once", "1"]);
        running.signal(signal);
        let stopped = running.end();
        assert_eq!(code(&stopped), exit::SIGNALLED + signal as i32, "{stopped:?}");
        assert_eq!(event(&stopped, "interrupted")["signal"], signal.as_str());
    }
    assert_eq!(json(&cluster, "status job")["history"][0]["reason"], "stopped by SIGHUP");

    for flags in [&["--once", "1", "--trust-exit-code"][..], &[]] {
        let running = graceful(&cluster, flags);
        running.signal(Signal::SIGTERM);
        assert_eq!(code(&running.end()), 0);
    }
    call(&cluster, "run --once 1 job -- false", 0);
}

#[test]
fn quiet_flag_does_not_hide_the_rerun_warning() {
    let cluster = ServerSet::durable(1);
    let running = holding(&cluster, "-q --once 1 job");
    running.signal(Signal::SIGTERM);
    let stopped = running.end();
    assert!(err(&stopped).contains("is not recorded as done"), "{stopped:?}");

    let script = "trap 'exit 0' TERM; echo started >&2; while :; do sleep 0.05; done";
    let flags = [
        "run",
        "-q",
        "--ttl",
        "3s",
        "--once",
        "1",
        "--trust-exit-code",
        "other",
        "--",
        "sh",
        "-c",
        script,
    ];
    let mut running = spawn(cli(&cluster, &flags));
    running.wait_for_stderr("started");
    cluster.command(&["ACL", "SETUSER", "default", "-set"]);
    running.signal(Signal::SIGTERM);
    let unrecorded = running.end();
    assert!(err(&unrecorded).contains("too few nodes recorded the job"), "{unrecorded:?}");
}

#[test]
fn a_command_that_ended_in_time_keeps_its_exit_code_if_its_record_outlasts_the_lock() {
    let (cluster, scratch) = (durable_node(), Scratch::new());
    let script = "echo started >&2; until [ -e done ]; do sleep 0.02; done";
    let mut command = cli(&cluster, &["run", "--once", "1", "job", "--", "sh", "-c", script]);
    command.current_dir(scratch.dir());
    let mut running = spawn(command);
    running.wait_for_stderr("started");

    cluster[0].freeze();
    std::fs::write(scratch.path("done"), "").expect("write a file");

    let output = running.end();
    assert!(code(&output) == 0 && err(&output).contains("may run again"), "{output:?}");
    assert!(!err(&output).contains("lost"), "{output:?}");
}

#[test]
fn a_signal_before_the_command_starts_is_reported_despite_an_attempt_limit() {
    let cluster = ServerSet::durable(1);
    let _holder = holding(&cluster, "job");
    let mut waiter =
        spawn(cli(&cluster, &["run", "--once", "1", "--attempts", "1", "job", "--", "true"]));
    waiter.wait_for_stderr("waiting");
    waiter.signal(Signal::SIGTERM);
    let stopped = waiter.end();
    assert!(
        code(&stopped) == exit::TERMINATED && err(&stopped).contains("before its command started"),
        "{stopped:?}"
    );
}

#[test]
fn exhausted_attempts_are_an_error_even_while_the_lock_is_held() {
    let cluster = ServerSet::durable(1);
    call(&cluster, "run --once 1 --attempts 1 job -- false", 1);
    let _holder = holding(&cluster, "--once 2 job");
    call(&cluster, "run --once 1 --attempts 1 --nonblock -E 0 job -- true", exit::EXHAUSTED);
}

#[test]
fn rerunning_with_the_again_flag_does_not_shorten_the_retention() {
    let cluster = ServerSet::durable(1);
    call(&cluster, "run --once 1 --retention 90d job -- true", 0);
    call(&cluster, "run --once 1 --again job -- true", 0);
    for key in
        [DONE, "locks:{locks:job}:31:redquorum:attempts", "locks:{locks:job}:redquorum:history"]
    {
        assert!(cluster[0].pttl(key) > Some(Duration::from_secs(89 * 86_400)), "{key}");
    }
}

#[test]
fn a_crashed_attempt_counts_until_the_again_flag_is_used() {
    let cluster = ServerSet::durable(3);
    let crashing = holding(&cluster, "--ttl 3s --once 1 --attempts 1 job");
    eventually("it is shown", || out(&call(&cluster, "status job", 0)).contains("running"));
    crashing.signal(Signal::SIGKILL);

    let refused =
        call(&cluster, "run -q -E 0 --once 1 --attempts 1 job -- echo ran", exit::EXHAUSTED);
    let said = format!("no attempt left: attempt 1 by pid {} on", crashing.pid());
    assert!(err(&refused).contains(&said) && out(&refused).is_empty(), "{refused:?}");
    let stranger = holding(&cluster, "job");
    eventually("it is not shown as running", || {
        out(&call(&cluster, "status job", 0)).contains("no result")
    });
    stop(stranger);
    call(&cluster, "run --once 1 --attempts 2 job -- false", 1);
    assert_eq!(
        out(&call(&cluster, "run --once 1 --attempts 2 --again job -- echo ran", 0)),
        "ran\n"
    );
    assert_eq!(out(&call(&cluster, "run --once 1 --again job -- echo ran", 0)), "ran\n");
    assert_eq!(json(&cluster, "status job")["history"][0]["attempt"], 4);
}

#[test]
fn jobs_need_scripts_only_with_an_attempt_limit() {
    let cluster = ServerSet::durable(1);
    if !cluster[0].version().at_least((7, 0), (7, 2)) {
        return harness::skip_version("needs PEXPIRE GT (Redis 7.0) to lock without PTTL");
    }
    cluster.command(&["ACL", "SETUSER", "default", "-pttl"]);
    let refused = call(&cluster, "run --once 1 --attempts 1 job -- echo ran", exit::NO_QUORUM);
    assert!(err(&refused).contains("was not started") && out(&refused).is_empty(), "{refused:?}");
    assert_eq!(out(&call(&cluster, "run --once 1 job -- echo ran", 0)), "ran\n");
}

#[test]
fn status_and_skipped_runs_report_when_and_where_a_job_ran() {
    let cluster = ServerSet::durable(3);
    call(&cluster, "run --once one --reason \x1b[2J job -- true", 0);
    call(&cluster, "run --once two job -- false", 1);
    call(&cluster, "run --once three job -- /no/such/program", exit::NOT_FOUND);
    call(&cluster, "run --once four --max-hold 100ms job -- sleep 60", exit::TIMED_OUT);

    let shown = out(&call(&cluster, "status job", 0));
    let expected = r"(?s)four .*--max-hold.*three .*not be run.*two +20\S+Z .* 1 +exit code 1 +pid .*one .*succeeded";
    assert!(
        regex::Regex::new(expected).unwrap().is_match(&shown) && !shown.contains('\x1b'),
        "{shown}"
    );
    let skipped = call(&cluster, "--json run --once one job -- false", 0);
    assert_events(&skipped);
    let run = event(&skipped, "already_done")["run"].take();
    assert_eq!(run, json(&cluster, "status job")["history"][3]);
    let said = err(&call(&cluster, "run --once one job -- false", 0));
    assert!(said.contains(&format!("since {} (pid ", run["ended_at"].as_str().unwrap())), "{said}");
}

#[test]
fn periods_of_the_every_flag_use_the_local_time_zone() {
    let cluster = ServerSet::durable(1);
    let run = |zone: &str, unit: &str| {
        let mut command =
            cli(&cluster, &["run", "--every", unit, unit, "--", "printenv", "REDQUORUM_PERIOD"]);
        command.env("TZ", zone);
        run_to_end(command)
    };
    assert!(out(&run("IST-5:30", "hour")).ends_with("+05:30\n"));
    assert_eq!(code(&run("Nowhere/Atlantis", "day")), exit::CONFIG);

    let month = out(&run("UTC0", "month"));
    assert_eq!(
        out(&call(&cluster, &format!("run --once {} month -- echo ran", month.trim()), 0)),
        ""
    );
    let record = cluster[0]
        .keys()
        .into_iter()
        .find(|key| key.starts_with("locks:{locks:month}") && key.ends_with("done"));
    assert!(cluster[0].pttl(record.unwrap()) > Some(Duration::from_secs(62 * 86_400)));
    assert_eq!(out(&call(&cluster, "run --once 7 job -- printenv REDQUORUM_PERIOD", 0)), "7\n");
}

#[test]
fn a_month_with_a_short_year_runs_once() {
    let cluster = ServerSet::durable(1);
    for format in ["%y-%m", "%b-%y", "%m/%y"] {
        let run = format!("run --once {} job -- echo ran", jiff::Timestamp::now().strftime(format));
        assert_eq!(out(&call(&cluster, &run, 0)), "ran\n");
        assert_eq!(out(&call(&cluster, &run, 0)), "");
    }
}

#[test]
fn flags_that_would_lose_or_repeat_runs_are_refused() {
    let cluster = ServerSet::durable(1);
    for (flags, said) in [
        (&["--once", "$(date -u +%F)"][..], "was not expanded"),
        (&["--once", "1", "--retention", "1M"], "`m` for minutes, or `month`"),
        (&["--once", "2\r"], "Windows line endings"),
        (&["--once", "monday "], "surrounding space"),
        (&["--once", "01-15"], "use --every or --schedule"),
        (&["--once", "Monday"], "comes round again"),
        (&["--once", "backup-Monday"], "comes round again"),
        (&["--once", "W04"], "comes round again"),
        (&["--once", "Q1"], "comes round again"),
        (&["--once", "24h"], "use --every or --schedule"),
        (&["--once", "daily"], "use --every or --schedule"),
        (&["--once", "1", "--retention", "7"], "means 7 seconds"),
        (&["--once", "2026-12", "--retention", "7d"], "could run twice"),
        (&["--every", "month", "--retention", "30d"], "could run twice"),
        (&["--every", "day", "--once", "1"], "cannot be used with"),
        (&["--every", "day", "--attempts", "0"], "--attempts"),
        (&["--attempts", "1"], "--once"),
        (&["--again"], "--every"),
        (&["--schedule", "0 0 31 4 *"], "never fires"),
        (&["--schedule", "0 0 * * 1-5", "--retention", "2d"], "at least 74h"),
        (&["--schedule", "@daily", "--zone", "Europe/Atlantis"], "unknown time zone"),
        (&["--schedule", "@daily", "--every", "day"], "cannot be used with"),
        (&["--once", "1", "--zone", "UTC"], "cannot be used with"),
        (&["--zone", "UTC"], "--schedule"),
    ] {
        let output = run_to_end(cli(&cluster, &[&["run"], flags, &["job", "--", "true"]].concat()));
        assert!(code(&output) == exit::USAGE && err(&output).contains(said), "{output:?}");
    }
}

#[test]
fn job_records_reach_a_slow_node_before_the_process_exits() {
    let cluster = ServerSet::durable(3);
    let distant = Proxy::start(&cluster[2]);
    distant.requests(Mode::Delay(Duration::from_millis(60)));
    distant.replies(Mode::Delay(Duration::from_millis(60)));
    let urls = [cluster[0].url(), cluster[1].url(), distant.url()];
    let run = || run_to_end(cli_with(&urls, &["run", "--once", "1", "job", "--", "echo", "ran"]));
    assert_eq!(out(&run()), "ran\n");
    eventually("the distant node has the record", || cluster[2].exists(DONE));

    cluster.iter().take(2).for_each(|node| node.wipe());
    let skipped = run();
    assert!(code(&skipped) == 0 && out(&skipped).is_empty(), "{skipped:?}");
}

#[test]
fn a_success_record_from_an_older_version_is_honoured_and_keeps_its_ttl() {
    let cluster = ServerSet::durable(3);
    cluster[0].command(&["SET", DONE, "1", "EX", "600"]);
    call(&cluster, "run --once 1 --attempts 1 job -- false", 0);
    eventually("it is repaired", || cluster.iter().all(|node| node.exists(DONE)));
    assert!(cluster.iter().all(|node| node.pttl(DONE) <= Some(Duration::from_secs(600))));
}

#[test]
fn hold_at_least_prints_a_nonblock_hint_if_it_had_to_wait() {
    let cluster = ServerSet::durable(3);
    let holder = holding(&cluster, "job");
    let mut waiter = spawn(cli(&cluster, &["run", "--hold-at-least", "1s", "job", "--", "true"]));
    waiter.wait_for_stderr("waiting");
    holder.signal(Signal::SIGTERM);

    let waited = waiter.end();
    assert!(code(&waited) == 0 && err(&waited).contains("--nonblock"), "{waited:?}");
    assert!(
        !err(&call(&cluster, "run --hold-at-least 1s other -- true", 0)).contains("--nonblock")
    );
}

#[test]
fn a_lock_name_with_a_windows_line_ending_is_refused() {
    let cluster = ServerSet::durable(1);
    for words in [
        "run -q job\r -- echo ran",
        "run \u{feff}job -- echo ran",
        "run --also other\r job -- echo ran",
        "status job\r",
    ] {
        let output = call(&cluster, words, exit::USAGE);
        assert!(err(&output).contains("line endings") && out(&output).is_empty(), "{output:?}");
    }
}

#[test]
fn ids_and_retentions_that_only_resemble_mistakes_are_accepted() {
    let cluster = durable_node();
    for flags in
        ["4711", "123456d", "1 --retention 7s", "2 --retention 86400", "2020-12 --retention 31d"]
    {
        let output = call(&cluster, &format!("run --once {flags} job -- echo ran"), 0);
        assert_eq!((out(&output).as_str(), err(&output).as_str()), ("ran\n", ""));
    }
}

#[test]
fn the_librarys_once_per_is_not_answered_with_a_tip_for_once() {
    let said = err(&call(&durable_node(), "run --once-per 24h job -- true", exit::USAGE));
    assert!(said.contains("--every") && !said.contains("'--once'"), "{said}");
}

#[test]
fn a_period_id_that_is_a_name_is_retained_for_three_years() {
    let cluster = durable_node();
    call(&cluster, "run --once release-42 job -- true", 0);
    let record = cluster[0].keys().into_iter().find(|key| key.ends_with("done"));
    assert!(cluster[0].pttl(record.unwrap()) > Some(Duration::from_secs(3 * 365 * 86_400)));
}

#[test]
fn a_quiet_job_says_that_it_gave_up_behind_another_run() {
    let cluster = durable_node();
    let _stuck = holding(&cluster, "--once 1 job");

    let said = err(&call(&cluster, "run -q --once 2 --wait 1s job -- true", exit::HELD));
    assert!(said.contains("is in progress (pid") && said.lines().count() == 1, "{said}");

    // A try is meant to be skipped.
    assert_eq!(err(&call(&cluster, "run -q --once 2 --nonblock job -- true", exit::HELD)), "");
}

#[test]
fn a_job_that_catches_ctrl_c_is_not_done_and_its_calling_script_stops() {
    let (cluster, scratch) = (durable_node(), Scratch::new());
    let job = "trap \"exit 0\" INT; echo ready; while :; do sleep 0.05; done";
    let mut shell = Command::new("bash");
    shell.args(["-c", "cd $0; echo $$ > pid; \"$@\"; : > went-on"]).arg(scratch.dir());
    wrap(&mut shell, &cli(&cluster, &["run", "--once", "1", "job", "--", "sh", "-c", job]));
    let Some(terminal) = Terminal::open(shell) else { return harness::skip("needs tmux") };
    terminal.shows("ready");

    terminal.type_in("C-c");

    eventually("the script ends", || !is_alive(scratch.pid("pid")));
    assert_eq!(json(&cluster, "status job")["history"][0]["reason"], "stopped by SIGINT");
    assert!(!scratch.path("went-on").exists());
}

#[test]
fn a_job_can_prompt_on_the_terminal() {
    let cluster = durable_node();
    let job = "echo ready; read line; echo read $line";
    let command = cli(&cluster, &["run", "--once", "1", "job", "--", "sh", "-c", job]);
    let Some(terminal) = Terminal::open(command) else { return harness::skip("needs tmux") };
    terminal.shows("ready");

    terminal.enter("word");

    terminal.shows("read word");
    terminal.shows("ended 0");
}

#[test]
fn a_period_id_that_names_a_month_is_retained_for_three_months() {
    let cluster = ServerSet::durable(1);
    call(&cluster, "run --once 2026-12 job -- true", 0);
    let record = cluster[0].keys().into_iter().find(|key| key.ends_with("done"));
    assert!(cluster[0].pttl(record.unwrap()) > Some(Duration::from_secs(92 * 86_400)));
}

#[test]
fn a_job_is_refused_on_a_server_that_can_evict() {
    let cluster = ServerSet::durable(1);
    cluster.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    cluster.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    assert!(err(&call(&cluster, "run --once 1 job -- true", exit::CONFIG)).contains("can evict"));
}

#[test]
fn a_failed_attempt_reports_whether_it_will_be_retried() {
    let cluster = durable_node();
    let first = err(&call(&cluster, "run -q --once 1 --attempts 3 job -- false", 1));
    assert!(first.contains("attempt 1 of 3") && first.contains("tries again"), "{first}");
    let second = call(
        &cluster,
        "--json run --once 1 --attempts 3 --max-hold 100ms job -- sleep 60",
        exit::TIMED_OUT,
    );
    assert_events(&second);
    assert_eq!(event(&second, "attempt_failed")["attempt"], 2);
    let last =
        err(&call(&cluster, "run --once 1 --attempts 3 job -- /no/such/program", exit::NOT_FOUND));
    assert!(last.contains("attempt 3 of 3") && last.contains("only with --again"), "{last}");
    assert_eq!(err(&call(&cluster, "run --once 2 --attempts 3 job -- true", 0)), "");
}

#[test]
fn status_reports_whether_the_latest_period_succeeded() {
    let cluster = ServerSet::durable(3);
    let check = |limit, expected| {
        out(&call(&cluster, &format!("status --succeeded-within {limit} job"), expected))
    };
    assert!(check("1h", exit::OVERDUE).contains("no finished period"));
    call(&cluster, "run --once 1 job -- true", 0);
    assert!(check("1h", 0).contains("\"1\" succeeded"));
    assert!(check("0s", exit::OVERDUE).contains("not within"));
    call(&cluster, "run --once 1 --again job -- false", 1);
    assert!(
        json(&cluster, "status --succeeded-within 1h job")["latest_period"]["succeeded_ago_ms"]
            .is_number()
    );

    let running = holding(&cluster, "--once 2 job");
    eventually("it is shown", || out(&call(&cluster, "status job", 0)).contains("running"));
    assert!(check("1h", 0).contains("\"1\" succeeded"));
    stop(running);
    assert!(check("1h", exit::OVERDUE).contains("\"2\" has not succeeded"));

    cluster.iter().take(2).for_each(|node| node.kill9());
    check("1h", exit::NO_QUORUM);
}

#[tokio::test]
async fn the_job_of_a_named_client_counts_as_running() {
    let cluster = ServerSet::durable(1);
    call(&cluster, "run --once 1 job -- true", 0);
    let builder =
        redquorum::Redlock::builder().nodes(cluster.urls()).prefix(PREFIX).holder_name("web-1");
    let redlock = builder.build().await.expect("connected");
    let job = redlock.lock("job").once_per("2", Duration::from_secs(3_600));
    let Ok(redquorum::OnceStart::Due(_job)) = job.begin().await else { panic!("it is not due") };

    // By the second renewal of a later lock, the job's lock has been renewed too.
    let _later = redlock.lock("later").await.expect("free");
    let is_named = || cluster[0].exists("locks:{locks:later}:redquorum:holder");
    eventually("the first renewal", is_named);
    cluster[0].command(&["DEL", "locks:{locks:later}:redquorum:holder"]);
    eventually("the second renewal", is_named);

    assert!(out(&call(&cluster, "status job", 0)).contains("running"));
    call(&cluster, "status --succeeded-within 1h job", 0);
}
