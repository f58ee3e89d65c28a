//! A primary with replicas, optionally watched by Sentinels.

use std::collections::HashMap;
use std::ops::Deref;
use std::time::Duration;

use crate::{Network, Server, ServerBuilder, ServerSet, eventually_blocking};

/// The user as which replicas and Sentinels connect. Taking away its permissions cuts a server off
/// from its peers, while its clients stay connected.
const PEER: &str = "peer";

/// Generous, because Sentinels suspend their work for 30 s if a loaded machine stalls them.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Servers that replicate from the first one. Derefs to a slice of [`Server`].
pub struct Group {
    // Dropped first, so that they do not react to the end of the servers.
    sentinels: Vec<Server>,
    servers: Vec<Server>,
}

impl Group {
    /// The name under which the Sentinels monitor the group.
    pub const NAME: &str = "locks";

    /// Starts the servers and the Sentinels, and waits until all know each other. Sentinels fail
    /// over after 1.5 s.
    ///
    /// A Sentinel may first ping a new primary a second after the switch. With a limit of one
    /// second, it would depose it.
    pub fn start(servers: usize, sentinels: usize) -> Self {
        Self::start_with(servers, sentinels, "1500", |_, builder| builder)
    }

    /// Like [`start`](Self::start), for tests without a failover. Its Sentinels do not take a busy
    /// machine for a failure.
    pub fn stable(servers: usize, sentinels: usize) -> Self {
        Self::start_with(servers, sentinels, "30000", |_, builder| builder)
    }

    /// Three pods of `network` with default settings. Each has a server and a Sentinel, which
    /// announce the pod's name.
    pub fn in_pods(network: &Network) -> Self {
        let pods = ["pod-0", "pod-1", "pod-2"];
        pods.iter().for_each(|pod| network.plug_in(pod));
        Self::start_with(3, 3, "5000", |index, builder| builder.host(pods[index]))
            .restore_defaults()
    }

    fn start_with(
        servers: usize,
        sentinels: usize,
        down_after_ms: &str,
        place: impl Fn(usize, ServerBuilder) -> ServerBuilder,
    ) -> Self {
        let servers = ServerSet::group_members(servers, |index| place(index, Self::member()));
        let mut group = Self { sentinels: Vec::new(), servers: servers.into_servers() };
        group[1..].iter().for_each(|replica| replica.follow(&group[0]));
        eventually_blocking(SETTLE_TIMEOUT, "the replicas are in sync", || {
            group[0].synced_replicas() == group.len() - 1
        });
        group.sentinels =
            ServerSet::group_members(sentinels, |index| place(index, Server::builder().sentinel()))
                .into_servers();
        let (port, quorum) = (group[0].port().to_string(), (sentinels / 2 + 1).to_string());
        for sentinel in &group.sentinels {
            sentinel.command(&["SENTINEL", "MONITOR", Self::NAME, group[0].host(), &port, &quorum]);
            let settings = [
                "down-after-milliseconds",
                down_after_ms,
                "failover-timeout",
                "4000",
                "auth-user",
                PEER,
                "auth-pass",
                PEER,
            ];
            sentinel.command(&[&["SENTINEL", "SET", Self::NAME][..], &settings].concat());
        }
        let known = format!("slaves={},sentinels={sentinels}", group.len() - 1);
        eventually_blocking(SETTLE_TIMEOUT, "the Sentinels know the group", || {
            group
                .sentinels
                .iter()
                .all(|it| it.info("sentinel", "master0").is_some_and(|line| line.ends_with(&known)))
        });

        // A Sentinel refuses a failover until it has also read its replicas' `INFO`.
        let has_read_replicas = |sentinel: &Server| {
            let reply = sentinel.command(&["SENTINEL", "REPLICAS", Self::NAME]);
            let replicas: Vec<HashMap<String, String>> =
                redis::from_redis_value(reply).expect("a list of replicas");
            replicas.iter().all(|replica| !replica["runid"].is_empty())
        };
        eventually_blocking(SETTLE_TIMEOUT, "the Sentinels have reached the replicas", || {
            group.sentinels.iter().all(has_read_replicas)
        });
        group
    }

    /// Like [`start`](Self::start), with the servers' default settings, and Sentinels that detect a
    /// failure in 5 s.
    pub fn with_defaults(servers: usize, sentinels: usize) -> Self {
        Self::start_with(servers, sentinels, "5000", |_, builder| builder).restore_defaults()
    }

    fn restore_defaults(self) -> Self {
        self.iter().for_each(Server::delay_full_syncs);
        for sentinel in &self.sentinels {
            sentinel.command(&["SENTINEL", "SET", Self::NAME, "failover-timeout", "180000"]);
        }
        self
    }

    /// Waits until every server reports this uptime. A client cannot tell a younger replica from
    /// one that has restarted.
    pub fn until_uptime(&self, uptime: Duration) {
        eventually_blocking(SETTLE_TIMEOUT, "the servers are old enough", || {
            self.iter().all(|server| server.uptime() >= uptime)
        });
    }

    /// Restarts a server empty, as a replica of `primary`, and waits until it has synchronised.
    pub fn rejoin(&self, server: usize, primary: usize) {
        self[server].restart();
        self[server].delay_full_syncs();
        self[server].follow(&self[primary]);
        self[primary].until_replicas(self.len() - 1);
    }

    /// Starts a further replica of `primary`, which is not one of this group's servers.
    pub fn start_replica(&self, primary: usize) -> Server {
        let replica = Self::member().start();
        replica.follow(&self[primary]);
        replica
    }

    fn member() -> ServerBuilder {
        Server::builder()
            .just_started()
            .args(["--user", PEER, "on", ">peer", "~*", "&*", "+@all"])
            .args(["--masteruser", PEER, "--masterauth", PEER, "--repl-diskless-sync-delay", "0"])
    }

    /// The Sentinels.
    pub fn sentinels(&self) -> &[Server] {
        &self.sentinels
    }

    /// The group's address, with all Sentinels. It has a query, so that `&option=…` can be
    /// appended.
    pub fn url(&self) -> String {
        let seeds: Vec<_> =
            self.sentinels.iter().map(|it| format!("{}:{}", it.host(), it.port())).collect();
        format!("redis+sentinel://{}/{}?addr={}", seeds[0], Self::NAME, seeds.join("&addr="))
    }

    /// The index of the server that the first Sentinel names as the primary.
    pub fn primary(&self) -> usize {
        let named = self.sentinels[0].command(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::NAME]);
        let (_, port): (String, u16) = redis::from_redis_value(named).expect("a host and a port");
        self.iter().position(|server| server.port() == port).expect("a server of the group")
    }

    /// Asks the first Sentinel for a failover. It refuses during another one, or without a suitable
    /// replica.
    pub fn try_fail_over(&self) -> bool {
        self.sentinels[0].try_command(&["SENTINEL", "FAILOVER", Self::NAME]).is_ok()
    }

    /// Starts a failover while the primary is healthy.
    pub fn fail_over(&self) {
        eventually_blocking(SETTLE_TIMEOUT, "a Sentinel accepts the failover", || {
            self.try_fail_over()
        });
    }

    /// Cuts a server off from its replicas and the Sentinels, but not from its clients.
    pub fn isolate(&self, server: usize) {
        self[server].command(&["ACL", "SETUSER", PEER, "-@all"]);
        self[server].command(&["CLIENT", "KILL", "USER", PEER]);
    }

    /// Ends [`isolate`](Self::isolate).
    pub fn reconnect(&self, server: usize) {
        self[server].command(&["ACL", "SETUSER", PEER, "+@all"]);
        self[server].command(&["CLIENT", "KILL", "USER", PEER]);
    }

    /// Makes all servers follow the primary that the Sentinels name, sooner than those would.
    /// Returns its index.
    pub fn reunite(&self) -> usize {
        let mut primary = 0;
        eventually_blocking(SETTLE_TIMEOUT, "the group has one primary", || {
            primary = self.primary();
            let leader = &self[primary];
            let is_usable = leader.is_primary();
            self.iter()
                .filter(|server| is_usable && server.port() != leader.port())
                .for_each(|server| server.follow(leader));
            is_usable && leader.synced_replicas() == self.len() - 1
        });
        primary
    }
}

impl Deref for Group {
    type Target = [Server];

    fn deref(&self) -> &[Server] {
        &self.servers
    }
}

impl Server {
    /// Makes it a replica of `primary`.
    pub fn follow(&self, primary: &Server) {
        self.command(&["REPLICAOF", primary.host(), &primary.port().to_string()]);
    }

    /// Restores the default of `repl-diskless-sync-delay`.
    pub fn delay_full_syncs(&self) {
        self.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "5"]);
    }

    /// Waits until it has this many [`synced_replicas`](Self::synced_replicas).
    pub fn until_replicas(&self, count: usize) {
        eventually_blocking(SETTLE_TIMEOUT, "the replicas are in sync", || {
            self.synced_replicas() == count
        });
    }

    /// Takes a backup over the network, as a replica would, with `redis-cli --rdb`.
    pub fn download_snapshot(&self) {
        let mut command = std::process::Command::new("redis-cli");
        command.args(["-p", &self.port().to_string(), "--rdb", "-"]);
        let output = command.output().expect("redis-cli runs");
        assert!(
            output.stdout.len() > 40,
            "no snapshot: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Whether it reports itself as a primary.
    pub fn is_primary(&self) -> bool {
        self.info("replication", "role").as_deref() == Some("master")
    }

    /// How many replicas have finished synchronising with it and acknowledged a write. It makes
    /// that write itself.
    pub fn synced_replicas(&self) -> usize {
        self.command(&["PUBLISH", "harness", ""]);
        let lines = (0..8).map_while(|index| self.info("replication", &format!("slave{index}")));
        lines.filter(|line| line.contains("state=online") && !line.contains("offset=0,")).count()
    }
}
