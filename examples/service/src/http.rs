//! The routes. Callers choose the IDs of orders and top-ups, so that they can repeat any request.

use std::num::NonZeroU32;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use metrics_exporter_prometheus::PrometheusHandle;

use crate::error::Error;
use crate::shop::{Shop, with_timeout};

#[derive(serde::Deserialize)]
struct Amount {
    cents: NonZeroU32,
}

pub fn routes(shop: Shop, metrics: PrometheusHandle) -> Router {
    Router::new()
        .route("/accounts/{account}/top-ups/{id}", post(top_up))
        .route("/carts/{cart}/products/{product}", post(add_to_cart))
        .route("/metrics", get(async move || metrics.render()))
        .route("/orders/{id}", post(order))
        .route("/prices/{product}", get(price))
        .route("/ready", get(ready))
        .route("/shipments/{id}", post(ship))
        .with_state(shop)
}

async fn top_up(
    shop: State<Shop>,
    Path((account, id)): Path<(i64, i64)>,
    amount: Query<Amount>,
) -> Result<String, Error> {
    shop.top_up(account, id, amount.cents.get().into()).await?;
    Ok(format!("top-up {id} is booked\n"))
}

async fn add_to_cart(
    shop: State<Shop>,
    Path((cart, product)): Path<(i64, i64)>,
) -> Result<String, Error> {
    shop.add_to_cart(cart, product).await?;
    Ok(format!("product {product} is in cart {cart}\n"))
}

async fn order(
    shop: State<Shop>,
    Path(id): Path<i64>,
    amount: Query<Amount>,
) -> Result<String, Error> {
    shop.place_order(id, amount.cents.get().into()).await?;
    Ok(format!("order {id} is paid\n"))
}

async fn ship(shop: State<Shop>, Path(id): Path<i64>) -> Result<String, Error> {
    shop.ship(id).await?;
    Ok(format!("shipment {id} is on its way\n"))
}

async fn price(shop: State<Shop>, Path(product): Path<i64>) -> Result<String, Error> {
    Ok(shop.price(product).await? + "\n")
}

/// Ignores the nodes. Their outage would take all instances out at once, although cached prices
/// need no lock.
async fn ready(shop: State<Shop>) -> StatusCode {
    let connection = with_timeout(async { Ok(shop.pool.get().await?) });
    if connection.await.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}
