//! Readers share a catalog, and a writer has it alone.
//!
//! ```text
//! cargo run --features testing --example rw_lock
//! ```

mod common;

use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), redquorum::Error> {
    let redlock = common::builder().build().await?;
    let catalog = redlock.rw_lock("catalog");

    let readers = tokio::try_join!(catalog.read(), catalog.read())?;
    print!("{}", redlock.inspect("catalog").await?);
    if let Err(error) = catalog.try_write().await {
        println!("the writer must wait: {error}");
    }
    drop(readers);

    catalog.write().with(async |_| println!("the writer is alone")).await?;
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
