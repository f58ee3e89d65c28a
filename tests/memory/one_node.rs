//! Per-node client rules, tested without a real server. The test controls what one node replies,
//! and when. The other node is in memory.

use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{Health, Redlock};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

/// Enough even on a very busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A mock server that withholds its replies to a set and all later commands until the test resumes
/// it. It then refuses the set, as servers before 7.0 refuse `SET … NX GET`.
struct Refusing {
    url: String,
    /// The names of the commands received.
    came: watch::Receiver<Vec<String>>,
    goes_on: watch::Sender<bool>,
}

impl Refusing {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("redis://{}", listener.local_addr().expect("an address"));
        let (note, came) = watch::channel(Vec::new());
        let (goes_on, told) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (reader, writer) = TcpStream::into_split(stream);
                let (commands, to_answer) = mpsc::unbounded_channel();
                tokio::spawn(read(reader, note.clone(), commands));
                tokio::spawn(answer(writer, to_answer, told.clone()));
            }
        });
        Self { url, came, goes_on }
    }

    /// Waits until it has received `command` this many times.
    async fn has(&mut self, count: usize, command: &str) {
        let has_come =
            self.came.wait_for(|came| came.iter().filter(|name| *name == command).count() >= count);
        let in_time = tokio::time::timeout(TIMEOUT, has_come).await;
        in_time.unwrap_or_else(|_| panic!("no {command} came")).expect("the server is there");
    }
}

async fn read(
    mut reader: OwnedReadHalf,
    note: watch::Sender<Vec<String>>,
    commands: mpsc::UnboundedSender<String>,
) {
    let mut input = Vec::new();
    while reader.read_buf(&mut input).await.is_ok_and(|count| count > 0) {
        while let Some((name, length)) = command(&input) {
            input.drain(..length);
            note.send_modify(|came| came.push(name.clone()));
            let _ = commands.send(name);
        }
    }
}

async fn answer(
    mut writer: OwnedWriteHalf,
    mut commands: mpsc::UnboundedReceiver<String>,
    mut told: watch::Receiver<bool>,
) {
    while let Some(name) = commands.recv().await {
        let answer = match name.as_str() {
            "INFO" => "$22\r\nredis_version:7.0.15\r\n\r\n",
            "EVALSHA" => ":0\r\n",
            "PING" => "+PONG\r\n",
            "SET" if !*told.borrow() => {
                let _ = told.wait_for(|told| *told).await;
                "-ERR syntax error\r\n"
            }
            _ => "+OK\r\n",
        };
        let _ = writer.write_all(answer.as_bytes()).await;
    }
}

/// The name of the first command, and its length. `None` until the whole command is there.
fn command(input: &[u8]) -> Option<(String, usize)> {
    fn number(input: &[u8], at: &mut usize) -> Option<usize> {
        let line = input.get(*at..)?;
        let length = line.windows(2).position(|end| end == b"\r\n")?;
        *at += length + 2;
        std::str::from_utf8(&line[1..length]).expect("digits").parse().ok()
    }
    let (mut at, mut name) = (0, None);
    for _ in 0..number(input, &mut at)? {
        let length = number(input, &mut at)?;
        let word = input.get(at..at + length)?;
        at += length + 2;
        // The client uses this key to check its ACL permissions. The key never exists.
        match word {
            b"locks:redquorum:none" => name = Some("RIGHTS".to_owned()),
            word => drop(name.get_or_insert_with(|| String::from_utf8_lossy(word).into_owned())),
        }
    }
    (at <= input.len()).then_some((name?, at))
}

/// Rule 2: if a set was refused in one form, it is not sent in the other form after its own
/// release.
#[tokio::test]
async fn a_refused_set_is_not_retried_after_its_release() {
    let mut server = Refusing::start().await;
    // This server has no INFO.
    let url = format!("{}?confirm=0", server.url);
    let builder =
        Redlock::builder().node(url).prefix("locks:").without_restart_delay().without_wait_queue();
    let redlock = builder.build().await.expect("a node");
    {
        let mut acquire = std::pin::pin!(redlock.try_acquire("k"));
        tokio::select! {
            ended = &mut acquire => panic!("{ended:?}"),
            () = server.has(1, "SET") => {}
        }
    }
    // The acquire was dropped, which releases.
    server.has(1, "EVALSHA").await;

    server.goes_on.send(true).expect("the server is there");
    redlock.close(TIMEOUT).await;

    let came = server.came.borrow().clone();
    let sets = came.iter().filter(|name| *name == "SET").count();
    assert_eq!(sets, 1, "{came:?}");
}

/// An unresponsive in-memory node becomes suspect before its connection is closed. It is used again
/// once it replies.
#[tokio::test(start_paused = true)]
async fn unresponsive_in_memory_nodes_become_suspect() {
    let reply_timeout = Duration::from_millis(200);
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().reply_timeout(reply_timeout).build().await.expect("nodes");
    let health = || redlock.nodes()[0].health.clone();
    cluster.node(0).hang();
    drop(redlock.acquire("k").await.expect("two nodes grant"));

    tokio::time::sleep(reply_timeout * 2).await;
    assert_eq!(health(), Health::Up);
    tokio::time::sleep(reply_timeout * 3 / 2).await;
    assert_eq!(health(), Health::Suspect);
    cluster.node(0).heal();
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(health(), Health::Up);

    cluster.node(0).hang();
    drop(redlock.acquire("k").await.expect("two nodes grant"));
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    assert!(matches!(health(), Health::Down(_)), "{:?}", health());
}

/// A hung in-memory node executes nothing, whatever other fault it has. It executes the queued
/// requests when it resumes.
#[tokio::test(start_paused = true)]
async fn a_hung_node_executes_nothing() {
    let cluster = MemoryCluster::new(3);
    let redlock =
        cluster.builder().reply_timeout(Duration::from_millis(200)).build().await.expect("nodes");
    let node = cluster.node(0);
    node.hang();
    drop(redlock.acquire("k").await.expect("two nodes grant"));
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    assert!(matches!(redlock.nodes()[0].health, Health::Down(_)), "its connection was given up");
    let before = node.executed();

    node.delay(Duration::from_millis(1));
    assert_eq!(node.executed(), before);
    node.heal();
    assert!(node.executed() > before);
}
