//! A handler that waits for its lock.
//!
//! An account's card is charged for one top-up at a time. So a retry waits for the first request,
//! and then finds its top-up booked. A row lock would instead tie up a connection for each waiter,
//! for as long as the provider takes.

use crate::error::Error;
use crate::shop::{Shop, with_timeout};

const FIND: &str = "SELECT cents FROM top_ups WHERE account = $1 AND id = $2";
/// Safe to arrive late: the key of `top_ups` refuses a second booking, and the database does the
/// addition.
const BOOK: &str = "
    WITH booked AS (INSERT INTO top_ups VALUES ($1, $2, $3) ON CONFLICT DO NOTHING RETURNING account, cents)
    INSERT INTO accounts SELECT account, cents FROM booked
    ON CONFLICT (id) DO UPDATE SET balance = accounts.balance + excluded.balance";

impl Shop {
    pub async fn top_up(&self, account: i64, id: i64, cents: i64) -> Result<(), Error> {
        let shop = self.clone(); // the work cannot borrow `self`
        let work =
            async move |_guard| with_timeout(shop.charge_and_credit(account, id, cents)).await;
        let request = self.redlock.lock(format!("account:{account}")).metrics_kind("top-up");
        request.run_to_completion(work).await
    }

    async fn charge_and_credit(&self, account: i64, id: i64, cents: i64) -> Result<(), Error> {
        if let Some(booked) = self.pool.get().await?.query_opt(FIND, &[&account, &id]).await? {
            return if booked.get::<_, i64>("cents") == cents {
                Ok(())
            } else {
                Err(Error::ReusedId)
            };
        }
        let key = format!("top-up:{account}:{id}");
        self.provider
            .post("charges", &key, format!("{cents} cents for top-up {account}/{id}"))
            .await?;
        self.pool.get().await?.execute(BOOK, &[&account, &id, &cents]).await?;
        Ok(())
    }
}
