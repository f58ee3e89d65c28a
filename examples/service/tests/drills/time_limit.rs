//! The manual's sample of a time limit loses no update when the database stalls for longer than
//! that limit.

use std::time::Duration;

use tokio::time::sleep;

use crate::caller::{Caller, ask};
use crate::fleet::Fleet;

/// The `statement_timeout` of `carts.rs`.
const LIMIT: Duration = Duration::from_secs(5);

const PRODUCTS: &str = "SELECT products FROM carts";
const BLOCKED_STATEMENTS: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";
/// Makes each commit that changes a cart wait for this session, as for a slow disk or replica.
const STALL_COMMITS: &str = "
    CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER stall AFTER UPDATE ON carts INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION stall();
    SELECT pg_advisory_lock(1)";

fn add(product: u32) -> String {
    format!("POST /carts/1/products/{product}")
}

async fn with_one_product() -> Fleet {
    let mut fleet = Fleet::new().await;
    fleet.scale_to(2).await;
    fleet.repeat_until(&add(1), 200).await;
    fleet
}

#[tokio::test]
async fn a_stalled_statement_has_ended_when_its_lock_is_released() {
    let fleet = with_one_product().await;
    let blocker = fleet.database.connect().await;
    blocker.batch_execute("BEGIN; SELECT FROM carts FOR UPDATE").await.expect("a row lock");

    assert_eq!(ask(fleet.port(0), &add(2)).await, Some(500));
    assert_eq!(fleet.database.run(BLOCKED_STATEMENTS).await, ["0"]);

    drop(blocker);
    assert_eq!(ask(fleet.port(1), &add(3)).await, Some(200));
    assert_eq!(fleet.database.run(PRODUCTS).await, ["{1,3}"]);
}

#[tokio::test]
async fn a_stalled_commit_keeps_its_lock() {
    let fleet = with_one_product().await;
    let blocker = fleet.database.connect().await;
    blocker.batch_execute(STALL_COMMITS).await.expect("a trigger");

    let first = Caller::send(fleet.port(0), &add(2)).await.expect("a connection");
    fleet.database.until(&format!("SELECT ({BLOCKED_STATEMENTS}) = 1")).await;
    let second = Caller::send(fleet.port(1), &add(3)).await.expect("a connection");
    sleep(LIMIT + Duration::from_secs(1)).await;
    drop(blocker);

    let statuses = [first.status().await, second.status().await];
    assert_eq!(fleet.database.run(PRODUCTS).await, ["{1,2,3}"]);
    assert_eq!(statuses, [Some(200); 2]);
}
