//! The service can connect through PgBouncer, which by default refuses most start-up parameters.

use std::process::Command;

use harness::ServerSet;
use rustix::process::Signal;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::DEADLINE;
use crate::process::Process;

#[tokio::test]
async fn the_service_adds_no_start_up_parameter() {
    let nodes = ServerSet::durable(1);
    nodes[0].set_old_marker("locks:shop:");
    let pooler = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = pooler.local_addr().expect("an address");
    let mut command = Command::new(env!("CARGO_BIN_EXE_redquorum-service"));
    command.env_clear().envs([
        ("DATABASE_URL", format!("postgres://shop@{address}?sslmode=disable")),
        ("REDQUORUM_NODES", nodes.urls().join(",")),
        ("PROVIDER_URL", format!("http://{address}")),
    ]);
    let _service = Process::start(&mut command, Signal::KILL);

    // The start-up message has its length, the protocol's version, and then names and values.
    let (mut stream, _) =
        timeout(DEADLINE, pooler.accept()).await.expect("in time").expect("a connection");
    let length = stream.read_u32().await.expect("a length");
    stream.read_u32().await.expect("a version");
    let mut parameters = String::new();
    stream.take(u64::from(length) - 8).read_to_string(&mut parameters).await.expect("text");

    let names: Vec<_> = parameters.trim_end_matches('\0').split('\0').step_by(2).collect();
    assert_eq!(names, ["client_encoding", "user"]);
}
