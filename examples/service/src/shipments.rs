//! A handler whose work takes an inner lock: a permit for one of the warehouse's stations.
//!
//! A deploy does not come between the label and the parcel, because running work gets its permit
//! even while the client closes. An outage can. So the step before the permit is safe to repeat.

use std::time::Duration;

use tokio::time::timeout;

use crate::error::Error;
use crate::shop::Shop;

const STATIONS: usize = 3;

/// Three calls and the wait for a station take no longer than any other work.
const CALL_LIMIT: Duration = Duration::from_secs(4);
const STATION_WAIT: Duration = Duration::from_secs(8);

const FIND: &str = "SELECT FROM shipments WHERE id = $1";
const BOOK: &str = "
    WITH booked AS (INSERT INTO shipments VALUES ($1) ON CONFLICT DO NOTHING RETURNING id)
    INSERT INTO outbox (message) SELECT 'notice of shipment ' || id FROM booked";

impl Shop {
    pub async fn ship(&self, id: i64) -> Result<(), Error> {
        let shop = self.clone();
        let work = async move |_guard| shop.ship_unless_shipped(id).await;
        let request = self.redlock.lock(format!("shipment:{id}")).metrics_kind("shipment");
        request.run_to_completion(work).await
    }

    async fn ship_unless_shipped(self, id: i64) -> Result<(), Error> {
        let find = async { Ok::<_, Error>(self.pool.get().await?.query_opt(FIND, &[&id]).await?) };
        if timeout(CALL_LIMIT, find).await??.is_some() {
            return Ok(());
        }
        timeout(CALL_LIMIT, self.order("label", id)).await??;

        // The timeout is inside the inner work. Around the call, it would not stop that work.
        let station = self.redlock.semaphore("stations", STATIONS).acquire().wait(STATION_WAIT);
        let pack = async move |_permit| timeout(CALL_LIMIT, self.pack(id)).await?;
        station.metrics_kind("station").run_to_completion(pack).await
    }

    async fn pack(&self, id: i64) -> Result<(), Error> {
        self.order("parcel", id).await?;
        self.pool.get().await?.execute(BOOK, &[&id]).await?;
        Ok(())
    }

    async fn order(&self, item: &str, id: i64) -> Result<(), Error> {
        let (key, body) = (format!("{item}:{id}"), format!("{item} of shipment {id}"));
        self.provider.post("warehouse", &key, body).await?;
        Ok(())
    }
}
