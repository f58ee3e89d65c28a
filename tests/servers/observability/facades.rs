//! The process-wide logger of `log`, subscriber of `tracing` and recorder of `metrics`. Each test
//! has a process of its own.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use clients::{SOON, builder, client};
use harness::{Server, alone, eventually};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use tracing::span::{Attributes, Id, Record};

struct Lines(Mutex<String>);

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        *self.0.lock().unwrap() += &format!("{} {}\n", record.level(), record.args());
    }

    fn flush(&self) {}
}

#[tokio::test]
async fn a_program_that_uses_the_log_crate_gets_the_warnings() {
    static LINES: Lines = Lines(Mutex::new(String::new()));
    if !alone("observability::facades::a_program_that_uses_the_log_crate_gets_the_warnings") {
        return;
    }
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    let server = Server::start();

    let _redlock = builder([format!("{}?confirm=1", server.url())])
        .without_restart_delay()
        .build_lazy()
        .unwrap();

    eventually(SOON, "a safety warning", || LINES.0.lock().unwrap().contains("safety=true")).await;
}

/// Records for each event whether the subscriber can be found while it handles the event, as
/// `Span::current()` must.
struct Formatter(&'static Mutex<Vec<bool>>);

impl tracing::Subscriber for Formatter {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn event(&self, _: &tracing::Event<'_>) {
        let is_found = tracing::dispatcher::get_default(|current| current.is::<Self>());
        self.0.lock().unwrap().push(is_found);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// While any thread has a subscriber of its own, `tracing` hides the global one from its formatter
/// on all threads.
#[tokio::test]
async fn a_global_subscribers_formatter_finds_the_current_span() {
    static EVENTS: Mutex<Vec<bool>> = Mutex::new(Vec::new());
    if !alone("observability::facades::a_global_subscribers_formatter_finds_the_current_span") {
        return;
    }
    tracing::subscriber::set_global_default(Formatter(&EVENTS)).unwrap();
    let server = Server::start();

    client([server.url()]).await.with_lock("k", async |_| tracing::info!("working")).await.unwrap();

    let events = EVENTS.lock().unwrap().clone();
    assert!(events.len() > 1 && !events.contains(&false), "{events:?}");
}

static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

/// Counts how often a metric is looked up by name.
struct Counting(PrometheusRecorder);

impl Recorder for Counting {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        LOOKUPS.fetch_add(1, Ordering::Relaxed);
        self.0.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        LOOKUPS.fetch_add(1, Ordering::Relaxed);
        self.0.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        LOOKUPS.fetch_add(1, Ordering::Relaxed);
        self.0.register_histogram(key, metadata)
    }
}

#[tokio::test]
async fn metric_handles_are_kept_and_follow_the_recorder() {
    if !alone("observability::facades::metric_handles_are_kept_and_follow_the_recorder") {
        return;
    }
    let server = Server::start();
    let redlock = client([server.url()]).await;
    let cycles = async |count: usize| {
        for _ in 0..count {
            redlock.acquire("k").await.unwrap().release().await.unwrap();
        }
    };
    let held = |count: usize| format!("redquorum_acquires_total{{outcome=\"held\"}} {count}\n");
    let late = PrometheusBuilder::new().build_recorder();
    let global = late.handle();

    metrics::set_global_recorder(Counting(late)).unwrap();
    cycles(1).await;
    // These recorders have the same address.
    for _ in 0..2 {
        let local = PrometheusBuilder::new().build_recorder();
        let _counting = metrics::set_default_local_recorder(&local);
        cycles(2).await;
        assert!(local.handle().render().contains(&held(2)));
    }
    let text = global.render();
    assert!(text.contains(&held(1)) && text.contains("redquorum_node_answers_total"), "{text}");

    // The client takes up to a second to learn that the new recorder is the global one.
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
    LOOKUPS.store(0, Ordering::Relaxed);
    let started = std::time::Instant::now();
    cycles(500).await;
    assert!(global.render().contains(&held(501)));
    let lookups = LOOKUPS.load(Ordering::Relaxed);
    // Each handle is looked up again once a second.
    let seconds = started.elapsed().as_secs() as usize + 2;
    assert!(lookups < 40 * seconds, "{lookups} lookups in {seconds} s");
}

/// The same updates, descriptions and labels reach the global recorder of each version.
#[tokio::test]
async fn the_exporters_of_both_metrics_versions_get_all_series() {
    if !alone("observability::facades::the_exporters_of_both_metrics_versions_get_all_series") {
        return;
    }
    let old = PrometheusBuilder::new().set_buckets(&[1.0]).unwrap().install_recorder().unwrap();
    let new = metrics_exporter_prometheus_0_19::PrometheusBuilder::new();
    let new = new.set_buckets(&[1.0]).unwrap().install_recorder().unwrap();
    let server = Server::start();
    let redlock = client([server.url()]).await;

    redlock.lock("k").metrics_kind("invoice").run(async |_| anyhow::Ok(())).await.unwrap();

    // A sum's last digits depend on the order of its additions.
    let lines = |text: String| -> BTreeSet<_> {
        text.lines().filter(|line| !line.contains("_sum")).map(str::to_owned).collect()
    };
    assert!(
        lines(new.render())
            .contains(r#"redquorum_acquires_total{outcome="held",kind="invoice"} 1"#)
    );
    eventually(SOON, "both show the same", || lines(old.render()) == lines(new.render())).await;
}

/// The client's tasks must then run on the caller's thread, or their series would be missing.
#[tokio::test]
async fn a_local_recorder_of_the_newer_version_gets_the_series_of_the_nodes() {
    let recorder = metrics_exporter_prometheus_0_19::PrometheusBuilder::new().build_recorder();
    let _counting = metrics_0_25::set_default_local_recorder(&recorder);
    let server = Server::start();

    let _redlock = client([server.url()]).await;

    let text = recorder.handle().render();
    assert!(text.contains("redquorum_node_up{"), "{text}");
}

#[tokio::test]
async fn a_node_stays_up_while_clients_on_other_threads_come_and_go() {
    if !alone("observability::facades::a_node_stays_up_while_clients_on_other_threads_come_and_go")
    {
        return;
    }
    let metrics = PrometheusBuilder::new().install_recorder().unwrap();
    let server = Server::start();
    let _staying = client([server.url()]).await;

    let (closed, dropped) = tokio::join!(client([server.url()]), client([server.url()]));
    assert!(closed.close(SOON).await);
    drop(dropped);

    let is_one = |name: &str| {
        metrics.render().lines().any(|line| line.starts_with(name) && line.ends_with(" 1"))
    };
    for name in ["redquorum_node_listed", "redquorum_node_votes", "redquorum_node_up"] {
        eventually(SOON, name, || is_one(name)).await;
    }
}
