//! The commands that one client with default settings costs a server.

use std::time::Duration;

use futures::future::try_join;
use harness::{Group, Server};
use redquorum::Redlock;
use redquorum_bench::page::publish;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, count};
use tokio::time::sleep;

/// A whole number of probe intervals.
const WINDOW: Duration = Duration::from_secs(30);

/// Long enough for a group's frequent confirmations to end after a request.
const SETTLE: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
struct Cost {
    /// Including those that scripts call.
    commands: u64,
    misses: u64,
    /// Changes that count towards a save point.
    changes: u64,
}

impl Cost {
    fn so_far(server: &Server) -> Self {
        let info: redis::InfoDict =
            redis::from_redis_value(server.command(&["INFO", "all"])).expect("fields");
        let field = |name: &str| info.get::<u64>(name).expect("a number");
        // The replicas send these, with or without a client.
        let acknowledgements = server.commandstats("replconf");
        Self {
            commands: field("total_commands_processed") - acknowledgements,
            misses: field("keyspace_misses"),
            changes: field("rdb_changes_since_last_save"),
        }
    }

    /// What was added to these counts.
    fn until_now(self, server: &Server) -> Self {
        let after = Self::so_far(server);
        Self {
            // Reading the counts takes two commands.
            commands: (after.commands - self.commands).saturating_sub(2),
            misses: after.misses - self.misses,
            changes: after.changes - self.changes,
        }
    }

    fn per_day(self, window: Duration) -> Self {
        let [commands, misses, changes] = [self.commands, self.misses, self.changes]
            .map(|count| count * 86_400 / window.as_secs());
        Self { commands, misses, changes }
    }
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
        let redlock = Redlock::builder().node(url.clone()).build().await?;
        redlock.acquire("k").await?.release().await?;
        Ok::<_, redquorum::Error>(redlock)
    };
    // The first client loads the scripts, and waits for a group's first term.
    start().await?.close(SETTLE).await;
    let before = Cost::so_far(server);
    start().await?.close(SETTLE).await;
    let started = before.until_now(server);

    let daily = async || {
        let before = Cost::so_far(server);
        sleep(window).await;
        before.until_now(server).per_day(window)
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
    let mut table = Table::new(["one client", "commands", "cache misses", "changes"]);
    let names = ["starts, and takes one lock", "idles for a day", "renews one lock for a day"];
    let cells =
        |cost: Cost| [cost.commands, cost.misses, cost.changes].map(|number| count(number as f64));
    for ((name, plain), confirmed) in names.into_iter().zip(plain).zip(confirmed) {
        table.push([name.to_owned()].into_iter().chain(cells(plain)));
        table.push(["the same with `confirm=1`".to_owned()].into_iter().chain(cells(confirmed)));
    }
    Ok(publish("server-cost", &table)?)
}
