//! What all handlers and background tasks share.

use std::time::Duration;

use anyhow::Context;
use deadpool_postgres::{Manager, ManagerConfig, Pool, RecyclingMethod, Runtime};
use redquorum::Redlock;
use tokio_postgres::{Config, NoTls};
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::provider::Provider;

/// The longest that one step of work may take. A request waits 30 s for its lock, so it outlasts a hung holder.
pub const STEP_LIMIT: Duration = Duration::from_secs(20);

/// How long a background task rests after an error, or when it has nothing to do.
const PAUSE: Duration = Duration::from_secs(1);

/// Cheap to clone, so that work under a lock can own a copy.
#[derive(Clone)]
pub struct Shop {
    pub redlock: Redlock,
    /// Never wait for a lock while you have a connection: waiters could empty the pool that the holder needs.
    pub pool: Pool,
    pub provider: Provider,
    pub shutdown: CancellationToken,
}

impl Shop {
    pub async fn connect() -> anyhow::Result<Self> {
        let mut database: Config = required("DATABASE_URL")?.parse().context("DATABASE_URL is invalid")?;
        if database.get_options().is_none() {
            // Otherwise a statement keeps running, and keeps its connection, after a timeout or a crash.
            database.options("-c client_connection_check_interval=1000");
        }
        // A step that times out can return a connection that is still busy, so the pool tests each one.
        let recycling = ManagerConfig { recycling_method: RecyclingMethod::Verified };
        let pool = Pool::builder(Manager::from_config(database, NoTls, recycling))
            .max_size(10)
            .recycle_timeout(Some(Duration::from_secs(2)))
            .runtime(Runtime::Tokio1)
            .build()?;
        let provider = Provider::new(&required("PROVIDER_URL")?).context("PROVIDER_URL is invalid")?;
        let nodes = required("REDQUORUM_NODES")?;
        let redlock = Redlock::builder().node_list(nodes).prefix("shop:").keep_alive().build().await?;
        Ok(Self { redlock, pool, provider, shutdown: CancellationToken::new() })
    }

    pub async fn pause(&self) {
        self.shutdown.run_until_cancelled(tokio::time::sleep(PAUSE)).await;
    }

    /// Drops `wait` at shutdown. Use it for waiting, never for work.
    pub async fn unless_shutting_down<T>(&self, wait: impl IntoFuture<Output = T>) -> Result<T, Error> {
        self.shutdown.run_until_cancelled(wait.into_future()).await.ok_or(Error::ShuttingDown)
    }
}

/// Ends a step that hangs, whose lock would otherwise be renewed for ever.
///
/// The step's call or statement may still take effect, as after a crash. So each is idempotent or fenced.
pub async fn with_timeout<T>(step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(STEP_LIMIT, step).await?
}

fn required(name: &str) -> anyhow::Result<String> {
    std::env::var(name).ok().with_context(|| format!("set {name}, or use `make service`"))
}
