//! Events that a default job cannot survive. Whoever loses a lock or is refused one learns the
//! cause.

use harness::{Group, Server, Sharded};

use super::Drill;
use crate::support::{Running, cli, cli_with, code, err, eventually, exit, run_to_end, spawn};

impl Drill {
    #[track_caller]
    fn assert_all_learn(self, cause: &str, cause_for_cron: &str) -> String {
        let Self { job, service, nodes, flags, .. } = self;
        let job = job.end();
        let stopped = err(&job).lines().find(|line| line.contains("was lost")).map(str::to_owned);
        assert!(
            code(&job) == exit::LOST && stopped.is_some_and(|line| line.contains(cause)),
            "{}",
            err(&job)
        );
        let refusal = service.take_refusals().pop().expect("a refusal");
        assert!(refusal.contains(cause), "{refusal}");
        let cron = super::cron(&nodes, &flags, &["--wait", "1s"]);
        assert!(
            code(&cron) == exit::NO_QUORUM && err(&cron).contains(cause_for_cron),
            "{}",
            err(&cron)
        );
        [err(&job), refusal, err(&cron)].concat()
    }
}

/// A rival with the default TTL may start 10 s after the restart.
#[test]
fn run_kills_its_command_within_the_restart_delay_after_data_loss() {
    let nodes = harness::ServerSet::start(1);
    let script = "trap '' TERM; echo started >&2; sleep 60";
    let mut job = spawn(cli(&nodes, &["run", "--ttl", "55s", "job", "--", "sh", "-c", script]));
    job.wait_for_stderr("started");

    nodes[0].restart();

    let job = job.end();
    let told = ["n1 has lost the key in a restart", "SIGKILL in 8.0 s"]
        .map(|part| err(&job).contains(part));
    assert!(code(&job) == exit::LOST && told == [true; 2], "{}", err(&job));
}

#[test]
fn a_lock_that_is_lost_to_a_flush_names_all_flushed_nodes() {
    let nodes = harness::ServerSet::start(3);
    let script = "echo started >&2; sleep 60";
    let mut job = spawn(cli(&nodes, &["run", "job", "--", "sh", "-c", script]));
    job.wait_for_stderr("started");
    eventually("all nodes have the lock", || nodes.iter().all(|node| node.exists("locks:job")));

    for node in nodes.iter().take(2) {
        node.command(&["FLUSHALL"]);
    }

    let job = job.end();
    let told = err(&job);
    assert!(
        code(&job) == exit::LOST && told.contains("2 of 3 nodes (n1, n2) have lost data"),
        "{told}"
    );
}

#[test]
fn the_validity_of_a_lock_that_was_taken_over_is_not_shown_as_a_margin() {
    let nodes = harness::ServerSet::start(1);
    let job = crate::support::holding(&nodes, "job");

    nodes.command(&["SET", "locks:job", "thief"]);

    let told = err(&job.end());
    assert!(told.contains("until the loss was noticed") && !told.contains("expired"), "{told}");
}

#[test]
fn a_missing_replica_is_named_as_the_cause() {
    let group = Group::with_defaults(2, 0);
    let drill = Drill::start(vec![format!("{}?confirm=1", group[0].url())]);
    group[1].kill9();
    drill.assert_all_learn("a replica is slow or missing", "a replica is slow or missing");
}

#[test]
fn an_unfinished_failover_is_named_as_the_cause() {
    let group = Group::with_defaults(3, 1);
    group.sentinels()[0].command(&[
        "SENTINEL",
        "SET",
        Group::NAME,
        "down-after-milliseconds",
        "30000",
    ]);
    let drill = Drill::start(vec![group.url()]);
    group[0].kill9();
    drill.assert_all_learn(
        "no failover has finished yet",
        &format!("primary 127.0.0.1:{}", group[0].port()),
    );
}

/// The old primary gets the release after the promotion, so the key stays on its successor.
#[test]
fn a_job_that_ended_during_a_failover_is_not_named_as_the_holder() {
    let group = Group::with_defaults(3, 3);
    let drill = Drill::start(vec![group.url()]);
    group.fail_over();
    eventually("a replica is promoted", || group[1..].iter().any(Server::is_primary));
    drill.finish();
    eventually("the Sentinel names the successor", || group.primary() != 0);
    let successor = &group[group.primary()];
    // The release may have won the race with the promotion.
    successor.command(&[
        "SET",
        "locks:job",
        "0123456789ABCDEF0123456789ABCDEF",
        "NX",
        "PX",
        "9000",
    ]);

    let nodes = [format!("{}?confirm=1", successor.url())];
    let next = run_to_end(cli_with(&nodes, &["run", "--nonblock", "-E", "0", "job", "--", "true"]));

    assert!(code(&next) == exit::NO_QUORUM && !err(&next).contains("held by"), "{}", err(&next));
}

/// The successor lacks the key of one job, and has an earlier holder's key in place of the other's.
#[test]
fn jobs_whose_locks_a_failover_has_lost_learn_of_the_failover() {
    let group = Group::with_defaults(3, 3);
    let nodes = [group.url()];
    let mut jobs = ["missing", "stale"].map(|key| {
        spawn(cli_with(&nodes, &["run", key, "--", "sh", "-c", "echo started >&2; exec sleep 60"]))
    });
    for job in &mut jobs {
        job.wait_for_stderr("started");
    }
    for replica in &group[1..] {
        eventually("the keys are replicated", || {
            replica.exists("locks:missing") && replica.exists("locks:stale")
        });
        replica.command(&["CONFIG", "SET", "replica-read-only", "no"]);
        replica.command(&["DEL", "locks:missing"]);
        replica.command(&["SET", "locks:stale", "0123456789ABCDEF0123456789ABCDEF"]);
    }

    group.fail_over();

    for job in jobs.map(Running::end) {
        let told = ["n1 has failed over, and its new primary lacks", "writes are paused"]
            .map(|it| err(&job).contains(it));
        assert!(code(&job) == exit::LOST && told == [true; 2], "{}", err(&job));
    }
}

#[test]
fn a_stuck_slot_migration_is_named_as_the_cause() {
    let Some(cluster) = Sharded::start() else { return };
    let nodes = vec![format!("{}?confirm=1", cluster.url())];
    let drill = Drill::start_with(nodes, &["--prefix", Sharded::PREFIX], |builder| {
        builder.prefix(Sharded::PREFIX)
    });
    cluster.begin_migration(0, 3);
    let messages = drill.assert_all_learn("redis-cli --cluster fix", "redis-cli --cluster fix");
    assert!(!messages.contains("needs a redis+cluster:// address"), "{messages}");
}

#[test]
fn a_restart_delay_error_suggests_a_sufficient_wait() {
    let group = Group::with_defaults(3, 0);
    let nodes = [format!("{}?confirm=1", group[0].url())];

    let refused = err(&super::cron(&nodes, &[], &["--nonblock"]));
    let wait = refused.split("with --wait ").nth(1).and_then(|rest| rest.split(';').next());
    let granted =
        super::cron(&nodes, &[], &["--wait", wait.unwrap_or_else(|| panic!("{refused}"))]);

    assert!(
        code(&granted) == 0 && !refused.contains("--no-restart-delay"),
        "{refused}{}",
        err(&granted)
    );
}

#[test]
fn the_default_wait_outlasts_a_long_restart_delay() {
    let group = Group::with_defaults(3, 0);
    let nodes = [format!("{}?confirm=1", group[0].url())];
    std::thread::scope(|scope| {
        for flags in [&[][..], &["--once", "today"], &["--writer"], &["--also", "other"]] {
            let nodes = &nodes;
            scope.spawn(move || {
                let output = super::cron(nodes, &[], &[&["--ttl", "30s"], flags].concat());
                assert_eq!(code(&output), 0, "{}", err(&output));
            });
        }
    });
}
