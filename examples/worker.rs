//! Work under a lock that lasts as long as the work. It is renewed in the background. If it is
//! lost, `run` drops the work at once, and `run_to_completion` when its last validity ends.
//!
//! ```text
//! cargo run --features testing --example worker
//! ```

mod common;

use std::process::ExitCode;
use std::time::Duration;

use redquorum::{Error, Lost};
use tokio::time::sleep;

/// If this process dies, others wait for this time.
const TTL: Duration = Duration::from_secs(1);

/// Under two thirds of the TTL, which a healthy lock always has left.
const STEP: Duration = Duration::from_millis(300);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    common::simulate_time();
    common::exit_code(example().await)
}

async fn example() -> Result<(), Error> {
    let redlock = common::builder().ttl(TTL).build().await?;

    // The work takes twice the TTL. The lock is acquired before it and released after it, even if
    // it panics.
    let report = redlock
        .run("nightly-report", async |guard| -> Result<_, Error> {
            for step in 1..=4 {
                println!("step {step}, held for another {:?}", guard.remaining());
                sleep(TTL / 2).await;
            }
            Ok("four pages")
        })
        .await?;
    println!("done: {report}");

    // A limit ends the lock of work that hangs. It would not stop a statement or a thread: stop
    // such work where it runs, or let the receiver refuse its late writes.
    let request = redlock.lock("nightly-report").max_hold(2 * TTL);
    match request.run(async |_guard| std::future::pending::<Result<(), Error>>().await).await {
        Err(Error::Lost { reason: Lost::MaxHoldReached, .. }) => {
            println!("dropped the work that hung")
        }
        other => other?,
    }

    // Work that must not be dropped half-way runs in a task of its own. It begins a step only
    // if the lock will outlast it, even in an outage.
    redlock
        .lock("nightly-report")
        .run_to_completion(async move |guard| -> Result<(), Error> {
            for _step in 1..=4 {
                if guard.remaining() < STEP {
                    return Err(Lost::Expired.into());
                }
                sleep(STEP).await;
            }
            Ok(())
        })
        .await?;
    println!("done in time");

    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
