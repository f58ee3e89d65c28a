//! Two transfers lock the same accounts in opposite orders, without deadlock.
//!
//! ```text
//! cargo run --features testing --example transfer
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
    let transfer = |from: &'static str, to: &'static str| {
        // `run` could be dropped between the debit and the credit, as `try_join!` does if the other
        // transfer fails.
        redlock.lock_all([from, to]).run_to_completion(
            async move |_guard| -> Result<(), redquorum::Error> {
                tokio::time::sleep(Duration::from_millis(50)).await;
                println!("moved money from {from} to {to}");
                Ok(())
            },
        )
    };
    let moved =
        tokio::try_join!(transfer("account:1", "account:2"), transfer("account:2", "account:1"));
    // Also after an error, so that a transfer that has started can finish.
    redlock.close(Duration::from_secs(1)).await;
    moved?;
    Ok(())
}
