//! Tests of a session against a scripted server on an in-memory stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::super::command::Capabilities;
use super::super::connect::Connected;
use super::super::connect::bounds::ReplyLimiter;
use super::super::connect::dns::Peer;
use super::super::connect::io::Io;
use super::super::failure::Failed;
use super::super::handshake::{Connector, Negotiated};
use super::super::probe::schedule::have_diverged;
use super::super::tests::{bulk, connected, count, echo, round_trip, serve, serve_all, settings};
use super::*;
use crate::clock::Clock;
use crate::config::{Credentials, CredentialsProvider};
use crate::node::{Call, Cork, Node, Outgoing, State, node};
use crate::protocol::lock::in_doubt::{Cleanup, Doubt};
use crate::protocol::lock::message::{CallId, Key, NotSent, Owner};
use crate::protocol::lock::message::{Operation, Reply};
use crate::protocol::lock::{Instant, NodeId, Quorum, Ttl};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::nodes::reconnect::Failure;
use crate::protocol::nodes::reconnect::NAME_EVERY;
use crate::protocol::nodes::restart::PROBE_INTERVAL;
use crate::registry::{CleanupChannel, Mailbox, NodeTable};

mod batching;
mod confirmations;
mod pings;
mod pipeline;
mod probes;
mod replication;

/// One node of a client, before its first connection.
struct Fixture {
    node: Node,
    inbox: Inbox,
    history: History,
    settings: Settings,
    shutdown: CancellationToken,
    mailbox: Arc<Mailbox>,
}

impl Fixture {
    fn new() -> Self {
        let settings = settings("redis://192.0.2.1");
        let (cleanups, _) = CleanupChannel::channel();
        let name = settings.address.name().clone();
        let (node, inbox) = node(
            settings.node,
            name,
            settings.backlog,
            cleanups,
            Arc::default(),
            settings.node_table.clone(),
        );
        let shutdown = CancellationToken::new();
        let mailbox = Mailbox::new();
        Self { node, inbox, history: History::new(&settings), settings, shutdown, mailbox }
    }
}

fn set(node: &Node, mailbox: &Arc<Mailbox>) -> Result<ConnectionId, NotSent> {
    let ttl = Ttl::unchecked(Duration::from_secs(10));
    let operation = Operation::Set { key: Key::new(*b"k"), owner: Owner::from_bytes([7; 16]), ttl };
    node.send(Outgoing {
        operation,
        overwrite_ttl: None,
        cleanup: None,
        mailbox: mailbox.clone(),
        call: CallId(0),
    })
}

/// Sends an operation, with a cleanup if it is a release.
fn send(node: &Node, mailbox: &Arc<Mailbox>, operation: Operation) {
    let cleanup = operation.owner().filter(|_| operation.releases()).map(|owner| {
        let ttl = Ttl::unchecked(Duration::from_secs(1));
        let doubt = Doubt::known(Instant::default(), ttl);
        Box::new(Cleanup::new(NodeId::new(0), operation.key().clone(), owner, doubt, ttl, Default::default()))
    });
    node.send(Outgoing {
        operation,
        overwrite_ttl: None,
        cleanup,
        mailbox: mailbox.clone(),
        call: CallId(0),
    })
    .unwrap();
}

/// Sends an operation, and takes its call from the inbox as a session would.
async fn accept(node: &Node, inbox: &mut Inbox, mailbox: &Arc<Mailbox>, operation: Operation) -> Call {
    send(node, mailbox, operation);
    inbox.call().await.unwrap()
}

/// A connection, and the server's end of it.
async fn link() -> (Link, DuplexStream) {
    let (here, there) = tokio::io::duplex(64 * 1024);
    let info = RedisConnectionInfo::default().set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let connected = MultiplexedConnection::new_with_config(&info, here, config).await;
    let (connection, driver) = connected.unwrap();
    let link = Link {
        discovered: None,
        connected: Connected { connection, io: Io::new(Some(Box::pin(driver))), peer: None },
        address: Address::parse("redis://192.0.2.1").unwrap(),
        unread: Arc::default(),
        pushes: None,
        negotiated: Negotiated::default(),
    };
    (link, there)
}

/// Corked calls stay in the queue, and are written as soon as the cork is dropped.
#[tokio::test(start_paused = true)]
async fn buffered_calls_are_not_written_until_the_cork_is_dropped() {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (link, server) = link().await;
    tokio::spawn(serve(server, |_| "+OK\r\n".to_owned()));
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    let mut replies_within = async |millis| {
        tokio::select! {
            _ = &mut running => panic!("the connection was given up"),
            _ = poll_fn(|cx| mailbox.poll_replies(cx, None)) => true,
            () = tokio::time::sleep(Duration::from_millis(millis)) => false,
        }
    };
    let cork = Cork::new(std::slice::from_ref(node));
    set(node, mailbox).unwrap();

    assert!(!replies_within(5).await);
    drop(cork);
    assert!(replies_within(1).await);
}

/// Rule 4: a call is only sent on the connection for which it was accepted.
#[tokio::test(start_paused = true)]
async fn calls_admitted_on_an_old_connection_are_not_sent_on_a_new_one() {
    let mut fixture = Fixture::new();
    let earlier = fixture.inbox.open(NodeName::of(b"name"), false);
    assert_eq!(set(&fixture.node, &fixture.mailbox), Ok(earlier));
    fixture.inbox.close("connection reset".into());

    let (link, mut server) = link().await;
    let Fixture { inbox, history, settings, shutdown, mailbox, .. } = &mut fixture;
    let session = Session::new(inbox, link, history, settings);
    let answers = tokio::select! {
        _ = session.run(shutdown) => panic!("the connection was given up"),
        answers = poll_fn(|cx| mailbox.poll_replies(cx, None)) => answers,
    };

    assert!(matches!(answers[0].reply, Reply::NotSent(NotSent::Down(_))), "{answers:?}");
    let mut sent = Vec::new();
    server.read_to_end(&mut sent).await.unwrap();
    assert_eq!(sent.escape_ascii().to_string(), "");
}

/// An unresponsive node becomes suspect after three reply timeouts. It recovers if it replies, and
/// is disconnected otherwise.
#[tokio::test(start_paused = true)]
async fn unresponsive_nodes_are_marked_as_suspect() {
    for replies_late in [false, true] {
        let mut fixture = Fixture::new();
        let (link, mut server) = link().await;
        let suspect = fixture.settings.timeouts.suspect_after();
        let replace = fixture.settings.timeouts.close_after();
        let node = fixture.node.clone();
        let mailbox = fixture.mailbox.clone();
        let started = TokioInstant::now();
        let mut state = fixture.node.state();
        let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
        let session = Session::new(inbox, link, history, settings);
        let mut running = pin!(session.run(shutdown));
        set(&node, &mailbox).unwrap();

        tokio::select! {
            biased;
            _ = &mut running => panic!("given up before it was suspect"),
            _ = state.wait_for(|state| *state == State::Suspect) => {}
        }
        let silent = started.elapsed();
        assert!((suspect..suspect * 3 / 2).contains(&silent), "{silent:?}");
        assert_eq!(set(&node, &mailbox), Err(NotSent::Suspect));

        if replies_late {
            server.write_all(b"+OK\r\n+PONG\r\n").await.unwrap();
            tokio::select! {
                biased;
                _ = &mut running => panic!("given up although it spoke"),
                _ = state.wait_for(|state| *state == State::Up) => {}
            }
            assert!(set(&node, &mailbox).is_ok());
        } else {
            assert!(matches!(running.await, Ended::TimedOut(_)));
            let silent = started.elapsed();
            assert!((replace..replace * 3 / 2).contains(&silent), "{silent:?}");
        }
    }
}

/// A frozen process reads no replies, so that time is not the node's silence. A node that hangs is still found out.
#[tokio::test(start_paused = true)]
async fn pauses_of_the_client_do_not_count_as_silence() {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (link, _server) = link().await;
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    set(node, mailbox).unwrap();

    let mut pauses = 0;
    while poll_fn(|cx| Poll::Ready(running.as_mut().poll(cx).is_pending())).await {
        assert!(pauses > 3 || node.is_usable(), "suspect after {pauses} pauses");
        assert!(pauses < 100, "never given up");
        tokio::time::advance(Duration::from_secs(7)).await;
        pauses += 1;
    }

    assert!(pauses > 3, "given up after {pauses} pauses");
}

#[tokio::test(start_paused = true)]
async fn a_session_applies_backpressure_to_unread_replies() {
    let mut fixture = Fixture::new();
    let (link, _server) = link().await;
    let mut bound = ReplyLimiter::new(link.unread.clone());
    let Fixture { inbox, history, settings, .. } = &mut fixture;
    let _session = Session::new(inbox, link, history, settings);
    let mut cx = Context::from_waker(std::task::Waker::noop());
    while let Poll::Ready(room) = bound.poll_room(&mut cx) {
        room.expect("no error");
        bound.received(&b"+OK\r\n".repeat(1_000), &mut Vec::new()).unwrap();
    }
}

/// The capabilities of a server that forbids scripts but has `SET IFEQ`.
fn without_scripts() -> Capabilities {
    Capabilities { no_scripts: Some("EVAL"), set_ifeq: true, set_get: true, ..Capabilities::default() }
}

fn answer_without_scripts(command: &str) -> String {
    assert!(command.starts_with("SET "), "{command}");
    format!("$32\r\n{}\r\n", "07".repeat(16))
}

fn extend(node: &Node, mailbox: &Arc<Mailbox>, seconds: u64) {
    let owner = Owner::from_bytes([7; 16]);
    let ttl = Ttl::unchecked(Duration::from_secs(seconds));
    let operation = Operation::Extend { key: Key::new(*b"k"), owner, ttl, carry: None };
    send(node, mailbox, operation);
}

/// Without scripts, an extension that was never answered may still shorten a later one. So on the next connection a longer
/// one is not confirmed.
#[tokio::test(start_paused = true)]
async fn a_longer_extension_is_not_confirmed_after_an_unanswered_shorter_one() {
    let mut fixture = Fixture::new();
    let node = fixture.node.clone();
    let mailbox = fixture.mailbox.clone();
    let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
    let (first, mut server) = link().await;
    let first =
        Link { negotiated: Negotiated { capabilities: without_scripts(), ..Negotiated::default() }, ..first };
    let session = Session::new(inbox, first, history, settings);
    extend(&node, &mailbox, 10);
    let ends = async {
        server.read_u8().await.unwrap();
        drop(server);
    };
    let (ended, ()) = tokio::join!(session.run(shutdown), ends);
    assert!(matches!(ended, Ended::Closed(_)));
    assert!(matches!(mailbox.take()[0].reply, Reply::Unknown(_)));

    let (second, server) = link().await;
    let second = Link {
        negotiated: Negotiated { capabilities: without_scripts(), ..Negotiated::default() },
        ..second
    };
    tokio::spawn(serve(server, answer_without_scripts));
    let session = Session::new(inbox, second, history, settings);
    let mut running = pin!(session.run(shutdown));
    let mut replies = Vec::new();
    for seconds in [20, 10] {
        extend(&node, &mailbox, seconds);
        tokio::select! {
            _ = &mut running => panic!("the connection was given up"),
            answers = poll_fn(|cx| mailbox.poll_replies(cx, None)) => replies.push(answers[0].reply.clone()),
        }
    }
    assert!(matches!(replies[0], Reply::Unknown(_)) && replies[1] == Reply::Granted, "{replies:?}");
}

/// Runs a session until 3.5 s after its first probe, on a server that echoes the password in `INFO` and refuses to write
/// a marker. Also returns the number of refused writes.
async fn probe_a_full_server() -> (Fixture, u64) {
    let mut fixture = Fixture::new();
    fixture.settings.address = Address::parse("redis://:S3ntinel@192.0.2.1").unwrap();
    fixture.settings.in_queue = true;
    let (link, server) = link().await;
    let link = Link { address: fixture.settings.address.clone(), ..link };
    let marks = Arc::new(AtomicU64::new(0));
    let counted = marks.clone();
    tokio::spawn(serve(server, move |command| {
        let answer = match command.split(' ').next().unwrap() {
            "INFO" => "+master_replid:S3ntinel",
            "TIME" => "*2\r\n$2\r\n10\r\n$1\r\n5",
            "GET" => "$-1",
            "SET" => {
                counted.fetch_add(u64::from(command.starts_with("SET redquorum:node")), Ordering::Relaxed);
                "-OOM no"
            }
            _ => "*0",
        };
        format!("{answer}\r\n")
    }));
    let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
    let session = Session::new(inbox, link, history, settings);
    tokio::select! {
        _ = session.run(shutdown) => panic!("the connection was given up"),
        () = tokio::time::sleep(PROBE_INTERVAL + Duration::from_millis(3_500)) => {}
    }
    (fixture, marks.load(Ordering::Relaxed))
}

/// Rule 10.
#[tokio::test(start_paused = true)]
async fn a_probe_masks_an_echoed_password() {
    let (fixture, _) = probe_a_full_server().await;
    let server_info = fixture.settings.node_table.server_info(NodeId::new(0));
    assert_eq!(server_info.replication.as_deref(), Some("***"));
}

#[tokio::test(start_paused = true)]
async fn a_refused_marker_write_is_retried_once_a_second() {
    let (_, writes) = probe_a_full_server().await;
    assert_eq!(writes, 4);
}

/// Masking a password such as `0` must not alter ping numbers or owners that contain it.
#[tokio::test(start_paused = true)]
async fn a_numeric_password_does_not_corrupt_replies() {
    let mut fixture = Fixture::new();
    fixture.settings.address = Address::parse("redis://:0@192.0.2.1").unwrap();
    let (link, server) = link().await;
    tokio::spawn(serve(server, |command| match command.split(' ').collect::<Vec<_>>()[..] {
        ["SET", ..] => format!("$32\r\n{}\r\n", "07".repeat(16)),
        _ => "*0\r\n".into(),
    }));
    let link = Link {
        negotiated: Negotiated {
            capabilities: Capabilities { set_get: true, ..Capabilities::default() },
            ..Negotiated::default()
        },
        ..link
    };
    let link = Link { address: fixture.settings.address.clone(), ..link };
    set_after(&mut fixture, link, Duration::from_secs(12)).await;

    assert_eq!(fixture.mailbox.take()[0].reply, Reply::Granted);
}

#[tokio::test]
async fn an_unresolvable_host_is_retried_with_backoff() {
    let Fixture { mut history, mut settings, .. } = Fixture::new();
    // A DNS label has at most 63 characters, so the lookup fails without a query.
    settings.address = Address::parse(&format!("redis://{}.invalid", "a".repeat(64))).unwrap();
    let connected = Connector::default().connect(&settings, &mut history.findings).await;
    let Err(Failed { reason: error, failure, .. }) = connected else { panic!("connected") };
    assert_eq!(failure, Failure::Refused, "{error}");
}

/// The connection ends once its host name resolves elsewhere, even though the old server still
/// runs.
#[tokio::test(start_paused = true)]
async fn a_connection_closes_when_its_host_name_resolves_elsewhere() {
    for (address, moves) in [([192, 0, 2, 1], true), ([127, 0, 0, 1], false)] {
        let mut fixture = Fixture::new();
        let (link, server) = link().await;
        tokio::spawn(serve(server, |_| "+PONG\r\n".into()));
        let addresses = vec![address.into()];
        let peer = Some(Peer { host: "localhost".into(), port: 6379, addresses, unanswered: None });
        let Fixture { inbox, history, settings, shutdown, .. } = &mut fixture;
        let mut running = pin!(
            Session::new(
                inbox,
                Link { connected: Connected { peer, ..link.connected }, ..link },
                history,
                settings
            )
            .run(shutdown)
        );
        // The paused test clock does not wait for the resolver's thread, so give it some real time.
        let mut ended = None;
        for _ in 0..40 {
            ended = tokio::time::timeout(NAME_EVERY / 4, &mut running).await.ok();
            if ended.is_some() {
                break;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        let told = ended.map(|ended| match ended {
            Ended::Left(error) => error.contains("another address"),
            _ => false,
        });
        assert_eq!(told, moves.then_some(true), "{address:?}");
    }
}

/// Runs a session that is idle for `idle` and then sets a key. Panics if the session ends.
async fn set_after(fixture: &mut Fixture, link: Link, idle: Duration) {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = fixture;
    let mut running = pin!(Session::new(inbox, link, history, settings).run(shutdown));
    for pause in [idle, Duration::from_millis(50)] {
        tokio::select! {
            ended = &mut running => match ended {
                Ended::Closed(error) | Ended::Left(error) => panic!("{error}"),
                _ => panic!("ended"),
            },
            () = tokio::time::sleep(pause) => drop(set(node, mailbox)),
        }
    }
}

#[test]
fn a_wall_clock_jump_triggers_a_probe() {
    let at = |millis: u64, wall: u64| (Instant::default().after(Duration::from_millis(millis)), wall * 1_000);
    for (before, now, expected) in [
        (at(0, 5_000), at(250, 5_250), false),
        (at(0, 5_000), at(250, 6_250), false),
        (at(0, 5_000), at(250, 6_251), true),
        (at(0, 5_000), at(250, 4_999), true),
    ] {
        assert_eq!(have_diverged(before, now), expected, "{before:?} {now:?}");
    }
}

/// A malformed reply closes the connection, and the grant that follows it is not counted.
#[tokio::test(start_paused = true)]
async fn a_malformed_reply_makes_all_outcomes_unknown() {
    let Fixture { node, inbox, history, settings, shutdown, mailbox } = &mut Fixture::new();
    let (link, server) = link().await;
    let mut replies = ["*1\r\n+message\r\n", "+OK\r\n"].into_iter();
    tokio::spawn(serve(server, move |_| replies.next().unwrap_or_default().into()));
    let session = Session::new(inbox, link, history, settings);
    set(node, mailbox).and(set(node, mailbox)).unwrap();

    assert!(matches!(session.run(shutdown).await, Ended::GivenUp(why) if why.contains("out of sync")));

    let unknown: Vec<_> =
        mailbox.take().iter().map(|answer| matches!(answer.reply, Reply::Unknown(_))).collect();
    assert_eq!(unknown, [true; 2]);
}

/// The commands that a session sends if it is idle for `idle` and then sets a key.
async fn commands_after(mut fixture: Fixture, idle: Duration) -> Vec<String> {
    let (link, server) = link().await;
    let (sender, commands) = std::sync::mpsc::channel();
    tokio::spawn(serve_all(server, move |command| {
        sender.send(command.to_owned()).unwrap();
        echo(command).unwrap_or_else(|| "+OK\r\n".into())
    }));
    set_after(&mut fixture, link, idle).await;
    commands.try_iter().collect()
}

/// With a long probe interval an idle client sends nothing, and a probe goes ahead of its next request.
#[tokio::test(start_paused = true)]
async fn an_idle_client_sends_nothing_between_probes() {
    let mut fixture = Fixture::new();
    fixture.settings.connection.probe_interval = Duration::from_secs(300);

    let commands = commands_after(fixture, Duration::from_secs(290)).await;

    assert_eq!(commands[..4], ["INFO replication", "TIME", "INFO server", "SET redquorum:none  XX"]);
    assert!(commands[4].starts_with("PING ") && commands[5].starts_with("SET k"), "{commands:?}");
}

/// An open connection authenticates again when the provider's credentials change, and only if they pass a trial.
#[tokio::test]
async fn changed_credentials_are_sent() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::parse(&format!("redis://{}", listener.local_addr().unwrap())).unwrap();
    tokio::spawn(async move {
        while let Ok((trial, _)) = listener.accept().await {
            serve(trial, |command| {
                if command == "AUTH app token-1" { "-WRONGPASS no\r\n" } else { "+OK\r\n" }.into()
            })
            .await;
        }
    });
    let Fixture { inbox, history, settings, shutdown, .. } = &mut Fixture::new();
    let calls = AtomicU64::new(0);
    settings.connection.credentials_interval = Duration::from_millis(1);
    settings.connection.credentials = Some(CredentialsProvider(Arc::new(move |_| {
        let token = format!("token-{}", calls.fetch_add(1, Ordering::Relaxed) / 2);
        Box::pin(async { Ok(Credentials::new("app", token)) })
    })));
    let (link, server) = link().await;
    let (sender, logins) = futures::channel::mpsc::unbounded();
    tokio::spawn(serve(server, move |command| {
        if command.starts_with("AUTH") {
            let _ = sender.unbounded_send(command.to_owned());
        }
        "+OK\r\n".into()
    }));

    let logins: Vec<_> = tokio::select! {
        _ = Session::new(inbox, Link { address, ..link }, history, settings).run(shutdown) => panic!("given up"),
        logins = logins.take(2).collect() => logins,
    };

    assert_eq!(logins, ["AUTH app token-0", "AUTH app token-2"]);
}

#[tokio::test]
async fn only_the_probe_counters_of_earlier_runs_are_pruned() {
    let (Link { connected: Connected { connection, mut io, .. }, .. }, server) = link().await;
    let (deleted, mut deletions) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(serve(server, move |command| {
        if command.starts_with("HKEYS") {
            return format!("*34\r\n$3\r\nnow\r\n{}", "$3\r\nold\r\n".repeat(33));
        }
        if command.starts_with("HDEL") {
            deleted.send(command.to_owned()).unwrap();
        }
        ":1\r\n".to_owned()
    }));

    let settings = Fixture::new().settings;
    io.run(super::super::probe::counter::increment(&connection, &settings, "now".into(), true))
        .await
        .unwrap();

    let command = deletions.try_recv().unwrap();
    assert_eq!(command.split(' ').skip(2).collect::<Vec<_>>(), ["old"; 33]);
}
