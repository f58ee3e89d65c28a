//! Several independent servers, as the nodes of one lock.

use std::ops::Deref;
use std::thread;
use std::time::Duration;

use crate::{Poller, Proxy, Server, ServerBuilder, eventually, late_node};

/// N independent servers. Derefs to a slice of [`Server`].
pub struct ServerSet {
    servers: Vec<Server>,
}

impl ServerSet {
    /// Starts `n` servers in parallel.
    pub fn start(n: usize) -> Self {
        Self::start_with(n, |_| Server::builder())
    }

    /// Starts `n` servers with an append-only file, as jobs need.
    pub fn durable(n: usize) -> Self {
        Self::start_with(n, |_| Server::builder().aof())
    }

    /// Starts `n` servers that have served clients with this prefix too. Otherwise such a client
    /// waits for a restart delay if a busy machine keeps it from probing all nodes within a second.
    pub fn with_prefix(n: usize, prefix: &str) -> Self {
        let cluster = Self::start(n);
        cluster.iter().for_each(|server| server.set_old_marker(prefix));
        cluster
    }

    /// Starts `n` servers that are new, and so do not vote for one restart delay.
    pub fn just_started(n: usize) -> Self {
        Self::start_with(n, |_| Server::builder().just_started())
    }

    /// Starts `n` servers, the i-th configured by `build(i)`.
    pub fn start_with(n: usize, build: impl Fn(usize) -> ServerBuilder) -> Self {
        let mut set = Self::group_members(n, build);
        late_node::apply(&mut set.servers);
        set
    }

    /// Starts servers that together form one node, so that none of them is the late node of a lock.
    pub(crate) fn group_members(n: usize, build: impl Fn(usize) -> ServerBuilder) -> Self {
        let servers = thread::scope(|scope| {
            let starting: Vec<_> = (0..n)
                .map(|i| {
                    let builder = build(i);
                    scope.spawn(move || builder.start())
                })
                .collect();
            // Join all threads before propagating a panic, so that the servers that did start are
            // dropped.
            let ended: Vec<_> = starting.into_iter().map(thread::ScopedJoinHandle::join).collect();
            ended
                .into_iter()
                .map(|server| server.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect()
        });
        Self { servers }
    }

    /// The servers, in order, for tests that exchange them.
    pub fn into_servers(self) -> Vec<Server> {
        self.servers
    }

    /// The address of each server, in order.
    pub fn urls(&self) -> Vec<String> {
        self.servers.iter().map(Server::url).collect()
    }

    /// The address of each server, with a user and a password.
    pub fn urls_as(&self, user: &str, password: &str) -> Vec<String> {
        self.servers.iter().map(|server| server.url_with(Some(user), Some(password), 0)).collect()
    }

    /// Runs a command on each server, in order.
    pub fn command<A: redis::ToRedisArgs>(&self, command: &[A]) {
        for server in &self.servers {
            server.command(command);
        }
    }

    /// One proxy in front of each server, in the same order.
    pub fn proxies(&self) -> Vec<Proxy> {
        self.servers.iter().map(Proxy::start).collect()
    }

    /// The value of `key` on each server, in order. `None` also for a server that is down.
    pub fn values(&self, key: &str) -> Vec<Option<String>> {
        self.servers
            .iter()
            .map(|server| server.is_running().then(|| server.get(key)).flatten())
            .collect()
    }

    /// Waits until every server holds `key`. Panics if that takes longer than `within`.
    pub async fn key_on_all(&self, key: &str, within: Duration) {
        let what = format!("key {key:?} is on all servers");
        eventually(within, &what, || self.values(key).iter().all(Option::is_some)).await;
    }

    /// Waits until no server has `key`. After `within`, panics with the remaining values.
    ///
    /// Reads over the harness's own connections, which bypass all proxies. No server may be frozen.
    pub async fn no_key(&self, key: &str, within: Duration) {
        let mut poller = Poller::new(within);
        while self.values(key).iter().any(Option::is_some) {
            assert!(
                poller.again().await,
                "key {key:?} not gone within {within:?}, the servers hold {:?}",
                self.values(key)
            );
        }
    }
}

impl Deref for ServerSet {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.servers
    }
}
