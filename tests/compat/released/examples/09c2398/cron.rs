//! Several machines start a daily job. It runs until it has succeeded once.
//!
//! ```text
//! cargo run --features testing --example cron
//! ```

mod common;

use std::time::Duration;

use redquorum::{Error, Once};

const RETENTION: Duration = Duration::from_secs(7 * 86_400);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redlock = common::builder().build().await?;
    // The scheduled day, not the clock's: machines disagree around midnight.
    let day = "2027-01-31";
    for machine in 1..=3 {
        match redlock.lock("billing").once(day, RETENTION, async |_| bill(machine).await).await? {
            Once::Ran { output: Ok(invoices), .. } => println!("machine {machine} sent {invoices} invoices"),
            Once::Ran { output: Err(error), .. } => println!("machine {machine} failed: {error}"),
            Once::AlreadyDone => println!("machine {machine} found the job done"),
            Once::InProgress => println!("machine {machine} found the job running"),
        }
    }
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}

async fn bill(machine: u32) -> Result<u32, &'static str> {
    if machine == 1 { Err("the mail server is down") } else { Ok(12) }
}
