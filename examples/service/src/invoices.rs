//! A scheduled job: each account gets one invoice for each day, in UTC.
//!
//! The schedule only says when to look, and the database says which days are open. So a changed
//! schedule repeats no day, and a downtime skips none.

use std::sync::Arc;
use std::time::Duration;

use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use redquorum::OnceGuard;

use crate::error::Error;
use crate::shop::{PAUSE, Shop, with_timeout};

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
            self.pause(tick.duration_since(now()).try_into().unwrap_or_default()).await;
            let day = tick.date().to_string();
            loop {
                if self.redlock.is_closing() {
                    return;
                }
                match self.bill_open_days(&day).await {
                    Ok(()) => break,
                    Err(error) => error.log("the billing job"),
                }
                self.pause(PAUSE).await;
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
        let shop = self.clone();
        let work = async move |guard: Arc<OnceGuard>| shop.send_unsent(&guard.period()).await;
        // With this wait, the day is done when the call succeeds, here or elsewhere.
        let _ = request.once_per(day, RETENTION).wait_forever().run_to_completion(work).await?;
        with_timeout(async { Ok(self.pool.get().await?.execute(CLOSE_DAY, &[&day]).await?) })
            .await?;
        Ok(())
    }

    async fn send_unsent(&self, day: &str) -> Result<(), Error> {
        let unsent = async { Ok(self.pool.get().await?.query(UNSENT, &[&day]).await?) };
        for row in with_timeout(unsent).await? {
            // Stopping early must be an error, or the day would count as done.
            if self.redlock.is_closing() {
                return Err(Error::ShuttingDown);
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
