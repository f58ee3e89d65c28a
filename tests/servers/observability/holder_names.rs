//! A client's `holder_name` on servers that restrict what it may write.

use clients::{TTL, builder, settled};
use harness::{LogCapture, Server};

/// Extends a named client's lock many times, and checks that this draws no warning and that the
/// node goes on voting. Returns the holder's record.
async fn record_after_extensions(server: &Server) -> Option<String> {
    let (logs, _capturing) = LogCapture::start();
    let redlock = settled(builder([server.url()]).holder_name("web-1")).await;
    let mut guard = redlock.lock("k").await.expect("free");
    let warnings = || logs.text().lines().filter(|line| line.starts_with("WARN")).count();
    let at_the_start = warnings();

    for _ in 0..50 {
        guard.extend(TTL).await.expect("extended");
        assert!(redlock.has_quorum());
    }
    guard.release().await.expect("released");
    let _next = redlock.lock("k").without_waiting().await.expect("free again");

    assert_eq!(warnings(), at_the_start, "{}", logs.text());
    server.command(&["ACL", "SETUSER", "default", "allkeys"]);
    server.get("locks:{locks:k}:redquorum:holder")
}

#[tokio::test]
async fn a_server_that_denies_the_records_key_still_locks() {
    let server = Server::start();
    server.command(&[
        "ACL",
        "SETUSER",
        "default",
        "resetkeys",
        "~locks:k",
        "~locks:redquorum:*",
        "~*:redquorum:l*",
    ]);

    assert_eq!(record_after_extensions(&server).await, None);
    assert!(server.info("errorstats", "errorstat_NOPERM").is_some(), "the client has tried");
}

#[tokio::test]
async fn a_name_needs_no_scripts() {
    let Some(program) = harness::server_where(harness::Version::locks_without_scripts) else {
        return harness::skip("needs Redis 8.12 or Valkey 8.1");
    };
    let server = Server::builder().binary(program).start();
    server.command(&["ACL", "SETUSER", "default", "-@scripting"]);

    let record = record_after_extensions(&server).await.expect("a record");

    assert!(record.ends_with(" web-1"), "{record}");
}
