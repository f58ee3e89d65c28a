//! Host names that get another address, or have several.
//!
//! Each test needs a hosts file of its own. So it runs itself again in a mount namespace, in which such a file can cover the
//! system's for one process. If the system allows no namespace, the test says so and is skipped.

#![cfg(target_os = "linux")]

use std::path::Path;
use std::process::Command;

use clients::{SLACK, SOON, connected, ms, sets, until_votes};
use harness::{Cluster, Server, eventually};
use redquorum::Outcome;

/// Set for the run inside the namespace: the path of its hosts file.
const INSIDE: &str = "REDQUORUM_TEST_HOSTS";

const NAME: &str = "node.redquorum.test";

/// The name is resolved for each connection. After it moved, the server at the new address votes.
#[test]
fn a_name_that_moves_is_followed() {
    with_hosts_file("connections::dns::a_name_that_moves_is_followed", follow);
}

/// One Sentinel behind a name is not enough to mislead or block a client, even if it is the first.
#[test]
fn each_address_of_a_name_is_a_seed() {
    with_hosts_file("connections::dns::each_address_of_a_name_is_a_seed", async |hosts| {
        let (ours, theirs) = (Server::start(), Server::start());
        let first = Server::builder().sentinel().start();
        let port = first.port().to_string();
        let others = ["127.0.0.2", "127.0.0.3"]
            .map(|ip| Server::builder().sentinel().args(["--bind", ip, "--port", &port]).start());
        for (sentinel, primary) in [(&first, &theirs), (&others[0], &ours), (&others[1], &ours)] {
            sentinel.command(&[
                "SENTINEL",
                "MONITOR",
                "locks",
                "127.0.0.1",
                &primary.port().to_string(),
                "9",
            ]);
        }
        let lines: String = (1..=3).map(|host| format!("127.0.0.{host} {NAME}\n")).collect();
        std::fs::write(hosts, lines).expect("write the host names");
        let url = format!("redis+sentinel://{NAME}:{port}/locks?confirm=0");

        for key in ["stale", "hung"] {
            let redlock = connected(clients::undelayed::builder([url.clone()])).await;
            let _guard = redlock.acquire(key).await.expect("free");
            assert!(ours.exists(key), "{key}");
            if key == "stale" {
                first.freeze();
            }
        }
    });
}

/// Runs `test`, which has this whole `name`, with a hosts file of its own.
fn with_hosts_file(name: &str, test: impl AsyncFnOnce(&Path)) {
    if let Some(hosts) = std::env::var_os(INSIDE) {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        return runtime.block_on(test(Path::new(&hosts)));
    }
    let dir = tempfile::tempdir().expect("a directory");
    let hosts = dir.path().join("hosts");
    write(&hosts, "127.0.0.1");
    let script = r#"mount --bind "$0" /etc/hosts && grep -q redquorum /etc/hosts || exit 77; exec "$@""#;
    let namespace = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", script])
        .arg(&hosts)
        .arg(std::env::current_exe().expect("this program"))
        .args(["--exact", "--nocapture", name])
        // Without it, the C library may return only a name's first line.
        .env("RESOLV_MULTI", "on")
        .env(INSIDE, &hosts)
        .output();
    match namespace {
        Ok(output) if output.status.success() => {}
        Ok(output) if String::from_utf8_lossy(&output.stdout).contains("running 1 test") => {
            let (out, err) =
                (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            panic!("the run inside failed:\n{out}\n{err}");
        }
        refused => harness::skip(&format!("no mount namespace here: {refused:?}")),
    }
}

fn write(hosts: &Path, address: &str) {
    std::fs::write(hosts, format!("127.0.0.1 localhost\n{address} {NAME}\n")).expect("write the host names");
}

async fn follow(hosts: &Path) {
    use clients::undelayed::builder;
    let cluster = Cluster::start(3);
    let port = cluster[0].port().to_string();
    let second = Server::builder().just_started().args(["--bind", "127.0.0.2", "--port", &port]).start();
    let nodes = [format!("redis://{NAME}:{port}"), cluster[1].url(), cluster[2].url()];
    let redlock = connected(builder(nodes)).await;
    assert_eq!(sets(&second), 0);

    write(hosts, "127.0.0.2");
    cluster[0].kill9();
    eventually(SOON, "the other server votes", || {
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(async { drop(redlock.try_acquire("k").await) })
        });
        sets(&second) > 0
    })
    .await;
    let (back, seen) =
        (until_votes(&redlock, |outcomes| outcomes[0] == Outcome::Granted).await, sets(&second));
    assert!(back < ms(2_000) + SLACK && seen > 0, "{back:?}, {seen}");
    second.kill9();
}
