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
mod shop;
mod top_ups;

use std::env;

use anyhow::Context;
use croner::Cron;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::shop::{STEP_LIMIT, Shop};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();
    let address = env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:8080".into());
    let schedule = env::var("INVOICE_SCHEDULE").unwrap_or_else(|_| "0 0 3 * * *".into());
    let schedule = schedule.parse().context("INVOICE_SCHEDULE is not a cron schedule")?;
    let metrics = metrics::install()?;
    let shop = Shop::connect().await?;
    cancel_on_signal(shop.shutdown.clone())?;

    // After TERM, `serve` returns once the open requests are answered.
    let served = serve(&shop, &address, &schedule, metrics).await;
    tracing::info!("waiting for work that still holds a lock");
    if !shop.redlock.close(2 * STEP_LIMIT).await {
        tracing::warn!("some locks may stay until their TTL ends");
    }
    served
}

async fn serve(
    shop: &Shop,
    address: &str,
    schedule: &Cron,
    metrics: PrometheusHandle,
) -> anyhow::Result<()> {
    match shop.migrate().await {
        Err(Error::ShuttingDown) => return Ok(()),
        migrated => migrated.context("cannot migrate the database")?,
    }

    let listener =
        TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let address = listener.local_addr()?.to_string();
    tracing::info!("ready; try: curl -X POST 'http://{address}/orders/1?cents=1999'");
    let server = axum::serve(listener, http::routes(shop.clone(), metrics))
        .with_graceful_shutdown(shop.shutdown.clone().cancelled_owned());

    // The loops are not spawned, so a panic in one ends the process, which is then restarted. A
    // spawned loop would end alone, and leave an instance that never leads or bills again.
    let (served, (), ()) =
        tokio::join!(server, shop.campaign(&address), shop.follow_schedule(schedule));
    Ok(served?)
}

/// Docker, Kubernetes and systemd stop a service with TERM. Unhandled, it would cut off all work.
fn cancel_on_signal(shutdown: CancellationToken) -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut term = signal(SignalKind::terminate())?;
    let mut ctrl_c = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = ctrl_c.recv() => {}
        }
        shutdown.cancel();
        tracing::info!("shutting down");
    });
    Ok(())
}
