//! The `rslock` crate as a measured client.

use std::time::Duration;

use redis::{Client, IntoConnectionInfo, RedisResult};
use redquorum_bench::locker::Locker;

use crate::TTL;

/// A socket option that can make `rslock` faster or slower, depending on the load. A comparison
/// must use the one that suits `rslock`, or measure both.
#[derive(Clone, Copy)]
pub enum Tcp {
    /// As `rslock` connects by itself: the kernel joins requests while an earlier one is
    /// unacknowledged. That delays them, but saves CPU time under load.
    Default,
    /// `TCP_NODELAY`, as redquorum sets it.
    NoDelay,
}

impl Tcp {
    /// For a comparison in which either can be better.
    pub const BOTH: [Self; 2] = [Self::Default, Self::NoDelay];
}

/// `rslock`: one multiplexed connection per node. An attempt ends when every node has answered or
/// failed.
#[derive(Clone)]
pub struct Rslock(rslock::LockManager);

impl Rslock {
    /// Its pauses between attempts, and with them as many attempts as it takes; or what it does by
    /// itself: three attempts, with pauses up to 200 ms.
    pub fn connect(urls: &[String], pauses_ms: Option<u64>) -> Self {
        let client = Self(rslock::LockManager::new(urls.iter().map(String::as_str).collect()));
        if let Some(pause) = pauses_ms { client.with_endless_retries(pause) } else { client }
    }

    /// With its default retries.
    pub fn connect_with(urls: &[String], tcp: Tcp) -> RedisResult<Self> {
        if let Tcp::Default = tcp {
            return Ok(Self::connect(urls, None));
        }

        let mut clients = Vec::new();
        for url in urls {
            let info = url.as_str().into_connection_info()?;
            let tcp = info.tcp_settings().clone().set_nodelay(true);
            clients.push(Client::open(info.set_tcp_settings(tcp))?);
        }
        Ok(Self(rslock::LockManager::from_clients(clients)))
    }

    /// As many attempts as it takes, with random pauses up to this length.
    pub fn with_endless_retries(mut self, pause_ms: u64) -> Self {
        self.0.set_retry(u32::MAX, Duration::from_millis(pause_ms));
        self
    }

    /// One attempt for each acquire.
    pub fn without_retries(mut self) -> Self {
        self.0.set_retry(1, Duration::from_millis(1));
        self
    }
}

impl Locker for Rslock {
    type Held = rslock::Lock;

    async fn acquire(&self, key: &str) -> Option<rslock::Lock> {
        self.0.lock(key, TTL).await.ok()
    }

    async fn release(&self, held: rslock::Lock) {
        self.0.unlock(&held).await;
    }
}
