//! Runs the ledger's script without a lock. Where the server refuses it, dates the count of
//! evictions for the clients that start later.

use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult, Value};

use super::dated_field::{self, DatedField, EVICTED};
use crate::node::redis::query::{Response, query, query_some};
use crate::protocol::nodes::ledger::DatedCount;

/// A probe's reading of `evicted_keys`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counted {
    pub(super) count: u64,
    /// The server's time just afterwards, in microseconds.
    pub(super) time: u64,
}

pub(crate) struct LedgerTest<'a> {
    pub(super) prefix: &'a [u8],
    pub(super) run_id: String,
    /// `None` unless the script has run on this connection.
    pub(super) by_digest: Option<Cmd>,
    pub(super) by_text: Cmd,
    /// `None` if the client keeps the ledger, and so needs no date.
    pub(super) counted: Option<Counted>,
}

pub(crate) struct LedgerTested {
    pub(super) response: Response,
    pub(super) dated: Option<DatedCount>,
}

impl LedgerTest<'_> {
    pub(crate) async fn run(self, connection: &MultiplexedConnection) -> RedisResult<LedgerTested> {
        // Only the text can show that the script is refused. The server may just have lost it.
        if let Some(command) = self.by_digest
            && let Ok(reply) = query(connection, command).await?
        {
            return Ok(LedgerTested { response: Ok(reply), dated: None });
        }

        let read = self.counted.map(|_| dated_field::get(self.prefix, EVICTED));
        let [response, field] = query_some(connection, [Some(self.by_text), read]).await?;
        let response = response.unwrap_or(Ok(Value::Nil));
        let Some(Counted { count, time }) = self.counted.filter(|_| response.is_err()) else {
            return Ok(LedgerTested { response, dated: None });
        };

        let fact = format!("{}:{count}", self.run_id);
        let age = DatedField::of(field).age_of(&fact, Some(time));
        if age.is_none() {
            // If a full server refuses this, the next client only waits longer.
            let _ = query(connection, dated_field::set(self.prefix, EVICTED, &fact, time)).await?;
        }
        Ok(LedgerTested { response, dated: age.map(|age| DatedCount { count, age }) })
    }
}
