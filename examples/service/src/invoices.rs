//! A scheduled job: each account gets one invoice for each tick. Every instance follows the schedule, in UTC.

use std::time::Duration;

use chrono::Utc;
use cron::Schedule;
use redquorum::{OnceGuard, OnceStart};

use crate::error::Error;
use crate::shop::{Shop, with_timeout};

/// Longer than the time between ticks, so that a new instance finds the last one done.
const RETENTION: Duration = Duration::from_secs(40 * 86_400);

const UNSENT: &str = "SELECT id FROM accounts EXCEPT SELECT account FROM invoices WHERE period = $1";
const MARK_SENT: &str = "INSERT INTO invoices VALUES ($1, $2) ON CONFLICT DO NOTHING";

impl Shop {
    pub async fn follow_schedule(&self, schedule: &Schedule) {
        // Begin with the last tick: a deploy stops the running job, and all instances that stand by.
        let now = Utc::now();
        let last = schedule.after(&now).next_back();
        for tick in last.into_iter().chain(schedule.after(&last.unwrap_or(now))) {
            let due = tokio::time::sleep((tick - Utc::now()).to_std().unwrap_or_default());
            self.shutdown.run_until_cancelled(due).await;
            // The scheduled time is the same on every instance, whatever its clock says.
            while let Err(error) = self.bill(&tick.to_rfc3339()).await {
                error.log("the billing job");
                if self.shutdown.is_cancelled() {
                    return;
                }
                self.pause().await;
            }
        }
    }

    async fn bill(&self, period: &str) -> Result<(), Error> {
        let job = self.redlock.lock("billing").once_per(period, RETENTION).wait_forever();
        if let OnceStart::Due(guard) = self.unless_shutting_down(job.begin()).await?? {
            self.send_unsent(period, &guard).await?;
            guard.mark_done().await;
        }
        Ok(())
    }

    async fn send_unsent(&self, period: &str, guard: &OnceGuard) -> Result<(), Error> {
        let unsent = async { Ok(self.pool.get().await?.query(UNSENT, &[&period]).await?) };
        for row in with_timeout(unsent).await? {
            // Stopping early must be an error, or the period would count as done.
            if self.shutdown.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            if !guard.is_valid() {
                return Err(guard.lost().await.into());
            }
            with_timeout(self.send_invoice(period, row.get("id"))).await?;
        }
        Ok(())
    }

    async fn send_invoice(&self, period: &str, account: i64) -> Result<(), Error> {
        let key = format!("invoice:{period}:{account}");
        self.provider.post("invoices", &key, format!("invoice of {period} for account {account}")).await?;
        self.pool.get().await?.execute(MARK_SENT, &[&period, &account]).await?;
        Ok(())
    }
}
