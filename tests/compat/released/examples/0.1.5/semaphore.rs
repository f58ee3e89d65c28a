//! Five jobs share two licences.
//!
//! ```text
//! cargo run --features testing --example semaphore
//! ```

mod common;

use std::process::ExitCode;
use std::time::Duration;

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), redquorum::Error> {
    let redlock = common::builder().build().await?;
    let licences = redlock.semaphore("licences", 2);
    let mut jobs = tokio::task::JoinSet::new();
    for job in 1..=5 {
        // `run` renews the permit. One that is only awaited would expire after the TTL.
        jobs.spawn(licences.acquire().run(async move |permit| -> Result<(), redquorum::Error> {
            println!("job {job} uses licence {}", permit.slot());
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(())
        }));
    }
    for outcome in jobs.join_all().await {
        outcome?;
    }
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
