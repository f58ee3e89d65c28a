//! A shop that runs as several instances, and neither loses nor repeats work when they are
//! replaced.
//!
//! This file starts and stops an instance. `README.md` says which file has which pattern.

mod carts;
mod error;
mod http;
mod invoices;
mod metrics;
mod migrations;
mod orders;
mod outbox;
mod prices;
mod provider;
mod shipments;
mod shop;
mod top_ups;

use std::env;

use anyhow::Context;
use tokio::net::TcpListener;

use crate::shop::{STEP_LIMIT, Shop};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let address = env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:8080".into());
    let schedule = env::var("INVOICE_SCHEDULE").unwrap_or_else(|_| "0 0 3 * * *".into());
    let schedule = schedule.parse().context("INVOICE_SCHEDULE is not a cron schedule")?;
    let metrics = metrics::install()?;
    let shop = Shop::connect().await?;
    let mut stop = Box::pin(stop_signal()?);

    tokio::select! {
        migrated = shop.migrate() => migrated.context("cannot migrate the database")?,
        () = &mut stop => {
            finish_work(&shop).await;
            return Ok(());
        }
    }

    let listener =
        TcpListener::bind(&address).await.with_context(|| format!("cannot listen on {address}"))?;
    let address = listener.local_addr()?.to_string();
    tracing::info!("ready; try: curl -X POST 'http://{address}/orders/1?cents=1999'");
    let server = axum::serve(listener, http::routes(shop.clone(), metrics));
    let serve = async {
        // After TERM, this returns once the open requests are answered.
        let served = server.with_graceful_shutdown(stop).await;
        finish_work(&shop).await;
        anyhow::Ok(served?)
    };

    // Both loops end at `close`. They are not spawned, so a panic in the scheduled job ends the
    // process, which is then restarted. A spawned loop would end alone, and never bill again.
    let (served, led, ()) =
        tokio::join!(serve, shop.relay_outbox(&address), shop.follow_schedule(&schedule));
    served.and(led)
}

async fn finish_work(shop: &Shop) {
    tracing::info!("waiting for work that still holds a lock");
    // Running work gets its inner locks for half of this time.
    if !shop.redlock.close(2 * STEP_LIMIT).await {
        tracing::warn!("some work was cut short, or some locks may stay until their TTL ends");
    }
}

/// Docker, Kubernetes and systemd stop a service with TERM. Unhandled, it would cut off all work.
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut term = signal(SignalKind::terminate())?;
    let mut ctrl_c = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = ctrl_c.recv() => {}
        }
        tracing::info!("shutting down");
    })
}
