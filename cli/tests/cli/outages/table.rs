//! The ways in which a node can run and grant no lock.
//!
//! The rows follow the checks that Redis and Valkey make when they accept a connection, and before
//! they execute a command. Then come the states that only this client objects to.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use harness::{
    Group, Network, PREFIX, Proxy, Quirk, Server, ServerBuilder, Sharded, StandIn, server_where,
    skip,
};
use redquorum::Redlock;

use super::service::Service;
use super::witnesses::Sign::{EachRequest, FirstRequest, Probe};
use super::witnesses::{Outage, Sign, Witnesses};
use crate::support::eventually;

fn outage(sign: Sign, error: &'static str, check: &'static str, finding: &'static str) -> Outage {
    Outage { sign, error, finding: (check, finding) }
}

fn row(url: String, begin: impl FnOnce(), end: impl FnOnce(), outage: Outage) {
    let witnesses = Witnesses::of(url);
    begin();
    witnesses.assert_outage(&outage);
    end();
    witnesses.assert_recovery();
}

/// Runs commands that are separated by semicolons.
fn run(server: &Server, commands: &str) {
    for command in commands.split("; ") {
        server.command(&Vec::from_iter(command.split(' ')));
    }
}

/// A row for a server with a password, whose outage begins and ends with these commands.
fn by_commands(begin: &str, end: &str, outage: Outage) {
    let server = Server::builder().args(["--requirepass", "s3cret"]).start();
    row(
        server.url_with(None, Some("s3cret"), 0),
        || run(&server, begin),
        || run(&server, end),
        outage,
    );
}

/// A row for an address that comes to lead to an unsuitable server.
fn by_misdirection(other: ServerBuilder, outage: Outage) {
    let (server, other) = (Server::start(), other.start());
    let proxy = Proxy::start(&server);
    let lead_to = |server| {
        proxy.leads_to(server);
        proxy.reset();
    };
    let end = || {
        // If the same process came back, clients would take the address for a load balancer.
        server.restart();
        lead_to(&server);
    };
    row(proxy.url(), || lead_to(&other), end, outage);
}

/// A row for a command that does not return until the outage ends.
fn by_blocking(server: &Server, command: &str, end: &str, outage: Outage) {
    let mut connection = TcpStream::connect(("127.0.0.1", server.port())).expect("a connection");
    row(
        server.url(),
        || writeln!(connection, "{command}").expect("sent"),
        || run(server, end),
        outage,
    );
}

/// The error of a client that starts now.
fn build_error(url: String) -> String {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime
        .block_on(Redlock::builder().nodes([url]).prefix(PREFIX).build())
        .expect_err("no node")
        .to_string()
}

#[test]
fn too_many_clients() {
    let outage = outage(Probe, "maxclients", "unreachable", "raise its maxclients");
    by_commands(
        "CONFIG SET maxclients 1; CLIENT KILL USER default",
        "CONFIG SET maxclients 100",
        outage,
    );
}

#[test]
fn protected_mode() {
    let Some(network) = Network::enter() else { return };
    // Older servers are not protected if they have a `bind` setting.
    let Some(program) = server_where(|version| version.at_least((7, 0), (0, 0))) else {
        return skip("needs Redis 7");
    };
    network.plug_in("node");
    let server = Server::builder().binary(program).host("node").start();
    let url = format!("redis://node:{}", server.port());
    let begin = || {
        run(&server, "CONFIG SET protected-mode yes; CLIENT KILL USER default");
        let error = build_error(url.clone());
        assert!(error.contains("protected mode") && !error.contains("lazy"), "{error}");
    };
    let outage = outage(Probe, "protected mode", "unreachable", "give the server a password");
    row(url.clone(), begin, || run(&server, "CONFIG SET protected-mode no"), outage);
}

#[test]
fn changed_password() {
    let server = Server::builder().args(["--requirepass", "s3cret"]).start();
    let url = server.url_with(None, Some("s3cret"), 0);
    let begin = || {
        run(&server, "CONFIG SET requirepass other; CLIENT KILL USER default");
        let error = build_error(url.clone());
        assert!(error.contains("rejected the login") && !error.contains("within"), "{error}");
    };
    let outage = outage(Probe, "rejected the login", "denied", "password");
    row(url.clone(), begin, || run(&server, "CONFIG SET requirepass s3cret"), outage);
}

#[test]
fn renamed_set() {
    let other = Server::builder().just_started().args(["--rename-command", "SET", ""]);
    let outage = outage(Probe, "unknown command", "lock-command-refused", "rename-command");
    by_misdirection(other, outage);
}

#[test]
fn forbidden_set() {
    let outage = outage(FirstRequest, "forbids", "lock-command-refused", "refuses SET");
    by_commands("ACL SETUSER default -set", "ACL SETUSER default +set", outage);
}

#[test]
fn forbidden_scripts() {
    let Some(program) = server_where(|version| !version.at_least((8, 4), (8, 1))) else {
        return skip("needs a server without SET IFEQ");
    };
    let server = Server::builder().binary(program).start();
    let set_rule = |rule| run(&server, &format!("ACL SETUSER default {rule}"));
    let outage = outage(FirstRequest, "forbids", "lock-command-refused", "EVAL");
    row(server.url(), || set_rule("-@scripting"), || set_rule("+@all"), outage);
}

#[test]
fn forbidden_keys() {
    let outage = outage(EachRequest, "forbids", "lock-command-refused", "key");
    by_commands("ACL SETUSER default resetkeys ~other:*", "ACL SETUSER default allkeys", outage);
}

#[test]
fn unserved_slot() {
    let Some(cluster) = Sharded::start() else { return };
    let slot = |verb| run(&cluster[0], &format!("CLUSTER {verb} {}", slot_of(&cluster)));
    let outage = outage(Probe, "cluster that is down", "no-primary", "CLUSTERDOWN");
    row(format!("{}?confirm=1", cluster.url()), || slot("DELSLOTS"), || slot("ADDSLOTS"), outage);
}

fn slot_of(cluster: &Sharded) -> u16 {
    redis::from_redis_value(cluster[0].command(&["CLUSTER", "KEYSLOT", Sharded::PREFIX]))
        .expect("a slot")
}

#[test]
fn stuck_slot_migration() {
    let Some(cluster) = Sharded::start() else { return };
    let outage = outage(Probe, "migrating", "no-primary", "--cluster fix");
    row(
        format!("{}?confirm=0", cluster.url()),
        || cluster.begin_migration(0, 3),
        || cluster.migrate(0, 3),
        outage,
    );
}

#[test]
fn slot_on_another_shard() {
    let Some(cluster) = Sharded::start() else { return };
    let witnesses = Witnesses::of(format!("{}?confirm=0", cluster[0].url()));
    cluster.migrate(0, 3);
    witnesses.assert_outage(&outage(Probe, "not connected", "sharded-cluster", "redis+cluster://"));
}

#[test]
fn full_memory() {
    by_commands(
        "CONFIG SET maxmemory 1",
        "CONFIG SET maxmemory 0",
        outage(Probe, "is full", "memory-full", "memory"),
    );
}

/// A row for a hosted server that replies with an error which the client does not know.
fn by_quota(profile: &'static [Quirk], outage: Outage) {
    let hosted = StandIn::start(&[]);
    row(hosted.url(), || hosted.set_profile(profile), || hosted.set_profile(&[]), outage);
}

#[test]
fn exhausted_request_quota() {
    let outage = outage(Probe, "no quorum", "refuses-locks", "max requests");
    by_quota(&[Quirk::RejectsAll("ERR max requests limit exceeded")], outage);
}

#[test]
fn exhausted_storage_quota() {
    let outage = outage(FirstRequest, "no quorum", "refuses-locks", "capacity");
    by_quota(&[Quirk::Rejects(&["SET", "HINCRBY"], "ERR capacity exceeded")], outage);
}

#[test]
fn exhausted_key_quota() {
    let outage = outage(EachRequest, "no quorum", "refuses-locks", "too many keys");
    by_quota(&[Quirk::Rejects(&["SET"], "ERR too many keys")], outage);
}

#[test]
fn failed_disk() {
    let server = Server::start();
    let begin = || {
        let (_, directory): (String, String) =
            redis::from_redis_value(server.command(&["CONFIG", "GET", "dir"])).expect("a setting");
        std::fs::remove_dir_all(directory).expect("removed");
        server.command(&["CONFIG", "SET", "save", "3600 1000000"]);
        server.command(&["BGSAVE"]);
    };
    let end = || run(&server, "CONFIG SET stop-writes-on-bgsave-error no");
    row(server.url(), begin, end, outage(Probe, "disk", "write-stopped", "in its directory on"));
}

#[test]
fn too_few_replicas_to_write() {
    let outage =
        outage(Probe, "min-replicas-to-write", "needs-replicas", "min-replicas-to-write 1");
    by_commands("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0", outage);
}

/// A row for a replica with this setting, whose primary is gone.
fn replica_with(setting: &str) {
    let primary = Server::start();
    primary.kill9();
    let begin = format!("CONFIG SET {setting}; REPLICAOF 127.0.0.1 {}", primary.port());
    by_commands(
        &begin,
        "REPLICAOF NO ONE",
        outage(Probe, "the primary alone", "replica", "is a replica"),
    );
}

#[test]
fn read_only_replica() {
    replica_with("replica-read-only yes");
}

#[test]
fn writable_replica() {
    replica_with("replica-read-only no");
}

#[test]
fn replica_that_serves_no_stale_data() {
    replica_with("replica-serve-stale-data no");
}

#[test]
fn loading() {
    let Some(program) = server_where(|version| version.at_least((7, 0), (0, 0))) else {
        return skip("needs Redis 7");
    };
    let server = Server::builder().binary(program).args(["--enable-debug-command", "yes"]).start();
    // The server replies between keys, and would need over three minutes for all.
    run(
        &server,
        "CONFIG SET rdbcompression no key-load-delay 20000 loading-process-events-interval-bytes 1024",
    );
    run(&server, "DEBUG POPULATE 10000 filler 1024");
    let outage = outage(Probe, "loading", "refuses-locks", "until it has loaded");
    by_blocking(&server, "DEBUG RELOAD", "CONFIG SET key-load-delay 0", outage);
}

#[test]
fn endless_script() {
    let server = Server::builder().args(["--lua-time-limit", "100"]).start();
    let outage = outage(Probe, "busy with a script", "refuses-locks", "end it with SCRIPT KILL");
    by_blocking(&server, "EVAL 'while true do end' 0", "SCRIPT KILL", outage);
}

/// `FAILOVER` and a shutdown that waits for replicas pause writes in the same way.
#[test]
fn paused_writes() {
    let outage = outage(Probe, "no quorum", "refuses-locks", "paused writes");
    by_commands("CLIENT PAUSE 600000 WRITE", "CLIENT UNPAUSE", outage);
}

/// To a client, this is the same as `CLIENT PAUSE … ALL`, which cannot be ended.
#[test]
fn frozen() {
    let server = Server::start();
    row(
        server.url(),
        || server.freeze(),
        || server.thaw(),
        outage(Probe, "no quorum", "unreachable", "no connection within"),
    );
}

#[test]
fn sentinel_in_place_of_a_server() {
    by_misdirection(
        Server::builder().sentinel(),
        outage(Probe, "not connected", "no-primary", "Sentinel"),
    );
}

#[test]
fn sentinel_without_a_primary() {
    let group = Group::stable(2, 1);
    let begin = || {
        run(&group.sentinels()[0], &format!("SENTINEL SET {} quorum 2", Group::NAME));
        group[0].kill9();
    };
    let outage = outage(Probe, "no reachable primary", "no-primary", "is not usable");
    row(group.url(), begin, || group[0].restart(), outage);
}

#[test]
fn last_replica_lost() {
    let group = Group::stable(2, 0);
    let outage =
        outage(Probe, "replica is slow or missing", "unconfirmed", "replica is slow or missing");
    row(
        format!("{}?confirm=1", group[0].url()),
        || group[1].kill9(),
        || group.rejoin(1, 0),
        outage,
    );
}

/// Each failing `WAIT` blocks the connection, so requests pile up inside the client.
#[test]
fn a_missing_replica_is_not_reported_as_overload() {
    let server = Server::start();
    let service = Service::start(
        Redlock::builder().nodes([format!("{}?confirm=1", server.url())]).prefix(PREFIX),
    );
    let names_replica =
        |error: &redquorum::AcquireError| error.to_string().contains("replica is slow or missing");
    eventually("it is connected", || service.request().is_err_and(|error| names_replica(&error)));

    let requests = Vec::from_iter((0..1_000).map(|number| {
        std::thread::sleep(Duration::from_millis(10));
        let request = service.redlock.lock(format!("order:{number}")).wait(Duration::from_secs(2));
        service.runtime.spawn(request.into_future())
    }));

    for request in requests {
        let error =
            service.runtime.block_on(request).expect("no panic").expect_err("not confirmed");
        assert!(names_replica(&error) && !error.is_overload(), "{error:#}");
    }
}
