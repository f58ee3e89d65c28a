//! `redquorum demo`: a tour of the library that checks what it shows.
//!
//! No step may depend on the machine's speed. Each has its own keys, so that late requests cannot
//! disturb the next one, and waits for conditions instead of sleeping.

mod console;
mod faults;
mod locking;
mod nodes;
mod primitives;
mod steps;

use std::io::Write as _;
use std::time::{Duration, Instant};

use redquorum::{BuildError, NodeAddress, Redlock, RedlockBuilder};

use crate::config::endpoint::Endpoint;
use crate::output::format::time;
use console::{Colour, Console, show};
use nodes::Nodes;
use steps::{Demo, Result, TIMEOUT};

/// How long servers that are still starting may take.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the demo, on in-memory nodes if no address is given. Returns 0, 1 if a check failed, or 2
/// if it could not start.
pub async fn play(addresses: &[(NodeAddress, Endpoint)]) -> u8 {
    let began = Instant::now();
    let prefix = if addresses.is_empty() {
        String::new()
    } else {
        format!("redquorum-demo:{:08x}:", rand::random::<u32>())
    };
    let demo = match start(addresses, &prefix).await {
        Ok(demo) => demo,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "The demo could not start: {error}");
            return 2;
        }
    };

    match tour(&demo).await.and(clean_up(&demo, &prefix).await) {
        Ok(()) => {
            let verdict = format!("All checks passed in {}.", time(began.elapsed()));
            show!("\n{}", demo.console.paint(Colour::Green, &verdict));
            0
        }
        Err(error) => {
            let _ = writeln!(
                std::io::stderr(),
                "The demo failed in step {}: {error:#}",
                demo.console.step_number()
            );
            1
        }
    }
}

async fn tour(demo: &Demo) -> Result {
    locking::uncontended(demo).await?;
    locking::contended(demo).await?;
    locking::expiry(demo).await?;
    faults::hung_node(demo).await?;
    faults::lost_replies(demo).await?;
    faults::no_quorum(demo).await?;
    primitives::multi_key(demo).await?;
    primitives::semaphore(demo).await?;
    primitives::rw_lock(demo).await?;
    primitives::election(demo).await?;
    primitives::once(demo).await
}

async fn start(addresses: &[(NodeAddress, Endpoint)], prefix: &str) -> Result<Demo> {
    let nodes = match addresses.len() {
        0 => Nodes::in_memory(),
        1 | 2 => return Err("it needs at least three nodes to show failures".into()),
        _ => Nodes::real(addresses).await?,
    };

    let console = Console::new();
    show!(
        "{}",
        console.paint(Colour::Bold, "redquorum: a lock held by a majority of independent nodes")
    );
    console.say(format!(
        "Two clients, worker-a and worker-b, use {} nodes with a quorum of {}.",
        nodes.len(),
        nodes.quorum()
    ));
    for (number, (_, endpoint)) in (1..).zip(addresses) {
        console.say(format!("n{number} {}", endpoint.name));
    }
    console.remark(match addresses {
        [] => "The nodes are in memory, with 1 ms of latency. For real servers, use `redquorum \
               demo --real` or `make demo NODES=…`."
            .to_owned(),
        _ => format!(
            "Local proxies inject the faults, so other users of the servers are not affected. All \
             keys start with \"{prefix}\", and the restart delay is off."
        ),
    });

    let builder = nodes.builder().prefix(prefix).allow_unusual_prefix();
    let a = connect(&console, &builder).await?;
    let b = connect(&console, &builder).await?;
    Ok(Demo { console, nodes, a, b })
}

/// Builds a client, and waits for servers that are still starting.
async fn connect(console: &Console, builder: &RedlockBuilder) -> Result<Redlock> {
    let began = Instant::now();
    let mut announced = false;
    loop {
        match builder.clone().build().await {
            Err(error @ BuildError::NotConnected { .. }) if began.elapsed() < STARTUP_TIMEOUT => {
                if !std::mem::replace(&mut announced, true) {
                    console.remark(format!(
                        "Waiting up to {} for the nodes: {error:#}",
                        time(STARTUP_TIMEOUT)
                    ));
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            built => return Ok(built?),
        }
    }
}

/// Closes the clients, and deletes the keys that outlast their locks.
async fn clean_up(Demo { nodes, a, b, .. }: &Demo, prefix: &str) -> Result {
    nodes.heal();
    let closed = tokio::join!(a.close(TIMEOUT), b.close(TIMEOUT));
    let markers = ["redquorum:node", "redquorum:lists", "redquorum:beat"]
        .map(|name| format!("{prefix}{name}"));
    for key in markers.into_iter().chain(primitives::records(prefix)) {
        nodes.remove(&key).await;
    }
    if closed == (true, true) {
        Ok(())
    } else {
        Err("cleanups were still pending at the end".into())
    }
}
