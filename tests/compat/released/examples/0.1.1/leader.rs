//! A complete leader: it campaigns, works, campaigns again after a loss, and resigns on shutdown.
//!
//! ```text
//! cargo run --features testing --example leader
//! ```

mod common;

use std::time::Duration;

use redquorum::{Election, Error, Leadership, Redlock};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Short, so that the example is quick. The default suits most services.
const TTL: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redlock = common::builder().ttl(TTL).build().await?;
    let (election, shutdown) = (redlock.election("scheduler"), CancellationToken::new());
    // Each candidate would be a process of its own, which cancels the token on SIGTERM.
    tokio::try_join!(candidate(&election, "a", &shutdown), candidate(&election, "b", &shutdown), async {
        // The third term goes to the candidate that lost the first.
        for _ in 0..2 {
            depose(&redlock, &election).await?;
        }
        elected(&election).await;
        shutdown.cancel();
        Ok(())
    })?;
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}

async fn candidate(election: &Election, name: &str, shutdown: &CancellationToken) -> Result<(), Error> {
    // A campaign outlasts outages, so its errors are permanent.
    while let Some(leadership) = shutdown.run_until_cancelled(election.campaign(name).into_future()).await {
        let leadership = leadership?;
        tokio::select! {
            biased;
            lost = leadership.lost() => println!("{name} steps down and campaigns again: {lost}"),
            () = shutdown.cancelled() => {}
            () = lead(name, &leadership) => {}
        }
        // The work has been dropped. Resigning lets a successor start before the TTL ends; if it fails, the TTL does.
        if leadership.resign().await.is_ok() {
            println!("{name} has resigned");
        }
    }
    Ok(())
}

async fn lead(name: &str, leadership: &Leadership) {
    loop {
        // Send the term with each write, so that storage can reject a leader that was paused.
        println!("{name} leads in term {}", leadership.term());
        sleep(TTL).await;
    }
}

/// Waits until observers see a leader.
async fn elected(election: &Election) {
    loop {
        if let Ok(Some(leader)) = election.leader().await {
            return println!("observers see {}", leader.value);
        }
        sleep(TTL / 20).await;
    }
}

/// Takes the leadership away, as an operator might.
async fn depose(redlock: &Redlock, election: &Election) -> Result<(), Error> {
    elected(election).await;
    if let Some(holder) = redlock.inspect("scheduler").await?.value() {
        redlock.revoke("scheduler", holder).await?;
    }
    Ok(())
}
