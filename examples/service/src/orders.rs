//! A handler that refuses a double submit.

use crate::error::Error;
use crate::shop::{Shop, with_timeout};

const FIND: &str = "SELECT cents FROM orders WHERE id = $1";
/// One statement, so that an order and its confirmation are stored together or not at all.
const BOOK: &str = "
    WITH booked AS (INSERT INTO orders VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING id)
    INSERT INTO outbox (message) SELECT 'confirmation of order ' || id FROM booked";

impl Shop {
    pub async fn place_order(&self, id: i64, cents: i64) -> Result<(), Error> {
        let shop = self.clone();
        let work = async move |_guard| with_timeout(shop.charge_unless_paid(id, cents)).await;
        let request = self.redlock.lock(format!("order:{id}")).metrics_kind("order");
        let placed = request.try_run_to_completion(work).await?;
        placed.ok_or(Error::DoubleSubmit)
    }

    async fn charge_unless_paid(&self, id: i64, cents: i64) -> Result<(), Error> {
        // The lock refuses only a submit that overlaps with the first. This check catches a later
        // one.
        if let Some(booked) = self.pool.get().await?.query_opt(FIND, &[&id]).await? {
            return if booked.get::<_, i64>("cents") == cents {
                Ok(())
            } else {
                Err(Error::ReusedId)
            };
        }
        let key = format!("order:{id}");
        self.provider.post("charges", &key, format!("{cents} cents for order {id}")).await?;
        self.pool.get().await?.execute(BOOK, &[&id, &cents]).await?;
        Ok(())
    }
}
