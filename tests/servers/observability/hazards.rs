//! An unsafe set-up is named in the log and in the metrics.

use std::net::Ipv4Addr;

use clients::{ADDRESS_CHECKED, SOON, ms};
use harness::Quirk::{Omits, Reports};
use harness::{LogCapture, Network, Proxy, Server, StandIn, eventually};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use redquorum::{Redlock, RedlockBuilder, Settings};
use serde_json::json;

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
    Redlock::builder().node(url)
}

async fn connect(url: String) -> Redlock {
    builder(url).build().await.expect("connected")
}

#[tokio::test]
async fn a_lasting_mistake_counts_until_its_client_is_closed() {
    let server = Server::start();
    let old = StandIn::start(&[Reports("redis_version", "5.0.14"), Omits("valkey_version")]);
    let secretive = StandIn::start(&[Omits("connected_slaves")]);
    let timeless = StandIn::start(&[harness::Quirk::Lacks("TIME")]);

    for (hazard, builder) in [
        ("old-version", builder(old.url())),
        ("has-replicas", builder(secretive.url())),
        ("no-marker", builder(timeless.url())),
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

#[tokio::test]
async fn eviction_counts_until_a_new_connection_finds_it_turned_off() {
    Monitoring::during(async |monitoring| {
        let server = Server::builder()
            .args(["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"])
            .start();
        let proxy = Proxy::start(&server);
        let _redlock = connect(proxy.url()).await;
        monitoring.until_lasting("eviction").await;

        server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
        proxy.reset();
        monitoring.until_cleared("eviction").await;
    })
    .await;
}

/// Redis Cloud and Azure Managed Redis list their replica in this way.
#[tokio::test]
async fn a_replica_without_host_and_port_counts_until_it_is_gone() {
    Monitoring::during(async |monitoring| {
        let node = StandIn::start(&[Reports(
            "connected_slaves",
            r"1\r\nslave0:ip=0.0.0.0,port=0,state=online,offset=0,lag=0",
        )]);
        let _redlock = connect(node.url()).await;
        assert!(monitoring.logs.text().contains("this node has replicas"));
        monitoring.until_lasting("has-replicas").await;

        node.set_profile(&[]);
        monitoring.until_cleared("has-replicas").await;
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
async fn a_balancer_before_two_servers_counts_until_it_has_only_one() {
    Monitoring::during(async |monitoring| {
        let (first, second) = (Server::start(), Server::start());
        let balancer = Proxy::start(&first);
        // Only the last connection of the check reaches the second server.
        balancer.leads_to_after(8, &second);
        let redlock = connect(balancer.url()).await;

        monitoring.until_lasting("several-servers").await;
        let _guard = redlock.acquire("k").await.expect("the node keeps its vote");
        assert!(first.exists("k") && !second.exists("k"));

        balancer.leads_to(&first);
        balancer.reset();
        monitoring.until_cleared("several-servers").await;
    })
    .await;
}

#[tokio::test]
async fn a_name_with_the_addresses_of_two_servers_is_reported() {
    let Some(network) = Network::enter() else { return };
    let first = Server::start();
    let port = first.port().to_string();
    let _unused =
        Server::builder().just_started().args(["--bind", "127.0.0.2", "--port", &port]).start();
    network.resolve("node.redquorum.test", &[1, 2].map(|host| Ipv4Addr::new(127, 0, 0, host)));

    Monitoring::during(async |monitoring| {
        let _redlock = connect(format!("redis://node.redquorum.test:{port}")).await;
        monitoring.until_lasting("several-servers").await;
    })
    .await;
}

#[tokio::test]
async fn the_address_check_takes_eight_connections_once_unless_it_is_turned_off() {
    let (logs, _capturing) = LogCapture::start();
    let until_checks = async |count| {
        eventually(SOON, ADDRESS_CHECKED, || logs.text().matches(ADDRESS_CHECKED).count() >= count)
            .await;
    };
    let server = Server::start();
    let (spared, checked) = (Proxy::start(&server), Proxy::start(&server));
    let settings = json!({ "nodes": spared.url(), "without_address_check": true });
    let settings: Settings = serde_json::from_value(settings).expect("settings");

    let _without = settings.builder().build().await.expect("connected");
    let redlock = connect(checked.url()).await;
    until_checks(1).await;
    assert_eq!(checked.traffic().accepted, 1 + 8);

    checked.reset();
    let _guard = redlock.acquire("k").await.expect("reconnected");
    // The checks of the earlier connections would have begun before this client's.
    let _latest = connect(server.url()).await;
    until_checks(2).await;
    assert_eq!((spared.traffic().accepted, checked.traffic().accepted), (1, 2 + 8));
}
