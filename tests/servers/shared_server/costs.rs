//! Measures what a client with the default settings costs a server.

use std::time::Duration;

use futures::future::join;
use harness::{Group, Server};
use redquorum::Redlock;
use tokio::time::sleep;

/// A whole number of probe intervals.
const WINDOW: Duration = Duration::from_secs(60);
const WINDOWS_PER_DAY: u64 = 86_400 / WINDOW.as_secs();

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

    async fn of(server: &Server, action: impl Future<Output = ()>) -> Self {
        let before = Self::so_far(server);
        action.await;
        let after = Self::so_far(server);
        Self {
            // Reading the counts takes two commands.
            commands: after.commands - before.commands - 2,
            misses: after.misses - before.misses,
            changes: after.changes - before.changes,
        }
    }

    fn per_day(self) -> Self {
        let [commands, misses, changes] =
            [self.commands, self.misses, self.changes].map(|count| count * WINDOWS_PER_DAY);
        Self { commands, misses, changes }
    }
}

async fn measure(label: &str, server: &Server, url: String) {
    let start = async || {
        let redlock = Redlock::builder().node(url.clone()).build().await.expect("connected");
        redlock.acquire("k").await.expect("free").release().await.expect("released");
        redlock
    };
    // The first client loads the scripts, and waits for a group's first term.
    start().await.close(SETTLE).await;
    let started = Cost::of(server, async { _ = start().await.close(SETTLE).await }).await;

    let redlock = start().await;
    sleep(SETTLE).await;
    let idle = Cost::of(server, sleep(WINDOW)).await.per_day();
    let _guard = redlock.lock("k").keep_alive().await.expect("free");
    let holding = Cost::of(server, sleep(WINDOW)).await.per_day();

    println!(
        "{label}: start and one lock {started:?}; idle day {idle:?}; day with a renewed lock {holding:?}"
    );
    assert!(0 < idle.commands && idle.commands < holding.commands);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes three minutes, and prints the figures of the manual"]
async fn what_a_client_costs_a_server() {
    let (server, group) = (Server::start(), Group::start(3, 0));
    let confirmed = format!("{}?confirm=1", group[0].url());
    join(measure("plain", &server, server.url()), measure("confirm=1", &group[0], confirmed)).await;
}
