//! Finds out at start-up whether a job would be refused.

use crate::client::Redlock;
use crate::client::error::AcquireError;
use crate::runtime::query::job::{connect, refusing_nodes};

/// # Scheduled jobs
impl Redlock {
    /// Fails if a job under the lock `key` would be refused, because the nodes can lose its
    /// records. Call it at start-up. Otherwise the first failure comes when the job is first due.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), redquorum::Error> {
    /// redlock.check_job("billing").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It takes no lock, and counts no attempt. Like a job, it assumes that a node which is down or
    /// hides its settings keeps records. So it does not fail because of an outage. It passes if the
    /// client has [`allow_volatile_records`](crate::RedlockBuilder::allow_volatile_records).
    /// Dropping the future changes nothing.
    ///
    /// It does not know the job's [`attempts`](crate::OnceRequest::attempts). So if only a job with
    /// one attempt would be refused, as on a group with `appendonly no`, it logs a warning and
    /// passes.
    ///
    /// # Errors
    ///
    /// The job's own [`AcquireError::VolatileRecords`], or [`AcquireError::Invalid`] for a name
    /// that no lock can have.
    pub async fn check_job(&self, key: impl AsRef<[u8]>) -> Result<(), AcquireError> {
        let epoch = self.epoch();
        let key = epoch.config.key(key.as_ref())?;
        if epoch.config.allow_volatile_records {
            return Ok(());
        }

        connect(&epoch).await;
        if let Some(nodes) = refusing_nodes(&epoch, None).await {
            return Err(AcquireError::volatile_records(key, nodes, &epoch));
        }
        if let Some(nodes) = refusing_nodes(&epoch, Some(1)).await {
            let refusal = AcquireError::volatile_records(key, nodes, &epoch);
            tracing::warn!("with attempts(1), this job would fail as follows: {refusal:#}");
        }
        Ok(())
    }
}
