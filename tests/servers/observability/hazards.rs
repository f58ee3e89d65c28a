//! An unsafe set-up is named in the log and in the metrics.

use clients::{SOON, ms};
use harness::Quirk::{KeysInOneSlot, Omits, Reports};
use harness::{LogCapture, PREFIX, Server, StandIn, eventually};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use redquorum::{Redlock, RedlockBuilder};

/// What an operator sees of this thread's clients.
struct Monitoring {
    logs: LogCapture,
    recorder: PrometheusRecorder,
}

impl Monitoring {
    async fn during(test: impl AsyncFnOnce(&Self)) {
        let (logs, _capturing) = LogCapture::start();
        let monitoring = Self { logs, recorder: PrometheusBuilder::new().build_recorder() };
        let _recording = metrics::set_default_local_recorder(&monitoring.recorder);
        test(&monitoring).await;
    }

    async fn until_metric(&self, name: &str, hazard: &str, value: u32) {
        let sample = format!("{name}{{hazard=\"{hazard}\"}} {value}\n");
        eventually(2 * SOON, &sample, || self.recorder.handle().render().contains(&sample)).await;
    }

    async fn until_reported(&self, hazard: &str) {
        let field = format!(" hazard={hazard}");
        let is_warning = |line: &str| line.starts_with("WARN") && line.contains(&field);
        eventually(2 * SOON, &field, || self.logs.text().lines().any(is_warning)).await;
        self.until_metric("redquorum_hazards_total", hazard, 1).await;
    }

    async fn until_lasting(&self, hazard: &str) {
        self.until_reported(hazard).await;
        self.until_metric("redquorum_lasting_hazards", hazard, 1).await;
    }

    async fn until_cleared(&self, hazard: &str) {
        self.until_metric("redquorum_lasting_hazards", hazard, 0).await;
    }
}

fn builder(url: String) -> RedlockBuilder {
    Redlock::builder().node(url).prefix(PREFIX)
}

async fn connect(url: String) -> Redlock {
    builder(url).build().await.expect("connected")
}

#[tokio::test]
async fn a_lasting_mistake_counts_until_its_client_is_closed() {
    let server = Server::start();
    let old = StandIn::start(&[Reports("redis_version", "5.0.14"), Omits("valkey_version")]);

    for (hazard, builder) in [
        ("old-version", builder(old.url())),
        ("insecure-tls", builder(format!("rediss://127.0.0.1:{}/#insecure", server.port()))),
        (
            "no-restart-delay",
            builder(format!("{}?confirm=1", server.url())).without_restart_delay(),
        ),
    ] {
        Monitoring::during(async |monitoring| {
            let redlock = builder.build_lazy().expect("valid settings");
            monitoring.until_lasting(hazard).await;

            redlock.close(SOON).await;
            monitoring.until_cleared(hazard).await;
        })
        .await;
    }
}

fn cache(policy: &str) -> Server {
    Server::builder().args(["--maxmemory", "1gb", "--maxmemory-policy", policy]).start()
}

#[tokio::test]
async fn a_policy_that_can_evict_the_ledger_counts_until_it_is_changed() {
    for cure in ["volatile-lru", "noeviction"] {
        Monitoring::during(async |monitoring| {
            let server = cache("allkeys-lru");
            let _redlock = connect(server.url()).await;
            monitoring.until_lasting("eviction").await;
            assert!(monitoring.logs.text().contains("volatile-lru"));

            server.command(&["CONFIG", "SET", "maxmemory-policy", cure]);
            monitoring.until_cleared("eviction").await;
        })
        .await;
    }
}

#[tokio::test]
async fn so_does_a_cache_that_cannot_keep_the_ledger() {
    for quirks in [&[KeysInOneSlot, Omits("evicted_keys")][..], &[KeysInOneSlot]] {
        Monitoring::during(async |monitoring| {
            let node = StandIn::before(cache("volatile-lru"), quirks);
            let redlock = connect(node.url()).await;
            monitoring.until_lasting("eviction").await;

            redlock.close(SOON).await;
            monitoring.until_cleared("eviction").await;
        })
        .await;
    }
}

#[tokio::test]
async fn a_safe_cache_draws_a_warning_only_if_it_evicts_while_its_ledger_is_young() {
    let server = cache("volatile-ttl");
    let warnings =
        |it: &Monitoring| it.logs.text().lines().filter(|l| l.starts_with("WARN")).count();
    let evict = || {
        server.command(&["SET", "cached", "page", "EX", "600"]);
        server.command(&["CONFIG", "SET", "maxmemory", "1"]);
        harness::eventually_blocking(SOON, "an eviction", || !server.exists("cached"));
        server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    };

    for expected in [1, 0] {
        Monitoring::during(async |monitoring| {
            let redlock = builder(server.url()).ttl(ms(2_000)).build().await.expect("connected");
            drop(redlock.acquire("k").await.expect("free"));
            assert_eq!(warnings(monitoring), 0, "{}", monitoring.logs.text());

            for _ in 0..2 {
                evict();
                drop(redlock.acquire("k").await.expect("free"));
            }
            assert_eq!(warnings(monitoring), expected, "{}", monitoring.logs.text());
            monitoring.until_cleared("eviction").await;
        })
        .await;
    }
}

#[tokio::test]
async fn allowing_eviction_counts_whenever_the_server_can_evict() {
    Monitoring::during(async |monitoring| {
        let server = Server::builder().args(["--maxmemory-policy", "volatile-lru"]).start();
        let _redlock = connect(format!("{}?eviction=allow", server.url())).await;
        monitoring.until_cleared("eviction-allowed").await;

        server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
        monitoring.until_lasting("eviction-allowed").await;
        assert!(monitoring.logs.text().contains("a second holder"));

        server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
        monitoring.until_cleared("eviction-allowed").await;
    })
    .await;
}

/// A client that only inspects another service's lock cannot become its second holder.
#[tokio::test]
async fn a_short_restart_delay_lasts_only_for_a_client_that_wants_the_lock() {
    Monitoring::during(async |monitoring| {
        let server = Server::start();
        let holder = builder(server.url()).ttl(ms(600_000)).build().await.expect("connected");
        let _guard = holder.acquire("k").await.expect("free");
        let redlock = connect(server.url()).await;

        let _ = redlock.inspect("k").await;
        monitoring.until_reported("short-restart-delay").await;
        monitoring.until_cleared("short-restart-delay").await;

        let _waiter = tokio::spawn(redlock.lock("k").into_future());
        monitoring.until_lasting("short-restart-delay").await;
    })
    .await;
}

#[tokio::test]
async fn a_refused_node_is_logged_and_has_no_vote_in_the_metrics() {
    Monitoring::during(async |monitoring| {
        let node = StandIn::start(&[Omits("connected_slaves")]);
        let _redlock = builder(node.url()).build_lazy().expect("valid settings");
        let has_gauge = |name: &str, value: &str| {
            let metrics = monitoring.recorder.handle().render();
            metrics.lines().any(|line| line.starts_with(name) && line.ends_with(value))
        };

        eventually(SOON, "it is up", || has_gauge("redquorum_node_up{", " 1")).await;
        eventually(SOON, "its vote is reported", || has_gauge("redquorum_node_votes{", "")).await;
        assert!(has_gauge("redquorum_node_votes{", " 0"));
        assert_eq!(monitoring.logs.text().matches("this node is refused: its INFO").count(), 1);
    })
    .await;
}
