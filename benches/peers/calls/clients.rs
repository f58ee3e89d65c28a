//! The ways to run work under a lock that are compared.

use std::error::Error;

use comparison::rslock::{Rslock, Tcp};
use harness::PREFIX;
use redquorum::Redlock;
use redquorum_bench::baseline::Baseline;
use redquorum_bench::locker::Locker;

/// A library, and how it is used.
#[derive(Clone, Copy)]
pub enum Way {
    Baseline,
    Rslock(Tcp),
    RslockSpawned(Tcp),
    Ours,
    OursInBackground,
    OursOnCurrentRuntime,
}

impl Way {
    pub fn name(self) -> &'static str {
        match self {
            Self::Baseline => "bare commands",
            Self::Rslock(_) => "rslock",
            Self::RslockSpawned(_) => "rslock, unlock spawned",
            Self::Ours => "redquorum",
            Self::OursInBackground => "redquorum, `release_in_background`",
            Self::OursOnCurrentRuntime => "redquorum, `on_current_runtime`",
        }
    }

    pub async fn connect(self, urls: &[String]) -> Result<Client, Box<dyn Error>> {
        let ours = Redlock::builder().nodes(urls).prefix(PREFIX);
        Ok(match self {
            Self::Baseline => Client::Baseline(Baseline::connect(urls, None).await?),
            Self::Rslock(tcp) => Client::Rslock(Rslock::connect_with(urls, tcp)?),
            Self::RslockSpawned(tcp) => Client::RslockSpawned(Rslock::connect_with(urls, tcp)?),
            Self::Ours => Client::Ours(ours.build().await?),
            Self::OursInBackground => Client::OursInBackground(ours.build().await?),
            Self::OursOnCurrentRuntime => Client::Ours(ours.on_current_runtime().build().await?),
        })
    }
}

#[derive(Clone)]
pub enum Client {
    Baseline(Baseline),
    Rslock(Rslock),
    RslockSpawned(Rslock),
    Ours(Redlock),
    OursInBackground(Redlock),
}

impl Client {
    /// Runs the work under the lock. `None` if the lock was refused or lost.
    pub async fn call<T>(&self, key: &str, work: impl Future<Output = T>) -> Option<T> {
        let request = match self {
            Self::Baseline(baseline) => return hold(baseline, key, work).await,
            Self::Rslock(rslock) => return hold(rslock, key, work).await,
            Self::RslockSpawned(rslock) => {
                let held = rslock.acquire(key).await?;
                let output = work.await;
                let rslock = rslock.clone();
                tokio::spawn(async move { rslock.release(held).await });
                return Some(output);
            }
            Self::Ours(redlock) => redlock.lock(key),
            Self::OursInBackground(redlock) => redlock.lock(key).release_in_background(),
        };
        request.run(async |_guard| Ok::<_, redquorum::Error>(work.await)).await.ok()
    }
}

async fn hold<T>(locker: &impl Locker, key: &str, work: impl Future<Output = T>) -> Option<T> {
    let held = locker.acquire(key).await?;
    let output = work.await;
    locker.release(held).await;
    Some(output)
}
