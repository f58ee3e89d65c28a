//! A leader that relays the outbox to the provider, while the other instances stand by.

use redquorum::Leadership;

use crate::error::Error;
use crate::shop::{STEP_LIMIT, Shop, with_timeout};

/// The term is a fencing token: once a leader has claimed a message, no earlier leader can change
/// it.
const CLAIM: &str = "
    UPDATE outbox SET term = $1
    WHERE id = (SELECT min(id) FROM outbox WHERE receipt IS NULL) AND receipt IS NULL AND term <= $1
    RETURNING id, message";
const MARK_SENT: &str = "UPDATE outbox SET receipt = $3 WHERE id = $1 AND term = $2";

impl Shop {
    /// At shutdown, a candidate withdraws at once. The leader first finishes its message, which
    /// `close` waits for.
    pub async fn campaign(&self, address: &str) {
        while !self.shutdown.is_cancelled() {
            let shop = self.clone();
            let candidate =
                self.redlock.election("outbox").campaign(address).metrics_kind("leader");
            let term =
                candidate.run_to_completion(async move |leadership| shop.lead(&leadership).await);
            if let Some(Err(error)) = self.shutdown.run_until_cancelled(term).await {
                error.log("the relay");
                self.pause().await;
            }
        }
    }

    async fn lead(&self, leadership: &Leadership) -> Result<(), Error> {
        while leadership.remaining() > STEP_LIMIT && !self.shutdown.is_cancelled() {
            with_timeout(self.relay_next(leadership.term().cast_signed())).await?;
        }
        Ok(())
    }

    async fn relay_next(&self, term: i64) -> Result<(), Error> {
        let Some(row) = self.pool.get().await?.query_opt(CLAIM, &[&term]).await? else {
            self.pause().await;
            return Ok(());
        };
        let id: i64 = row.get("id");
        let receipt =
            self.provider.post("messages", &format!("message:{id}"), row.get("message")).await?;
        self.pool.get().await?.execute(MARK_SENT, &[&id, &term, &receipt]).await?;
        Ok(())
    }
}
