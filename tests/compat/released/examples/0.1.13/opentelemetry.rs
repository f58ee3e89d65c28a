//! Traces: the library's spans and events beneath those of a request, in OpenTelemetry.
//!
//! ```text
//! cargo run --features testing --example opentelemetry
//! ```
//!
//! The library uses `tracing`, and knows nothing of OpenTelemetry. At the level `debug` it has the
//! spans `acquire`, `extend` and `release` with the key, and in them each node's answer. The
//! service adds a span for its work under the lock.

mod common;

use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanId, TracerProvider};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use redquorum::Error;
use tracing::{Instrument, Level, info_span};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

#[tokio::main]
async fn main() -> ExitCode {
    common::exit_code(example().await)
}

async fn example() -> Result<(), Box<dyn std::error::Error>> {
    // A service would export in batches to a collector, with `opentelemetry-otlp` instead of this
    // list.
    let spans = Spans::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(spans.clone()).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("invoices"));
    // The service's spans, and those of the library, which are at the level `DEBUG`.
    let wanted = Targets::new().with_default(Level::INFO).with_target("redquorum", Level::DEBUG);
    tracing_subscriber::registry().with(layer.with_filter(wanted)).init();

    let redlock = common::builder().build().await?;
    let client = redlock.clone();
    // The work's task stays in the request's span.
    let first = redlock.lock("invoice:4711").run_to_completion(async move |_guard| {
        // Another request arrives while the lock is held.
        let second =
            client.lock("invoice:4711").try_run_to_completion(async |_guard| Ok::<_, Error>(()));
        let second = second.instrument(info_span!(parent: None, "second request"));
        second.instrument(info_span!("work under the lock")).await
    });
    if first.instrument(info_span!("first request")).await?.is_none() {
        println!("the second request is refused");
    }

    redlock.close(Duration::from_secs(1)).await;
    provider.shutdown()?;
    spans.print();
    Ok(())
}

/// Keeps the spans that have ended.
#[derive(Clone, Debug, Default)]
struct Spans(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Spans {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().expect("no task panics").extend(batch);
        Ok(())
    }
}

impl Spans {
    fn print(&self) {
        let mut spans = self.0.lock().expect("no task panics").clone();
        spans.sort_by_key(|span| span.start_time);
        print_below(&spans, SpanId::INVALID, 0);
    }
}

fn print_below(spans: &[SpanData], parent: SpanId, depth: usize) {
    for span in spans.iter().filter(|span| span.parent_span_id == parent) {
        let took = span.end_time.duration_since(span.start_time).unwrap_or_default();
        println!(
            "{:indent$}{}{}, {took:.1?}",
            "",
            span.name,
            told(&span.attributes, "key"),
            indent = 2 * depth
        );
        for event in span.events.iter() {
            println!(
                "{:indent$}· {}{}",
                "",
                event.name,
                told(&event.attributes, "node"),
                indent = 2 * depth + 2
            );
        }
        print_below(spans, span.span_context.span_id(), depth + 1);
    }
}

/// One of the fields of a span or an event, if it is there.
fn told(fields: &[KeyValue], name: &str) -> String {
    let field = fields.iter().find(|field| field.key.as_str() == name);
    field.map(|field| format!(" ({name} {})", field.value)).unwrap_or_default()
}
