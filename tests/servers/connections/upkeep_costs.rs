//! What a client costs a server beside its locks: its start, and its probes.

use std::sync::{Arc, Mutex};

use clients::{SOON, builder, connected, ms};
use harness::Quirk::Reports;
use harness::{PREFIX, Server, StandIn, command_proxy, eventually};
use redquorum::{Redlock, RedlockBuilder};

/// The commands that a client has sent, each as its words joined by spaces.
#[derive(Clone, Default)]
struct Sent(Arc<Mutex<Vec<String>>>);

impl Sent {
    /// Starts a proxy that records them, and returns its address too.
    fn to(server: &Server) -> (Self, String) {
        let sent = Self::default();
        let log = sent.clone();
        let url = command_proxy(server, move |words| {
            let command = String::from_utf8_lossy(&words.join(&b' ')).into_owned();
            log.0.lock().expect("no panic").push(command);
            words
        });
        (sent, url)
    }

    /// Waits for so many further probes, and returns the commands from each to the next.
    async fn probes(&self, count: usize) -> Vec<Vec<String>> {
        let first = self.0.lock().expect("no panic").len();
        let mut probes = Vec::new();
        eventually(SOON, "the probes", || {
            let sent = self.0.lock().expect("no panic");
            let parts = sent[first..].chunk_by(|_, next| next != "TIME");
            probes = parts.skip(1).map(<[_]>::to_vec).collect();
            probes.len() > count
        })
        .await;
        probes.truncate(count);
        probes
    }

    /// The shortest of some probes. A stall of the machine adds a `PING` to one, and a new hour a
    /// `PEXPIRE`.
    async fn usual_probe(&self) -> Vec<String> {
        let probes = self.probes(6).await;
        probes.into_iter().min_by_key(|probe| probe.concat().len()).expect("six")
    }
}

fn starting_with(commands: &[String], start: &str) -> usize {
    commands.iter().filter(|command| command.starts_with(start)).count()
}

/// Probes are further apart than the time for which clients share an entry of the node lists.
fn probing(url: String) -> RedlockBuilder {
    builder([url]).probe_interval(ms(1_100))
}

fn full_cache() -> Server {
    let server = Server::builder().args(["--maxmemory-policy", "volatile-lru"]).start();
    server.command(&["SET", "cached", "page", "EX", "600"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    harness::eventually_blocking(SOON, "the key is evicted", || !server.exists("cached"));
    server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    server
}

fn statistic(server: &Server, field: &str) -> u64 {
    server.info("stats", field).expect("reported").parse().expect("a number")
}

/// The commands and the cache misses of a start with one lock, on a server that has had one.
async fn cost_of_a_start(server: &Server) -> (u64, u64) {
    let start = async || {
        let builder = Redlock::builder().node(server.url()).prefix(PREFIX).ttl(ms(2_000));
        let redlock = builder.probe_interval(clients::NEVER).build().await.expect("connected");
        redlock.acquire("k").await.expect("free").release().await.expect("released");
        redlock.close(SOON).await;
    };
    start().await;

    // One start in 1,024 also rewrites the marker.
    let mut costs = Vec::new();
    for _ in 0..3 {
        server.command(&["CONFIG", "RESETSTAT"]);
        start().await;
        // The reset is a command too.
        let commands = statistic(server, "total_commands_processed") - 1;
        costs.push((commands, statistic(server, "keyspace_misses")));
    }
    costs.into_iter().min().expect("three")
}

#[tokio::test]
async fn a_start_with_one_lock_takes_58_commands_and_6_cache_misses() {
    let server = Server::start();
    if !server.version().at_least((7, 0), (0, 0)) {
        return harness::skip_version("needs redis.acl_check_cmd (Redis 7.0)");
    }

    let (commands, misses) = cost_of_a_start(&server).await;
    assert!(commands <= 58 && misses <= 6, "{commands} commands, {misses} misses");

    let (commands, misses) = cost_of_a_start(&full_cache()).await;
    assert!(commands <= 66 && misses <= 6, "on a cache: {commands} commands, {misses} misses");
}

#[tokio::test]
async fn a_probe_takes_13_commands_of_which_two_write() {
    let server = Server::start();
    let (sent, url) = Sent::to(&server);
    let redlock = connected(probing(url)).await;
    drop(redlock.acquire("k").await.expect("free"));

    let probe = sent.usual_probe().await;

    assert_eq!(probe.len(), 13, "{probe:#?}");
    let writes = ["HINCRBY", "ZADD", "PEXPIRE", "SET"].map(|name| starting_with(&probe, name));
    assert_eq!(writes, [1, 1, 0, 0], "{probe:#?}");
}

#[tokio::test]
async fn a_record_of_node_lists_that_was_lost_comes_back_with_its_ttl() {
    const LISTS: &str = "locks:redquorum:lists";
    let server = Arc::new(Server::start());
    let (deleter, is_armed) = (server.clone(), Arc::new(Mutex::new(false)));
    let trap = is_armed.clone();
    // The set goes between a probe's reading and its write.
    let url = command_proxy(&server, move |words| {
        if words[0] == b"ZADD" && std::mem::take(&mut *trap.lock().expect("no panic")) {
            deleter.command(&["DEL", LISTS]);
        }
        words
    });
    let redlock = connected(probing(url)).await;
    drop(redlock.acquire("k").await.expect("free"));

    *is_armed.lock().expect("no panic") = true;
    eventually(SOON, "the set is deleted", || !*is_armed.lock().expect("no panic")).await;

    let has_ttl = || server.pttl(LISTS).is_some_and(|ttl| ttl != std::time::Duration::MAX);
    eventually(SOON, "the set is back", has_ttl).await;
}

#[tokio::test]
async fn a_probe_sends_the_ledgers_script_only_if_the_server_has_lost_it() {
    let server = full_cache();
    let (sent, url) = Sent::to(&server);
    let _redlock = connected(builder([url]).without_restart_delay().probe_interval(ms(200))).await;

    let probe = sent.usual_probe().await;
    assert_eq!(starting_with(&probe, "EVAL "), 0, "{probe:#?}");
    let misses = statistic(&server, "keyspace_misses");
    sent.probes(2).await;
    assert_eq!(statistic(&server, "keyspace_misses"), misses);

    server.command(&["SCRIPT", "FLUSH"]);
    server.command(&["DEL", "locks:redquorum:ledger"]);
    sent.probes(1).await;
    assert!(server.exists("locks:redquorum:ledger"), "the next probe begins it again");
}

#[tokio::test]
async fn a_probe_reads_the_eviction_settings_alone_while_the_server_allows_that() {
    let server = Server::start();
    if !server.version().at_least((7, 0), (0, 0)) {
        return harness::skip_version("needs CONFIG GET with several names (Redis 7.0)");
    }
    let (sent, url) = Sent::to(&server);
    let redlock = connected(builder([url]).probe_interval(ms(200))).await;
    let policy = || redlock.nodes()[0].eviction_policy.clone().expect("a policy");

    assert_eq!(starting_with(&sent.usual_probe().await, "INFO memory"), 0);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    sent.probes(2).await;
    assert_eq!(&*policy(), "volatile-lru");

    server.command(&["ACL", "SETUSER", "default", "-config", "+config|set"]);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]);
    sent.probes(3).await;
    assert_eq!(&*policy(), "volatile-ttl");
    assert_eq!(starting_with(&sent.probes(2).await.concat(), "CONFIG"), 0);
}

#[tokio::test]
async fn eviction_settings_that_info_contradicts_are_not_believed() {
    let node = StandIn::before(Server::start(), &[Reports("maxmemory_policy", "volatile-lru")]);
    let redlock = connected(builder([node.url()]).probe_interval(ms(100))).await;

    let probes = node.server.commandstats("time");
    eventually(SOON, "some probes", || node.server.commandstats("time") > probes + 4).await;

    assert_eq!(redlock.nodes()[0].eviction_policy.as_deref(), Some("volatile-lru"));
}
