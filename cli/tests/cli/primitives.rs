//! The kinds of lock of `run`, holder metadata, `list` and `revoke`.

use harness::ServerSet;

use crate::schema::assert_events;
use crate::support::*;

#[test]
fn multiple_keys_are_acquired_and_lost_together() {
    let cluster = ServerSet::start(3);
    let holder = holding(&cluster, "b --also c");
    assert!(
        err(&call(&cluster, "run --wait 0 a --also c -- true", exit::HELD))
            .contains("\"locks:c\" is held")
    );
    assert_eq!(cluster.values("locks:a"), [None, None, None]);
    call(&cluster, "revoke c", 0);
    let lost = holder.end();
    assert!(
        code(&lost) == exit::LOST
            && err(&lost).contains("lock \"c\" was lost: the lock was revoked"),
        "{lost:?}"
    );

    let shown = call(
        &cluster,
        "run --fenced z --also y -- printenv REDQUORUM_FENCING_TOKEN REDQUORUM_FENCING_TOKENS",
        0,
    );
    let counter = |key| {
        cluster
            .iter()
            .filter_map(|server| {
                server.fencing_counter(format!("locks:{{locks:{key}}}:redquorum:fence"))
            })
            .max()
    };
    let [z, y] = ["z", "y"].map(|key| counter(key).unwrap());
    assert_eq!(out(&shown), format!("{z}\n{z} {y}\n"));
}

#[test]
fn permits_limit_concurrency_and_assign_slots() {
    let cluster = ServerSet::start(3);
    let holders = [(); 2].map(|()| holding(&cluster, "--permits 2 pool"));
    assert!(
        err(&call(&cluster, "run --permits 2 --wait 0 pool -- true", exit::HELD))
            .contains("2 of 2 are in use")
    );
    let said = holders.map(|holder| err(&stop(holder))).concat();
    assert!(said.contains("slot=0") && said.contains("slot=1"), "{said}");
}

#[test]
fn readers_share_until_a_writer_waits() {
    let cluster = ServerSet::start(3);
    let readers = [(); 2].map(|()| holding(&cluster, "--shared data"));
    assert!(out(&call(&cluster, "status data", 0)).contains("held by 2 readers"));
    call(&cluster, "run --wait 0 data -- true", exit::HELD);
    call(&cluster, "revoke data", exit::USAGE);

    let writer = spawn(cli(&cluster, &["run", "--writer", "data", "--", "true"]));
    eventually("the writer waits", || json(&cluster, "status data")["waiting"] == 1);
    call(&cluster, "run --shared --wait 0 data -- true", exit::HELD);
    drop(readers.map(stop));
    assert_eq!(code(&writer.end()), 0);
}

#[test]
fn once_flag_skips_the_command_only_after_a_success() {
    let cluster = ServerSet::durable(3);
    let running = holding(&cluster, "--once day-1 job");
    assert!(
        err(&call(&cluster, "run --once day-1 --wait 0 job -- true", exit::HELD))
            .contains("in progress (pid")
    );
    stop(running);
    call(&cluster, "run --once day-1 job -- false", 1);
    assert_eq!(out(&call(&cluster, "run --once day-1 --retention 2d job -- echo ran", 0)), "ran\n");

    let skipped = call(&cluster, "--json run --once day-1 job -- false", 0);
    assert_events(&skipped);
    assert_eq!(event(&skipped, "already_done")["period"], "day-1");
    call(&cluster, "run --once day-2 job -- false", 1);
}

#[test]
fn hold_at_least_keeps_the_lock_after_the_process_exits() {
    let cluster = ServerSet::start(3);
    call(&cluster, "run --ttl 2m --hold-at-least 1m job -- true", 0);
    call(&cluster, "run --wait 0 job -- true", exit::HELD);
    call(&cluster, "run --hold-at-least 10ms other -- sleep 0.1", 0);
    call(&cluster, "run --wait 0 other -- true", 0);
}

#[test]
fn the_holder_is_shown_escaped_and_without_its_arguments() {
    let cluster = ServerSet::start(3);
    let holder = holding(&cluster, "--prefix app: --reason a\x1b[2J\nb job");
    for (words, code) in [
        ("status job", 0),
        ("list", 0),
        ("run --wait 0 job -- true", exit::HELD),
        ("revoke job", 0),
    ] {
        let output = call(&cluster, &format!("--prefix app: {words}"), code);
        let shown = out(&output) + &err(&output);
        assert!(
            shown.contains(&format!("pid {} on", holder.pid())) && shown.contains(r"a\u{1b}[2J\nb"),
            "{shown}"
        );
        assert!(!shown.contains("hunter2") && !shown.contains('\x1b'), "{shown}");
    }
}

#[test]
fn watch_shows_readers_and_long_metadata() {
    let cluster = ServerSet::start(3);
    let Some(terminal) = crate::terminal::Terminal::open(cli(&cluster, &["watch", "data", "job"]))
    else {
        return harness::skip("needs tmux");
    };
    let (_reader, holder) = (
        holding(&cluster, "--shared data"),
        holding(&cluster, &format!("--reason {} job", "x".repeat(400))),
    );
    terminal.shows("1 reader");
    terminal.shows(&format!("pid {}", holder.pid()));
    assert!(terminal.screen().contains("remaining  waiting"), "{}", terminal.screen());
}

#[test]
fn list_and_revoke_report_as_json() {
    let cluster = ServerSet::start(3);
    assert_eq!(out(&call(&cluster, "list", 0)), "no locks are held\n");
    call(&cluster, "revoke job", exit::LOST);
    // Its first renewal would notice the revocation, and clear it.
    let _holder = holding(&cluster, "--ttl 1h job");
    let stored =
        || cluster.iter().filter(|node| node.exists("locks:{locks:job}:redquorum:holder")).count();
    eventually("a quorum has its metadata", || stored() >= 2);
    cluster[0].command(&["SET", "locks:stray", &"A".repeat(32), "EX", "600"]);

    let locks = json(&cluster, "list")["locks"].take();
    assert!(
        locks[0]["votes"].as_u64() >= Some(2) && locks[0]["acquired_at"].is_string(),
        "{locks}"
    );
    assert!(
        locks[1]["key"] == "stray" && locks[1]["votes"] == 1 && locks[1]["holder"].is_null(),
        "{locks}"
    );
    assert_eq!(json(&cluster, "list --limit 1")["truncated"], true);

    call(&cluster, "revoke --holder another job", exit::HELD);
    assert_eq!(json(&cluster, "status job")["revoked"], false);
    let revoked =
        json(&cluster, &format!("revoke --holder {} job", locks[0]["holder"].as_str().unwrap()));
    assert!(revoked["free_in_ms"].as_f64().is_some_and(|left| left > 0.0 && left <= 3_600_000.0));
    assert_eq!(json(&cluster, "list j*")["locks"][0]["revoked"], true);

    cluster.command(&["ACL", "SETUSER", "default", "-scan"]);
    assert!(err(&call(&cluster, "list", exit::CONFIG)).contains("+scan"));
}

#[test]
fn invalid_flags_are_usage_errors() {
    let cluster = ServerSet::start(1);
    let long = format!("--reason {}", "x".repeat(401));
    let many: Vec<_> = (0..256).map(|key| format!("--also={key}")).collect();
    for flags in [
        "--permits 0",
        "--permits 257",
        "--shared --fenced",
        "--shared --once 1",
        "--once=",
        "--retention 1h",
        "--hold-at-least 1m",
        &long,
        &many.join(" "),
    ] {
        call(&cluster, &format!("run {flags} job -- true"), exit::USAGE);
    }
}

#[test]
fn list_names_the_nodes_that_it_could_not_scan() {
    let cluster = ServerSet::start(5);
    assert_eq!(err(&call(&cluster, "list", 0)), "");
    cluster[1].kill9();
    cluster[3].command(&["ACL", "SETUSER", "default", "-scan"]);

    let warning = err(&call(&cluster, "list", 0));
    assert_eq!(
        ["n1 ", "n2 ", "n3 ", "n4 ", "n5 "].map(|node| warning.contains(node)),
        [false, true, false, true, false],
        "{warning}"
    );
}

#[test]
fn run_warns_about_a_wrong_password_on_one_node() {
    let cluster = ServerSet::start(3);
    let mut urls = cluster.urls();
    urls[2] = urls[2].replace("://", "://app:hunter2@");
    let mut running = spawn(cli_with(
        &urls,
        &["run", "job", "--", "sh", "-c", "echo started >&2; exec sleep 30"],
    ));
    running.wait_for_stderr("started");
    running.wait_for_stderr("authentication failed");

    let shown = err(&stop(running));
    assert!(shown.matches("warning: n3").count() == 1 && !shown.contains("hunter2"), "{shown}");
}

#[test]
fn a_contention_error_on_kvrocks_says_that_readers_hold_the_lock() {
    let Some(server) = harness::Kvrocks::start() else {
        return harness::skip("needs Kvrocks (REDQUORUM_KVROCKS)");
    };
    let run =
        |flag, script| cli_with(&[server.url()], &["run", flag, "data", "--", "sh", "-c", script]);
    let mut reader = spawn(run("--shared", "echo started >&2; exec sleep 600"));
    reader.wait_for_stderr("started");
    let refused = run_to_end(run("--nonblock", "true"));
    assert!(err(&refused).contains("held by readers"), "{refused:?}");
}

#[test]
fn a_zero_probe_interval_is_not_described_as_a_timeout() {
    let message = err(&call(&ServerSet::start(1), "--probe-interval 0 list", exit::USAGE));
    assert!(message.contains("interval is zero: it must be a positive duration"), "{message}");
}
