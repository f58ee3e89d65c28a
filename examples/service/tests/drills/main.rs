//! Drills that judge the service by its data. Each has its own processes, five nodes and
//! PostgreSQL.
//!
//! The provider holds back its replies, so that a fault meets work that has had its effect, and has
//! not recorded it yet. Ordinary events must repeat no call. A crash, a pause or a timeout repeats
//! only the calls that were in flight.

mod audit;
mod billing;
mod caller;
mod copy;
mod database;
mod deploys;
mod fencing;
mod fleet;
mod metrics;
mod pooler;
mod process;
mod provider;
mod time_limit;

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use harness::Poller;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use crate::caller::{Caller, ask, order, purchase, top_up};
use crate::fleet::{Fleet, IN_FLIGHT, READY};
use crate::process::Process;

/// For each event that a drill waits for.
const DEADLINE: Duration = Duration::from_secs(90);

/// The client's defaults, which some faults have to outlast.
const TTL: Duration = Duration::from_secs(33);
const WAIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn hang_ups_and_retries_repeat_no_call() {
    let (mut fleet, callers) = Fleet::busy().await;

    join_all(callers.into_iter().map(Caller::hang_up)).await;
    let [top_up, order, price] = purchase(2);
    let top_up = Caller::send(fleet.port(1), &top_up).await.expect("a connection");
    let price = Caller::send(fleet.port(1), &price).await.expect("a connection");
    let double_submit = ask(fleet.port(1), &order).await;
    fleet.provider.release();
    let statuses = [top_up.status().await, double_submit, price.status().await];
    fleet.complete(2).await;
    for request in &purchase(2)[..2] {
        assert_eq!(
            ask(fleet.port(2), &format!("{request}0")).await,
            Some(422),
            "ten times the amount"
        );
    }

    fleet.audit(2, 0).await;
    assert_eq!(statuses, [200, 409, 200].map(Some));
}

#[tokio::test]
async fn a_deploy_answers_open_requests_and_resumes_the_background_work() {
    let (mut fleet, callers) = Fleet::busy().await;

    fleet.terminate().await;
    fleet.provider.release_only("/charges");
    fleet.provider.release_only("/quotes");
    assert_eq!(join_all(callers.into_iter().map(Caller::status)).await, [Some(200); 3]);
    fleet.all_print("waiting for work").await;
    fleet.provider.release();
    fleet.await_exits().await;
    assert_eq!(
        fleet.database.run("SELECT count(*) FROM invoices").await,
        ["1"],
        "the job is interrupted"
    );
    fleet.scale_to(3).await;

    fleet.audit(2, 0).await;
}

#[tokio::test]
async fn a_deploy_finishes_work_whose_callers_have_left() {
    let (mut fleet, callers) = Fleet::busy().await;
    join_all(callers.into_iter().map(Caller::hang_up)).await;

    fleet.terminate().await;
    fleet.instances[0].prints("waiting for work").await;
    // Without the two loops, only `close` keeps the process running.
    fleet.provider.release_only("/invoices");
    fleet.provider.release_only("/messages");
    fleet.instances[0].prints("no longer leads").await;
    fleet.provider.release();
    fleet.await_exits().await;
    fleet.scale_to(3).await;

    fleet.audit(2, 0).await;
}

#[tokio::test]
async fn rolling_deploys_and_a_failed_minority_repeat_no_call_of_impatient_callers() {
    let mut fleet = Fleet::new().await;
    fleet.scale_to(3).await;
    fleet.add_backlog().await;
    let ports = [0, 1, 2].map(|instance| fleet.port(instance));
    let (purchases, is_over) = (Cell::new(0), Cell::new(false));

    let customer = async || {
        while !is_over.get() {
            purchases.set(purchases.get() + 1);
            for request in purchase(purchases.get()) {
                retry_impatiently(ports, &request).await;
            }
        }
    };
    let operator = async {
        fleet.rolling_deploy().await;
        fleet.rolling_deploy().await;
        fleet.nodes[0].kill9();
        fleet.nodes[1].freeze();
        sleep(TTL).await;
        fleet.rolling_deploy().await;
        is_over.set(true);
    };
    tokio::join!(customer(), customer(), customer(), operator);

    fleet.audit(purchases.get(), 0).await;
}

/// Hangs up before the provider can reply, and then tries one instance after another, each for a
/// little longer.
async fn retry_impatiently(ports: [u16; 3], request: &str) {
    let mut poller = Poller::new(DEADLINE);
    for port in ports.into_iter().cycle() {
        if timeout((provider::LATENCY + poller.elapsed()) / 2, ask(port, request)).await
            == Ok(Some(200))
        {
            return;
        }
        assert!(poller.again().await, "{request} is never acknowledged");
    }
}

#[tokio::test]
async fn more_waiters_than_pool_connections_are_all_served() {
    let mut fleet = Fleet::new().await;
    fleet.scale_to(3).await;

    let requests: Vec<_> = (1..=25).map(top_up).collect();
    let statuses = join_all(requests.iter().map(|request| ask(fleet.port(0), request))).await;

    assert_eq!(statuses, [Some(200); 25]);
    assert_eq!(
        fleet.database.run("SELECT balance FROM accounts").await,
        [(25 * caller::CENTS).to_string()]
    );
    assert_eq!(fleet.provider.calls().len(), 25);
}

#[tokio::test]
async fn all_instances_outwait_a_long_migration() {
    let mut fleet = Fleet::new().await;
    // The same table in an open transaction blocks the migration.
    let blocker = fleet.database.connect().await;
    blocker.batch_execute("BEGIN; CREATE TABLE orders ()").await.expect("a table");
    let one_is_blocked = "SELECT count(*) = 1 FROM pg_locks WHERE NOT granted";

    fleet.instances = (0..3).map(|instance| fleet.launch(instance)).collect();
    fleet.database.until(one_is_blocked).await;
    sleep(WAIT + TTL).await;
    assert_eq!(fleet.database.run(one_is_blocked).await, ["t"]);
    drop(blocker);

    fleet.all_print(READY).await;
    assert_eq!(
        fleet.database.run("SELECT version FROM migrations ORDER BY 1").await,
        ["1", "2", "3", "4", "5", "6"]
    );
}

#[tokio::test]
async fn orders_are_booked_while_a_successor_repeats_a_killed_index_build() {
    let mut fleet = Fleet::new().await;
    fleet.scale_to(1).await;
    fleet.database.run("DROP INDEX unsent; DELETE FROM migrations WHERE version = 2").await;
    // An open write keeps the build from ending, as a large table would.
    let writer = fleet.database.connect().await;
    writer.batch_execute("BEGIN; LOCK outbox IN ROW EXCLUSIVE MODE").await.expect("a lock");
    let waiting = |statement: &str, count: usize| {
        format!(
            "SELECT count(*) = {count} FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query ^@ '{statement}'"
        )
    };

    let builder = fleet.launch(1);
    fleet.database.until(&waiting("CREATE INDEX", 1)).await;
    builder.signal(Signal::KILL);
    let mut successor = fleet.launch(2);
    fleet.database.until(&waiting("DROP INDEX", 1)).await;
    assert_eq!(ask(fleet.port(0), &order(1)).await, Some(200));
    fleet.database.until(&waiting("CREATE INDEX", 0)).await;
    drop(writer);

    successor.prints(READY).await;
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'unsent'::regclass";
    assert_eq!(fleet.database.run(is_valid).await, ["t"]);
}

#[tokio::test]
async fn others_take_over_from_a_killed_instance() {
    let (mut fleet, _callers) = Fleet::busy().await;

    fleet.instances[0].signal(Signal::KILL);
    fleet.complete(2).await;
    fleet.instances.remove(0);

    fleet.audit(2, IN_FLIGHT).await;
}

#[tokio::test]
async fn a_paused_instance_overwrites_nothing_and_stops_its_work() {
    let (mut fleet, callers) = Fleet::busy().await;
    // These hold the provider's replies, which differ from call to call. Message 1 confirmed the
    // first order.
    let fenced_rows =
        "SELECT price FROM prices WHERE product = 2; SELECT receipt FROM outbox WHERE id = 2";

    fleet.instances[0].signal(Signal::STOP);
    fleet.complete(2).await;
    fleet.database.until("SELECT receipt IS NOT NULL FROM outbox WHERE id = 2").await;
    fleet.database.until("SELECT count(*) > 0 FROM invoices").await;
    let written_by_successors = fleet.database.run(fenced_rows).await;

    fleet.add_messages().await;
    fleet.provider.release();
    fleet.instances[0].signal(Signal::CONT);
    assert_eq!(join_all(callers.into_iter().map(Caller::status)).await, [Some(500); 3]);
    fleet.instances[0].prints("no longer leads").await;

    fleet.audit(2, IN_FLIGHT).await;
    assert_eq!(fleet.database.run(fenced_rows).await, written_by_successors);
}

#[tokio::test]
async fn leader_and_job_resume_after_a_database_outage() {
    let (mut fleet, callers) = Fleet::busy().await;

    fleet.database.crash();
    fleet.provider.release();
    assert_eq!(join_all(callers.into_iter().map(Caller::status)).await, [Some(500); 3]);
    assert_eq!(ask(fleet.port(0), "GET /ready").await, Some(503));
    fleet.all_print("the relay failed").await;
    fleet.all_print("the billing job failed").await;
    fleet.database.recover().await;
    fleet.complete(2).await;

    fleet.audit(2, IN_FLIGHT).await;
}

#[tokio::test]
async fn calls_that_the_provider_never_answers_free_their_locks() {
    let (mut fleet, callers) = Fleet::busy().await;

    join_all(callers.into_iter().map(Caller::hang_up)).await;
    fleet.complete(2).await;

    fleet.audit(2, IN_FLIGHT).await;
}

#[tokio::test]
async fn without_a_majority_only_requests_that_need_a_lock_fail() {
    let mut fleet = Fleet::new().await;
    fleet.scale_to(3).await;
    fleet.repeat_until("GET /prices/1", 200).await;

    fleet.nodes.iter().take(3).for_each(harness::Server::kill9);

    assert_eq!(ask(fleet.port(2), &order(1)).await, Some(503));
    assert_eq!(ask(fleet.port(2), "GET /ready").await, Some(200));
    assert_eq!(ask(fleet.port(2), "GET /prices/1").await, Some(200));
    assert_eq!(fleet.provider.calls().len(), 1, "the quote, and no charge");
}

#[tokio::test]
async fn make_service_answers_its_printed_request_and_cleans_up() {
    // INT is ignored, as in a script's background job.
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"trap '' INT; exec "$0" "$1""#])
        .arg(harness::top().join("scripts/service.sh"));
    command.arg(Path::new(env!("CARGO_BIN_EXE_redquorum-service")).parent().expect("a folder"));
    for name in ["DATABASE_URL", "REDQUORUM_NODES", "PROVIDER_URL", "LISTEN"] {
        command.env_remove(name);
    }
    let mut script = Process::start(&mut command, Signal::TERM);
    let database = script.prints("DATABASE_URL='host=").await;
    let folder = Path::new(database.split(' ').next().expect("a folder"));
    let url = script.prints("curl -X POST 'http://127.0.0.1:").await;
    let (port, path) = url.trim_end_matches('\'').split_once('/').expect("a path");
    assert!(folder.exists());

    let caller = Caller::send(port.parse().expect("a port"), &format!("POST /{path}")).await;
    script.prints("stand-in provider: POST /charges").await;
    script.signal(Signal::TERM);

    assert_eq!(caller.expect("a connection").status().await, Some(200));
    script.exits_cleanly().await;
    assert!(!folder.exists());
}
