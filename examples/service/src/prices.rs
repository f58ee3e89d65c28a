//! A cache that is filled once, however many requests miss it together.

use redquorum::LockGuard;

use crate::error::Error;
use crate::shop::{Shop, with_timeout};

const FIND: &str = "SELECT price FROM prices WHERE product = $1 AND expires > now()";
/// The fencing token keeps a holder that was paused from overwriting a newer price.
const STORE: &str = "
    INSERT INTO prices VALUES ($1, $2, $3, now() + interval '10 minutes')
    ON CONFLICT (product) DO UPDATE SET price = $2, token = $3, expires = excluded.expires
    WHERE prices.token <= $3";

impl Shop {
    /// Under `run`, callers that give up sooner than the provider replies would cancel one fill
    /// after another.
    pub async fn price(&self, product: i64) -> Result<String, Error> {
        if let Some(price) = with_timeout(self.cached_price(product)).await? {
            return Ok(price);
        }
        let shop = self.clone();
        let request = self.redlock.lock(format!("price:{product}")).metrics_kind("price").fenced();
        request
            .run_to_completion(async move |guard| with_timeout(shop.fill(product, &guard)).await)
            .await
    }

    async fn fill(&self, product: i64, guard: &LockGuard) -> Result<String, Error> {
        // An earlier holder may have filled the cache while this request waited.
        if let Some(price) = self.cached_price(product).await? {
            return Ok(price);
        }
        let price = self.provider.quote(product).await?;
        let token = guard.fencing_token().expect("the lock is fenced").as_u64().cast_signed();
        self.pool.get().await?.execute(STORE, &[&product, &price, &token]).await?;
        Ok(price)
    }

    async fn cached_price(&self, product: i64) -> Result<Option<String>, Error> {
        let row = self.pool.get().await?.query_opt(FIND, &[&product]).await?;
        Ok(row.map(|row| row.get("price")))
    }
}
