//! The client's warnings about its nodes: one for each state change, with plausible numbers and
//! relevant hints.

use std::net::TcpListener;
use std::time::Duration;

use clients::{SOON, ms};
use futures::future::join_all;
use harness::{LogCapture, PREFIX, Port, Proxy, Server, eventually};
use redquorum::{NodeVote, Redlock};

/// Short, so that restart delays are short.
const TTL: Duration = Duration::from_secs(2);

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The warnings about one server.
fn warnings(log: &str, server: &Server) -> Vec<String> {
    let of_it = format!("address=127.0.0.1:{} ", server.port());
    let about_it = log.lines().filter(|line| line.starts_with("WARN ") && line.contains(&of_it));
    about_it.map(str::to_owned).collect()
}

/// A change of a node, after which it may have to stop voting for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Command(&'static [&'static str]),
    Restart,
    Crash,
}

impl Change {
    fn happens_to(self, server: &Server) {
        match self {
            Self::Command(command) => drop(server.command(command)),
            Self::Restart => server.restart(),
            Self::Crash => {
                server.kill9();
                server.restart();
            }
        }
    }

    /// The number of warnings: one about the vote, and one about the connection if that ended.
    fn warnings(self, aof: bool) -> usize {
        match self {
            Self::Command(_) => 1,
            Self::Restart | Self::Crash => 1 + usize::from(!aof),
        }
    }
}

/// Each change of a node causes one warning. A restart causes another one, for the connection that
/// it ends. The remaining time is logged only if it is known.
#[tokio::test]
async fn each_node_state_change_logs_one_warning() {
    let flushes: [&[&str]; 4] =
        [&["FLUSHALL"], &["FLUSHDB"], &["FLUSHALL", "ASYNC"], &["DEL", "locks:redquorum:node"]];
    let changes = flushes.map(Change::Command).into_iter().chain([Change::Restart, Change::Crash]);
    let changed: Vec<_> = changes
        .flat_map(|change| [(false, change), (true, change)])
        .map(|(aof, change)| {
            (if aof { Server::builder().aof().start() } else { Server::start() }, aof, change)
        })
        .collect();
    eventually(2 * SOON, "they are old enough", || {
        changed.iter().all(|(server, ..)| server.uptime() >= TTL + ms(2_100))
    })
    .await;
    let (logs, capturing) = LogCapture::start();
    let build = |server: &Server| {
        Redlock::builder()
            .node(server.url())
            .prefix(PREFIX)
            .ttl(TTL)
            .reply_timeout(TTL * 3 / 4)
            .build()
    };
    let clients = join_all(changed.iter().map(|(server, ..)| build(server))).await;
    let clients: Vec<_> = clients.into_iter().map(|client| client.expect("a node")).collect();
    let all_count = || clients.iter().all(|redlock| redlock.nodes()[0].vote == NodeVote::Counts);
    eventually(SOON, "they count", all_count).await;
    for (server, ..) in &changed {
        assert_eq!(warnings(&logs.text(), server), [""; 0]);
    }

    for (server, _, change) in &changed {
        change.happens_to(server);
        tokio::time::sleep(ms(5)).await;
    }
    // Allow for one extra probe.
    tokio::time::sleep(PROBE_INTERVAL + ms(1_000)).await;
    eventually(2 * SOON, "they count again", all_count).await;
    let is_logged = |server: &Server| {
        logs.text().lines().any(|line| {
            line.contains("votes again") && line.ends_with(&format!(":{}", server.port()))
        })
    };
    let flushed = changed.iter().filter(|(.., change)| matches!(change, Change::Command(_)));
    eventually(PROBE_INTERVAL + SOON, "their return is logged", || {
        flushed.clone().all(|(server, ..)| is_logged(server))
    })
    .await;
    drop(capturing);

    let log = logs.text();
    for (server, aof, change) in &changed {
        let warned = warnings(&log, server);
        assert_eq!(
            warned.len(),
            change.warnings(*aof),
            "{change:?}, append-only: {aof}: {warned:#?}"
        );
    }
    let remaining =
        log.lines().filter_map(|line| line.split_once(" remaining=")?.1.split(' ').next());
    for left in remaining {
        let short = left.strip_suffix('s').and_then(|seconds| seconds.parse::<f64>().ok());
        assert!(
            left == "not" || left.ends_with("ms") || short.is_some_and(|left| left < 3.0),
            "{left}"
        );
    }
}

/// If a server closes connections without a reply, the hint about TLS is given only if the server
/// has never replied to this client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_previously_working_server_gets_no_tls_hint() {
    let server = Server::start();
    // A proxy without a server behind it accepts connections, and closes them.
    let unused = Port::reserve().expect("a port");
    let (worked, never_worked) = (Proxy::start(&server), Proxy::before(unused.number()));
    for proxy in [&worked, &never_worked] {
        proxy.slow_connect(ms(50));
    }
    let redlock = Redlock::builder()
        .nodes([worked.url(), never_worked.url()])
        .prefix(PREFIX)
        .build_lazy()
        .expect("lazy");
    let health = |node: usize| redlock.nodes()[node].health.to_string();
    eventually(SOON, "it is connected", || health(0) == "up").await;

    server.kill9();
    eventually(SOON, "it was tried again", || {
        health(0).starts_with("down") && !health(0).contains("closed by")
    })
    .await;

    assert!(!health(0).contains("TLS"), "{}", health(0));
    eventually(SOON, "the hint", || health(1).contains("if the port has TLS")).await;
}

#[tokio::test]
async fn a_server_that_shuts_down_during_the_first_handshake_gets_no_tls_hint() {
    let port = Port::reserve().expect("a port");
    let listener = TcpListener::bind(("127.0.0.1", port.number())).expect("listen");
    let address = listener.local_addr().expect("an address");
    std::thread::spawn(move || {
        let _client = listener.accept();
        drop(listener);
    });
    let (logs, _capturing) = LogCapture::start();

    let _redlock = Redlock::builder()
        .node(format!("redis://{address}"))
        .prefix(PREFIX)
        .build_lazy()
        .expect("lazy");

    eventually(SOON, "a warning", || logs.text().contains("not connected")).await;
    assert!(logs.text().contains("refused") && !logs.text().contains("TLS"), "{}", logs.text());
}

/// Each missing documented permission is logged once with the affected feature, however many
/// connections there are. With all permissions, nothing is logged.
#[tokio::test]
async fn each_missing_permission_is_logged_once() {
    let server = Server::start();
    let documented = crate::security::access::documented_rules();
    let permissions: Vec<_> = documented.iter().filter_map(|rule| rule.strip_prefix('+')).collect();
    // Without this permission a client cannot connect to another database, which is another error.
    let without =
        permissions.iter().copied().filter(|permission| *permission != "select").chain([""]);
    for (number, permission) in without.enumerate() {
        let user = format!("app{number}");
        let rules = documented.iter().filter(|rule| rule.strip_prefix('+') != Some(permission));
        let command: Vec<_> =
            ["ACL", "SETUSER", &user].into_iter().chain(rules.map(String::as_str)).collect();
        server.command(&command);
        let (logs, capturing) = LogCapture::start();
        let redlock = Redlock::builder()
            .node(server.url_with(Some(&user), Some("secret"), 0))
            .prefix("app:")
            .ttl(TTL)
            .reply_timeout(TTL * 3 / 4)
            // Without some of these permissions, the node is refused.
            .build_lazy()
            .expect("valid settings");
        let up = || redlock.nodes()[0].health == redquorum::Health::Up;
        let connections = || logs.text().matches(" message=connected ").count();
        let permission_warnings = || {
            let is_relevant = |line: &&str| {
                line.contains("forbids commands") || line.contains("cannot wake waiters")
            };
            logs.text().lines().filter(is_relevant).map(str::to_owned).collect::<Vec<_>>()
        };
        if !permission.is_empty() {
            eventually(SOON, &format!("a warning about {permission}"), || {
                !permission_warnings().is_empty()
            })
            .await;
        }

        // What the second connection has found is logged before the third is.
        for count in [1, 2] {
            eventually(SOON, "it is connected", || up() && connections() >= count).await;
            server.command(&["CLIENT", "KILL", "USER", &user]);
        }
        eventually(SOON, "it is connected again", || connections() >= 3).await;
        drop(capturing);

        let warned = permission_warnings();
        if permission.is_empty() {
            assert_eq!(warned, [""; 0]);
            continue;
        }
        let name = match permission {
            "client|caching" => "CLIENT TRACKING".to_owned(),
            "config|get" => "CONFIG".to_owned(),
            "subscribe" | "publish" => format!("'{permission}'"),
            permission => permission.replace('|', " ").to_uppercase(),
        };
        let of_it = warned.iter().filter(|line| line.contains(&name)).count();
        assert_eq!(of_it, 1, "{permission}: {warned:#?}");
        let names_feature = permission == "subscribe"
            || permission == "publish"
            || warned[0].contains(&format!("{name} ("))
            || warned[0].contains(&name) && warned[0].contains('(');
        assert!(names_feature, "{permission}: what is lost: {warned:#?}");
        assert_eq!(warned.len(), 1, "{permission}: {warned:#?}");
    }
}

#[tokio::test]
async fn a_refused_node_is_not_said_to_vote_when_its_restart_delay_ends() {
    let (log, _listening) = LogCapture::start();
    let server = Server::builder().just_started().start();
    let replica = Server::builder().just_started().start();
    replica.command(&["REPLICAOF", "127.0.0.1", &server.port().to_string()]);
    eventually(SOON, "the replica is connected", || server.synced_replicas() == 1).await;

    let builder = Redlock::builder().node(server.url()).prefix(PREFIX).ttl(TTL);
    let redlock = builder.probe_interval(ms(100)).build_lazy().expect("valid settings");
    eventually(SOON, "it is refused", || redlock.nodes()[0].vote == NodeVote::Unsafe).await;
    server.command(&["FLUSHALL"]);
    eventually(SOON, "the delay begins", || redlock.nodes()[0].data_age < Some(TTL)).await;
    eventually(SOON, "the delay is over", || redlock.nodes()[0].data_age > Some(2 * TTL)).await;

    assert!(!log.text().contains("this node votes"), "{}", log.text());
}
