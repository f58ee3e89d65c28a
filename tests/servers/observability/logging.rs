//! The client's warnings about its nodes: one for each state change, with plausible numbers and relevant
//! hints.

use std::io::copy;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clients::{SOON, ms};
use futures::future::join_all;
use harness::{LogCapture, Server, eventually};
use redquorum::{NodeVote, Redlock};

/// Short, so that restart delays are short.
const TTL: Duration = Duration::from_secs(2);

/// The probe interval.
const LOOK: Duration = Duration::from_secs(5);

/// The warnings about one server.
fn warnings(heard: &str, server: &Server) -> Vec<String> {
    let of_it = format!("address=127.0.0.1:{} ", server.port());
    let about_it = heard.lines().filter(|line| line.starts_with("WARN ") && line.contains(&of_it));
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

/// Each change of a node causes one warning. A restart causes another one, for the connection that it ends.
/// The remaining time is logged only if it is known.
#[tokio::test]
async fn each_node_state_change_logs_one_warning() {
    let flushes: [&[&str]; 4] =
        [&["FLUSHALL"], &["FLUSHDB"], &["FLUSHALL", "ASYNC"], &["DEL", "redquorum:node"]];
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
    let (logs, listening) = LogCapture::start();
    let build =
        |server: &Server| Redlock::builder().node(server.url()).ttl(TTL).reply_timeout(TTL * 3 / 4).build();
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
    tokio::time::sleep(LOOK + ms(1_000)).await;
    eventually(2 * SOON, "they count again", all_count).await;
    let is_logged = |server: &Server| {
        logs.text()
            .lines()
            .any(|line| line.contains("votes again") && line.ends_with(&format!(":{}", server.port())))
    };
    let flushed = changed.iter().filter(|(.., change)| matches!(change, Change::Command(_)));
    eventually(LOOK + SOON, "their return is logged", || {
        flushed.clone().all(|(server, ..)| is_logged(server))
    })
    .await;
    drop(listening);

    let heard = logs.text();
    for (server, aof, change) in &changed {
        let warned = warnings(&heard, server);
        assert_eq!(warned.len(), change.warnings(*aof), "{change:?}, append-only: {aof}: {warned:#?}");
    }
    let remaining = heard.lines().filter_map(|line| line.split_once(" remaining=")?.1.split(' ').next());
    for left in remaining {
        let short = left.strip_suffix('s').and_then(|seconds| seconds.parse::<f64>().ok());
        assert!(left == "not" || left.ends_with("ms") || short.is_some_and(|left| left < 3.0), "{left}");
    }
}

/// A proxy that first forwards to a server, and later closes all open and new connections.
struct Leaves {
    port: u16,
    open: Arc<Mutex<Option<Vec<TcpStream>>>>,
}

impl Leaves {
    fn in_front_of(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (port, to) = (listener.local_addr().expect("bound").port(), server.port());
        let open = Arc::new(Mutex::new(Some(Vec::new())));
        let known = open.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(open) = &mut *known.lock().expect("whole") else { continue };
                let server = TcpStream::connect(("127.0.0.1", to)).expect("connected");
                for (from, into) in [(&client, &server), (&server, &client)] {
                    let (mut from, mut into) =
                        (from.try_clone().expect("a handle"), into.try_clone().expect("one"));
                    std::thread::spawn(move || copy(&mut from, &mut into));
                }
                open.extend([client, server]);
            }
        });
        Self { port, open }
    }

    fn leave(&self) {
        for stream in self.open.lock().expect("whole").take().into_iter().flatten() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

/// If a server closes connections without a reply, the hint about TLS is given only if the server has never
/// replied to this client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_previously_working_server_gets_no_tls_hint() {
    let server = Server::start();
    let (left, never) = (Leaves::in_front_of(&server), Leaves::in_front_of(&server));
    never.leave();
    let redlock = Redlock::builder()
        .node(format!("redis://127.0.0.1:{}", left.port))
        .node(format!("redis://127.0.0.1:{}", never.port))
        .build_lazy()
        .expect("lazy");
    let trouble = |node: usize| redlock.nodes()[node].health.to_string();
    eventually(SOON, "it is connected", || trouble(0) == "up").await;

    left.leave();
    eventually(SOON, "it was tried again", || {
        trouble(0).starts_with("down") && !trouble(0).contains("closed by")
    })
    .await;

    assert!(!trouble(0).contains("TLS"), "{}", trouble(0));
    eventually(SOON, "the hint", || trouble(1).contains("does the port speak TLS?")).await;
}

#[tokio::test]
async fn a_server_that_shuts_down_during_the_first_handshake_gets_no_tls_hint() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    std::thread::spawn(move || {
        let _client = listener.accept();
        drop(listener);
    });
    let (logs, _listening) = LogCapture::start();

    let _redlock = Redlock::builder().node(format!("redis://{address}")).build_lazy().expect("lazy");

    eventually(SOON, "a warning", || logs.text().contains("not connected")).await;
    assert!(logs.text().contains("refused") && !logs.text().contains("TLS"), "{}", logs.text());
}

/// Each missing documented permission is logged once with the affected feature, however many connections
/// there are. With all permissions, nothing is logged.
#[tokio::test]
async fn each_missing_permission_is_logged_once() {
    let server = Server::start();
    let documented = crate::security::access::documented_rules();
    let rights: Vec<_> = documented.iter().filter_map(|rule| rule.strip_prefix('+')).collect();
    // Without this permission a client cannot connect to another database, which is another error.
    let without = rights.iter().copied().filter(|right| *right != "select").chain([""]);
    for (number, right) in without.enumerate() {
        let user = format!("app{number}");
        let rules = documented.iter().filter(|rule| rule.strip_prefix('+') != Some(right));
        let command: Vec<_> =
            ["ACL", "SETUSER", &user].into_iter().chain(rules.map(String::as_str)).collect();
        server.command(&command);
        let (logs, listening) = LogCapture::start();
        let redlock = Redlock::builder()
            .node(server.url_with(Some(&user), Some("secret"), 0))
            .prefix("app:")
            .ttl(TTL)
            .reply_timeout(TTL * 3 / 4)
            .build()
            .await
            .expect("a node");
        let up = || redlock.nodes()[0].health == redquorum::Health::Up;
        let connections = || logs.text().matches(" message=connected ").count();
        for count in [1, 2] {
            eventually(SOON, "it is connected", || up() && connections() >= count).await;
            tokio::time::sleep(ms(20)).await;
            server.command(&["CLIENT", "KILL", "USER", &user]);
        }
        drop(listening);

        let heard = logs.text();
        let about = ["works without them", "cannot wake waiters"];
        let said = heard.lines().filter(|line| about.iter().any(|about| line.contains(about)));
        let said: Vec<_> = said.collect();
        if right.is_empty() {
            assert_eq!(said, [""; 0]);
            continue;
        }
        let name = match right {
            "client|caching" => "CLIENT TRACKING".to_owned(),
            "config|get" => "CONFIG".to_owned(),
            "subscribe" | "publish" => format!("'{right}'"),
            right => right.replace('|', " ").to_uppercase(),
        };
        let of_it = said.iter().filter(|line| line.contains(&name)).count();
        assert_eq!(of_it, 1, "{right}: {said:#?}");
        let whole = right == "subscribe"
            || right == "publish"
            || said[0].contains(&format!("{name} ("))
            || said[0].contains(&name) && said[0].contains('(');
        assert!(whole, "{right}: what is lost: {said:#?}");
        assert_eq!(said.len(), 1, "{right}: {said:#?}");
    }
}

#[tokio::test]
async fn a_client_warns_once_of_jobs_on_nodes_without_an_append_only_file() {
    for (has_file, accepts, warnings) in [(false, false, 1), (false, true, 0), (true, false, 0)] {
        let server = if has_file { Server::builder().aof().start() } else { Server::start() };
        let (logs, _listening) = LogCapture::start();
        let redlock = clients::client([server.url()]).await;

        for period in ["monday", "tuesday"] {
            let job = redlock.lock("job").once_per(period, TTL);
            let job = if accepts { job.allow_volatile_records() } else { job };
            let _started = job.begin().await.expect("due");
            assert_eq!(logs.text().matches("appendonly yes").count(), warnings, "{}", logs.text());
        }
    }
}
