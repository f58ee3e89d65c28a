//! Three candidates lead in turn. Each would usually be a process of its own.
//!
//! ```text
//! cargo run --features testing --example leader
//! ```

mod common;

use std::time::Duration;

use redquorum::{Election, Error};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redlock = common::builder().build().await?;
    let election = redlock.election("scheduler");
    tokio::try_join!(candidate(&election, "a"), candidate(&election, "b"), candidate(&election, "c"))?;
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}

async fn candidate(election: &Election, name: &str) -> Result<(), Error> {
    let leadership = election.campaign(name).await?;
    // Send the term with each write, so that storage can reject a leader that was paused.
    println!("{name} leads in term {}", leadership.term());
    if let Some(leader) = election.leader().await? {
        println!("observers see {}", leader.value);
    }
    tokio::select! {
        lost = leadership.lost() => println!("{name} steps down: {lost}"),
        () = tokio::time::sleep(Duration::from_millis(100)) => leadership.resign().await?,
    }
    Ok(())
}
