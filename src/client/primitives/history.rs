//! The latest runs of a job.

use crate::client::Redlock;
use crate::client::error::{NodeTroubles, QueryError};
use crate::client::report::job_run::JobRun;
use crate::protocol::lock::message::Auxiliary;
use crate::protocol::primitives::once::{History, history_key, is_read};
use crate::runtime::query::admission::admitted;
use crate::runtime::query::broadcast::Broadcast;

/// # Scheduled jobs
impl Redlock {
    /// The last attempt of up to ten periods of the job under the lock `key`, newest first.
    ///
    /// They are the periods that ran last. If IDs contain ISO 8601 dates or times, the five latest
    /// of those are always included.
    ///
    /// The history expires one retention after the job's last run. It is informational, and may
    /// lack a run. Dropping the future changes nothing.
    ///
    /// # Errors
    ///
    /// [`QueryError::NoQuorum`] if too few nodes reply.
    pub async fn history(&self, key: impl AsRef<[u8]>) -> Result<Vec<JobRun>, QueryError> {
        let epoch = self.connected().await;
        let key = epoch.config.key(key.as_ref())?;
        if epoch.is_shut_down() {
            return Err(QueryError::Closed);
        }
        let record = history_key(&key, &epoch.config.prefix);
        let read = || {
            Broadcast::send(&epoch, epoch.quorum.all(), &record, Auxiliary::ReadLongRecord).all()
        };
        let replies = admitted(&epoch, 1, read).await.unwrap_or_else(|unasked| unasked);
        if !is_read(epoch.quorum, &replies) {
            return Err(QueryError::NoQuorum {
                key,
                nodes: NodeTroubles::of(&replies, &epoch.nodes),
            });
        }
        Ok(History::merge(&replies).runs().iter().cloned().map(JobRun::of).collect())
    }
}
