//! A server loses the records of a job, and the clients that know them write them back.

use clients::{SOON, ms};
use harness::{Proxy, eventually};
use redquorum::{OnceGuard, OnceRequest, OnceStart};

use super::*;

fn durable() -> Server {
    Server::builder().aof().start()
}

fn job(redlock: &Redlock) -> OnceRequest {
    redlock.lock("job").wait(SOON).once_per("monday", LONG)
}

async fn start(job: OnceRequest) -> OnceGuard {
    match job.begin().await {
        Ok(OnceStart::Due(guard)) => guard,
        other => panic!("the job did not start: {other:?}"),
    }
}

async fn finish(job: OnceRequest) {
    let guard = start(job).await;
    assert!(guard.mark_done().await);
    guard.release().await.expect("released");
}

async fn assert_done(redlock: &Redlock) {
    let start = job(redlock).begin().await;
    assert!(matches!(start, Ok(OnceStart::AlreadyDone)), "{start:?}");
}

async fn assert_exhausted(redlock: &Redlock) {
    let error = job(redlock).attempts(1).begin().await.expect_err("a second attempt");
    assert!(matches!(error, AcquireError::AttemptsExhausted { last: Some(_), .. }), "{error:#}");
    assert!(!error.to_string().contains("started"), "{error}");
}

fn success_key(server: &Server) -> Option<String> {
    server.keys().into_iter().find(|key| key.ends_with(":done"))
}

#[tokio::test]
async fn a_flush_during_the_only_attempt_allows_no_second() {
    let server = durable();
    let (runner, rival) = (client([server.url()]).await, client([server.url()]).await);
    let guard = start(job(&runner).attempts(1)).await;

    server.command(&["FLUSHDB"]);
    soon(guard.lost()).await;
    drop(guard);

    assert_exhausted(&rival).await;
}

#[tokio::test]
async fn nor_if_its_process_ends_at_once() {
    let server = durable();
    let runner = builder([server.url()]).without_restart_delay().build().await.expect("connected");
    let guard = start(job(&runner).attempts(1)).await;

    server.command(&["FLUSHDB"]);
    soon(guard.lost()).await;
    guard.mark_failed("the lock was lost").await;
    drop((guard, runner));

    assert_exhausted(&client([server.url()]).await).await;
}

#[tokio::test]
async fn a_client_writes_back_a_success_that_it_has_written_or_read() {
    for has_written in [true, false] {
        let server = durable();
        let (timer, other) = (client([server.url()]).await, client([server.url()]).await);
        finish(job(if has_written { &timer } else { &other })).await;
        other.close(SOON).await;
        if !has_written {
            assert_done(&timer).await;
        }
        let key = success_key(&server).expect("a record");
        let (record, retention) = (server.get(&key), server.pttl(&key).expect("a TTL"));

        server.wipe();
        assert_done(&timer).await;
        assert_eq!(server.get(&key), record);
        assert!(server.pttl(&key).is_some_and(|left| left < retention + ms(500)));

        finish(job(&timer).again()).await;
    }
}

#[tokio::test]
async fn and_an_attempt_that_it_has_read() {
    let server = durable();
    let (timer, runner) = (client([server.url()]).await, client([server.url()]).await);
    let guard = start(job(&runner).attempts(1)).await;
    guard.mark_failed("exit code 1").await;
    drop(guard);
    runner.close(SOON).await;
    assert_exhausted(&timer).await;

    server.command(&["FLUSHDB"]);
    assert_exhausted(&timer).await;
}

/// A full server refuses the plain command, so the copies are written by a script.
#[tokio::test]
async fn a_copy_replaces_no_newer_record_on_a_full_server_that_has_taken_over() {
    let primary = durable();
    let replica = add_replica(&primary, 1);
    let address = Proxy::start(&primary);
    let url = format!("{}?confirm=0", address.url());
    let (timer, operator) = (client([&url]).await, client([&url]).await);

    // The timer's oldest record, which it writes back last.
    finish(timer.lock("other").once_per("sunday", LONG)).await;
    let oldest = success_key(&primary).expect("a record");
    primary.command(&["DEL", &oldest]);

    finish(job(&timer)).await;
    finish(operator.lock("job").once_per("monday", 10 * LONG).again()).await;
    operator.close(SOON).await;
    let key = success_key(&primary).expect("a record");
    let newer = primary.get(&key);
    eventually(SOON, "the replica has the newer record", || replica.get(&key) == newer).await;

    replica.command(&["REPLICAOF", "NO", "ONE"]);
    replica.command(&["CONFIG", "SET", "maxmemory", "1"]);
    address.leads_to(&replica);
    primary.stop();
    eventually(SOON, "the missing record is written back", || replica.exists(&oldest)).await;

    assert_eq!(replica.get(&key), newer);
    assert!(replica.pttl(&key) > Some(2 * LONG), "the retention was cut");
}

#[tokio::test]
async fn an_ordinary_restart_brings_no_deleted_record_back() {
    let server = Server::builder().aof().args(["--appendfsync", "everysec"]).start();
    let timer = client([server.url()]).await;
    finish(job(&timer)).await;
    server.command(&["DEL", &success_key(&server).expect("a record")]);

    server.stop();
    server.restart();

    assert_serves(&timer).await;
    finish(job(&timer)).await;
}

#[tokio::test]
async fn nor_does_a_flush_once_the_client_has_found_it_deleted() {
    let server = durable();
    let timer = client([server.url()]).await;
    finish(job(&timer)).await;
    server.command(&["DEL", &success_key(&server).expect("a record")]);
    drop(start(job(&timer)).await);

    server.command(&["FLUSHDB"]);
    eventually(SOON, "the client sees the flush", || server.exists("locks:redquorum:node")).await;

    finish(job(&timer)).await;
}

#[tokio::test]
async fn a_test_repeats_a_job_by_a_flush() {
    let server = Server::start();
    let timer = client([format!("{}?mode=test", server.url())]).await;
    finish(job(&timer)).await;

    server.command(&["FLUSHDB"]);
    tokio::time::sleep(ms(300)).await;

    finish(job(&timer)).await;
}
