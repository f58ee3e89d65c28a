//! The SQL of `docs/fencing.md` loses no update and blocks no successor, wherever a holder pauses.
//!
//! A holder is a connection and a token. It pauses by sending nothing more, which is all that the
//! database sees of a pause.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::Context;
use futures::future::join_all;
use harness::ServerSet;
use redquorum::Redlock;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::DEADLINE;
use crate::database::Database;

const READ: &str = "UPDATE accounts SET token = $2 WHERE id = $1 AND token <= $2 RETURNING balance";
const WRITE: &str = "UPDATE accounts SET balance = $3 WHERE id = $1 AND token = $2";

async fn deposit(
    redlock: &Redlock,
    database: Arc<Client>,
    id: i64,
    cents: i64,
) -> anyhow::Result<()> {
    let request = redlock.lock(format!("account:{id}")).fenced();
    let deposited = request.run_to_completion(async move |guard| {
        let token = guard.fencing_token().expect("the lock is fenced").as_u64() as i64;
        let row = database.query_opt(READ, &[&id, &token]).await?.context("too late to read")?;
        let balance = row.get::<_, i64>("balance") + cents;
        let changed_rows = database.execute(WRITE, &[&id, &token, &balance]).await?;
        anyhow::ensure!(changed_rows == 1, "too late to write");
        Ok(())
    });
    deposited.await
}

const TABLES: &str = "
    CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
    CREATE TABLE invoices (id bigint PRIMARY KEY, booked bool NOT NULL DEFAULT false, token bigint NOT NULL DEFAULT 0);
    CREATE TABLE ledger (invoice bigint);
    INSERT INTO accounts SELECT generate_series(0, 99);
    INSERT INTO invoices SELECT generate_series(0, 99)";

/// The statements of the page's first SQL block that contains `words`.
fn statements(words: &str) -> Vec<String> {
    let page = std::fs::read_to_string(harness::top().join("docs/fencing.md")).expect("the page");
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sql\n"));
    let block = blocks.find(|block| block.contains(words)).expect(words);
    let code = block.lines().filter(|line| !line.is_empty() && !line.starts_with("--"));
    code.map(|line| line.trim_end_matches(';').to_owned()).collect()
}

async fn database_with_tables() -> Database {
    let database = Database::start().await;
    database.run(TABLES).await;
    database.run(&statements("ALTER TABLE").join(";")).await;
    database
}

/// Runs a recipe on one row. It adds 1 to what it has read, and gives up if a statement fails or
/// finds no row.
struct Holder {
    connection: Client,
    unsent: VecDeque<String>,
    balance: i64,
    has_given_up: bool,
    error: Option<tokio_postgres::Error>,
}

impl Holder {
    async fn new(database: &Database, recipe: &[String], row: usize, token: u64) -> Self {
        let bind =
            |sql: &String| sql.replace("$1", &row.to_string()).replace("$2", &token.to_string());
        let unsent = recipe.iter().map(bind).collect();
        Self {
            connection: database.connect().await,
            unsent,
            balance: 0,
            has_given_up: false,
            error: None,
        }
    }

    /// Makes a statement fail if it has to wait for a row for this long.
    async fn limit_wait(&self, millis: u128) {
        self.connection
            .batch_execute(&format!("SET lock_timeout = {millis}"))
            .await
            .expect("a setting");
    }

    async fn send(&mut self, count: usize) {
        for _ in 0..count {
            let Some(sql) = self.unsent.pop_front() else { return };
            match self.execute(&sql).await {
                Ok(0) if sql.starts_with("UPDATE") || sql.starts_with("SELECT") => {
                    self.give_up().await
                }
                Ok(_) => {}
                Err(error) => {
                    self.error = Some(error);
                    self.give_up().await;
                }
            }
        }
    }

    async fn finish(&mut self) {
        self.send(self.unsent.len()).await;
    }

    /// Returns the number of rows that the statement changed or found.
    async fn execute(&mut self, sql: &str) -> Result<u64, tokio_postgres::Error> {
        let sql = sql.replace("$3", &(self.balance + 1).to_string());
        let mut row_count = 0;
        for message in self.connection.simple_query(&sql).await? {
            match message {
                SimpleQueryMessage::Row(row) => {
                    if let Ok(Some(balance)) = row.try_get("balance") {
                        self.balance = balance.parse().expect("a number");
                    }
                }
                SimpleQueryMessage::CommandComplete(count) => row_count = count,
                _ => {}
            }
        }
        Ok(row_count)
    }

    async fn give_up(&mut self) {
        self.has_given_up = true;
        self.unsent.clear();
        // This fails if the server has closed the connection, which rolls back too.
        let _ = self.connection.batch_execute("ROLLBACK").await;
    }
}

/// The old holder pauses after each of its statements in turn, and wakes after each of its
/// successor's.
#[tokio::test]
async fn a_fenced_read_loses_no_update_and_never_waits_for_a_paused_holder() {
    let (database, recipe) = (database_with_tables().await, statements("-- READ"));
    let points = || 0..=recipe.len();
    let cases = points().flat_map(|pause| points().map(move |wake| (pause, wake)));

    for (row, (pause, wake)) in cases.enumerate() {
        let mut old = Holder::new(&database, &recipe, row, 33).await;
        let mut new = Holder::new(&database, &recipe, row, 34).await;
        old.limit_wait(1000).await;
        new.limit_wait(1000).await;

        old.send(pause).await;
        new.send(wake).await;
        old.finish().await;
        new.finish().await;

        let case = format!("paused after {pause} statements, and woke after {wake}");
        assert!(!new.has_given_up, "{case}: the successor failed: {:?}", new.error);
        let deposits = if old.has_given_up { "1" } else { "2" };
        let balance = database.run(&format!("SELECT balance FROM accounts WHERE id = {row}")).await;
        assert_eq!(balance, [deposits], "{case}: an update was lost");
    }
}

/// The old holder sleeps until its successor has finished, so only the database can end its
/// transaction.
#[tokio::test]
async fn an_invoice_is_booked_once_wherever_a_holder_pauses() {
    let (database, recipe) = (&database_with_tables().await, &statements("-- Claim"));

    let cases = (0..=recipe.len()).map(async |pause| {
        let mut old = Holder::new(database, recipe, pause, 33).await;
        let mut new = Holder::new(database, recipe, pause, 34).await;
        new.limit_wait(DEADLINE.as_millis()).await;

        old.send(pause).await;
        new.finish().await;
        old.finish().await;

        assert!(new.error.is_none(), "paused after {pause} statements: {:?}", new.error);
        let entries =
            database.run(&format!("SELECT count(*) FROM ledger WHERE invoice = {pause}")).await;
        assert_eq!(entries, ["1"], "paused after {pause} statements");
    });
    join_all(cases).await;
}

#[tokio::test]
async fn an_invoice_is_booked_once_if_the_old_holder_wakes_after_its_successors_claim() {
    let (database, recipe) = (database_with_tables().await, statements("-- Claim"));
    let mut old = Holder::new(&database, &recipe, 0, 33).await;
    let mut new = Holder::new(&database, &recipe, 0, 34).await;

    old.send(1).await;
    new.send(1).await;
    old.finish().await;
    new.finish().await;

    assert!(old.has_given_up && !new.has_given_up);
    assert_eq!(database.run("SELECT count(*) FROM ledger").await, ["1"]);
}

#[tokio::test]
async fn a_late_write_without_a_read_is_refused() {
    let (database, recipe) =
        (database_with_tables().await, statements("SET balance = $3, token = $2"));
    let mut old = Holder::new(&database, &recipe, 0, 33).await;
    let mut new = Holder::new(&database, &recipe, 0, 34).await;

    new.finish().await;
    old.finish().await;

    assert!(old.has_given_up && old.error.is_none() && !new.has_given_up);
}

#[tokio::test]
async fn the_pages_function_runs_with_real_tokens() {
    assert_eq!(statements("-- READ"), [READ, WRITE]);
    let (database, nodes) = (database_with_tables().await, ServerSet::start(3));
    let redlock =
        Redlock::connect(nodes.urls().join(","), harness::PREFIX).await.expect("a client");

    let deposits =
        (0..8).map(async |_| deposit(&redlock, Arc::new(database.connect().await), 7, 100).await);
    for deposited in join_all(deposits).await {
        deposited.expect("a deposit");
    }

    assert_eq!(database.run("SELECT balance FROM accounts WHERE id = 7").await, ["800"]);
}
