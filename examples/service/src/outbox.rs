//! A leader that relays the outbox to the provider, while the other instances stand by.

use std::sync::Arc;

use anyhow::Context;
use redquorum::Leadership;

use crate::error::Error;
use crate::shop::{PAUSE, STEP_LIMIT, Shop};

/// The term is a fencing token: once a leader has claimed a message, no earlier leader can change
/// it.
const CLAIM: &str = "
    UPDATE outbox SET term = $1
    WHERE id = (SELECT min(id) FROM outbox WHERE receipt IS NULL) AND receipt IS NULL AND term <= $1
    RETURNING id, message";
const MARK_SENT: &str = "UPDATE outbox SET receipt = $3 WHERE id = $1 AND term = $2";

impl Shop {
    /// Ends at `close`, after the leader's current message.
    pub async fn relay_outbox(&self, address: &str) -> anyhow::Result<()> {
        let shop = self.clone();
        let step = async move |leadership: Arc<Leadership>| {
            shop.relay_next(leadership.term().cast_signed()).await.context("the relay failed")
        };
        let candidate = self.redlock.election("outbox").campaign(address).metrics_kind("leader");
        Ok(candidate.lead(STEP_LIMIT, step).await?)
    }

    async fn relay_next(&self, term: i64) -> Result<(), Error> {
        let Some(row) = self.pool.get().await?.query_opt(CLAIM, &[&term]).await? else {
            self.pause(PAUSE).await;
            return Ok(());
        };
        let id: i64 = row.get("id");
        let receipt =
            self.provider.post("messages", &format!("message:{id}"), row.get("message")).await?;
        self.pool.get().await?.execute(MARK_SENT, &[&id, &term, &receipt]).await?;
        Ok(())
    }
}
