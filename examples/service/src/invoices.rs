//! A scheduled job: each account gets one invoice for each day, in UTC.
//!
//! The schedule only says when to look, and the database says which days are open. So a changed
//! schedule repeats no day, and a downtime skips none.

use std::time::Duration;

use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use redquorum::{OnceGuard, OnceStart};

use crate::error::Error;
use crate::shop::{Shop, with_timeout};

/// How long the nodes remember a finished day. Until then, even a restored database does not have
/// it billed again.
const RETENTION: Duration = Duration::from_secs(40 * 86_400);

const OPEN_DAYS: &str = "
    SELECT to_char(first_open_day + n, 'YYYY-MM-DD') AS day
    FROM billing, generate_series(0, $1::text::date - first_open_day) n ORDER BY n";
const CLOSE_DAY: &str =
    "UPDATE billing SET first_open_day = greatest(first_open_day, $1::text::date + 1)";
const UNSENT: &str =
    "SELECT id FROM accounts EXCEPT SELECT account FROM invoices WHERE period = $1";
const MARK_SENT: &str = "INSERT INTO invoices VALUES ($1, $2) ON CONFLICT DO NOTHING";

impl Shop {
    pub async fn follow_schedule(&self, schedule: &Cron) {
        let now = || TimeZone::UTC.to_datetime(Timestamp::now());
        // Also look at start-up: a deploy stops the running job, and all instances that stand by.
        let start = now();
        let last = schedule.find_previous_occurrence(&start, true).ok();
        for tick in last.into_iter().chain(schedule.iter_after(start)) {
            let due = tokio::time::sleep(tick.duration_since(now()).try_into().unwrap_or_default());
            if self.shutdown.run_until_cancelled(due).await.is_none() {
                return;
            }
            let day = tick.date().to_string();
            while let Err(error) = self.bill_open_days(&day).await {
                error.log("the billing job");
                if self.shutdown.is_cancelled() {
                    return;
                }
                self.pause().await;
            }
            tracing::info!("all days up to {day} are billed");
        }
    }

    async fn bill_open_days(&self, last_day: &str) -> Result<(), Error> {
        let open = async { Ok(self.pool.get().await?.query(OPEN_DAYS, &[&last_day]).await?) };
        for row in with_timeout(open).await? {
            self.bill(row.get("day")).await?;
        }
        Ok(())
    }

    async fn bill(&self, day: &str) -> Result<(), Error> {
        let request = self.redlock.lock("billing").metrics_kind("billing");
        let job = request.once_per(day, RETENTION).wait_forever();
        if let OnceStart::Due(guard) = self.unless_shutting_down(job.begin()).await?? {
            self.send_unsent(day, &guard).await?;
            guard.mark_done().await;
        }
        with_timeout(async { Ok(self.pool.get().await?.execute(CLOSE_DAY, &[&day]).await?) })
            .await?;
        Ok(())
    }

    async fn send_unsent(&self, day: &str, guard: &OnceGuard) -> Result<(), Error> {
        let unsent = async { Ok(self.pool.get().await?.query(UNSENT, &[&day]).await?) };
        for row in with_timeout(unsent).await? {
            // Stopping early must be an error, or the day would count as done.
            if self.shutdown.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            if !guard.is_valid() {
                return Err(guard.lost().await.into());
            }
            with_timeout(self.send_invoice(day, row.get("id"))).await?;
        }
        Ok(())
    }

    async fn send_invoice(&self, day: &str, account: i64) -> Result<(), Error> {
        let key = format!("invoice:{day}:{account}");
        self.provider
            .post("invoices", &key, format!("invoice of {day} for account {account}"))
            .await?;
        self.pool.get().await?.execute(MARK_SENT, &[&day, &account]).await?;
        Ok(())
    }
}
