//! A three-member etcd beside three Redis nodes, with and without fsync. All locks carry a fencing
//! token: etcd's revision is one.

use std::error::Error;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::{Client, LockClient, LockOptions};
use harness::Port;
use redquorum_bench::locker::Locker;
use redquorum_bench::measure::{Entrant, interleave};
use redquorum_bench::nodes::Nodes;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{OURS, RUNTIMES, Row};
use redquorum_bench::settings::Settings;

use crate::DURABLE;

pub const MEMBERS: usize = 3;
const VOLATILE: &str = "no persistence";

pub async fn compare(settings: &Settings) -> Result<Vec<Row>, Box<dyn Error>> {
    let cluster = Cluster::start()?;
    let (etcd, version) = cluster.connect().await?;
    let (durable, volatile) = (Nodes::start_durable(), Nodes::start()?);
    let mut entrants = vec![Entrant::new(&format!("etcd {version}"), DURABLE, MEMBERS, etcd)];
    for (situation, nodes) in [(DURABLE, &durable), (VOLATILE, &volatile)] {
        entrants.push(Entrant::new(
            OURS,
            situation,
            MEMBERS,
            Ours::connect(&nodes.urls(MEMBERS), How::Fenced).await?,
        ));
    }
    let mut rows = Vec::new();
    for tasks in [1, 64] {
        rows.extend(interleave(&volatile, RUNTIMES[0], &entrants, tasks, settings).await);
    }
    Ok(rows)
}

struct Cluster {
    members: Vec<Child>,
    /// The client port and the peer port of each member.
    ports: Vec<(Port, Port)>,
    data: tempfile::TempDir,
}

fn url(port: &Port) -> String {
    format!("http://127.0.0.1:{}", port.number())
}

impl Cluster {
    fn start() -> Result<Self, Box<dyn Error>> {
        let ports = (0..MEMBERS).map(|_| Ok((Port::reserve()?, Port::reserve()?)));
        let ports = ports.collect::<std::io::Result<Vec<_>>>()?;
        let peers: Vec<_> =
            ports.iter().enumerate().map(|(i, (_, peer))| format!("m{i}={}", url(peer))).collect();
        let mut cluster = Self { members: Vec::new(), ports, data: tempfile::tempdir()? };
        for (i, (client, peer)) in cluster.ports.iter().enumerate() {
            let member = Command::new("etcd")
                .args(["--name", &format!("m{i}"), "--initial-cluster", &peers.join(",")])
                .args([
                    "--listen-client-urls",
                    &url(client),
                    "--advertise-client-urls",
                    &url(client),
                ])
                .args([
                    "--listen-peer-urls",
                    &url(peer),
                    "--initial-advertise-peer-urls",
                    &url(peer),
                ])
                .current_dir(&cluster.data)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn();
            cluster.members.push(member.map_err(|error| format!("starting etcd: {error}"))?);
        }
        Ok(cluster)
    }

    /// etcd's best case: a connection to the leader, and one lease for all locks. Also returns the
    /// server's version.
    async fn connect(&self) -> Result<(Etcd, String), Box<dyn Error>> {
        let deadline = Instant::now() + Duration::from_secs(30);
        for (port, _) in self.ports.iter().cycle().take_while(|_| Instant::now() < deadline) {
            let mut client = Client::connect([url(port)], None).await?;
            if let Ok(Ok(status)) =
                tokio::time::timeout(Duration::from_secs(1), client.status()).await
                && status.header().is_some_and(|header| header.member_id() == status.leader())
            {
                let lease = client.lease_grant(86_400, None).await?.id();
                return Ok((
                    Etcd { client: client.lock_client(), lease },
                    status.version().to_owned(),
                ));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err("etcd elected no leader within 30 s".into())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill().and_then(|()| member.wait());
        }
    }
}

#[derive(Clone)]
struct Etcd {
    client: LockClient,
    lease: i64,
}

impl Locker for Etcd {
    type Held = Vec<u8>;

    async fn acquire(&self, key: &str) -> Option<Vec<u8>> {
        let held =
            self.client.clone().lock(key, Some(LockOptions::new().with_lease(self.lease))).await;
        Some(held.ok()?.key().to_vec())
    }

    async fn release(&self, held: Vec<u8>) {
        let _ = self.client.clone().unlock(held).await;
    }
}
