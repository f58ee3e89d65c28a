//! A handler that reads, changes and writes a value, with a time limit.
//!
//! A late write would undo the next holder's change. So the database enforces the limit, and the
//! work keeps its lock until the database has replied. It also rolls back the transaction of a
//! process that is paused. Unlike a fencing token, that does not help if the process pauses before
//! it has set the limits, or loses its connection.
//!
//! A dead host sends no reply, so the work waits until TCP gives up. Shorten that only for fenced
//! work: a commit can outlive its connection.

use crate::error::Error;
use crate::shop::Shop;

const LOAD: &str = "SELECT products FROM carts WHERE id = $1";
const STORE: &str =
    "INSERT INTO carts VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET products = $2";

impl Shop {
    pub async fn add_to_cart(&self, cart: i64, product: i64) -> Result<(), Error> {
        let shop = self.clone(); // the work cannot borrow `self`
        let work = async move |_guard| shop.update_cart(cart, product).await;
        let request = self.redlock.lock(format!("cart:{cart}")).metrics_kind("cart");
        request.run_to_completion(work).await
    }

    async fn update_cart(&self, cart: i64, product: i64) -> Result<(), Error> {
        let mut connection = self.pool.get().await?;
        let transaction = connection.transaction().await?;
        transaction.batch_execute("SET LOCAL statement_timeout = '5s'").await?;
        transaction.batch_execute("SET LOCAL idle_in_transaction_session_timeout = '5s'").await?;

        let stored = transaction.query_opt(LOAD, &[&cart]).await?;
        let mut products: Vec<i64> = stored.map(|row| row.get("products")).unwrap_or_default();
        if !products.contains(&product) {
            products.push(product);
            transaction.execute(STORE, &[&cart, &products]).await?;
        }
        Ok(transaction.commit().await?)
    }
}
