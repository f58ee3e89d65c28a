//! Metrics for Prometheus: a worker takes a lock again and again, and an endpoint shows the counts.
//!
//! ```sh
//! cargo run --features testing,metrics-0-25 --example prometheus
//! curl http://127.0.0.1:9464/metrics    # in another shell
//! ```
//!
//! With `ONCE=1` it prints them once and ends.
//!
//! This uses `metrics-exporter-prometheus` 0.19. For 0.18, enable the feature `metrics` instead of
//! `metrics-0-25`.

mod common;

use std::process::ExitCode;
use std::time::Duration;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Each bucket ends at twice its start, so a percentile shows at most twice the true time.
const BUCKETS: [f64; 22] = [
    0.00025, 0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.125, 0.25, 0.5, 1.0, 2.0,
    4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0,
];

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), Box<dyn std::error::Error>> {
    // First: counts from before the recorder are lost.
    let metrics = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &BUCKETS)?
        .install_recorder()?;
    let redlock = common::builder().build().await?;
    let once = std::env::var_os("ONCE").is_some();

    // Without a client `redquorum_node_up` is 0. This clone lives as long as the endpoint.
    let client = redlock.clone();
    let mut worker = tokio::spawn(async move {
        for round in 0u64.. {
            if once && round == 20 {
                break;
            }
            let outcome = redlock.run("report", async |_guard| {
                tokio::time::sleep(Duration::from_millis(5)).await;
                Ok(())
            });
            match outcome.await {
                Ok(()) => {}
                Err(error) if once => return Err(error),
                Err(error) => eprintln!("{error}"),
            }
        }
        Ok::<_, redquorum::Error>(())
    });
    if once {
        worker.await??;
        println!("{}", metrics.render());
        client.close(Duration::from_secs(1)).await;
        return Ok(());
    }

    // Keeps the histograms small while no scraper asks for them.
    let upkeep = metrics.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(5)).await;
            upkeep.run_upkeep();
        }
    });
    let listener = TcpListener::bind("127.0.0.1:9464").await?;
    println!("http://{}/metrics", listener.local_addr()?);
    loop {
        let (stream, _) = tokio::select! {
            accepted = listener.accept() => accepted?,
            // If the worker panics, end the program, which would otherwise only look healthy.
            ended = &mut worker => return Ok(ended??),
        };
        tokio::spawn(answer(stream, metrics.clone()));
    }
}

/// The smallest HTTP answer that a scraper accepts. A service would use its own server.
async fn answer(mut stream: TcpStream, metrics: PrometheusHandle) -> std::io::Result<()> {
    let mut request = [0; 1024];
    let _ = stream.read(&mut request).await?;
    let body = metrics.render();
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nConnection: close";
    let response = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await
}
