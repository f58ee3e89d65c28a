//! A web service that locks what each request works on. Refusals are HTTP statuses, and the service ends in an orderly
//! way.
//!
//! ```text
//! cargo run --features testing --example axum
//! ```
//!
//! It sends itself a few requests and ends. With `SERVE=127.0.0.1:8080` it serves that address until Ctrl-C.

mod common;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header::RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use redquorum::{Error, Redlock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// How long a request may wait for its lock. Short, because the caller waits, too, and can ask again.
const WAIT: Duration = Duration::from_millis(600);

const WORK: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let redlock = common::builder().build().await?;
    // One client for all requests, as a clone each: they share its connections.
    let app = Router::new().route("/invoices/{number}", post(book)).with_state(redlock.clone());

    let address = std::env::var("SERVE").ok();
    let listener = TcpListener::bind(address.as_deref().unwrap_or("127.0.0.1:0")).await?;
    let bound = listener.local_addr()?;
    println!("http://{bound}/invoices/4711 takes POST requests");

    let (end, ending) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async {
        let _ = ending.await;
    });
    let server = tokio::spawn(server.into_future());
    let asking = match address {
        Some(_) => tokio::signal::ctrl_c().await.map(|()| Vec::new())?,
        None => ask(bound).await?,
    };

    // Drain first, and then close. In the other order, accepted requests that have no lock yet would fail.
    let _ = end.send(());
    server.await??;
    let clean = redlock.close(Duration::from_secs(5)).await;
    for answer in asking {
        answer.await?;
    }
    println!("{}", if clean { "ended, with nothing left open" } else { "ended, not all is settled" });
    Ok(())
}

/// Works on one invoice, one request at a time.
///
/// If the caller goes away, axum drops this future, and with it the work and the lock.
async fn book(State(redlock): State<Redlock>, Path(number): Path<u64>) -> Result<String, Refusal> {
    let request = redlock.lock(format!("invoice:{number}")).wait(WAIT);
    request
        .run(async |_guard| {
            sleep(WORK).await;
            Ok(format!("invoice {number} is booked"))
        })
        .await
}

/// The reply if the lock was not acquired, or was lost.
struct Refusal(Error);

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = match &self.0 {
            // The work did not start:
            error if error.is_contention() => StatusCode::LOCKED,
            Error::Acquire(error) if error.is_overload() => StatusCode::TOO_MANY_REQUESTS,
            Error::Acquire(_) => StatusCode::SERVICE_UNAVAILABLE,
            // The work may be half done, as after `Error::Lost`:
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        // The log gets the nodes' replies, and the caller one sentence without addresses.
        eprintln!("{status}: {:#}", self.0);
        let retry_after = matches!(self.0, Error::Acquire(_)).then_some([(RETRY_AFTER, "1")]);
        (status, retry_after, self.0.to_string()).into_response()
    }
}

/// What callers do with the service. Returns two requests that are still open; one of them waits for its lock.
async fn ask(address: SocketAddr) -> Result<Vec<JoinHandle<()>>, Box<dyn std::error::Error>> {
    println!("one: {}", request(address, 1).await?);
    let (first, second) = tokio::join!(request(address, 2), request(address, 2));
    println!("two at once for the same invoice: {} and {}", first?, second?);

    let mut asking = Vec::new();
    // The second request arrives when the first has half a wait of work left.
    for (name, pause) in [("working when the service ends", WORK - WAIT / 2), ("waiting then", WAIT / 4)] {
        asking.push(tokio::spawn(async move {
            match request(address, 3).await {
                Ok(answer) => println!("{name}: {answer}"),
                Err(error) => println!("{name}: {error}"),
            }
        }));
        sleep(pause).await;
    }
    Ok(asking)
}

/// The status of a POST request, and when to ask again. A real caller uses an HTTP client.
async fn request(address: SocketAddr, invoice: u64) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!(
        "POST /invoices/{invoice} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let wanted = |line: &&str| line.starts_with("HTTP/") || line.starts_with("retry-after");
    Ok(answer.lines().filter(wanted).collect::<Vec<_>>().join(", "))
}
