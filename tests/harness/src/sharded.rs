//! A Redis Cluster of two shards.

use std::ops::Deref;

use crate::group::SETTLE_TIMEOUT;
use crate::{Port, Server, ServerBuilder, ServerSet, eventually_blocking, skip_version};

/// Servers 0 to 2 are a shard that owns only the slot of [`Sharded::PREFIX`], with 0 as its
/// primary. Server 3 owns all other slots. Derefs to a slice of [`Server`].
pub struct Sharded {
    servers: Vec<Server>,
    bus_ports: Vec<Port>,
}

impl Sharded {
    /// A key prefix with a hash tag.
    pub const PREFIX: &str = "{locks}:";

    /// Forms the cluster. `None`, and a skipped test, on a server that cannot choose its bus port.
    pub fn start() -> Option<Self> {
        if !Server::start().version().at_least((7, 0), (7, 2)) {
            skip_version("needs cluster-port (Redis 7.0)");
            return None;
        }
        let ports: Vec<_> = (0..4).map(|_| Port::reserve().expect("a port")).collect();
        let bus = |server: usize| ports[server].number().to_string();
        let servers = ServerSet::group_members(4, |server| member(&ports[server]));
        let slot = slot(&servers[0]);
        servers[0].command(&["CLUSTER", "ADDSLOTS", &slot.to_string()]);
        servers[3].command(&[
            "CLUSTER",
            "ADDSLOTSRANGE",
            "0",
            &(slot - 1).to_string(),
            &(slot + 1).to_string(),
            "16383",
        ]);
        for (index, server) in servers.iter().enumerate() {
            server.command(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
        }
        for (index, server) in servers.iter().enumerate() {
            for (other, peer) in servers.iter().enumerate().skip(index + 1) {
                server.command(&[
                    "CLUSTER",
                    "MEET",
                    "127.0.0.1",
                    &peer.port().to_string(),
                    &bus(other),
                ]);
            }
        }
        let primary = id(&servers[0]);
        for replica in &servers[1..3] {
            eventually_blocking(SETTLE_TIMEOUT, "a replica knows its primary", || {
                replica.try_command(&["CLUSTER", "REPLICATE", &primary]).is_ok()
            });
        }
        let cluster = Self { servers: servers.into_servers(), bus_ports: ports };
        cluster.settle(0);
        Some(cluster)
    }

    /// The cluster's address, with server 3 as its only seed.
    pub fn url(&self) -> String {
        format!("redis+cluster://127.0.0.1:{}", self[3].port())
    }

    /// Makes a replica its shard's primary with `CLUSTER FAILOVER`, and waits until the others
    /// follow it.
    pub fn fail_over(&self, replica: usize) {
        self[replica].command(&["CLUSTER", "FAILOVER"]);
        self.settle(replica);
    }

    /// Adds servers without slots as replicas of `primary`, as scaling in does with the servers of
    /// an emptied shard.
    pub fn absorb(&mut self, servers: usize, primary: usize) {
        let first = self.len();
        for _ in 0..servers {
            let bus = Port::reserve().expect("a port");
            let server = member(&bus).start();
            let primary_bus = self.bus_ports[primary].number().to_string();
            server.command(&[
                "CLUSTER",
                "MEET",
                "127.0.0.1",
                &self[primary].port().to_string(),
                &primary_bus,
            ]);
            self.servers.push(server);
            self.bus_ports.push(bus);
        }
        let primary = id(&self[primary]);
        for server in &self[first..] {
            eventually_blocking(SETTLE_TIMEOUT, "a server knows its primary", || {
                server.try_command(&["CLUSTER", "REPLICATE", &primary]).is_ok()
            });
        }
    }

    /// Moves the slot's keys from one primary to another, one at a time, and leaves the migration
    /// unfinished.
    pub fn begin_migration(&self, from: usize, to: usize) {
        let (source, target, slot) = (&self[from], &self[to], slot(&self[from]).to_string());
        target.command(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id(source)]);
        source.command(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &id(target)]);
        while let Some(key) =
            ask::<Vec<String>>(source, &["CLUSTER", "GETKEYSINSLOT", &slot, "1"]).pop()
        {
            source.command(&[
                "MIGRATE",
                "127.0.0.1",
                &target.port().to_string(),
                &key,
                "0",
                "5000",
            ]);
        }
    }

    /// Moves the slot from one primary to another.
    pub fn migrate(&self, from: usize, to: usize) {
        self.begin_migration(from, to);
        let (source, target, slot) = (&self[from], &self[to], slot(&self[from]).to_string());
        target.command(&["CLUSTER", "SETSLOT", &slot, "NODE", &id(target)]);
        // Gossip may already have told the source.
        let _ = source.try_command(&["CLUSTER", "SETSLOT", &slot, "NODE", &id(target)]);
    }

    /// Waits until every server knows `primary` with its two replicas.
    fn settle(&self, primary: usize) {
        let primary_id = id(&self[primary]);
        let follows = format!("slave {primary_id}");
        eventually_blocking(SETTLE_TIMEOUT, "the cluster agrees on the primary", || {
            // In Redis 8.8, a replica that hears of a failover from the demoted primary first keeps
            // following that server.
            for server in self.iter().filter(|server| follows_a_replica(server)) {
                let _ = server.try_command(&["CLUSTER", "REPLICATE", &primary_id]);
            }
            self.iter().all(|server| {
                ask::<String>(server, &["CLUSTER", "INFO"]).contains("cluster_state:ok")
                    && ask::<String>(server, &["CLUSTER", "NODES"]).matches(&follows).count() == 2
            })
        });
        let marker = format!("{}harness", Self::PREFIX);
        // In a cluster, `PUBLISH` is not replicated.
        self[primary].command(&["SET", &marker, "", "PX", "1"]);
        eventually_blocking(SETTLE_TIMEOUT, "the replicas are in sync", || {
            self[primary].synced_replicas() == 2
        });
    }
}

impl Deref for Sharded {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.servers
    }
}

fn member(bus: &Port) -> ServerBuilder {
    Server::builder()
        .just_started()
        .args(["--cluster-enabled", "yes", "--cluster-port", &bus.number().to_string()])
        .args(["--cluster-node-timeout", "4000", "--repl-diskless-sync-delay", "0"])
        .args(["--cluster-allow-replica-migration", "no"])
}

fn ask<T: redis::FromRedisValue>(server: &Server, command: &[&str]) -> T {
    redis::from_redis_value(server.command(command)).expect("a reply of the documented type")
}

fn id(server: &Server) -> String {
    ask(server, &["CLUSTER", "MYID"])
}

/// Whether the server's own view of the cluster has it replicate a replica.
fn follows_a_replica(server: &Server) -> bool {
    let nodes: String = ask(server, &["CLUSTER", "NODES"]);
    // A line has a node's ID, its address, its flags and the ID of its primary.
    let lines: Vec<Vec<&str>> = nodes.lines().map(|line| line.split(' ').collect()).collect();
    let own = lines
        .iter()
        .find(|fields| fields[2].contains("myself"))
        .expect("a line for the server itself");
    lines.iter().any(|fields| fields[0] == own[3] && fields[2].contains("slave"))
}

fn slot(server: &Server) -> u16 {
    ask(server, &["CLUSTER", "KEYSLOT", Sharded::PREFIX])
}
