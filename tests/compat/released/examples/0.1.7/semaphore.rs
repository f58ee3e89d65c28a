//! Six jobs share two licences.
//!
//! ```text
//! cargo run --features testing --example semaphore
//! ```

mod common;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), redquorum::Error> {
    let redlock = common::builder().build().await?;
    let licences = redlock.semaphore("licences", 2);
    let mut jobs = tokio::task::JoinSet::new();
    // Each job waits for a second one, which shows that two run at once.
    let pair = Arc::new(tokio::sync::Barrier::new(2));
    for job in 1..=6 {
        let pair = pair.clone();
        // `run` renews the permit. One that is only awaited would expire after the TTL.
        jobs.spawn(licences.acquire().run(async move |permit| -> Result<(), redquorum::Error> {
            println!("job {job} uses licence {}", permit.slot());
            pair.wait().await;
            Ok(())
        }));
    }
    for outcome in jobs.join_all().await {
        outcome?;
    }
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
