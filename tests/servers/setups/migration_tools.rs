//! A tool that follows a primary, and acknowledges its writes as a replica does.

use std::io::Write;
use std::net::TcpStream;
use std::thread;

use clients::{SOON, ms};
use harness::{Group, PREFIX, Server, eventually};
use redquorum::Redlock;

/// Follows `primary` until that ends, and acknowledges everything.
fn attach_tool(primary: &Server) {
    let mut link = TcpStream::connect(("127.0.0.1", primary.port())).expect("connected");
    link.write_all(b"PSYNC ? -1\r\n").expect("written");
    let mut writes = link.try_clone().expect("a socket");
    thread::spawn(move || std::io::copy(&mut writes, &mut std::io::sink()));
    thread::spawn(move || {
        while link.write_all(b"REPLCONF ACK 999999999999\r\n").is_ok() {
            thread::sleep(ms(100));
        }
    });
}

#[tokio::test]
async fn a_migration_tool_does_not_confirm_a_primary_that_its_replicas_have_left() {
    let group = Group::start(3, 0);
    attach_tool(&group[0]);
    eventually(2 * SOON, "the tool follows", || group[0].synced_replicas() == 3).await;
    // Without the restart delay, only the confirmation can refuse a lock.
    let builder = Redlock::builder()
        .node(group[0].url() + "?confirm=1")
        .prefix(PREFIX)
        .without_restart_delay()
        .build_lazy();
    let before = builder.expect("valid settings");
    before.acquire("healthy").await.expect("confirmed").release().await.expect("released");

    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    group[2].command(&["REPLICAOF", "127.0.0.1", &group[1].port().to_string()]);
    eventually(SOON, "only the tool is left", || group[0].synced_replicas() == 1).await;

    let after = Redlock::builder()
        .node(group[0].url() + "?confirm=1")
        .prefix(PREFIX)
        .without_restart_delay();
    let after = after.build_lazy().expect("valid settings");
    let error = after.lock("k").wait(ms(2_000)).await.expect_err("the primary is cut off");
    assert!(format!("{error:#}").contains("0 of the 1 required replicas"), "{error:#}");
    // A replica with only a TLS port can look just like the tool.
    let advice = format!("{error:#}");
    assert!(advice.contains("127.0.0.1:0") && advice.contains("replica-announce-port"), "{advice}");
}
