//! The smallest program: work under a lock, and work that is skipped because the lock is held.
//!
//! ```text
//! cargo run --features testing --example basic
//! ```

mod common;

use std::process::ExitCode;
use std::time::Duration;

use redquorum::Error;

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), Error> {
    // One client for the whole program. It is cheap to clone, and has one connection to each node.
    let redlock = common::builder().build().await?;

    // Waits for the lock, for 30 s by default. Renews it during the work, and releases it, also
    // after an error.
    redlock
        .run("report", async |guard| -> Result<(), Error> {
            println!("held for another {:?}", guard.remaining());

            // Meanwhile every other request is refused. This one skips its work instead of waiting.
            // A skip does not mean that the work gets done: the holder may fail, or be dead.
            if redlock.try_run("report", async |_guard| Ok::<_, Error>(())).await?.is_none() {
                println!("skipped: the lock is held");
            }
            Ok(())
        })
        .await?;

    // `lock` starts a request with options, here a shorter wait.
    let request = redlock.lock("report").wait(Duration::from_secs(10));
    let votes = request.run(async |guard| Ok::<_, Error>(guard.report())).await?;
    println!("held again, by the votes of: {votes}");

    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
