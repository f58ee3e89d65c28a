//! Work under a lock that lasts as long as the work. It is kept alive in the background. If it is lost, the work is
//! dropped.
//!
//! ```text
//! cargo run --features testing --example worker
//! ```

mod common;

use std::time::Duration;

use redquorum::{LockGuard, Lost, WithLockError};
use tokio::time::sleep;

/// If this process dies, others wait for this time.
const TTL: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let redlock = common::builder().ttl(TTL).build().await?;

    // The work takes twice the TTL. The lock is acquired before it and released after it, even if it panics.
    let report = redlock
        .with_lock("nightly-report", async |guard| {
            for step in 1..=4 {
                println!("step {step}, held for another {:?}", guard.remaining());
                sleep(TTL / 2).await;
            }
            "four pages"
        })
        .await?;
    println!("done: {report}");

    // A limit ends the lock of work that hangs.
    let hanging =
        redlock.lock("nightly-report").max_hold(2 * TTL).with(async |_| sleep(60 * TTL).await).await;
    match hanging {
        Err(WithLockError::Lost { reason: Lost::MaxHoldReached, .. }) => {
            println!("dropped the work that hung")
        }
        other => println!("{other:?}"),
    }

    // The same by hand, with a guard that you can pass on.
    let guard = redlock.lock("nightly-report").keep_alive().await?;
    match watched(&guard).await {
        Ok(()) => println!("done in time"),
        Err(lost) => println!("stopped half-way: {lost}"),
    }
    // Release it even if it was lost: the client deletes only keys that are still this holder's.
    if let Err(error) = guard.release().await {
        println!("{error}");
    }

    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}

/// Work in one piece, which is dropped at its next `await` once the lock is lost. A thread goes on after that, and so
/// does a request to another server. That server has to refuse it.
async fn watched(guard: &LockGuard) -> Result<(), Lost> {
    tokio::select! {
        biased;
        lost = guard.lost() => Err(lost),
        () = sleep(2 * TTL) => Ok(()),
    }
}
