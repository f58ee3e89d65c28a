//! TLS with trusted and distrusted certificates, TLS to a plain port, and plain connections to a
//! TLS port.

use clients::{SOON, builder, client, ms};
use harness::{Certificate, Server, ServerSet, eventually};
use redis::{Client, ConnectionInfo, IntoConnectionInfo, TlsCertificates};
use redquorum::{AcquireError, BuildError, Health, NodeAddress};

/// Whether the server supports TLS. Reports a skip if not.
pub(super) fn tls_is_there() -> bool {
    let there = Server::supports_tls();
    if !there {
        harness::skip("this server program was built without TLS");
    }
    there
}

/// The address of a server with TLS. The client trusts the server's authority.
fn trusting(server: &Server) -> ConnectionInfo {
    trusting_that_of(server, server)
}

/// The address of a server with TLS. The client trusts the authority of another server.
fn trusting_that_of(other: &Server, server: &Server) -> ConnectionInfo {
    let root_cert = Some(std::fs::read(other.ca()).expect("the authority's certificate"));
    let certificates = TlsCertificates { client_tls: None, root_cert };
    Client::build_with_tls(server.url(), certificates).expect("a url").get_connection_info().clone()
}

/// Nodes with TLS work like any other, also together with plain ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_work_over_tls() {
    if !tls_is_there() {
        return;
    }
    let cluster =
        ServerSet::start_with(
            3,
            |i| if i < 2 { Server::builder().tls() } else { Server::builder() },
        );
    let node = |info: ConnectionInfo| -> NodeAddress {
        redquorum::IntoNode::into_node(info).expect("an address")
    };
    let plain = redquorum::IntoNode::into_node(cluster[2].url()).expect("an address");
    let redlock = client([node(trusting(&cluster[0])), node(trusting(&cluster[1])), plain]).await;

    let mut guard = redlock.try_acquire("k").await.expect("acquired");
    guard.extend(clients::TTL).await.expect("extended");
    cluster.key_on_all("locks:k", SOON).await;
    assert!(guard.report().to_string().contains("tls://127.0.0.1"), "{}", guard.report());
    guard.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;
}

/// The application's own client uses the TLS code of the `redis` crate, and ours its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_client_with_its_own_certificates_connects_beside_ours() {
    if !tls_is_there() {
        return;
    }
    let server = Server::builder().tls().start();
    let own = Client::open(trusting(&server)).expect("a client");
    let by_url = builder([server.url()]).tls_root_certificates_file(server.ca());

    for redlock in [client([own.clone()]).await, clients::connected(by_url).await] {
        let guard = redlock.acquire("k").await.expect("acquired");
        let mut data = own.get_connection().expect("the application's connection");
        assert_eq!(redis::cmd("GET").arg("locks:k").query(&mut data).ok(), guard.value());
        guard.release().await.expect("released");
    }
}

/// A plain connection to a TLS port, TLS to a plain port, and a certificate of an unknown
/// authority. The error names the cause for each node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_mismatches_are_reported_with_their_cause() {
    if !tls_is_there() {
        return;
    }
    let cluster =
        ServerSet::start_with(
            3,
            |i| if i < 2 { Server::builder().tls() } else { Server::builder() },
        );
    let plain_to_tls = cluster[0].url().replace("rediss:", "redis:");
    let distrusted = cluster[1].url();
    let tls_to_plain = cluster[2].url().replace("redis:", "rediss:");
    let nodes = [plain_to_tls, distrusted, tls_to_plain];
    // Loading the platform's roots may take a second in a debug build.
    let budget = ms(5_000);

    // A node's timeout begins when its task first runs. On a busy machine, an equal startup timeout
    // would end before it.
    let built =
        builder(nodes.clone()).connect_timeout(budget).startup_timeout(budget + SOON).build().await;
    let error = built.expect_err("no node can be used");
    let BuildError::NotConnected { connected: 0, trouble, .. } = &error else {
        panic!("{error:?}")
    };
    let troubles: Vec<_> = trouble.as_str().split("; n").collect();
    assert_eq!(troubles.len(), 3, "{trouble}");
    assert!(troubles[0].contains("if the port has TLS"), "{trouble}");
    assert!(troubles[1].to_lowercase().contains("certificate"), "{trouble}");
    // A plain server never replies to a TLS handshake, so the client can only wait for its timeout.
    assert!(troubles[2].contains("tls-port"), "{trouble}");

    let redlock = builder(nodes).build_lazy().expect("a lazy client");
    let deadline = std::time::Instant::now() + 3 * SOON;
    loop {
        let refused = redlock.try_acquire("k").await;
        let Err(AcquireError::NoQuorum { report, .. }) = &refused else { panic!("{refused:?}") };
        let text = report.to_string();
        if text.contains("if the port has TLS") && text.to_lowercase().contains("certificate") {
            break;
        }
        assert!(std::time::Instant::now() < deadline, "{text}");
        tokio::time::sleep(ms(20)).await;
    }
}

/// A server has to prove by its certificate who it is. Another authority, another name and a past
/// date are refused, each with the cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_certificate_is_refused_with_its_cause() {
    if !tls_is_there() {
        return;
    }
    let kinds = [Certificate::Good, Certificate::OtherName, Certificate::Expired];
    let cluster = ServerSet::start_with(3, |i| Server::builder().tls_with(kinds[i]));
    let good = trusting(&cluster[0]);
    for (what, node, cause) in [
        ("another authority", trusting_that_of(&cluster[1], &cluster[0]), "BadSignature"),
        (
            "no authority of this machine's",
            cluster[0].url().as_str().into_connection_info().expect("a url"),
            "UnknownIssuer",
        ),
        ("another name", trusting(&cluster[1]), "not valid for name"),
        ("a date that is over", trusting(&cluster[2]), "expired"),
    ] {
        let redlock = builder([node]).connect_timeout(SOON).build_lazy().expect("a lazy client");
        let trouble = || match &redlock.nodes()[0].health {
            Health::Down(trouble) => trouble.clone(),
            Health::Up => panic!("{what} is accepted"),
            _ => String::new(),
        };
        let told = || trouble().contains(cause);
        eventually(SOON, what, told).await;
    }
    let good = builder([good]).connect_timeout(SOON).build().await.expect("a good one");
    good.lock("k").wait(SOON).await.expect("acquired").release().await.expect("released");
}

/// A server with TLS 1.2 at most works like any other node. One with only older versions is
/// refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_1_2_is_the_minimum_version() {
    if !tls_is_there() {
        return;
    }
    let with = |protocols: &str| Server::builder().tls().args(["--tls-protocols", protocols]);
    let server = with("TLSv1.2").start();
    let redlock = builder([trusting(&server)]).connect_timeout(SOON).build().await.expect("a node");
    redlock.lock("k").wait(SOON).await.expect("acquired").release().await.expect("released");

    // Many builds of the server do not have such old versions.
    let Ok(old) = with("TLSv1.1").try_start() else {
        return harness::skip_version("no server with TLS 1.1");
    };
    let refused = builder([trusting(&old)]).connect_timeout(ms(500)).build().await;
    assert!(matches!(refused, Err(BuildError::NotConnected { .. })), "{refused:?}");
}

/// Not a test, but the process of the next one, in which the platform trusts the server's
/// authority.
#[tokio::test]
#[ignore = "the child process of another test"]
async fn child_process_trusts_the_platform_root_certificates() {
    let Ok(url) = std::env::var("REDQUORUM_CHILD_NODES") else { return };
    let redlock = builder([url]).build().await.expect("the node");
    redlock.try_acquire("k").await.expect("free").release().await.expect("released");

    assert!(
        rustls::crypto::CryptoProvider::get_default().is_none(),
        "that choice is the application's"
    );

    let before = clients::resident();
    let mut most = before;
    for _ in 0..3 {
        redlock.try_acquire("long").await.expect_err("it is held");
        most = most.max(clients::resident());
    }
    assert!(most < before + (16 << 20), "{} MiB more", (most - before) >> 20);
}

/// A node whose certificate is trusted by the platform works like any other, and its reply size is
/// limited as over plain TCP. Other roots of the platform may be broken.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_with_platform_roots_works_and_limits_reply_size() {
    if !tls_is_there() {
        return;
    }
    let cluster = ServerSet::start_with(1, |_| Server::builder().tls());
    cluster[0].command(&["SETRANGE", "locks:long", "20000000", "x"]);
    let mut child = std::process::Command::new(std::env::current_exe().expect("this program"));
    child.args([
        "--exact",
        "security::tls::child_process_trusts_the_platform_root_certificates",
        "--ignored",
        "--nocapture",
    ]);
    child.env("REDQUORUM_CHILD_NODES", cluster[0].url()).env("SSL_CERT_FILE", cluster[0].ca());
    let others = tempfile::tempdir().expect("a directory");
    for (name, content) in [("unreadable.pem", "?"), ("unusable.pem", "AAAA")] {
        let pem = format!("-----BEGIN CERTIFICATE-----\n{content}\n-----END CERTIFICATE-----\n");
        std::fs::write(others.path().join(name), pem).expect("written");
    }
    child.env("SSL_CERT_DIR", others.path());
    let ended = tokio::task::spawn_blocking(move || child.status().expect("another process"));
    assert!(ended.await.expect("no panic").success());
}

/// Certificates that `openssl` makes by default are refused with the cause. The command in the
/// manual makes one that works.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn self_signed_certificates_work_or_get_a_clear_error() {
    if !tls_is_there() {
        return;
    }
    let manual =
        std::fs::read_to_string(harness::top().join("docs/security.md")).expect("the manual");
    let documented =
        manual.split("```").find_map(|block| block.strip_prefix("sh\n")).expect("a command");
    let documented = documented.replace("10.0.0.1", "127.0.0.1");
    let authority = documented.replace("CA:FALSE", "CA:TRUE");
    for (command, cause) in [(&documented, None), (&authority, Some("CA:FALSE"))] {
        let folder = tempfile::tempdir().expect("a folder");
        let made = std::process::Command::new("sh")
            .args(["-c", command])
            .current_dir(&folder)
            .output()
            .expect("sh");
        if made.status.code() == Some(127) {
            return harness::skip("needs openssl");
        }
        assert!(made.status.success(), "{made:?}");
        let [certificate, key] =
            ["node.crt", "node.key"].map(|name| folder.path().join(name).display().to_string());
        let server = Server::builder()
            .tls()
            .args(["--tls-cert-file", &certificate, "--tls-key-file", &key])
            .start();
        let roots = std::fs::read(&certificate).expect("the certificate");

        match (
            clients::builder([server.url()])
                .tls_root_certificates(roots)
                .startup_timeout(clients::FAIL_FAST)
                .build()
                .await,
            cause,
        ) {
            (Ok(_), None) => {}
            (Err(error), Some(cause)) => assert!(format!("{error:#}").contains(cause), "{error:#}"),
            (built, cause) => panic!("{built:?}, expected {cause:?}"),
        }
    }
}
