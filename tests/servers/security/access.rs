//! Access to servers: users, passwords, databases, sockets, old protocols, and missing ACL
//! permissions.

use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::time::Duration;

use clients::{SOON, TTL, builder, client, connected, ms, until_waiting};
use futures::StreamExt as _;

use harness::{Server, ServerSet, eventually};
use redis::Value;
use redquorum::{AcquireError, Redlock, ReleaseError};

/// Acquires, extends and releases, and checks that no key is left.
async fn round_trip(redlock: &Redlock, key: &str) {
    let mut guard = redlock.try_acquire(key).await.unwrap_or_else(|error| panic!("{error}"));
    guard.extend(TTL).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(guard.is_valid());
    // This also covers an acquire of a held lock, which uses a script.
    let refused = redlock.lock(key).wait(ms(100)).await;
    assert!(refused.as_ref().is_err_and(AcquireError::is_contention), "{refused:?}");
    guard.release().await.unwrap_or_else(|error| panic!("{error}"));
}

/// Gives a user of every server exactly these access rules.
fn set_user<'a>(cluster: &ServerSet, name: &'a str, rules: impl IntoIterator<Item = &'a str>) {
    let command: Vec<_> = ["ACL", "SETUSER", name, "reset"].into_iter().chain(rules).collect();
    cluster.command(&command);
}

/// The same for the user whose addresses are [`urls_of_user`].
fn user(cluster: &ServerSet, rules: &[&str]) {
    set_user(cluster, "app", ["on", ">s3cret"].iter().chain(rules).copied());
}

/// A server that does not know HELLO is spoken to in the old protocol.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_falls_back_to_resp2_without_hello() {
    use clients::undelayed::client;
    let cluster = ServerSet::start_with(3, |_| {
        Server::builder().args(["--rename-command", "HELLO", "", "--requirepass", "p@ss/w:rd %"])
    });
    let redlock =
        client(cluster.iter().map(|server| server.url_with(None, Some("p@ss/w:rd %"), 2))).await;

    round_trip(&redlock, "k").await;

    // The marker and the record of lists stay.
    let is_free = |stats: String| stats.starts_with("keys=2,expires=1");
    let free = || cluster.iter().all(|server| server.info("keyspace", "db2").is_some_and(is_free));
    eventually(SOON, "no key is left", free).await;
    cluster[0].restart();
    clients::all_vote(&redlock).await;
}

/// A plain lock needs only SET, scripts, and the commands that the scripts call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_lock_needs_few_permissions() {
    use clients::undelayed::builder;
    let cluster = ServerSet::start(3);
    for rules in [
        &["~*", "+@all", "-client", "-info"][..],
        &["~*", "+@all", "-client", "-info", "-script", "-ping"],
        &["~*", "+set", "+get", "+del", "+pexpire", "+evalsha", "+eval"],
        &["~*", "+set", "+get", "+del", "+pexpire", "+eval", "+hello"],
        &["~app:*", "+@all"],
    ] {
        let mut rules = rules.to_vec();
        if !cluster[0].version().at_least((7, 0), (0, 0)) {
            rules.push("+pttl");
        }
        user(&cluster, &rules);
        // Most of these users cannot see whether a server has replicas.
        let urls = cluster.urls_as("app", "s3cret").into_iter().map(|url| url + "?confirm=0");
        let redlock = connected(builder(urls).prefix("app:")).await;
        round_trip(&redlock, "k").await;
        eventually(SOON, "no key is left", || clients::keys_left(&cluster) == 0).await;
        cluster.command(&["SCRIPT", "FLUSH"]);
    }
}

/// A user who may not use the server's own compare-and-delete releases by script. An attempt right
/// behind the release finds the lock free.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_released_by_script_is_free_for_the_next_attempt() {
    let cluster = ServerSet::start(3);
    let mut rules = vec!["~*", "&*", "+@all"];
    rules.extend(["-delex", "-delifeq"].iter().filter(|rule| knows(&cluster[0], rule)));
    user(&cluster, &rules);
    let redlock = builder(cluster.urls_as("app", "s3cret")).build().await.expect("nodes");
    let is_up = |node: &redquorum::NodeStatus| node.health == redquorum::Health::Up;
    eventually(SOON, "all are connected", || redlock.nodes().iter().all(is_up)).await;

    // The first release of each connection.
    drop(redlock.try_acquire("k").await.expect("free"));
    let next = redlock.try_acquire("k").await.expect("free again");

    next.release().await.expect("still ours");
}

/// The error names the missing permission, and nothing else fails. The test uses a key outside the
/// user's pattern, and commands that the user may not run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_missing_permissions() {
    let cluster = ServerSet::start(3);
    user(&cluster, &["~app:*", "~locks:redquorum:*", "+@all"]);
    let redlock = builder(cluster.urls_as("app", "s3cret")).build().await.expect("nodes");
    let refused = redlock.try_acquire("elsewhere").await;
    let Err(AcquireError::NoQuorum { report, .. }) = &refused else { panic!("{refused:?}") };
    assert!(report.to_string().contains("NOPERM"), "{report}");

    // A count of all SETs would include those of handshakes and probes.
    cluster.command(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    cluster.command(&["CONFIG", "SET", "slowlog-max-len", "10000"]);
    cluster[0].command(&["SET", "control", "x"]);
    assert!(has_logged_set(&cluster[0], "control"));

    // A user who cannot release or extend a lock gets none. See no_scripts.rs for users who may run
    // no scripts.
    for (right, others) in
        [("DEL", &["-delifeq", "-delex"][..]), ("PEXPIRE", &[]), ("GET", &["-delifeq", "-delex"])]
    {
        let without = format!("-{}", right.to_lowercase());
        let mut rules = vec!["~*", "+@all", &without];
        rules.extend(others.iter().filter(|rule| knows(&cluster[0], rule)));
        user(&cluster, &rules);
        let built = builder(cluster.urls_as("app", "s3cret")).build().await;
        if right == "GET" {
            let error = built.expect_err("it cannot read the marker").to_string();
            assert!(error.contains("GET and SET"), "{error}");
            continue;
        }
        if cluster[0].version().has_faulty_set_ifeq() {
            let error = built.expect_err("it could renew only with SET IFEQ").to_string();
            assert!(error.contains(&format!("allow {right}")), "{error}");
            continue;
        }
        let redlock = built.expect("nodes");
        cluster.command(&["SLOWLOG", "RESET"]);
        match redlock.try_acquire("k").await {
            Ok(mut guard) if cluster[0].version().locks_without_scripts() => {
                guard.extend(TTL).await.expect("extended");
                guard.release().await.expect("released");
            }
            Err(AcquireError::NoQuorum { report, .. }) => {
                assert!(report.to_string().contains(&format!("allow {right}")), "{report}");
                assert!(
                    !cluster.iter().any(|server| has_logged_set(server, "locks:k")),
                    "nothing was set"
                );
            }
            other => panic!("without {right}: {other:?}"),
        }
        cluster.no_key("locks:k", SOON).await;
    }
}

/// No wait cures a missing permission, so a job reports it at once, as a plain lock does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_waits_forever_fails_on_a_missing_permission() {
    let cluster = ServerSet::start_with(1, |_| Server::builder().args(["--appendonly", "yes"]));
    for rules in [
        &["~*redquorum*", "&*", "+@all"][..],
        &["~*", "&*", "+@all", "-set", "(+set ~locks:redquorum:*)"],
        &["~*", "&*", "+@all", "-@scripting"],
    ] {
        // Redis 6.2 has no selectors.
        let has_selectors = cluster[0].version().at_least((7, 0), (0, 0));
        if !has_selectors && rules.contains(&"-set") {
            continue;
        }
        user(&cluster, rules);
        // On some versions, a client without scripts starts only if it is lazy.
        let redlock = builder(cluster.urls_as("app", "s3cret")).build_lazy().expect("valid");
        // A fenced lock needs scripts on every server.
        let job = redlock.lock("job").once_per("1", TTL).fenced().wait_forever();

        let begun = tokio::time::timeout(3 * SOON, job.begin()).await;

        let error = begun.unwrap_or_else(|_| panic!("{rules:?}: it still waits")).unwrap_err();
        let text = format!("{error:#}");
        assert!(text.contains("NOPERM") || text.contains("allow"), "{rules:?}: {text}");
    }
}

/// Whether the server's slow log has a SET of this key.
fn has_logged_set(server: &Server, key: &str) -> bool {
    let set = ["SET", key].map(|word| Value::BulkString(word.into()));
    let log = server.command(&["SLOWLOG", "GET", "10000"]);
    let entries = log.as_sequence().expect("a list").iter();
    entries
        .filter_map(|entry| entry.as_sequence()?.get(3)?.as_sequence())
        .any(|words| words.starts_with(&set))
}

/// Releasing a lock needs no access to its queue. A user without the commands of sorted sets and
/// hashes frees the lock at once, although others wait. The same is true if another type of data
/// has the queue's name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_works_without_access_to_the_queue() {
    use clients::undelayed::{builder, client};
    let cluster = ServerSet::start(3);
    user(&cluster, &["~*", "&*", "+@all", "-@sortedset", "-@hash"]);
    let redlock = builder(cluster.urls_as("app", "s3cret")).build().await.expect("nodes");
    let others = client(cluster.urls()).await;
    clients::all_vote(&redlock).await;

    let guard = clients::held_on_all(&redlock, "k").await;
    let waits = tokio::spawn(others.lock("k").wait(SOON).into_future());
    let line = "locks:{locks:k}:redquorum:line";
    eventually(SOON, "a client waits in the queue", || {
        cluster.iter().any(|server| server.exists(line))
    })
    .await;
    guard.release().await.expect("three nodes confirm");
    waits.await.expect("no panic").expect("it is free").release().await.expect("handed over");
    cluster.no_key("locks:k", SOON).await;

    for foreign in [
        &["SET", line, "x"][..],
        &["RPUSH", line, "x"],
        &["SET", "locks:{locks:k}:redquorum:lives", "x"],
    ] {
        cluster.command(&["FLUSHALL"]);
        cluster.command(foreign);
        let guard = others.try_acquire("k").await.expect("free");
        guard.release().await.unwrap_or_else(|error| panic!("{foreign:?}: {error}"));
        cluster.no_key("locks:k", SOON).await;
    }
    eventually(SOON, "no cleanup is pending", || {
        redlock.pending_cleanups() + others.pending_cleanups() == 0
    })
    .await;
}

/// The release on the queue node names the queue's keys, which such an ACL refuses.
#[tokio::test]
async fn release_works_with_access_to_the_key_alone() {
    let cluster = ServerSet::start(1);
    user(&cluster, &["~locks:k", "~locks:redquorum:*", "&*", "+@all"]);
    let redlock = builder(cluster.urls_as("app", "s3cret")).build().await.expect("a node");

    redlock.try_acquire("k").await.expect("free").release().await.expect("released");

    assert!(!cluster[0].exists("locks:k"));
}

/// Whether a server knows the command that an access rule forbids.
fn knows(server: &Server, rule: &str) -> bool {
    let Some(command) = rule.strip_prefix('-') else { return true };
    let known = server.command(&["COMMAND", "INFO", command]);
    !matches!(&known, redis::Value::Array(infos) if infos.iter().all(|info| *info == redis::Value::Nil))
        && !matches!(&known, redis::Value::Array(infos) if infos.iter().all(
            |info| matches!(info, redis::Value::Array(fields) if fields.is_empty())))
}

/// Scripts that a server forgot are sent again, in every operation that needs them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flushed_scripts_are_sent_again() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let flush = || cluster.command(&["SCRIPT", "FLUSH"]);

    flush();
    let mut guard = redlock.try_acquire("k").await.expect("acquired");
    guard.extend(2 * TTL).await.expect("extended");
    flush();
    let refused = redlock.lock("k").wait(ms(100)).await;
    flush();
    guard.release().await.expect("released");

    assert!(refused.as_ref().is_err_and(AcquireError::is_contention), "{refused:?}");
    cluster.no_key("locks:k", SOON).await;
    assert_eq!(redlock.pending_cleanups(), 0);
}

/// Addresses may have Unix sockets, database numbers and users, and one client may mix them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_address_works() {
    use clients::undelayed::client;
    let cluster = ServerSet::start(3);
    user(&cluster, &["~*", "+@all"]);
    let nodes = [
        cluster[0].unix_url(),
        cluster[1].url_with(None, None, 5),
        cluster[2].url_with(Some("app"), Some("s3cret"), 0),
    ];
    let redlock = client(nodes).await;

    let guard = redlock.try_acquire("k").await.expect("acquired");
    eventually(SOON, "the first has it", || cluster[0].exists("locks:k")).await;
    eventually(SOON, "the second has it in database 5", || {
        cluster[1].info("keyspace", "db5").is_some()
    })
    .await;
    eventually(SOON, "the third has it", || cluster[2].exists("locks:k")).await;
    assert!(!cluster[1].exists("locks:k"));
    let names = guard.report().to_string();
    assert!(names.contains("unix:") && names.contains("/5"), "{names}");
    guard.release().await.expect("released");
    round_trip(&redlock, "k").await;
}

/// The `redis` crate's connection info can be an address too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_info_is_accepted_as_an_address() {
    use redis::IntoConnectionInfo;
    let cluster = ServerSet::start(3);
    let infos = cluster.iter().map(|server| server.url().into_connection_info().expect("a url"));

    round_trip(&client(infos.collect::<Vec<_>>()).await, "k").await;
}

/// The client names its connections, so that an operator finds them on the servers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_carry_the_client_name() {
    let cluster = ServerSet::start(1);
    let _redlock = builder(cluster.urls()).client_name("billing-7").build().await.expect("nodes");

    let list = || format!("{:?}", cluster[0].command(&["CLIENT", "LIST"]));

    eventually(SOON, "the name shows", || list().contains("name=billing-7")).await;
}

/// The access rules of docs/acl.md, as one user's.
pub fn documented_rules() -> Vec<String> {
    let text = include_str!("../../../docs/acl.md").replace("locks:billing:", "app:");
    let line = text.lines().find(|line| line.starts_with("user app on ")).expect("the rules");
    line.split_whitespace().skip(2).map(str::to_owned).collect()
}

/// The documented permissions are enough for everything, also for the restart delay and the queue.
/// No server refuses a command, and no node reports a missing permission. Every command that a
/// script calls is among them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documented_permissions_are_enough() {
    let cluster = ServerSet::start(3);
    let mut rules = documented_rules();
    rules.extend(
        ["delex", "delifeq"]
            .iter()
            .filter(|name| knows(&cluster[0], &format!("-{name}")))
            .map(|name| format!("+{name}")),
    );
    set_user(&cluster, "app", rules.iter().map(String::as_str));
    let urls = cluster.iter().map(|server| server.url_with(Some("app"), Some("secret"), 0));
    let ttl = clients::TTL;
    let of_user =
        |nodes: Vec<String>| redquorum::Redlock::builder().nodes(nodes).prefix("app:").ttl(ttl);
    let urls: Vec<_> = urls.collect();
    let (one, other) = tokio::join!(of_user(urls.clone()).build(), of_user(urls).build());
    let (one, other) = (one.expect("nodes"), other.expect("nodes"));
    eventually(SOON, "all nodes", || {
        one.nodes().iter().all(|node| node.health == redquorum::Health::Up)
    })
    .await;

    let mut guard = clients::held_on_all(&one, "k").await;
    let (waiter, second) =
        (tokio::spawn(other.lock("k").into_future()), tokio::spawn(other.lock("k").into_future()));
    until_waiting(&one, "k", 2).await;
    guard.extend(ttl).await.expect("extended");
    guard.release().await.expect("released");
    let mut fenced = one.lock("fenced").fenced().await.expect("with a token");
    fenced.extend(ttl).await.expect("extended");
    fenced.release().await.expect("released");
    let (first, second) = futures::future::select(waiter, second).await.factor_first();
    first.expect("no panic").expect("handed over").release().await.expect("released");
    drop(second.await);
    // Each probe ends with this command, and both clients probe.
    let probes = |server: &Server| server.commandstats("hincrby");
    let before: Vec<_> = cluster.iter().map(probes).collect();
    for (server, before) in cluster.iter().zip(before) {
        eventually(2 * SOON, "the next probes", || probes(server) >= before + 2).await;
    }

    for node in one.nodes() {
        assert_eq!(node.vote, redquorum::NodeVote::Counts, "{node}");
        assert!(node.version.is_some() && node.role.is_some() && node.run_id.is_some(), "{node}");
        assert!(
            node.uptime.is_some() && node.eviction_policy.is_some() && node.persistence.is_some(),
            "{node}"
        );
    }
    for server in cluster.iter() {
        let log = format!("{:?}", server.command(&["ACL", "LOG"]));
        assert!(log == "Array([])" || log == "array([])", "{log}");
        assert!(server.exists("app:redquorum:node"));
    }
    let folders = ["src/node/scripts", "src/node/scripts/primitives"]
        .map(|folder| harness::top().join(folder));
    let paths = folders
        .iter()
        .flat_map(|folder| folder.read_dir().expect("scripts"))
        .map(|entry| entry.expect("a file").path());
    // Listing is documented to need a further permission.
    for script in paths.filter(|path| path.is_file() && !path.ends_with("scan.lua")) {
        let text = std::fs::read_to_string(script).expect("text");
        for called in text.split("call('").skip(1).filter_map(|rest| rest.split('\'').next()) {
            let rule = format!("+{}", called.to_lowercase());
            assert!(rules.contains(&rule), "{rule}");
        }
    }
}

/// The commands of a plain lock. Without them nothing else works.
const LOCK: &[&str] = &["lock", "fenced", "line", "woken", "waits", "told", "beat"];

/// For each documented permission, what does not work without it, as [`probe`] names it. Everything
/// else works. Servers before 7.0 cannot compare TTLs by themselves, and need `pttl` as well.
const LOST: [(&str, &[&str]); 35] = [
    ("ping", &[]),
    // Only batching is lost, which `batching.rs` tests.
    ("mget", &[]),
    ("client|setname", &["named"]),
    ("client|tracking", &["told"]),
    ("client|caching", &["told"]),
    ("select", &[]),
    ("info", &["run", "fsync", "beat"]),
    ("time", &["marker", "fenced", "line", "woken", "told"]),
    ("config|get", &["fsync"]),
    ("get", &["lock", "marker", "fenced", "line", "woken", "waits", "told", "beat"]),
    ("getrange", &[]),
    ("set", &["lock", "marker", "fenced", "line", "woken", "waits", "told", "beat"]),
    ("del", LOCK),
    ("eval", &[]),
    ("evalsha", &[]),
    ("script|load", &[]),
    ("subscribe", &["woken"]),
    ("publish", &["woken"]),
    ("exists", &[]),
    ("expire", &["line", "woken"]),
    ("pexpire", LOCK),
    ("pttl", &[]),
    ("hdel", &[]),
    ("hget", &["line", "woken"]),
    ("hincrby", &["beat"]),
    ("hkeys", &[]),
    ("hset", &["line", "woken"]),
    ("zadd", &["fenced", "line", "woken"]),
    ("zcard", &["line", "woken"]),
    ("zpopmin", &[]),
    ("zrange", &[]),
    ("zrank", &["line", "woken"]),
    ("zrem", &[]),
    ("zrevrange", &["line", "woken"]),
    ("zscore", &["fenced", "line", "woken"]),
];

/// The same for servers with commands of their own that replace scripts, if it differs.
const LOST_BESIDE_OWN_COMMANDS: [(&str, &[&str]); 3] = [
    ("get", &["marker", "fenced", "line", "woken", "told"]),
    ("del", &["fenced", "line", "woken"]),
    ("pexpire", &["fenced", "line", "woken"]),
];

/// Everything that [`probe`] tries.
const EVERYTHING: [&str; 11] =
    ["lock", "fenced", "line", "woken", "waits", "run", "fsync", "marker", "named", "told", "beat"];

/// The nodes' addresses for this user. One without `INFO` must accept that they may have replicas.
fn urls_of(cluster: &ServerSet, user: &str) -> Vec<String> {
    let has_info = format!("{:?}", cluster[0].command(&["ACL", "GETUSER", user])).contains("+info");
    let query = if has_info { "" } else { "?confirm=0" };
    cluster.urls_as(user, "secret").into_iter().map(|url| url + query).collect()
}

/// Whether a client with a restart delay is notified at once when a node's marker is deleted, and
/// whether every node has a probe counter.
async fn watched(cluster: &ServerSet, user: &str, prefix: &str) -> (bool, bool) {
    let urls = urls_of(cluster, user);
    let builder = redquorum::Redlock::builder().nodes(urls).prefix(prefix).without_wait_queue();
    // A regular probe would find the deletion too.
    let builder = builder.probe_interval(clients::NEVER);
    // Without a marker, the nodes are refused.
    let redlock =
        builder.reply_timeout(ms(2_000)).connect_timeout(SOON).build_lazy().expect("valid");
    clients::all_connected(&redlock).await;
    let marker = format!("{prefix}redquorum:node");
    let marked = || cluster.iter().all(|server| server.exists(&marker));
    let within = |limit| async move {
        let mut poller = harness::Poller::new(limit);
        while !marked() && poller.again().await {}
        marked()
    };
    let told = within(ms(3_000)).await && {
        cluster.command(&["DEL", &marker]);
        within(ms(2_500)).await
    };
    let has_counter = |server: &Server| {
        let run = server.info("server", "run_id").expect("a run ID");
        server.command(&["HGET", &format!("{prefix}redquorum:beat"), &run]) != redis::Value::Nil
    };
    (told, cluster.iter().all(has_counter))
}

/// Tries everything as this user, under a prefix of its own, and returns what works.
async fn probe(cluster: &ServerSet, user: &str, prefix: &str) -> BTreeSet<&'static str> {
    use clients::undelayed::builder;
    let urls = urls_of(cluster, user);
    let builder = builder(urls).prefix(prefix).client_name(user).reply_timeout(ms(2_000));
    let builder = builder.connect_timeout(SOON);
    // On some versions, a client without scripts starts only if it is lazy.
    let redlock = builder.clone().build_lazy().expect("valid settings");
    clients::all_connected(&redlock).await;
    let mut works = BTreeSet::new();
    let mut note = |what: &'static str, is_so: bool| {
        if is_so {
            works.insert(what);
        }
    };

    let plainly = async {
        let mut guard = redlock.try_acquire("plain").await.ok()?;
        guard.extend(2 * TTL).await.ok()?;
        guard.release().await.ok()
    };
    note("lock", plainly.await.is_some());
    let nodes = redlock.nodes();
    note("run", nodes.iter().all(|node| node.run_id.is_some() && node.version.is_some()));
    let fsync = |node: &redquorum::NodeStatus| format!("{:?}", node.persistence).contains("always");
    note("fsync", nodes.iter().all(fsync));
    note("marker", cluster.iter().all(|server| server.exists(&format!("{prefix}redquorum:node"))));
    let name = format!("name={user}@");
    let named =
        |server: &Server| format!("{:?}", server.command(&["CLIENT", "LIST"])).contains(&name);
    note("named", cluster.iter().all(named));
    if !works.contains("lock") {
        return works;
    }
    let mut note = |what: &'static str, is_so: bool| {
        if is_so {
            works.insert(what);
        }
    };
    let (told, beat) = watched(cluster, user, &format!("{prefix}watched:")).await;
    note("told", told);
    note("beat", beat);
    let fenced = async {
        let mut guard = redlock.lock("fenced").fenced().without_waiting().await.ok()?;
        guard.extend(2 * TTL).await.ok()?;
        guard.release().await.ok()
    };
    note("fenced", fenced.await.is_some());

    // Two clients wait. One is handed the lock, then the other. The last one finds that the lock
    // was taken from its holder. The holder is another client, because a hand-over within a client
    // needs fewer commands.
    let holder = builder.build().await.expect("nodes");
    clients::all_connected(&holder).await;
    let held = holder.lock("line").await.expect("a free lock");
    // If a waiter came first on a node, the holder would leave a lasting entry in the queue there.
    let key = format!("{prefix}line");
    eventually(SOON, "the key is on all nodes", || cluster.iter().all(|node| node.exists(&key)))
        .await;
    // Without a queue, the second waiter may be served first, and its lock must then expire.
    let request = || redlock.lock("line").ttl(ms(2_500)).without_keep_alive();
    let wait = || tokio::spawn(request().wait(12 * SOON).into_future());
    let waiters = [wait(), wait()];
    let name = |end: &str| format!("{prefix}{{{prefix}line}}:redquorum:{end}");
    let in_queue = || cluster.iter().any(|server| server.exists(&name("line")));
    let woken = || cluster.iter().any(|server| is_woken(server, &name("lives")));
    // A script that may not use all of its commands leaves an entry for a moment. So both have to
    // last.
    let (mut queued, mut waking) = (0, 0);
    for _ in 0..15 {
        tokio::time::sleep(ms(100)).await;
        queued = if in_queue() { queued + 1 } else { 0 };
        // Without a queue, its client records are meaningless.
        waking = if queued > 0 && woken() { waking + 1 } else { 0 };
        if waking == 4 {
            break;
        }
    }
    note("line", queued >= 4);
    note("woken", waking >= 4);
    assert!(
        !waiters.iter().any(tokio::task::JoinHandle::is_finished),
        "{user}: a wait ended early"
    );
    let _ = held.release().await;
    let mut all = true;
    for waiter in waiters {
        match waiter.await.expect("no panic") {
            Ok(guard) => {
                let _ = guard.release().await;
            }
            Err(_) => all = false,
        }
    }
    let taken = request().wait(SOON).await;
    let last = wait();
    tokio::time::sleep(ms(300)).await;
    cluster.command(&["DEL", &key]);
    all &= match last.await.expect("no panic") {
        Ok(guard) => {
            let _ = guard.release().await;
            true
        }
        Err(_) => false,
    };
    drop(taken);
    note("waits", all);
    works
}

/// Whether a queued client expects wake-ups, according to the queue's client records.
fn is_woken(server: &Server, lives: &str) -> bool {
    let Value::Array(notes) = server.command(&["HVALS", lives]) else { return false };
    notes.iter().any(|note| matches!(note, Value::BulkString(note) if note.starts_with(b"w")))
}

/// Commands that only scripts call, except that the client asks whether scripts may call them.
/// Without the other commands no lock is set, so that no script runs.
const IN_SCRIPTS: [&str; 12] = [
    "exists",
    "expire",
    "hdel",
    "hset",
    "zadd",
    "zcard",
    "zpopmin",
    "zrange",
    "zrank",
    "zrem",
    "zrevrange",
    "zscore",
];

/// The commands that a server refused to a user, by the names in the server's ACL log.
fn refused(server: &Server, user: &str) -> BTreeSet<String> {
    let text = |value: &Value| match value {
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::SimpleString(text) => text.clone(),
        _ => String::new(),
    };
    let Value::Array(entries) = server.command(&["ACL", "LOG", "100000"]) else { panic!("a list") };
    let fields = entries.iter().filter_map(|entry| match entry {
        Value::Array(fields) => Some(fields),
        _ => None,
    });
    let field = |fields: &[Value], name: &str| {
        fields
            .chunks(2)
            .find(|pair| text(&pair[0]) == name)
            .map(|pair| text(&pair[1]))
            .unwrap_or_default()
    };
    let of_user = fields.filter(|fields| field(fields, "username") == user);
    // The client first asks whether scripts may call a command. That question does not count as a
    // use of it.
    let used = of_user.filter(|fields| {
        field(fields, "context") != "toplevel"
            || !IN_SCRIPTS.contains(&&*field(fields, "object").to_lowercase())
    });
    used.map(|fields| field(fields, "object").to_lowercase()).collect()
}

/// The documented permissions are minimal: each is used, and removing it loses exactly the features
/// that the documentation names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_documented_permission_is_needed_for_its_stated_feature() {
    use clients::undelayed::builder;
    harness::no_late_replies("it tells a queue from a leftover entry by how long that lasts");
    let cluster =
        ServerSet::start_with(3, |_| Server::builder().aof().args(["--acllog-max-len", "100000"]));
    let documented = documented_rules();
    let rights: Vec<_> = documented.iter().filter_map(|rule| rule.strip_prefix('+')).collect();
    let probes = [""].iter().chain(&rights).enumerate().map(|(number, right)| {
        let (cluster, documented) = (&cluster, &documented);
        let (user, prefix) = (format!("app{number}"), format!("app{number}:"));
        async move {
            let rules = documented.iter().filter(|rule| rule.strip_prefix('+') != Some(right));
            let rules: Vec<_> = rules.map(|rule| rule.replace("app:", &prefix)).collect();
            set_user(cluster, &user, rules.iter().map(String::as_str));
            (*right, user.clone(), probe(cluster, &user, &prefix).await)
        }
    });
    // The probes share a thread and have time limits, so only some run at once.
    let probed: Vec<_> = futures::stream::iter(probes).buffered(12).collect().await;
    assert_eq!(probed[0].2, BTreeSet::from(EVERYTHING), "with all of the documented rights");
    let known: BTreeSet<_> = LOST.iter().map(|(right, _)| *right).collect();
    assert_eq!(known, rights.iter().copied().collect(), "the rights of docs/acl.md");
    let has_own_commands = cluster[0].version().locks_without_scripts();
    for (right, user, works) in &probed[1..] {
        let lost: BTreeSet<_> =
            EVERYTHING.iter().filter(|what| !works.contains(**what)).copied().collect();
        let listed = |list: &[(&str, &'static [&str])]| {
            list.iter()
                .find(|(name, _)| name == right)
                .map(|(_, lost)| lost.iter().copied().collect())
        };
        let documented: BTreeSet<_> = match *right {
            "pttl" if !cluster[0].version().at_least((7, 0), (0, 0)) => {
                LOCK.iter().copied().collect()
            }
            _ => listed(&LOST).unwrap_or_default(),
        };
        let own = listed(&LOST_BESIDE_OWN_COMMANDS).filter(|_| has_own_commands);
        assert_eq!(lost, own.unwrap_or(documented), "without {right}");
        // The other commands of these two permissions are checked below.
        if !["select", "eval"].contains(right) {
            // Servers before 7.0 cannot tell subcommands apart.
            let command = right.split('|').next().unwrap_or(right);
            // Only the node that keeps the queue gets the queue's commands.
            let refused: BTreeSet<_> =
                cluster.iter().flat_map(|server| refused(server, user)).collect();
            assert!(
                refused.contains(*right) || refused.contains(command),
                "{right} is never used: {refused:?}"
            );
        }
    }

    let of = |right: &str| {
        rights.iter().position(|name| *name == right).map(|at| format!("app{}", at + 1))
    };
    let (without_select, without_eval) =
        (of("select").expect("documented"), of("eval").expect("documented"));
    let urls = |user: &str, db: u32| -> Vec<_> {
        cluster.iter().map(|server| server.url_with(Some(user), Some("secret"), db)).collect()
    };
    let elsewhere = builder(urls(&without_select, 2)).build().await;
    let error = format!("{:#}", elsewhere.expect_err("another database needs the right"));
    assert!(error.to_lowercase().contains("permission"), "{error}");

    let prefix = format!("{without_eval}:");
    let redlock = connected(builder(urls(&without_eval, 0)).prefix(&prefix)).await;
    let guard = clients::held_on_all(&redlock, "forgotten").await;
    cluster.command(&["SCRIPT", "FLUSH"]);
    let released = guard.release().await;
    match &released {
        Ok(()) if has_own_commands => {}
        Err(ReleaseError::Unconfirmed { report, .. }) => {
            assert!(report.to_string().contains("NOPERM"), "{report}");
        }
        other => panic!("{other:?}"),
    }
    assert!(cluster.iter().any(|server| refused(server, &without_eval).contains("eval")));

    // A key that the release has left has a TTL, which the test cuts short.
    let key = format!("{prefix}forgotten");
    assert!(cluster.iter().all(|server| server.pttl(&key).is_none_or(|left| left <= TTL)));
    cluster.command(&["PEXPIRE", &key, "1"]);
    let again = builder(urls(&without_eval, 0)).prefix(&prefix).build().await.expect("nodes");
    again
        .lock("forgotten")
        .wait(SOON)
        .await
        .expect("the TTL frees it")
        .release()
        .await
        .expect("released");
}

/// If the user may not set a TTL on a queue, none of its keys is written. So a waiter that gives up
/// leaves no key without a TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_queue_key_is_written_without_permission_to_expire_it() {
    use clients::undelayed::builder;
    let cluster = ServerSet::just_started(3);
    let rules = documented_rules();
    set_user(&cluster, "app", rules.iter().map(String::as_str).filter(|rule| *rule != "+expire"));
    cluster.command(&["SET", "app:k", "somebody's", "PX", "60000"]);
    let urls = cluster.iter().map(|server| server.url_with(Some("app"), Some("secret"), 0));
    let redlock = builder(urls).prefix("app:").build().await.expect("nodes");

    let is_refused = || cluster.iter().any(|server| refused(server, "app").contains("expire"));
    tokio::select! {
        result = redlock.acquire("k") => panic!("{result:?}"),
        () = eventually(SOON, "the waiter tries to queue", is_refused) => {}
    }

    for server in cluster.iter() {
        let endless =
            server.keys().into_iter().filter(|key| server.pttl(key) == Some(Duration::MAX));
        assert_eq!(endless.filter(|key| key != "app:redquorum:node").collect::<Vec<_>>(), [""; 0]);
    }
}

/// The documented patterns are minimal too. Without the pattern of keys, the pattern of channels or
/// the password, the client gets the right error, or loses exactly what is documented.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documented_acl_patterns_and_password_are_all_required() {
    let cluster = ServerSet::start(3);
    let allow = |rules: &[String]| {
        for server in cluster.iter() {
            let words = ["ACL", "SETUSER", "app", "reset"].map(str::to_owned);
            server.command(&words.into_iter().chain(rules.iter().cloned()).collect::<Vec<_>>());
        }
    };
    let without = |part: &str| -> Vec<_> {
        documented_rules().into_iter().filter(|rule| !rule.starts_with(part)).collect()
    };
    let built = async || {
        let urls = cluster.iter().map(|server| server.url_with(Some("app"), Some("secret"), 0));
        builder(urls).prefix("app:").build().await
    };

    allow(&without("~"));
    let error = built().await.expect_err("no key may be used").to_string();
    assert!(error.contains("ACL") && error.contains("prefix"), "{error}");

    allow(&without("&"));
    let redlock = built().await.expect("nodes");
    let guard = redlock.acquire("k").await.expect("free");
    let waits = tokio::spawn(redlock.lock("k").wait(SOON).into_future());
    let line = || cluster.iter().any(|server| server.exists("app:{app:k}:redquorum:line"));
    eventually(SOON, "a client waits in the queue", line).await;
    assert!(
        !cluster.iter().any(|server| is_woken(server, "app:{app:k}:redquorum:lives")),
        "and looks by itself"
    );
    guard.release().await.expect("released");
    waits.await.expect("no panic").expect("it is free").release().await.expect("released");

    for part in [">", "on"] {
        allow(&without(part));
        let error = format!("{:#}", built().await.expect_err("no client comes in"));
        assert!(
            error.contains("WRONGPASS") || error.contains("authentication failed"),
            "{part}: {error}"
        );
    }
}
