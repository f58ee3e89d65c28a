//! The commands that one client with default settings costs a server.

use std::time::Duration;

use futures::future::{try_join, try_join3};
use harness::{Group, PREFIX, Server};
use redquorum::Redlock;
use redquorum_bench::page::publish;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, count};
use redquorum_bench::usage::{Usage, cache_with_room, full_cache};
use tokio::time::sleep;

/// A whole number of probe intervals.
const WINDOW: Duration = Duration::from_secs(30);

/// Long enough for a group's frequent confirmations to end after a request.
const SETTLE: Duration = Duration::from_secs(12);

/// A table row's commands, cache misses and changes.
type Cost = [u64; 3];

fn cost(usage: Usage) -> Cost {
    [usage.commands, usage.misses, usage.changes]
}

/// The cost of a running client's free lock with its release. It is the median of some, since a
/// probe can fall into one.
async fn one_lock(server: Server) -> Result<Cost, redquorum::Error> {
    let redlock = Redlock::builder().node(server.url()).prefix(PREFIX).build().await?;
    let mut costs = Vec::new();
    for _ in 0..9 {
        let before = Usage::so_far(&server);
        redlock.acquire("k").await?.release().await?;
        costs.push(cost(before.until_now(&server)));
    }
    costs.sort_unstable();
    Ok(costs[costs.len() / 2])
}

/// The costs of a start with one lock, of an idle day, and of a day with a renewed lock.
async fn measure(
    server: &Server,
    url: String,
    settings: &Settings,
) -> Result<[Cost; 3], redquorum::Error> {
    let (settle, window) =
        if settings.quick { (Duration::ZERO, WINDOW / 6) } else { (SETTLE, WINDOW) };
    let start = async || {
        let redlock = Redlock::builder().node(url.clone()).prefix(PREFIX).build().await?;
        redlock.acquire("k").await?.release().await?;
        Ok::<_, redquorum::Error>(redlock)
    };
    // The first client loads the scripts, and waits for a group's first term.
    start().await?.close(SETTLE).await;
    let before = Usage::so_far(server);
    start().await?.close(SETTLE).await;
    let started = cost(before.until_now(server));

    let daily = async || {
        let before = Usage::so_far(server);
        sleep(window).await;
        cost(before.until_now(server)).map(|count| count * 86_400 / window.as_secs())
    };
    let redlock = start().await?;
    sleep(settle).await;
    let idle = daily().await;
    let _guard = redlock.lock("k").await?;
    Ok([started, idle, daily().await])
}

#[tokio::main]
pub async fn run(settings: &Settings) -> crate::Outcome {
    let (server, group) = (Server::start(), Group::start(3, 0));
    let confirmed = format!("{}?confirm=1", group[0].url());
    let (plain, confirmed) =
        try_join(measure(&server, server.url(), settings), measure(&group[0], confirmed, settings))
            .await?;
    let locks =
        try_join3(one_lock(Server::start()), one_lock(cache_with_room()), one_lock(full_cache()));
    let (on_plain, with_room, when_full) = locks.await?;

    let mut table = Table::new(["one client", "commands", "cache misses", "changes"]);
    let mut push = |name: &str, cost: Cost| {
        table.push([name.to_owned()].into_iter().chain(cost.map(|number| count(number as f64))));
    };
    push("takes and releases a free lock", on_plain);
    push("the same on a cache with room", with_room);
    push("the same on a full cache", when_full);
    let names = ["starts, and takes one lock", "idles for a day", "renews one lock for a day"];
    for ((name, plain), confirmed) in names.into_iter().zip(plain).zip(confirmed) {
        push(name, plain);
        push("the same with `confirm=1`", confirmed);
    }
    Ok(publish("server-cost", &table)?)
}
