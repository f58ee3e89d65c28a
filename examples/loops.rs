//! Two instances share a leader and a timer. The first one is stopped, as by a deploy.
//!
//! ```text
//! cargo run --features testing --example loops
//! ```

mod common;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use redquorum::{Error, OnceGuard, Redlock};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    common::simulate_time();
    common::exit_code(example().await)
}

async fn example() -> Result<(), Error> {
    // A repeated refresh does no harm.
    let builder = common::builder().allow_volatile_records();
    let first = instance("web-1", builder.clone().build().await?, 3 * SECOND);
    let second = async {
        sleep(SECOND).await;
        instance("web-2", builder.clone().build().await?, 6 * SECOND).await
    };
    tokio::try_join!(first, second).map(drop)
}

async fn instance(host: &'static str, redlock: Redlock, lifetime: Duration) -> Result<(), Error> {
    let relay = async move |_leadership| {
        sleep(SECOND).await;
        println!("{host} has relayed a message");
        Ok::<_, Error>(())
    };
    let refresh = async move |guard: Arc<OnceGuard>| {
        println!("{host} has refreshed the rates for period {}", guard.period());
        Ok::<_, Error>(())
    };
    let deploy = async {
        sleep(lifetime).await;
        // Ends both loops, after their current step.
        redlock.close(10 * SECOND).await;
        println!("{host} has stopped");
        Ok(())
    };

    let leader = redlock.election("outbox").campaign(host).lead(5 * SECOND, relay);
    let timer = redlock.lock("rates").max_hold(5 * SECOND).every(2 * SECOND, refresh);
    tokio::try_join!(leader, timer, deploy).map(drop)
}
