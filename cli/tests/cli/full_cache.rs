//! The CLI on a server that has evicted keys.

use std::process::Output;

use harness::Quirk::KeysInOneSlot;
use harness::{Server, ServerBuilder, ServerSet, StandIn};
use nix::sys::signal::Signal;

use crate::holders::paste;
use crate::support::*;

fn cache() -> ServerBuilder {
    Server::builder().args(["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"])
}

/// A cache that has evicted all its keys with a TTL, and has room again.
fn evicted_cache() -> ServerSet {
    let cluster = ServerSet::start_with(1, |_| cache());
    evict(&cluster[0]);
    cluster
}

fn evict(server: &Server) {
    server.command(&["SET", "cached", "page", "EX", "600"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let is_empty = || server.info("keyspace", "db0").is_none_or(|db| db.contains("expires=0"));
    eventually("the keys are evicted", is_empty);
    server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
}

#[test]
fn a_cron_job_with_nonblock_runs_after_each_eviction() {
    let cluster = evicted_cache();
    for _ in 0..2 {
        assert_eq!(out(&call(&cluster, "run --nonblock --ttl 5s job -- echo ran", 0)), "ran\n");
        evict(&cluster[0]);
    }
}

/// A renewal misses the key before a probe has seen the eviction.
#[test]
fn a_loss_at_a_first_eviction_without_a_ledger_is_not_blamed_on_a_deletion() {
    let cluster = ServerSet::start_with(1, |_| cache());
    cluster[0].command(&["ACL", "SETUSER", "default", "-zadd"]);
    let holder = holding(&cluster, "--ttl 3s job");

    evict(&cluster[0]);

    let text = err(&holder.end());
    assert!(
        text.contains("An evicted lock is lost") && !text.contains("deleted the key"),
        "{text}"
    );
}

#[test]
fn an_evicted_lock_is_held_for_each_command() {
    let cluster = evicted_cache();
    let scratch = Scratch::new();
    let parts = scratch.path("parts").display().to_string();
    let first = scratch.path("first").display().to_string();
    call(&cluster, &format!("acquire --nonblock --ttl 3s first --parts {first}"), 0);
    call(&cluster, &format!("--no-restart-delay acquire --ttl 5m k --parts {parts}"), 0);

    evict(&cluster[0]);
    call(&cluster, &format!("--no-restart-delay extend --parts {parts}"), 0);
    evict(&cluster[0]);
    call(&cluster, "--no-restart-delay revoke k", 0);

    evict(&cluster[0]);
    call(&cluster, "run --nonblock --ttl 3s k -- true", exit::HELD);
    assert_eq!(json(&cluster, "status --no-restart-delay k")["state"], "held");
    let lost = call(&cluster, &format!("--no-restart-delay extend --parts {parts}"), exit::LOST);
    assert!(err(&lost).contains("revoked"), "{lost:?}");

    evict(&cluster[0]);
    // The pipeline's work may go on until its last step.
    call(&cluster, "run --nonblock --ttl 3s k -- true", exit::HELD);
    call(&cluster, &format!("--no-restart-delay release --parts {parts}"), exit::LOST);
    call(&cluster, "run --nonblock --ttl 3s k -- true", 0);
}

#[test]
fn the_commands_of_revoke_free_a_dead_holders_lock_and_spare_the_next() {
    let cluster = ServerSet::start_with(3, |_| cache());
    cluster.iter().for_each(evict);
    call(&cluster, "run --ttl 3s first -- true", 0);

    for (flag, code) in [("", 0), ("--shared ", exit::USAGE)] {
        let holder = holding(&cluster, &format!("--no-restart-delay --ttl 5m {flag}it's"));
        holder.signal(Signal::SIGKILL);
        let printed = out(&call(&cluster, "--no-restart-delay revoke it's", code));
        call(&cluster, "run --nonblock --ttl 3s it's -- true", exit::HELD);

        paste(&printed);
        let next = holding(&cluster, "--nonblock --ttl 3s it's");
        next.signal(Signal::SIGSTOP);
        paste(&printed);
        call(&cluster, "--no-restart-delay status --free it's", exit::HELD);
        next.signal(Signal::SIGCONT);
        stop(next);
    }
}

#[test]
fn a_semaphore_with_an_evicted_permit_is_not_free() {
    let cluster = evicted_cache();
    let holder = holding(&cluster, "--no-restart-delay --ttl 5m --permits 2 pool");
    // It must not hear of the loss before `status` has run.
    holder.signal(Signal::SIGSTOP);
    evict(&cluster[0]);

    call(&cluster, "--no-restart-delay status --free pool", exit::HELD);
    holder.signal(Signal::SIGCONT);
    stop(holder);
}

#[test]
fn a_holder_notices_no_eviction_once_the_ledger_has_its_lock() {
    let cluster = evicted_cache();
    let holder = holding(&cluster, "--ttl 5s job");
    for _ in 0..2 {
        evict(&cluster[0]);
        eventually("the key is restored", || cluster[0].exists("locks:job"));
    }
    stop(holder);
}

#[test]
fn a_holder_is_told_whether_an_eviction_or_a_flush_has_taken_its_ledger() {
    for (policy, cause) in [("allkeys-lru", "has probably evicted"), ("volatile-lru", "flush")] {
        let cluster = evicted_cache();
        cluster[0].command(&["CONFIG", "SET", "maxmemory-policy", policy]);
        let holder = holding(&cluster, "--ttl 5s job");
        cluster[0].command(&["DEL", "locks:job", "locks:redquorum:ledger"]);

        let text = err(&holder.end());
        assert!(text.contains(cause), "{text}");
        assert_eq!(text.contains("probably evicted"), policy == "allkeys-lru", "{text}");
    }
}

fn run_on(node: &StandIn, words: &str) -> Output {
    run_to_end(cli_with(&[node.url()], &words.split(' ').collect::<Vec<_>>()))
}

#[test]
fn the_first_run_on_a_sharded_cache_names_a_prefix_that_works_once_it_is_full() {
    let node = StandIn::before(cache().start(), &[KeysInOneSlot]);
    node.server.set_old_marker("app:");
    let only_slots = |prefix| ["--prefix", prefix, "--only", "no-hash-tag"];

    let first = run_on(&node, "--prefix app: run --ttl 2s job -- true");
    let (_, found, report) = diagnose(&[node.url()], &only_slots("app:"));
    assert_eq!(code(&first), 0, "{first:?}");
    assert!(found.contains("no-hash-tag"), "{report:#}");
    for text in [err(&first), report.to_string()] {
        assert!(text.contains("no-hash-tag") && text.contains("{app}:"), "{text}");
    }

    assert_eq!(diagnose(&[node.url()], &only_slots("{app}:")).0, 0);
    for wait in ["30s", "0"] {
        evict(&node.server);
        let run = run_on(&node, &format!("--prefix {{app}}: run --ttl 2s -w {wait} job -- true"));
        assert!(code(&run) == 0 && !err(&run).contains("hash tag"), "{run:?}");
    }
}

#[test]
fn shards_that_cannot_evict_need_no_hash_tag() {
    let node = StandIn::before(Server::start(), &[KeysInOneSlot]);

    let run = run_on(&node, "run job -- true");

    assert_eq!((code(&run), err(&run)), (0, String::new()));
    assert_eq!(diagnose(&[node.url()], &["--only", "no-hash-tag"]).0, 0);
}

#[test]
fn doctor_warns_only_of_a_cache_that_can_lose_locks() {
    let server = cache().start();
    let args = ["--only", "eviction,safe-cache"];

    let (code, found, report) = diagnose(&[server.url()], &args);
    assert!(code == 0 && report.to_string().contains("Other libraries"), "{found:?}: {report:#}");

    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let (code, _, report) = diagnose(&[server.url()], &args);
    assert!(code == exit::WARNING && report.to_string().contains("volatile-lru"), "{report:#}");

    let sharded = StandIn::before(cache().start(), &[KeysInOneSlot]);
    assert_eq!(diagnose(&[sharded.url()], &args).0, exit::WARNING);
}

#[test]
fn doctor_names_a_ledger_that_is_no_sorted_set() {
    let server = cache().start();
    let args = ["--prefix", "app:", "--only", "foreign-ledger"];
    server.command(&["SET", "app:redquorum:ledger", "other data"]);

    let (code, _, report) = diagnose(&[server.url()], &args);
    assert!(
        code == exit::WARNING && report.to_string().contains("app:redquorum:ledger"),
        "{report}"
    );

    server.command(&["RENAME", "app:redquorum:ledger", "elsewhere"]);
    assert_eq!(diagnose(&[server.url()], &args).0, 0);
}

#[test]
fn doctor_names_an_applications_keys_under_the_prefix() {
    let cluster = ServerSet::start(1);
    let server = &cluster[0];
    let notes = |prefix| {
        let args = ["--prefix", prefix, "--only", "foreign-keys"];
        let (code, _, report) = diagnose(&[server.url()], &args);
        assert_eq!(code, 0, "{report}");
        report["findings"].to_string()
    };

    let holders = ["--fenced job", "--shared report", "--permits 2 pool"]
        .map(|lock| holding(&cluster, &format!("--prefix app*: {lock}")));
    call(
        &cluster,
        "run --prefix app*: --allow-volatile-records --once release-42 migrate -- true",
        0,
    );
    server.command(&["SET", "apple:page", "text"]);
    assert_eq!(notes("app*:"), "[]");

    server.command(&["SET", "app*:session:s3cret", "text"]);
    server.command(&["HSET", "app*:users:7", "name", "text"]);
    server.command(&["SET", "app*:s3cret", "text"]);
    let found = notes("app*:");
    assert!(found.contains("app*:session:") && found.contains("app*:users:"), "{found}");
    assert!(!found.contains("s3cret"), "{found}");
    assert!(notes("").contains("no prefix"));

    for holder in holders {
        stop(holder);
    }
}
