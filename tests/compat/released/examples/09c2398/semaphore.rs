//! Five jobs share two licences.
//!
//! ```text
//! cargo run --features testing --example semaphore
//! ```

mod common;

use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), redquorum::Error> {
    let redlock = common::builder().build().await?;
    let licences = redlock.semaphore("licences", 2);
    let mut jobs = tokio::task::JoinSet::new();
    for job in 1..=5 {
        jobs.spawn(licences.acquire().with(async move |permit| {
            println!("job {job} uses licence {}", permit.slot());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }));
    }
    for outcome in jobs.join_all().await {
        outcome?;
    }
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
