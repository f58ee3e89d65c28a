//! Readers share a catalog, and a writer has it alone.
//!
//! ```text
//! cargo run --features testing --example rw_lock
//! ```

mod common;

use std::process::ExitCode;
use std::time::Duration;

use redquorum::{Error, ReadGuard};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), Error> {
    let redlock = common::builder().build().await?;
    let catalog = redlock.rw_lock("catalog");

    let read = async |_guard: &ReadGuard| -> Result<(), Error> {
        sleep(Duration::from_millis(300)).await;
        println!("a reader has finished");
        Ok(())
    };
    let write = async {
        sleep(Duration::from_millis(100)).await;
        print!("{}", redlock.inspect("catalog").await?);
        println!("the writer must wait");
        catalog
            .write()
            .run(async |_guard| -> Result<(), Error> {
                println!("the writer is alone");
                Ok(())
            })
            .await
    };
    tokio::try_join!(catalog.read().run(read), catalog.read().run(read), write)?;

    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}
