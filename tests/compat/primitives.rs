//! Clients that know only plain locks exclude every primitive, are excluded by it, and can be
//! revoked.

#[path = "../servers/languages/python.rs"]
mod python;

use std::time::Duration;

use clients::{SOON, TTL};
use harness::ServerSet;
use redquorum::{Guard, LockRequest};
use tempfile::TempDir;

use self::python::Python;
use crate::redquorum_on;
use crate::releases::PREVIOUS;

const KEY: &str = "pool:slot:0";

enum Rival {
    Release { nodes: String, folder: TempDir },
    RedisPy(Python),
}

impl Rival {
    /// Whether it succeeds to `acquire`, `extend` or `release`.
    async fn can(&mut self, action: &str) -> bool {
        match (self, action) {
            (Self::RedisPy(python), "acquire") => python.acquire(Duration::ZERO).await,
            (Self::RedisPy(python), "extend") => python.extend().await,
            (Self::RedisPy(python), _) => python.release().await,
            (Self::Release { nodes, folder }, _) => {
                let mut command = redquorum_on(PREVIOUS, nodes);
                command
                    .args(["--no-restart-delay", action, "--parts"])
                    .arg(folder.path().join("parts"));
                if action == "acquire" {
                    command.args([KEY, "--ttl", "60s", "--wait", "0"]);
                }
                let output = command.output().expect("the release runs");
                assert!(matches!(output.status.code(), Some(0 | 75 | 76)), "{output:?}");
                output.status.success()
            }
        }
    }

    async fn takes_turns_with(&mut self, request: LockRequest<impl Guard>, cluster: &ServerSet) {
        assert!(self.can("acquire").await);
        assert!(request.clone().without_waiting().await.unwrap_err().is_contention());
        let waiter = tokio::spawn(request.into_future());
        assert!(self.can("extend").await && !waiter.is_finished() && self.can("release").await);

        let guard = waiter.await.unwrap().unwrap();
        assert!(!self.can("acquire").await, "{guard:?}");
        guard.release().await.unwrap();
        cluster.no_key(&harness::prefixed(KEY), SOON).await;
    }

    async fn meets_every_primitive(mut self, cluster: &ServerSet) {
        let redlock = clients::client(cluster.urls()).await;
        self.takes_turns_with(redlock.lock_all(["a", KEY, "z"]), cluster).await;
        self.takes_turns_with(redlock.semaphore("pool", 1).acquire(), cluster).await;
        self.takes_turns_with(redlock.rw_lock(KEY).read(), cluster).await;
        self.takes_turns_with(redlock.rw_lock(KEY).write(), cluster).await;
        self.takes_turns_with(redlock.election(KEY).campaign("new"), cluster).await;

        assert!(self.can("acquire").await);
        redlock.revoke(KEY, redlock.inspect(KEY).await.unwrap().value().unwrap()).await.unwrap();
        assert!(!self.can("extend").await);
        assert!(redlock.try_acquire(KEY).await.unwrap_err().is_contention());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make compat"]
async fn plain_locks_of_the_previous_release_exclude_every_primitive_on_the_same_key() {
    let cluster = ServerSet::start(5);
    Rival::Release { nodes: cluster.urls().join(","), folder: TempDir::new().unwrap() }
        .meets_every_primitive(&cluster)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make compat"]
async fn redis_py_locks_exclude_every_primitive_on_the_same_key() {
    let (cluster, packages) =
        (ServerSet::start(1), python::packages().expect("run scripts/languages.sh"));
    let key = harness::prefixed(KEY);
    Rival::RedisPy(Python::start(&packages, "lock", &key, TTL, &cluster.urls()).await)
        .meets_every_primitive(&cluster)
        .await;
}
