//! What idle clients with default settings cost one node. Each node of a quorum has the same cost.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use harness::{PREFIX, Server};
use redquorum::Redlock;
use redquorum_bench::page::publish;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const WINDOW: Duration = Duration::from_secs(15);

#[tokio::main]
pub async fn run(settings: &Settings) -> crate::Outcome {
    let (count, window) = if settings.quick { (50, WINDOW / 3) } else { (1_000, WINDOW) };
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let title = format!("{count} idle clients");
    let mut table =
        Table::new([&title, "KB/s in and out", "% of a core", "KB of memory per client"]);
    for (name, server) in
        [("no persistence", Server::builder()), ("fsync on every write", Server::builder().aof())]
    {
        let server = server.start();
        let empty = number(&server, "memory", "used_memory");
        let connecting = stream::iter(0..count).map(|_| Redlock::connect(server.url(), PREFIX));
        let clients: Vec<_> = connecting.buffer_unordered(8).try_collect().await?;
        // Until the server has shrunk the buffers of the handshakes, and each client's first probe,
        // which reads more, is over.
        tokio::time::sleep(PROBE_INTERVAL + window / 3).await;

        let before = totals(&server);
        tokio::time::sleep(window).await;
        let after = totals(&server);

        let [bytes, cpu, probes] = std::array::from_fn(|index| after[index] - before[index]);
        // After a rewrite of the marker, all clients probe at once, and the window can just miss
        // such a burst.
        let seconds = probes / clients.len() as f64 * PROBE_INTERVAL.as_secs_f64();
        let memory = (number(&server, "memory", "used_memory") - empty) / clients.len() as f64;
        let figures = [bytes / seconds / 1e3, cpu / seconds * 100.0, memory / 1e3]
            .map(|figure| format!("{figure:.1}"));
        table.push([name.to_owned()].into_iter().chain(figures));
    }
    publish("idle", &table)?;
    Ok(())
}

/// The server's network bytes, CPU seconds and probes so far. Each probe has one `TIME`.
fn totals(server: &Server) -> [f64; 3] {
    [
        number(server, "stats", "total_net_input_bytes")
            + number(server, "stats", "total_net_output_bytes"),
        number(server, "cpu", "used_cpu_sys") + number(server, "cpu", "used_cpu_user"),
        server.commandstats("time") as f64,
    ]
}

fn number(server: &Server, section: &str, field: &str) -> f64 {
    server.info(section, field).and_then(|value| value.parse().ok()).unwrap_or(f64::NAN)
}
