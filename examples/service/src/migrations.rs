//! A migration at start-up: one instance changes the schema, and the others wait until it has
//! finished.
//!
//! A transaction cannot keep the instances apart, because `CREATE INDEX CONCURRENTLY` does not run
//! inside one.

use crate::error::Error;
use crate::shop::Shop;

/// Each is safe to repeat, since an instance can crash before it has recorded the version.
const MIGRATIONS: [&[&str]; 6] = [
    &[include_str!("schema.sql")],
    // An interrupted build leaves an invalid index behind. Without CONCURRENTLY, dropping it would
    // block all orders.
    &["DROP INDEX CONCURRENTLY IF EXISTS unsent", "CREATE INDEX CONCURRENTLY unsent ON outbox (id) WHERE receipt IS NULL"],
    // The last day that has invoices may be unfinished. A new shop begins today.
    &["CREATE TABLE IF NOT EXISTS billing AS
       SELECT coalesce(left(max(period), 10)::date, (now() AT TIME ZONE 'UTC')::date) AS first_open_day FROM invoices"],
    // Under a publication for logical replication, PostgreSQL otherwise refuses to update a table
    // that has no key.
    &["ALTER TABLE billing REPLICA IDENTITY FULL"],
    &["CREATE TABLE IF NOT EXISTS carts (id bigint PRIMARY KEY, products bigint[] NOT NULL)"],
    &["CREATE TABLE IF NOT EXISTS shipments (id bigint PRIMARY KEY)"],
];

impl Shop {
    pub async fn migrate(&self) -> Result<(), Error> {
        // Another instance's migration may outlast the default wait.
        let request = self.redlock.lock("migration").metrics_kind("migration").wait_forever();
        let shop = self.clone();
        let work = async move |_guard| {
            for (version, statements) in (1..).zip(MIGRATIONS) {
                shop.apply_if_new(version, statements).await?;
            }
            Ok(())
        };
        request.run_to_completion(work).await
    }

    async fn apply_if_new(&self, version: i32, statements: &[&str]) -> Result<(), Error> {
        let database = self.pool.get().await?;
        database
            .batch_execute("CREATE TABLE IF NOT EXISTS migrations (version integer PRIMARY KEY)")
            .await?;
        if database
            .query_opt("SELECT FROM migrations WHERE version = $1", &[&version])
            .await?
            .is_none()
        {
            for statement in statements {
                database.batch_execute(statement).await?;
            }
            database.execute("INSERT INTO migrations VALUES ($1)", &[&version]).await?;
        }
        Ok(())
    }
}
