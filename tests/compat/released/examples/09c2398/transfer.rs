//! Two transfers lock the same accounts in opposite orders, without deadlock.
//!
//! ```text
//! cargo run --features testing --example transfer
//! ```

mod common;

use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), redquorum::Error> {
    let redlock = common::builder().build().await?;
    let transfer = |from: &'static str, to: &'static str| {
        redlock.lock_all([from, to]).with(async move |_| {
            tokio::time::sleep(Duration::from_millis(50)).await;
            println!("moved money from {from} to {to}");
        })
    };
    tokio::try_join!(transfer("account:1", "account:2"), transfer("account:2", "account:1"))?;
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
