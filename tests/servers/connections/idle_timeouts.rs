//! A server or proxy that closes idle connections sooner than the client probes it.

use clients::{SOON, client};
use harness::{LogCapture, Server, eventually};

#[tokio::test]
async fn an_idle_timeout_is_named_once_and_hides_no_outage() {
    let (logs, _capturing) = LogCapture::start();
    let server = Server::start();
    // With RESP3 and a subscription, the server's own `timeout` would spare the connection.
    server.command(&["ACL", "SETUSER", "default", "resetchannels"]);
    let redlock = client([server.url()]).await;
    server.command(&["CONFIG", "SET", "timeout", "1"]);
    let lines = |text: &str| logs.text().lines().filter(|line| line.contains(text)).count();

    let before = server.total_connections_received();
    eventually(12 * SOON, "five reconnects", || server.total_connections_received() >= before + 5)
        .await;

    assert_eq!(
        (lines("not connected, trying again"), lines("idle timeout")),
        (1, 1),
        "{}",
        logs.text()
    );
    redlock.lock("k").wait(SOON).await.expect("acquired").release().await.expect("released");

    server.kill9();
    eventually(SOON, "the outage is logged", || lines("not connected, trying again") > 1).await;
}
