//! `run_to_completion` spawns its work on its caller's runtime, although the client has a runtime
//! of its own.

use std::pin::pin;
use std::thread;

use clients::{SOON, client, keys_left};
use harness::{ServerSet, eventually_blocking};
use redquorum::Error;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

async fn must_not_run<G>(_guard: G) -> Result<(), Error> {
    panic!("the work ran")
}

#[test]
fn work_runs_on_the_callers_runtime_which_needs_no_drivers() {
    let servers = ServerSet::start(1);
    let redlock = runtime().block_on(client(servers.urls()));
    let callers = Builder::new_current_thread().build().expect("a runtime");

    let call =
        redlock.lock("k").run_to_completion(async |_| Ok::<_, Error>(thread::current().id()));

    assert_eq!(callers.block_on(call).expect("done"), thread::current().id());
}

#[test]
fn without_a_runtime_the_call_fails_before_it_locks() {
    let servers = ServerSet::start(1);
    let redlock = runtime().block_on(client(servers.urls()));
    // A call that asked for the lock first would be refused.
    let _held = pollster::block_on(redlock.acquire("k")).expect("free");

    let result =
        pollster::block_on(redlock.lock("k").without_waiting().run_to_completion(must_not_run));

    assert!(matches!(result, Err(Error::NoRuntime)), "{result:?}");
}

#[test]
fn a_runtime_that_has_shut_down_fails_the_call_and_frees_the_lock() {
    let servers = ServerSet::start(1);
    let redlock = runtime().block_on(client(servers.urls()));
    let ended = runtime().handle().clone();

    let result = ended.block_on(redlock.lock("k").run_to_completion(must_not_run));

    assert!(matches!(result, Err(Error::Interrupted { .. })), "{result:?}");
    eventually_blocking(SOON, "the lock is free", || keys_left(&servers) == 0);
}

#[test]
fn a_shutdown_during_the_work_fails_the_call_and_leaves_the_lock_to_expire() {
    let (servers, callers) = (ServerSet::start(1), runtime());
    let redlock = callers.block_on(client(servers.urls()));
    let (start, started) = oneshot::channel();
    let mut call = pin!(redlock.lock("k").ttl(SOON / 2).run_to_completion(async move |_| {
        start.send(()).expect("the test waits");
        std::future::pending::<Result<(), Error>>().await
    }));
    callers.block_on(futures::future::select(&mut call, started));

    drop(callers);

    let error = pollster::block_on(call).expect_err("interrupted");
    assert_eq!(
        error.to_string(),
        "the work under lock \"locks:k\" may be unfinished, because its Tokio runtime has shut down"
    );
    assert!(!pollster::block_on(redlock.close(SOON)), "a write may still be on its way");
    assert_eq!(keys_left(&servers), 1);
    eventually_blocking(SOON, "the lock expires", || keys_left(&servers) == 0);
}
