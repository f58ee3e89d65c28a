//! The option `tls_name`, for a server whose certificate lacks the host of its address.

use std::fs;

use clients::undelayed::builder;
use clients::{FAIL_FAST, SOON};
use harness::{Certificate, Group, LogCapture, PREFIX, Proxy, Server, eventually};
use redquorum::{BuildError, Health, IntoNode, Redlock, Settings};
use serde_json::json;

use super::tls::tls_is_there;

/// The only name of [`Certificate::OtherName`].
const NAME: &str = "elsewhere.example";

async fn assert_locks(redlock: &Redlock) {
    redlock.lock("k").wait(SOON).await.expect("acquired").release().await.expect("released");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_is_verified_in_place_of_a_tunnels_host() {
    if !tls_is_there() {
        return;
    }
    let server = Server::builder().tls_with(Certificate::OtherName).start();
    let tunnel = Proxy::start(&server);
    let url = format!("{}?tls_name={NAME}", tunnel.url());

    let redlock =
        builder([&url]).tls_root_certificates_file(server.ca()).build().await.expect("verified");
    assert_locks(&redlock).await;

    let settings: Settings =
        serde_json::from_value(json!({ "nodes": [url], "tls_roots": server.ca() }))
            .expect("settings");
    assert_locks(&settings.builder().prefix(PREFIX).build().await.expect("verified")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_weakens_no_check() {
    if !tls_is_there() {
        return;
    }
    let (server, other) = (Server::builder().tls().start(), Server::builder().tls().start());
    // The certificate has the address's host, which no longer counts.
    for (name, authority, cause) in
        [(NAME, &server, "not valid for name"), ("localhost", &other, "Signature")]
    {
        let builder = builder([format!("{}?tls_name={name}", server.url())]);
        let redlock =
            builder.tls_root_certificates_file(authority.ca()).build_lazy().expect("lazy");
        let is_refused =
            || matches!(&redlock.nodes()[0].health, Health::Down(why) if why.contains(cause));
        eventually(SOON, cause, is_refused).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_applies_to_the_seeds_and_to_the_servers_that_they_announce() {
    if !tls_is_there() {
        return;
    }
    for (certificate, is_valid) in [(Certificate::OtherName, true), (Certificate::Good, false)] {
        let server = Server::builder().tls_with(certificate).start();
        let sentinel = Server::builder().tls_with(Certificate::OtherName).sentinel().start();
        sentinel.command(&[
            "SENTINEL",
            "MONITOR",
            Group::NAME,
            "127.0.0.1",
            &server.port().to_string(),
            "9",
        ]);
        let roots =
            [&sentinel, &server].map(|it| fs::read(it.ca()).expect("the authority")).concat();
        let url = format!(
            "rediss+sentinel://localhost:{}/{}?confirm=0&tls_name={NAME}",
            sentinel.port(),
            Group::NAME
        );
        let builder = builder([url]).tls_root_certificates(roots);

        if is_valid {
            assert_locks(&builder.build().await.expect("verified")).await;
        } else {
            let redlock = builder.startup_timeout(FAIL_FAST).build_lazy().expect("lazy");
            let trouble = || redlock.nodes()[0].health.to_string();
            eventually(SOON, "the primary is refused", || trouble().contains("not valid for name"))
                .await;
        }
    }
}

#[test]
fn a_misplaced_or_malformed_name_is_refused() {
    for (address, cause) in [
        ("redis://a?tls_name=b", "tls_name needs TLS"),
        ("a:6379?tls_name=b", "tls_name needs TLS"),
        ("unix:///a?tls_name=b", "tls_name needs TLS"),
        ("redis+sentinel://a/main?tls_name=b", "tls_name needs TLS"),
        ("rediss://a?tls_name=", "tls_name must be"),
        ("rediss://a?tls_name=*.example", "tls_name must be"),
        ("rediss://a?tls_name=b:6379", "tls_name must be"),
        ("rediss://a?tls_name=b%0Ac", "tls_name must be"),
        ("rediss://a?tls_name=b&tls_name=c", "twice"),
        ("rediss://a?tls_server_name=b", "tls_name="),
    ] {
        let Err(BuildError::MalformedUrl { reason, .. }) = address.into_node() else {
            panic!("{address}")
        };
        assert!(reason.contains(cause), "{address}: {reason}");
    }
}

#[test]
fn the_name_stays_in_the_shown_address() {
    for (address, shown) in [
        (
            "rediss://:secret@10.0.0.1/2?TLS-NAME=Locks.Example",
            "rediss://10.0.0.1:6379/2?tls_name=locks.example",
        ),
        ("rediss://a?tls_name=10.0.0.1#insecure", "rediss://a:6379?tls_name=10.0.0.1#insecure"),
        ("rediss+cluster://a,b?tls_name=c", "rediss+cluster://a:6379?addr=b:6379&tls_name=c"),
    ] {
        assert_eq!(address.into_node().expect("valid").redacted_url(), shown);
    }
}

#[test]
fn sni_is_ignored_with_a_pointer_to_the_option() {
    let (logs, _capturing) = LogCapture::start();

    let node = "rediss://a?sni=b".into_node().expect("valid");

    assert_eq!(node.redacted_url(), "rediss://a:6379");
    assert!(
        logs.text().contains("no effect") && logs.text().contains("tls_name="),
        "{}",
        logs.text()
    );
}

/// A gateway may lead each name to another server, whose locks the next list would then lack.
#[tokio::test]
async fn a_change_of_nodes_cannot_change_only_the_name() {
    let gateway = harness::Port::reserve().expect("a port");
    let url = |query: &str| format!("rediss://localhost:{}{query}", gateway.number());
    let assert_advises = |error: String| {
        assert!(error.contains("tls_name") && error.contains("host name"), "{error}");
    };

    for (old, new) in
        [("?tls_name=old", "?tls_name=new"), ("", "?tls_name=new"), ("?tls_name=old", "")]
    {
        let (old, new) = ([url(old)], [url(new)]);
        assert_advises(
            builder(&old).next_nodes(&new).build_lazy().expect_err("refused").to_string(),
        );

        let redlock = builder(&old).build_lazy().expect("one list");
        assert_advises(redlock.change_nodes(&old, &new).await.expect_err("refused").to_string());
        assert_advises(redlock.change_nodes(&new, &new).await.expect_err("refused").to_string());
    }

    for (one, same) in [("?tls_name=old", "?tls_name=OLD"), ("", "?tls_name=localhost")] {
        builder([url(one)]).next_nodes([url(same)]).build_lazy().expect("the same name");
    }
}
