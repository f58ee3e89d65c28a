//! A scripted server for the tests of this layer, and tests of the probe and permission commands
//! against it.

use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::address::Address;
use super::command::{Capabilities, NativeDelete};
use super::handshake::Connector;
use super::permissions::Permissions;
use super::probe::reading::{self, MarkerValue, Plan, Probe};
use super::probe::{counter, marker};
use super::session::History;
use super::settings::Settings;
use crate::clock::Clock;
use crate::config::ConnectionOptions;
use crate::protocol::lock::message::ClientId;
use crate::protocol::lock::{NodeId, Quorum, Timeouts};
use crate::protocol::nodes::reconnect::{Failed, Failure};
use crate::registry::{CleanupChannel, ListsInUse, NodeTable, Wakeups};

/// The commands that a scripted server has received.
pub(super) type Received = Arc<Mutex<Vec<String>>>;

/// The settings of a client's only node, without queues or a restart delay.
pub(super) fn settings(address: &str) -> Settings {
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let quorum = Quorum::of(1).unwrap();
    Settings {
        address: Address::parse(address).unwrap(),
        node: NodeId::new(0),
        clock: clock.clone(),
        has_own_thread: false,
        connection: ConnectionOptions::default(),
        connect_timeout: Some(Duration::from_secs(30)),
        timeouts: Timeouts::fixed(Duration::from_millis(100)),
        backlog: 256,
        client_name: "test".into(),
        prefix: Arc::default(),
        wakeups: Wakeups::new(ClientId::from_bytes([1; 16]), clock, CleanupChannel::channel().0),
        in_queue: false,
        delay: None,
        node_table: NodeTable::new(quorum),
        lists_in_use: ListsInUse::new(quorum, Vec::new(), false),
    }
}

/// A bulk string reply, without its last line break.
pub(super) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}", text.len())
}

/// How many of the received commands start with `start`.
pub(super) fn count(received: &Received, start: &str) -> usize {
    received.lock().unwrap().iter().filter(|command| command.starts_with(start)).count()
}

/// Lets a scripted server and its connection finish a round trip, while the paused clock stands
/// still.
pub(super) async fn round_trip() {
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
}

/// Parses the first command in `input`. Returns its arguments joined by spaces, and its length in
/// bytes. Arguments must not contain line breaks.
fn command(input: &str) -> Option<(String, usize)> {
    let count: usize = input.lines().next()?.strip_prefix('*')?.parse().ok()?;
    let lines: Vec<_> = input.split_inclusive("\r\n").take(1 + 2 * count).collect();
    let is_whole = lines.len() == 1 + 2 * count && lines.last()?.ends_with("\r\n");
    let words: Vec<_> =
        lines[1..].chunks(2).filter_map(|pair| pair.get(1)).map(|word| word.trim_end()).collect();
    is_whole.then(|| (words.join(" "), lines.iter().map(|line| line.len()).sum()))
}

/// The reply to a numbered `PING`, or `None` for any other command.
pub(super) fn echo(command: &str) -> Option<String> {
    command.strip_prefix("PING ").map(|number| format!("{}\r\n", bulk(number)))
}

/// Answers each command on this connection, until it ends. It echoes the numbered `PING`s, and
/// `reply` gets the rest.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut reply: impl FnMut(&str) -> String,
) {
    serve_all(stream, |command| echo(command).unwrap_or_else(|| reply(command))).await;
}

/// Like [`serve`], but `reply` also gets the numbered `PING`s.
pub(super) async fn serve_all(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    mut reply: impl FnMut(&str) -> String,
) {
    let mut input = Vec::new();
    while stream.read_buf(&mut input).await.is_ok_and(|count| count > 0) {
        while let Some((command, length)) = command(&String::from_utf8_lossy(&input)) {
            input.drain(..length);
            if stream.write_all(reply(&command).as_bytes()).await.is_err() {
                return;
            }
        }
    }
}

/// Connects to a scripted server. Also returns a log of the commands that it receives.
pub(super) async fn connected<T: Display>(
    mut reply: impl FnMut(&str) -> T + Send + 'static,
) -> (MultiplexedConnection, Received) {
    let (here, there) = tokio::io::duplex(64 * 1024);
    let received = Received::default();
    let log = received.clone();
    tokio::spawn(serve(there, move |command| {
        log.lock().unwrap().push(command.to_owned());
        format!("{}\r\n", reply(command))
    }));
    let info = RedisConnectionInfo::default().set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let connected = MultiplexedConnection::new_with_config(&info, here, config).await;
    let (connection, driver) = connected.unwrap();
    tokio::spawn(driver);
    (connection, received)
}

async fn mark(reply: fn(&str) -> &'static str, replaces: Option<&str>) -> (Probe, Vec<String>) {
    let (connection, received) = connected(reply).await;
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let plan = Plan {
        prefix: Some(Arc::default()),
        replaces: replaces.map(|marker| marker.as_bytes().into()),
        ..Plan::default()
    };
    let probe = marker::set(&connection, &clock, &plan, Duration::from_secs(2)).await.unwrap();
    let received = received.lock().unwrap().clone();
    (probe, received)
}

/// A marker is dated, by the server's clock, to when the node last lost data. A replacement is
/// dated slightly later, so that other clients do not replace it again.
#[tokio::test]
async fn a_new_marker_is_dated_to_the_nodes_last_data_loss() {
    let reply = |command: &str| match command {
        "TIME" => "*2\r\n$2\r\n10\r\n$1\r\n5",
        "GET redquorum:node" => "$3\r\na:1",
        _ => "+OK",
    };
    for (replaces, date) in [(None, ":8000005 NX"), (Some("old"), ":8200005")] {
        let (probe, received) = mark(reply, replaces).await;
        assert!(received[1].ends_with(date), "{received:?}");
        assert_eq!(probe.marker, MarkerValue::Found(b"a:1"[..].into()));
        assert_eq!((probe.time, probe.follows_write), (Some(10_000_005), true));
    }
    // A value of this length may have been truncated, so it cannot be compared.
    for (length, command) in [(63, "EVAL"), (64, "SET")] {
        let (_, received) = mark(reply, Some(&"x".repeat(length))).await;
        assert!(received[1].starts_with(command), "{received:?}");
    }
}

/// If the write is refused, the existing marker is used. If `TIME` is refused, the marker stays
/// unread.
#[tokio::test]
async fn a_refused_marker_write_keeps_the_existing_marker() {
    let (probe, _) = mark(|_| "-NOPERM no", None).await;
    assert_eq!((probe.marker, probe.forbidden), (MarkerValue::Unread, vec!["TIME"]));
    let refuses = |command: &str| match command {
        "TIME" => "*2\r\n$2\r\n10\r\n$1\r\n5",
        "GET redquorum:node" => "$3\r\na:1",
        _ => "-NOPERM no",
    };
    let (probe, _) = mark(refuses, None).await;
    assert_eq!(
        (probe.marker, probe.forbidden),
        (MarkerValue::Found(b"a:1"[..].into()), vec![marker::SET_MARKER])
    );
}

/// An error reply only returns `false`; a broken connection is an error.
#[tokio::test]
async fn a_refused_marker_deletion_is_not_an_error() {
    let (full, _) = connected(|_| "-OOM no").await;
    assert!(!marker::delete(&full, b"", b"a:1", None).await.unwrap());

    let (ended, _) = connected(|_| "nonsense").await;
    marker::delete(&ended, b"", b"a:1", None).await.unwrap_err();
}

/// If scripts are forbidden, native commands are detected by trying them, regardless of the
/// version.
#[tokio::test]
async fn native_commands_are_detected_by_probing() {
    let (connection, _) = connected(|command| match command.split(' ').next().unwrap() {
        "EVALSHA" => "-NOPERM User app has no permissions to run the 'evalsha' command",
        "EVAL" => "-NOPERM User app has no permissions to run the 'eval' command",
        "DELIFEQ" => ":0",
        "DELEX" => "-ERR unknown command 'DELEX'",
        _ => "$-1",
    })
    .await;

    let mut permissions = Permissions::check(&connection, b"", false).await.unwrap();
    permissions.check_native(&connection, b"", Capabilities::default()).await.unwrap();

    let capabilities = permissions.capabilities(Capabilities::default());
    assert!(capabilities.no_scripts.is_some() && capabilities.set_ifeq);
    assert_eq!(capabilities.delete, Some(NativeDelete::Delifeq));
}

/// Locking works without `INFO`, `TIME` and `CONFIG`, so any `ERR` reply to them is tolerated.
/// `LOADING` still fails the probe.
#[tokio::test]
async fn optional_probe_commands_may_fail_with_any_error() {
    let reply = |command: &str| match command.split(' ').next() {
        Some("INFO") => "-ERR Command is not available: 'INFO'",
        Some("TIME") => "-ERR command not allowed",
        Some("CONFIG") => "-ERR Unsupported CONFIG parameter: *appendfsync*",
        _ => "$-1",
    };
    let prefix = Some(Arc::default());
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let plan = Plan { prefix, whole: true, ..Plan::default() };
    let (connection, _) = connected(reply).await;
    let probe = reading::read(&connection, &clock, &plan).await.unwrap();
    assert_eq!(
        (probe.marker, probe.forbidden),
        (MarkerValue::Absent, vec!["INFO", "TIME", "CONFIG"])
    );

    let (starting, _) = connected(|_| "-LOADING the dataset").await;
    assert!(reading::read(&starting, &clock, &plan).await.is_err());
    assert!(reading::read(&starting, &clock, &Plan::default()).await.is_err());
}

#[tokio::test]
async fn a_probe_records_its_kind_and_the_corrections_of_the_clock() {
    let (connection, _) = connected(|_| "$-1").await;
    let clock = Clock::system(tokio::runtime::Handle::current());
    clock.put_forward(Duration::from_secs(1));

    let probe =
        reading::read(&connection, &clock, &Plan { whole: true, ..Plan::default() }).await.unwrap();

    assert_eq!((probe.whole, probe.put_forward), (true, 1));
}

#[tokio::test]
async fn probe_counters_are_pruned_only_above_32_runs() {
    for (runs, expected) in [(32, 0), (33, 1)] {
        let fields = format!("*{runs}{}", "\r\n$3\r\nold".repeat(runs));
        let (connection, received) =
            connected(
                move |command| {
                    if command.contains("HKEYS") { fields.clone() } else { ":1".into() }
                },
            )
            .await;
        counter::increment(&connection, &settings("redis://192.0.2.1?confirm=1"), "now".into())
            .await
            .unwrap();
        assert_eq!(count(&received, "HDEL"), expected);
    }
}

#[tokio::test]
async fn only_the_probe_counters_of_earlier_runs_are_pruned() {
    let (deleted, mut deletions) = tokio::sync::mpsc::unbounded_channel();
    let (connection, _) = connected(move |command| {
        if command.contains("HKEYS") {
            return format!("*34\r\n$3\r\nnow{}", "\r\n$3\r\nold".repeat(33));
        }
        if command.starts_with("HDEL") {
            deleted.send(command.to_owned()).unwrap();
        }
        ":1".to_owned()
    })
    .await;

    counter::increment(&connection, &settings("redis://192.0.2.1?confirm=1"), "now".into())
        .await
        .unwrap();

    let command = deletions.try_recv().unwrap();
    assert_eq!(command.split(' ').skip(2).collect::<Vec<_>>(), ["old"; 33]);
}

#[tokio::test]
async fn an_unresolvable_host_is_retried_with_backoff() {
    // A DNS label has at most 63 characters, so the lookup fails without a query.
    let settings = settings(&format!("redis://{}.invalid", "a".repeat(64)));
    let mut history = History::new(&settings);
    let connected = Connector::default().connect(&settings, &mut history.findings, None).await;
    let Err(Failed { reason: error, failure, .. }) = connected else { panic!("connected") };
    assert_eq!(failure, Failure::Refused, "{error}");
}
