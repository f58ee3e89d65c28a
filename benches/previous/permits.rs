//! The round trips to get and release the last free permit of a large semaphore.

use std::time::Duration;

use harness::{Mode, Proxy, Server};
use redquorum_bench::goal::Goal;
use redquorum_bench::results::median;
use redquorum_bench::settings::step;

use crate::Result;
use crate::releases::{Call, Current, Previous, Release};

const PERMITS: usize = 256;

/// The median of this many hides a lucky guess, and a probe that falls into a call.
const CLIENTS: usize = 7;

struct RoundTrips {
    first_permit: f64,
    next_permit: f64,
}

/// The table's rows.
pub async fn compare(server: &Server) -> Result<[Vec<String>; 2]> {
    step("a busy semaphore");
    let previous = measure::<Previous>(server).await?;
    let current = measure::<Current>(server).await?;
    let row = |name: &str, previous: f64, current: f64, most| {
        let goal = Goal::AtMost(most).judge(&[current]);
        vec![name.to_owned(), current.to_string(), goal, previous.to_string()]
    };
    let first = format!("round trips for a permit, if {} of {PERMITS} are held", PERMITS - 1);
    let next = "the same for a client that has just had one";
    Ok([
        row(&first, previous.first_permit, current.first_permit, 3.0),
        row(next, previous.next_permit, current.next_permit, 2.0),
    ])
}

async fn measure<R: Release>(server: &Server) -> Result<RoundTrips> {
    let name = format!("permits:{}", R::NAME);
    let holder = R::connect(&[server.url()], Call::Run).await?;
    let mut held = Vec::new();
    for _ in 1..PERMITS {
        held.push(holder.acquire_permit(&name, PERMITS).await?);
    }

    let (mut first, mut next) = (Vec::new(), Vec::new());
    for _ in 0..CLIENTS {
        let proxy = Proxy::start(server);
        let client = R::connect(&[proxy.url()], Call::Run).await?;
        // A client's first lock has more to do.
        client.acquire("warm-up").await.ok_or("a free lock was refused")?;
        // The proxy tells round trips apart by this delay.
        proxy.replies(Mode::Delay(Duration::from_millis(20)));
        for samples in [&mut first, &mut next] {
            let before = proxy.round_trips();
            R::release_permit(client.acquire_permit(&name, PERMITS).await?).await?;
            samples.push((proxy.round_trips() - before) as f64);
        }
        client.close().await;
    }

    drop(held);
    holder.close().await;
    Ok(RoundTrips { first_permit: median(first), next_permit: median(next) })
}
