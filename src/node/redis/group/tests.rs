//! Discovery against scripted seeds on the loopback interface. The primaries that they name are
//! never contacted.

use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::Instant;

use super::discovery::{Locator, Named, members};
use super::poll::ask_all;
use super::replicas::uptimes;
use super::seed::{Asker, Server};
use super::watch::{Discovered, Watch};
use crate::node::redis::failure::Failed;
use crate::node::redis::settings::Settings;
use crate::node::redis::tests::{Received, bulk, connected, count, serve, settings};
use crate::node::topology::Endpoint;
use crate::protocol::fixtures::ms;
use crate::protocol::lock::message::NodeFault;
use crate::protocol::nodes::group::discovery::Choice;
use crate::protocol::nodes::reconnect::Failure;
use crate::protocol::nodes::restart::Id;
use crate::registry::Replica;

const AT_ONCE: Duration = Duration::ZERO;
/// Later than a prompt seed, and well within the wait for stragglers.
const LATER: Duration = Duration::from_millis(20);
const NEVER: Duration = Duration::from_secs(3_600);

/// How long a server waits before it reads a new connection, and its replies by the start of the
/// command.
type Script = (Duration, Vec<(&'static str, String)>);

struct Scripted {
    port: u16,
    script: Arc<Mutex<Script>>,
    received: Received,
}

impl Scripted {
    async fn start() -> Self {
        // The paused clock moves in small steps, with a turn for the sockets in each. So a stalled
        // machine ends no timeout.
        tokio::spawn(async {
            loop {
                std::thread::sleep(ms(1) / 4);
                tokio::time::sleep(ms(1)).await;
            }
        });

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let this = Self { port, script: Arc::default(), received: Received::default() };

        let (script, received) = (this.script.clone(), this.received.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let ((delay, replies), received) =
                    (script.lock().unwrap().clone(), received.clone());
                let reply = move |command: &str| {
                    received.lock().unwrap().push(command.to_owned());
                    let reply = replies.iter().find(|(start, _)| command.starts_with(start));
                    format!("{}\r\n", reply.map_or("+OK", |(_, reply)| reply))
                };
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    serve(stream, reply).await;
                });
            }
        });
        this
    }

    fn replies(&self, delay: Duration, replies: &[(&'static str, &str)]) {
        let replies = replies.iter().map(|(start, reply)| (*start, reply.to_string())).collect();
        *self.script.lock().unwrap() = (delay, replies);
    }

    /// Makes it a Sentinel that names this host and port. With port 0 it fails instead.
    fn names(&self, delay: Duration, host: &str, port: u16) {
        let primary = format!("*2\r\n{}\r\n:{port}", bulk(host));
        self.replies(
            delay,
            &[("SENTINEL GET", if port == 0 { "-LOADING data" } else { &primary })],
        );
    }

    /// Makes it a cluster node that redirects to port 1.
    fn redirects(&self, id: &str, info: &str) {
        let replies =
            [("GET", "-MOVED 7 127.0.0.1:1"), ("CLUSTER MYID", &bulk(id)), ("INFO", &bulk(info))];
        self.replies(AT_ONCE, &replies);
    }

    fn as_replica(&self) -> Replica {
        let address: Arc<str> = format!("127.0.0.1:{}", self.port).into();
        Replica {
            announced: address.clone(),
            address,
            is_syncing: false,
            is_silent: false,
            is_second_link: false,
        }
    }
}

/// A client of three seeds.
struct Group {
    seeds: [Scripted; 3],
    settings: Settings,
    locator: Arc<Locator>,
}

impl Group {
    /// `address` has `SEEDS` in place of its hosts.
    async fn new(address: &str) -> Self {
        let seeds = [Scripted::start().await, Scripted::start().await, Scripted::start().await];
        let hosts = seeds.each_ref().map(|seed| format!("127.0.0.1:{}", seed.port)).join(",");
        let settings = settings(&address.replace("SEEDS", &hosts));
        let locator =
            Arc::new(Locator::new(settings.address.topology().discovery.clone().unwrap()));
        Self { seeds, settings, locator }
    }

    async fn of_sentinels() -> Self {
        Self::new("redis+sentinel://SEEDS/locks").await
    }

    /// A cluster whose seeds all fail.
    async fn cluster() -> Self {
        let group = Self::new("redis+cluster://SEEDS").await;
        group.seeds.iter().for_each(|seed| seed.replies(AT_ONCE, &[("GET", "-LOADING data")]));
        group
    }

    fn name(&self, ports: [u16; 3]) {
        self.seeds
            .iter()
            .zip(ports)
            .for_each(|(seed, port)| seed.names(AT_ONCE, "127.0.0.1", port));
    }

    async fn search(&self) -> Result<Named, Failed> {
        self.locator.primary(&self.settings, &self.settings.address).await
    }

    /// The port of the primary that a search finds, or the error.
    async fn port(&self) -> Result<u16, String> {
        self.search()
            .await
            .map(|named| named.choice.primary.endpoint.port)
            .map_err(|it| it.reason.to_string())
    }

    /// Records a connection to the primary on port 9, which knows the cluster node "member".
    fn connect(&self, has_majority: bool) {
        let choice = Choice { primary: server(9), epoch: None, has_majority };
        self.locator.handle_connected(choice, vec![Id::of(b"member")]);
    }

    async fn is_overruled(&self) -> bool {
        self.locator.is_overruled(&self.settings, &self.settings.address, &server(9)).await
    }

    async fn is_overruled_by(&self, ports: [u16; 3]) -> bool {
        self.name(ports);
        self.is_overruled().await
    }
}

fn server(port: u16) -> Server {
    Server::new(Endpoint::new("127.0.0.1", port).unwrap())
}

fn asker(settings: &Settings) -> Asker<'_> {
    Asker {
        address: &settings.address,
        options: &settings.connection,
        prefix: b"",
        timeout: ms(30_000),
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_waits_for_a_slower_majority() {
    let group = Group::of_sentinels().await;
    group.name([1, 0, 0]);
    group.seeds[1..].iter().for_each(|seed| seed.names(LATER, "127.0.0.1", 2));

    let named = group.search().await.ok().unwrap();

    assert_eq!(named.choice, Choice { primary: server(2), epoch: None, has_majority: true });
    assert!(group.seeds[1..].iter().any(|seed| named.seed == server(seed.port)));
}

#[tokio::test(start_paused = true)]
async fn seeds_that_were_silent_delay_a_recheck_but_no_connection() {
    let group = Group::of_sentinels().await;
    group.name([9, 0, 0]);
    group.seeds[1..].iter().for_each(|seed| seed.names(NEVER, "127.0.0.1", 2));
    let started = Instant::now();
    assert_eq!(group.port().await, Ok(9));
    assert!(started.elapsed() < group.settings.stall_timeout());
    group.connect(true);

    group.seeds[1..].iter().for_each(|seed| seed.names(ms(500), "127.0.0.1", 2));

    assert_eq!(group.port().await, Ok(9));
    group.seeds[1..].iter().for_each(|seed| seed.names(LATER, "127.0.0.1", 2));
    assert!(group.is_overruled().await);
}

/// G6.
#[tokio::test(start_paused = true)]
async fn only_a_majority_overrules_a_primary_that_a_majority_has_named() {
    for is_named_later in [false, true] {
        let group = Group::of_sentinels().await;
        group.connect(!is_named_later);
        assert!(!(is_named_later && group.is_overruled_by([9, 9, 9]).await));
        for ports in [[1, 2, 0], [0, 0, 0], [2, 0, 0]] {
            assert!(!group.is_overruled_by(ports).await, "{ports:?}");
        }
        group.name([0, 0, 0]);
        assert!(group.port().await.is_err());

        assert!(group.is_overruled_by([2, 2, 9]).await);

        group.name([0, 0, 0]);
        assert_eq!(group.port().await, Ok(2), "the next connection needs no search");
    }
}

#[tokio::test(start_paused = true)]
async fn a_tie_makes_a_client_without_a_majority_start_afresh() {
    let group = Group::of_sentinels().await;
    group.connect(false);
    assert!(group.is_overruled_by([1, 2, 0]).await);
    assert!(!group.is_overruled_by([1, 2, 0]).await, "it has no primary to leave");
}

#[tokio::test(start_paused = true)]
async fn two_names_of_one_server_are_no_disagreement_and_no_second_seed() {
    let group = Group::of_sentinels().await;
    group.name([1, 0, 0]);
    group.seeds[1].names(AT_ONCE, "localhost", 1);
    assert_eq!(group.port().await, Ok(1));

    let [first, second, _] = group.seeds.each_ref().map(|seed| seed.port);
    let twice = settings(&format!(
        "redis+sentinel://127.0.0.1:{first},localhost:{first},127.0.0.1:{second}/locks"
    ));
    assert_eq!(ask_all(asker(&twice)).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_failed_search_tells_a_wrong_group_name_from_an_outage() {
    let mut group = Group::of_sentinels().await;
    let unknown = [("SENTINEL", "$-1"), ("INFO", "+master0:name=other")];
    group.seeds.iter().for_each(|seed| seed.replies(AT_ONCE, &unknown));
    let failed = group.search().await.unwrap_err();
    assert_eq!(
        (failed.reason.fault().is_misconfigured(), failed.failure),
        (true, Failure::Refused)
    );
    assert!(failed.reason.contains("no group named locks, only other"), "{}", failed.reason);

    group.name([1, 2, 0]);
    assert!(group.port().await.unwrap_err().contains("names 127.0.0.1:2"));

    group.seeds.iter().for_each(|seed| seed.replies(NEVER, &[]));
    group.settings.connect_timeout = Some(ms(10));
    let failed = group.search().await.unwrap_err();
    assert_eq!((failed.reason.fault().is_misconfigured(), failed.failure), (false, Failure::Away));
}

#[tokio::test(start_paused = true)]
async fn a_sentinel_gets_the_servers_password_only_if_it_asks_for_one() {
    for (error, expected) in [("-NOAUTH required", 1), ("-LOADING data", 0)] {
        let group = Group::new("redis+sentinel://:secret@SEEDS/locks").await;
        group.seeds.iter().for_each(|seed| seed.replies(AT_ONCE, &[("SENTINEL", error)]));
        assert!(group.port().await.is_err());
        assert_eq!(count(&group.seeds[0].received, "AUTH secret"), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_seed_owns_the_slot_unless_it_redirects() {
    let group = Group::cluster().await;
    let [seed, ..] = &group.seeds;
    for reply in ["$-1", "-ASK 7 127.0.0.1:1", "-WRONGTYPE a list"] {
        seed.replies(AT_ONCE, &[("GET", reply), ("CLUSTER MYID", &bulk("a"))]);
        let named = group.search().await.ok().unwrap();
        assert_eq!(
            (named.choice.primary, named.seed_ids),
            (server(seed.port), Vec::new()),
            "{reply}"
        );
    }

    seed.redirects("a", "");

    let named = group.search().await.ok().unwrap();
    assert_eq!((named.choice.primary, named.seed_ids), (server(1), vec![Id::of(b"a")]));
    assert_eq!(count(&seed.received, "INFO"), 0);
}

#[tokio::test(start_paused = true)]
async fn owners_behind_one_name_are_told_apart_by_their_ids() {
    let group = Group::cluster().await;
    let addresses = group.seeds.iter().flat_map(|seed| server(seed.port).addresses).collect();
    let servers =
        Server::behind(&Endpoint::new("localhost", group.seeds[0].port).unwrap(), addresses);
    let mut owners = Vec::new();
    for ((seed, server), id) in group.seeds.iter().zip(&servers).zip(["a", "a", "b"]) {
        seed.replies(AT_ONCE, &[("CLUSTER MYID", &bulk(id))]);
        owners.push(asker(&group.settings).ask(server, true).await.ok().unwrap().primary);
    }
    assert_eq!([owners[0] == owners[1], owners[0] == owners[2]], [true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_seed_of_another_cluster_leads_no_client_away_but_may_correct_an_unsure_one() {
    let group = Group::cluster().await;
    group.connect(false);
    group.seeds[0].redirects("member", "");
    assert_eq!(group.port().await, Ok(1));

    group.seeds[0].redirects("foreign", "");

    assert!(group.port().await.unwrap_err().contains("is not in the cluster of the last primary"));
    assert!(group.is_overruled().await);
}

#[tokio::test(start_paused = true)]
async fn a_remembered_replica_is_asked_for_a_new_primary_and_must_prove_its_cluster() {
    let group = Group::cluster().await;
    let Settings { node, node_table, .. } = &group.settings;
    let replica = Scripted::start().await;
    node_table.update_group(*node, |group| group.replicas = vec![replica.as_replica()]);
    replica.redirects("member", "");
    assert!(group.port().await.is_err());
    group.connect(false);
    assert!(!group.is_overruled().await);
    assert_eq!(count(&replica.received, "GET"), 0);

    assert_eq!(group.port().await, Ok(1));
    replica.redirects("foreign", "");
    assert!(group.port().await.is_err());

    let mut info = node_table.server_info(*node);
    info.replication = Some("old".into());
    node_table.note(*node, info);
    assert!(group.port().await.is_err());
    replica.redirects("foreign", "master_replid2:old");
    assert_eq!(group.port().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_primary_must_know_one_of_the_seeds_unless_that_cannot_be_checked() {
    let known = Some(vec![Id::of(b"a")]);
    for (reply, seeds, expected) in [
        (bulk("a x\nb"), "a", known.clone()),
        ("=8\r\ntxt:a x\n".into(), "", known),
        (bulk("a x\n"), "b", None),
        ("-NOPERM no".into(), "b", Some(Vec::new())),
        ("-LOADING data".into(), "", None),
    ] {
        let seeds: Vec<_> = seeds.bytes().map(|id| Id::of(&[id])).collect();
        let (connection, _) = connected(move |_| reply.clone()).await;
        assert_eq!(members(&connection, &seeds).await.ok(), expected);
    }
}

/// Ticks a new watch until it finds the primary replaced, or the first seed has been asked
/// `searches` times.
async fn is_replaced(group: &Group, is_failing: bool, searches: usize) -> bool {
    let discovered = Discovered { locator: group.locator.clone(), primary: server(9) };
    let mut watch = Watch::new(&group.settings, discovered);
    while count(&group.seeds[0].received, "SENTINEL GET") < searches {
        watch.tick(&group.settings.address, is_failing);
        if watch.poll_replaced(&mut Context::from_waker(Waker::noop())) {
            return true;
        }
        tokio::time::sleep(ms(5)).await;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn a_watch_rechecks_a_working_primary_after_a_pause() {
    let group = Group::of_sentinels().await;
    group.connect(true);
    group.name([2, 2, 0]);
    let started = Instant::now();
    assert!(is_replaced(&group, false, 2).await);
    assert!(started.elapsed() >= ms(1_000));
}

#[tokio::test(start_paused = true)]
async fn a_watch_searches_for_the_successor_of_a_failing_primary() {
    let group = Group::of_sentinels().await;
    group.name([9, 9, 0]);
    assert!(!is_replaced(&group, true, 2).await);

    group.name([2, 2, 0]);

    assert!(is_replaced(&group, true, 4).await);
    group.name([0, 0, 0]);
    assert_eq!(group.port().await, Ok(2));
}

/// G3. Behind a proxy or NAT, a replica's address may mean another machine, which must not get the
/// password.
#[tokio::test(start_paused = true)]
async fn only_the_primarys_own_replicas_are_asked_and_believed_about_their_uptime() {
    const OWN: &str = "role:slave\nmaster_replid:ours";
    let [open, secret] = ["redis://127.0.0.1:1", "redis://:secret@127.0.0.1:1"];
    let [direct, proxied] = ["id=3 laddr=127.0.0.1:1\n", "id=3 laddr=10.0.0.1:1\n"];
    for (address, links, info, is_asked, is_believed) in [
        (open, proxied, OWN, true, true),
        (secret, direct, OWN, true, true),
        (secret, proxied, OWN, false, false),
        (secret, "", OWN, false, false),
        ("redis+sentinel://:secret@127.0.0.1:1/locks", proxied, OWN, true, true),
        (open, direct, "role:master\nmaster_replid:ours", true, false),
        (open, direct, "role:slave\nmaster_replid:other", true, false),
    ] {
        let settings = settings(address);
        let replica = Scripted::start().await;
        replica.replies(
            AT_ONCE,
            &[("INFO", &bulk(&format!("{info}\nrun_id:a\nuptime_in_seconds:9")))],
        );
        settings
            .node_table
            .update_group(settings.node, |group| group.replicas = vec![replica.as_replica()]);

        let (primary, _) = connected(move |command| match command {
            "CLIENT LIST TYPE replica" => format!("={}\r\ntxt:{links}", 4 + links.len()),
            _ => "-ERR no".into(),
        })
        .await;

        let found = uptimes(&primary, &settings, &settings.address, "ours").await;

        assert_eq!(
            found,
            Vec::from_iter(is_believed.then_some(ms(8_000))),
            "{address} {links} {info}"
        );
        assert_eq!(count(&replica.received, "") > 0, is_asked, "{address} {links}");
    }
}

/// "Nobody listens" shortens cleanups (rule 4), but the primary may still run and execute an
/// unanswered set.
#[tokio::test(start_paused = true)]
async fn a_sentinel_that_is_down_does_not_show_that_its_primary_is() {
    // A connection's own port has no listener, and no other test can take it.
    let seed = Scripted::start().await;
    let socket = std::net::TcpStream::connect(("127.0.0.1", seed.port)).unwrap();
    let closed = socket.local_addr().unwrap();
    let settings = Settings {
        connect_timeout: Some(NEVER),
        ..settings(&format!("redis+sentinel://{closed}/locks"))
    };
    let locator = Locator::new(settings.address.topology().discovery.clone().unwrap());

    let failed = locator.primary(&settings, &settings.address).await.unwrap_err();

    assert_eq!(failed.reason.fault(), NodeFault::NoSeedListens, "{}", failed.reason);
}
