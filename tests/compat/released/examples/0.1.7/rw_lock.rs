//! Readers share a catalog, and a writer has it alone.
//!
//! ```text
//! cargo run --features testing --example rw_lock
//! ```

mod common;

use std::process::ExitCode;
use std::time::Duration;

use redquorum::{Error, ReadGuard};
use tokio::sync::Barrier;

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), Error> {
    let redlock = common::builder().build().await?;
    let catalog = redlock.rw_lock("catalog");

    // Two readers and the writer meet here twice: before and after the writer looks at the lock.
    let meeting = Barrier::new(3);
    let read = async |_guard: &ReadGuard| -> Result<(), Error> {
        meeting.wait().await;
        meeting.wait().await;
        println!("a reader has finished");
        Ok(())
    };
    let write = async {
        meeting.wait().await;
        print!("{}", redlock.inspect("catalog").await?);
        if catalog.write().try_run(async |_guard| Ok::<_, Error>(())).await?.is_none() {
            println!("the writer must wait");
        }
        meeting.wait().await;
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
