//! Three instances of a service follow one cron schedule. Each tick's job runs until it has succeeded on one of them.
//!
//! ```text
//! cargo run --features testing --example cron
//! ```

mod common;

use std::process::ExitCode;
use std::time::Duration;

use chrono::{DateTime, Utc};
use cron::Schedule;
use redquorum::{Once, OnceGuard, Redlock};

type Error = Box<dyn std::error::Error>;

/// Every second. `0 0 3 * * *` is every night.
const SCHEDULE: &str = "* * * * * *";
const RETENTION: Duration = Duration::from_secs(7 * 86_400);
/// Longer than all attempts together, so that an instance is left to take over.
const STAND_BY: Duration = Duration::from_secs(3_600);

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), Error> {
    let redlock = common::builder().build().await?;
    let ticks: Vec<_> = SCHEDULE.parse::<Schedule>()?.upcoming(Utc).take(2).collect();
    tokio::join!(
        instance(&redlock, "a", &ticks),
        instance(&redlock, "b", &ticks),
        instance(&redlock, "c", &ticks)
    );

    for run in redlock.history("billing").await? {
        println!("history of {}: {run}", run.period);
    }
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}

async fn instance(redlock: &Redlock, name: &str, ticks: &[DateTime<Utc>]) {
    for tick in ticks {
        tokio::time::sleep((*tick - Utc::now()).to_std().unwrap_or_default()).await;
        // The scheduled time is the same on every instance, whatever its clock says.
        let job =
            redlock.lock("billing").metadata(name).wait(STAND_BY).once_per(tick.to_rfc3339(), RETENTION);
        match job.attempts(3).run(bill).await {
            Ok(Once::Ran { output: invoices, .. }) => println!("{name} sent {invoices} invoices"),
            Ok(Once::AlreadyDone) => println!("{name} found the job done"),
            Ok(Once::InProgress) => println!("{name} stopped waiting for another instance"),
            Err(error) => println!("{name} failed: {error}"),
        }
    }
}

/// An attempt can fail or be dropped half-way, so a real job skips the invoices that an earlier one has sent.
async fn bill(guard: &OnceGuard) -> Result<u32, Error> {
    if guard.attempt() == 1 { Err("the mail server is down".into()) } else { Ok(12) }
}
