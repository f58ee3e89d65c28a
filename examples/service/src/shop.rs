//! What all handlers and background tasks share.

use std::time::Duration;

use anyhow::Context;
use deadpool_postgres::{Hook, HookError, Manager, ManagerConfig, Pool, RecyclingMethod, Runtime};
use redquorum::Redlock;
use tokio_postgres::{Client, Config, NoTls};

use crate::error::Error;
use crate::provider::Provider;

/// The longest that one step of work may take. A request waits 30 s for its lock, so it outlasts a
/// hung holder.
pub const STEP_LIMIT: Duration = Duration::from_secs(20);

/// A healthy lock has two thirds of this left at any time. That covers a whole step, so an outage
/// of the nodes cannot end work between a charge and its booking.
const TTL: Duration = Duration::from_secs(33);

/// How long a background task rests after an error, or when it has nothing to do.
pub const PAUSE: Duration = Duration::from_secs(1);

/// Cheap to clone, so that work under a lock can own a copy.
#[derive(Clone)]
pub struct Shop {
    pub redlock: Redlock,
    /// Never wait for a lock while you have a connection: waiters could empty the pool that the
    /// holder needs.
    pub pool: Pool,
    pub provider: Provider,
}

impl Shop {
    pub async fn connect() -> anyhow::Result<Self> {
        let database: Config =
            required("DATABASE_URL")?.parse().context("DATABASE_URL is invalid")?;
        // A step that times out can return a connection that is still busy, so the pool tests each
        // one.
        let recycling = ManagerConfig { recycling_method: RecyclingMethod::Verified };
        let pool = Pool::builder(Manager::from_config(database, NoTls, recycling))
            .max_size(10)
            .post_create(Hook::async_fn(|connection, _| {
                Box::pin(end_abandoned_statements(connection))
            }))
            .wait_timeout(Some(STEP_LIMIT))
            .create_timeout(Some(STEP_LIMIT))
            .recycle_timeout(Some(Duration::from_secs(2)))
            .runtime(Runtime::Tokio1)
            .build()?;
        let provider =
            Provider::new(&required("PROVIDER_URL")?).context("PROVIDER_URL is invalid")?;
        let nodes = required("REDQUORUM_NODES")?;
        let builder = Redlock::builder().node_list(nodes).prefix("locks:shop:").ttl(TTL);
        let redlock = builder.holder_name(this_process()).build().await?;
        // Otherwise servers that cannot keep the job's records would first fail at night.
        redlock.check_job("billing").await?;
        Ok(Self { redlock, pool, provider })
    }

    /// Sleeps, unless the shutdown comes first.
    pub async fn pause(&self, duration: Duration) {
        tokio::select! {
            () = self.redlock.closing() => {}
            () = tokio::time::sleep(duration) => {}
        }
    }
}

/// Lets the database end a statement whose client has gone. Not a start-up option, which PgBouncer
/// would refuse.
async fn end_abandoned_statements(connection: &Client) -> Result<(), HookError> {
    // Not every server has this setting, and it only saves resources.
    if let Err(error) =
        connection.batch_execute("SET client_connection_check_interval = '1s'").await
    {
        Error::from(error).log("setting client_connection_check_interval");
    }
    Ok(())
}

/// Stops waiting for a step that hangs, whose lock would otherwise be renewed for ever.
///
/// **This stops nothing:** the step's call or statement may take effect after the release. So use
/// it only if a fencing token or a unique key refuses that late write. Otherwise follow `carts.rs`.
pub async fn with_timeout<T>(step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(STEP_LIMIT, step).await?
}

fn required(name: &str) -> anyhow::Result<String> {
    std::env::var(name).ok().with_context(|| format!("set {name}, or use `make service`"))
}

/// The name that `redquorum status` shows for this instance's locks.
fn this_process() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
    let host = host.as_deref().map_or("an unknown host", str::trim);
    format!("pid {} on {host}", std::process::id())
}
