//! Finds out at start-up whether a job would be refused.

use crate::client::Redlock;
use crate::client::error::AcquireError;
use crate::protocol::lock::message::Key;
use crate::runtime::epoch::Epoch;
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
        check_records(&epoch, &key, None).await?;
        if let Err(refusal) = check_records(&epoch, &key, Some(1)).await {
            tracing::warn!("with attempts(1), this job would fail as follows: {refusal:#}");
        }
        Ok(())
    }
}

/// Fails if the nodes would refuse a job with this limit on attempts.
pub(super) async fn check_records(
    epoch: &Epoch,
    key: &Key,
    max_attempts: Option<u32>,
) -> Result<(), AcquireError> {
    if epoch.config.allow_volatile_records {
        return Ok(());
    }

    connect(epoch).await;
    match refusing_nodes(epoch, max_attempts).await {
        Some(nodes) => Err(AcquireError::volatile_records(key.clone(), nodes, epoch)),
        None => Ok(()),
    }
}
