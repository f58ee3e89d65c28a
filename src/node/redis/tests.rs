//! Tests of the probe and permission commands against a scripted server.

use std::sync::{Arc, Mutex};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::command::{Capabilities, NativeDelete};
use super::permissions::Permissions;
use super::probe::marker;
use super::probe::reading::{self, MarkerValue, Plan, Probe};
use crate::clock::Clock;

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

/// Answers each command on this connection, until it ends.
pub(super) async fn serve(mut stream: DuplexStream, mut reply: impl FnMut(&str) -> String) {
    let mut input = Vec::new();
    while stream.read_buf(&mut input).await.is_ok_and(|count| count > 0) {
        while let Some((command, length)) = command(&String::from_utf8_lossy(&input)) {
            input.drain(..length);
            stream.write_all(reply(&command).as_bytes()).await.unwrap();
        }
    }
}

/// Connects to a scripted server. Also returns a log of the commands that it receives.
async fn connected(
    reply: impl Fn(&str) -> &'static str + Send + 'static,
) -> (MultiplexedConnection, Arc<Mutex<Vec<String>>>) {
    let (here, there) = tokio::io::duplex(64 * 1024);
    let received = Arc::<Mutex<Vec<String>>>::default();
    let log = received.clone();
    tokio::spawn(serve(there, move |command| {
        log.lock().unwrap().push(command.to_owned());
        format!("{}\r\n", reply(command))
    }));
    let info = RedisConnectionInfo::default().set_skip_set_lib_name();
    let connected = MultiplexedConnection::new_with_config(&info, here, AsyncConnectionConfig::new()).await;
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
    let probe = marker::set(&connection, &clock, &plan, std::time::Duration::from_secs(2)).await.unwrap();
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
    assert_eq!((probe.marker, probe.forbidden), (MarkerValue::Absent, vec!["INFO", "TIME", "CONFIG"]));

    let (starting, _) = connected(|_| "-LOADING the dataset").await;
    assert!(reading::read(&starting, &clock, &plan).await.is_err());
}
