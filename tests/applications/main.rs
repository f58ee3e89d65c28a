//! The library inside a user's application: beside its choice of TLS, and under its tools.

use std::env;
use std::process::Command;

use harness::{Server, skip};

/// Cargo unifies features, so the application is a workspace of its own, which `scripts/test.sh`
/// builds.
#[test]
fn an_application_with_native_tls_keeps_its_connections_and_locks_over_tls() {
    let Some(application) = env::var_os("REDQUORUM_NATIVE_TLS_APPLICATION") else {
        return skip(
            "needs the application that `make test-all` builds with pkg-config and OpenSSL's headers",
        );
    };
    if !Server::supports_tls() {
        return skip("needs a server with TLS");
    }
    let server = Server::builder().tls().start();

    let output = Command::new(application)
        .arg(server.url())
        .env("SSL_CERT_FILE", server.ca())
        .output()
        .expect("it starts");

    assert!(output.status.success(), "{output:?}");
    assert_eq!(server.get("invoice").as_deref(), Some("paid"));
    assert!(!server.exists("locks:lock"));
}

#[test]
fn a_client_runs_under_valgrind() {
    if Command::new("valgrind").arg("--version").output().is_err() {
        return skip("needs valgrind");
    }
    let server = Server::start();

    let output = Command::new("valgrind")
        .args(["--quiet", "--tool=none"])
        .arg(env::current_exe().expect("this program"))
        .args(["--exact", "child_process_takes_a_lock", "--ignored"])
        .env("REDQUORUM_CHILD_NODES", server.url())
        .output()
        .expect("valgrind starts");

    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}

#[tokio::test]
#[ignore = "the child process of another test"]
async fn child_process_takes_a_lock() -> anyhow::Result<()> {
    // Valgrind translates each function at its first call, which takes seconds in all.
    let building = clients::builder([env::var("REDQUORUM_CHILD_NODES")?]);
    let redlock =
        building.connect_timeout(clients::SOON).reply_timeout(clients::ms(3_000)).build_lazy()?;
    redlock.run("lock", async |_| anyhow::Ok(())).await
}
