//! The servers of a run. The test harness stops them when this process ends, however it ends.

use std::process::Command;
use std::time::Duration;

use harness::{Server, ServerBuilder, ServerSet, server_binary};

/// The number of nodes in most scenarios.
pub const N: usize = 5;

/// The state of the nodes.
pub struct Nodes {
    healthy: ServerSet,
    frozen: Server,
    dead: Server,
}

impl Nodes {
    /// Starts them all, or says why it cannot.
    pub fn start() -> Result<Self, String> {
        version()?;
        Ok(Self::start_with(Server::builder))
    }

    /// Starts servers that store each write as those of `docker-compose.yml` do:
    /// `appendfsync always`.
    pub fn start_durable() -> Self {
        Self::start_with(|| Server::builder().aof())
    }

    /// Starts servers of another kind.
    pub fn start_with(server: impl Fn() -> ServerBuilder) -> Self {
        Self {
            healthy: ServerSet::start_with(N, |_| server()),
            frozen: server().start(),
            dead: server().start(),
        }
    }

    /// What all servers together used of the processors so far. Zero on systems that do not say.
    pub fn processor_time(&self) -> Duration {
        // The others are used only while they hang or are dead.
        let nanos = self.healthy.iter().filter_map(|server| {
            let text = std::fs::read_to_string(format!("/proc/{}/schedstat", server.pid())).ok()?;
            text.split_whitespace().next()?.parse::<u64>().ok()
        });
        Duration::from_nanos(nanos.sum())
    }

    /// The servers that stay healthy.
    pub fn healthy(&self) -> &[Server] {
        &self.healthy
    }

    /// The addresses of `n` healthy nodes.
    pub fn urls(&self, n: usize) -> Vec<String> {
        self.healthy[..n].iter().map(Server::url).collect()
    }

    /// The addresses of `n` nodes, of which the last will hang.
    pub fn urls_with_hung(&self, n: usize) -> Vec<String> {
        self.urls(n - 1).into_iter().chain([self.frozen.url()]).collect()
    }

    /// The addresses of `n` nodes, of which the last will be dead.
    pub fn urls_with_dead(&self, n: usize) -> Vec<String> {
        self.urls(n - 1).into_iter().chain([self.dead.url()]).collect()
    }

    /// Freezes one node and kills another, to which clients were connected a moment ago.
    pub fn strike(&self) {
        self.frozen.freeze();
        self.dead.kill9();
    }

    /// Only freezes the one node.
    pub fn freeze(&self) {
        self.frozen.freeze();
    }

    /// Lets the frozen node go on.
    pub fn thaw(&self) {
        self.frozen.thaw();
    }

    /// The node that is frozen at times. Ask it only while it is not frozen.
    pub fn frozen(&self) -> &Server {
        &self.frozen
    }
}

/// The version line of the server program, such as `Redis server v=7.0.15`.
pub fn version() -> Result<String, String> {
    let named = std::env::var_os("REDQUORUM_REDIS_SERVER").is_some_and(|name| !name.is_empty());
    let in_path = || ["redis-server", "valkey-server"].iter().any(|name| runs(name).is_some());
    let binary = if named || in_path() { server_binary() } else { Default::default() };
    let missing =
        "no server program: install Redis or Valkey, or name one in REDQUORUM_REDIS_SERVER";
    let said = runs(binary).ok_or(missing)?;
    Ok(said.split_whitespace().take(3).collect::<Vec<_>>().join(" "))
}

fn runs(binary: impl AsRef<std::ffi::OsStr>) -> Option<String> {
    let output = Command::new(binary).arg("--version").output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
