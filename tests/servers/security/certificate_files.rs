//! Certificate files that change while a client runs. The client presents the server's own
//! certificate, which the server trusts.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clients::undelayed::builder;
use clients::{SOON, TTL};
use harness::{LogCapture, PREFIX, Proxy, Server, eventually};
use redquorum::{BuildError, Health, Redlock, Settings};
use serde_json::json;

use super::tls::tls_is_there;

fn server() -> Server {
    Server::builder().tls().aof().args(["--tls-auth-clients", "yes"]).start()
}

fn files(server: &Server) -> [PathBuf; 3] {
    ["ca.pem", "server.pem", "server.key"].map(|name| server.ca().with_file_name(name))
}

/// Each handshake costs the server a signature, and cannot succeed until a file changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_a_wrong_certificate_backs_off_and_recovers() {
    if !tls_is_there() {
        return;
    }
    let (server, other) = (server(), server());
    let recovers_from = async |wrong: &[usize]| {
        let proxy = Proxy::start(&server);
        let folder = tempfile::tempdir().expect("a folder");
        let paths = ["ca", "cert", "key"].map(|name| folder.path().join(name));
        let install = |from: &Server, index: usize| {
            fs::copy(&files(from)[index], &paths[index]).expect("a copy")
        };
        for index in 0..paths.len() {
            install(if wrong.contains(&index) { &other } else { &server }, index);
        }
        let began = Instant::now();
        let builder = builder([proxy.url()]).tls_root_certificates_file(&paths[0]);
        let redlock =
            builder.tls_client_certificate_files(&paths[1], &paths[2]).build_lazy().expect("lazy");

        tokio::time::sleep(Duration::from_secs(10)).await;
        // The pause reaches its cap of nearly 2 s after five attempts.
        let attempts = proxy.traffic().accepted;
        assert!(
            attempts <= 6 + began.elapsed().as_secs(),
            "{attempts} attempts with the wrong files {wrong:?}"
        );

        for index in wrong {
            install(&server, *index);
        }
        eventually(SOON, "it connects", || redlock.nodes()[0].health == Health::Up).await;
    };
    tokio::join!(recovers_from(&[0]), recovers_from(&[1, 2]));
}

/// After this, none of the old files allows a connection.
async fn renew_and_restart(server: &Server, redlock: &Redlock) {
    server.renew_certificates();
    server.restart();
    let run_id = server.info("server", "run_id");
    eventually(SOON, "the client connects with the renewed files", || {
        let node = redlock.nodes().remove(0);
        node.health == Health::Up && node.run_id.as_deref() == run_id.as_deref()
    })
    .await;
}

#[tokio::test]
async fn a_held_lock_survives_the_renewal_of_all_certificates() {
    if !tls_is_there() {
        return;
    }
    let server = server();
    let [roots, chain, key] = files(&server);
    let settings =
        json!({ "nodes": server.url(), "tls_roots": roots, "tls_cert": chain, "tls-key": key });
    let settings: Settings = serde_json::from_value(settings).expect("valid");
    let redlock = settings.builder().prefix(PREFIX).ttl(TTL).build().await.expect("connected");
    let mut guard = redlock.acquire("k").await.expect("free");

    renew_and_restart(&server, &redlock).await;

    guard.extend(TTL).await.expect("still held");
}

#[tokio::test]
async fn an_unusable_file_leaves_the_last_good_one_in_use_with_one_warning() {
    if !tls_is_there() {
        return;
    }
    let server = server();
    let [roots, chain, key] = files(&server);
    let (log, _capturing) = LogCapture::start();
    let builder = builder([server.url()]).tls_root_certificates_file(&roots);
    let builder = builder.tls_client_certificate_files(&chain, &key);
    let redlock = builder.clone().build().await.expect("connected");
    let read = |path| fs::read_to_string(path).expect("a file");
    let old_key = read(&key);
    renew_and_restart(&server, &redlock).await;

    for (path, contents, cause) in [
        (&chain, Some(&read(&chain)[..200]), "not a certificate in PEM format"),
        (&key, Some(&read(&key)[..100]), "not an unencrypted private key"),
        (&key, Some(&old_key), "cannot be used together"),
        (&key, None, "server.key cannot be used"),
        (&roots, Some(""), "not certificates in PEM format"),
    ] {
        let good = read(path);
        match contents {
            Some(contents) => fs::write(path, contents).expect("written"),
            None => fs::remove_file(path).expect("removed"),
        }
        for _ in 0..3 {
            builder.clone().build().await.expect(cause);
        }
        assert_eq!(log.text().matches(cause).count(), 1, "{}", log.text());
        fs::write(path, good).expect("written");
    }
    assert!(!log.text().contains(read(&key).lines().nth(1).expect("the key's data")));
}

#[tokio::test]
async fn a_file_that_breaks_again_in_the_same_way_is_reported_again() {
    if !tls_is_there() {
        return;
    }
    let server = Server::builder().tls().start();
    let good = fs::read(server.ca()).expect("a file");
    let (log, _capturing) = LogCapture::start();
    let builder = builder([server.url()]).tls_root_certificates_file(server.ca());

    for (contents, warnings) in [(&[][..], 1), (&good, 1), (&[], 2)] {
        fs::write(server.ca(), contents).expect("written");
        // A slow read of the file serves only the next connection.
        for _ in 0..3 {
            builder.clone().build().await.expect("the last good file is used");
        }
        assert_eq!(
            log.text().matches("a TLS file is unusable").count(),
            warnings,
            "{}",
            log.text()
        );
    }
}

#[tokio::test]
async fn a_file_that_is_unusable_from_the_start_fails_the_build() {
    let folder = tempfile::tempdir().expect("a folder");
    let [missing, empty, huge] =
        ["missing.pem", "empty.pem", "huge.pem"].map(|name| folder.path().join(name));
    fs::write(&empty, "").expect("written");
    fs::File::create(&huge).and_then(|file| file.set_len(5 << 20)).expect("written");
    for (settings, cause) in [
        (json!({ "tls_roots": missing }), "missing.pem cannot be used"),
        (json!({ "tls_roots": folder.path() }), "must be a regular file"),
        (json!({ "tls_roots": huge }), "larger than the limit"),
        (json!({ "tls_cert": empty }), "empty.pem"),
        (json!({ "tls_key": empty }), "without tls_cert"),
        (
            json!({ "tls_cert": empty, "tls_key": "-----BEGIN PRIVATE KEY-----\nZebra" }),
            "not its contents",
        ),
    ] {
        let settings: Settings = serde_json::from_value(settings).expect("valid");
        let built = settings.builder().build().await;
        let Err(BuildError::MalformedCertificate { reason, .. }) = built else {
            panic!("{built:?}")
        };
        assert!(reason.contains(cause) && !reason.contains("Zebra"), "{reason}");
    }
}

/// Windows editors begin a file with a byte order mark, and `cat` moves it into the middle of a
/// bundle.
#[tokio::test]
async fn byte_order_marks_in_keys_certificates_and_bundles_are_ignored() {
    if !tls_is_there() {
        return;
    }
    let (server, other) = (server(), server());
    let marked = |path: PathBuf| format!("\u{feff}{}", fs::read_to_string(path).expect("a file"));
    let [root, chain, key] = files(&server).map(marked);
    let bundle = marked(other.ca().to_owned()) + &root;
    let combined = format!("{}{chain}", key.trim_end());

    for (roots, chain, key) in [(&root, &chain, &key), (&bundle, &combined, &combined)] {
        let builder = builder([server.url()]).tls_root_certificates(roots.as_bytes());
        builder
            .tls_client_certificate(chain.as_bytes(), key.as_bytes())
            .build()
            .await
            .expect("connected");
    }
}
