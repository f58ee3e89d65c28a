//! A stand-in for a payment provider. It charges and sends nothing: it prints each call, and
//! replies after a second.

use std::time::Duration;

use axum::http::{Method, Uri};

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("http://{}", listener.local_addr()?);
    axum::serve(listener, axum::Router::new().fallback(reply)).await
}

async fn reply(method: Method, path: Uri, body: String) -> &'static str {
    eprintln!("stand-in provider: {method} {path} {body}");
    tokio::time::sleep(Duration::from_secs(1)).await;
    if method == Method::GET { "1999" } else { "accepted" }
}
