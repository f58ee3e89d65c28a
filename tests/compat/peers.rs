//! Every primitive between the current version and the previous release, in both directions.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use clients::{SOON, until_waiting};
use harness::{ServerSet, eventually};

use crate::program;
use crate::releases::BOTH_WAYS;

const NAME: &str = "pool:slot:0";
pub const KEY: &str = "locks:pool:slot:0";
pub const KINDS: [&str; 6] = ["plain", "multi", "permit", "read", "write", "lead"];

/// A running `peer.rs`.
pub struct Peer {
    version: &'static str,
    child: Child,
    replies: BufReader<ChildStdout>,
}

impl Peer {
    pub fn start(version: &'static str, urls: &[String]) -> Self {
        Self::with_ttl(version, urls, 60)
    }

    pub fn with_ttl(version: &'static str, urls: &[String], seconds: u64) -> Self {
        let mut command = Command::new(program(version, "compat-peer"));
        command.args([urls.join(","), seconds.to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("started");
        Self { version, replies: BufReader::new(child.stdout.take().expect("a pipe")), child }
    }

    fn send(&mut self, command: &str) {
        writeln!(self.child.stdin.as_ref().expect("a pipe"), "{command}").expect("it runs");
    }

    fn reply(&mut self) -> String {
        (&mut self.replies).lines().next().expect("a reply").expect("text")
    }

    #[track_caller]
    pub fn expect(&mut self, command: &str, expected: &str) {
        self.send(command);
        assert_eq!(self.reply(), expected, "{}: {command}", self.version);
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Servers of each of these numbers with a peer of each version, in both orders.
fn fleets(sizes: &[usize]) -> impl Iterator<Item = (ServerSet, Peer, Peer)> {
    sizes.iter().flat_map(|nodes| {
        BOTH_WAYS.into_iter().map(|[one, other]| {
            let cluster = ServerSet::durable(*nodes);
            let peers = (Peer::start(one, &cluster.urls()), Peer::start(other, &cluster.urls()));
            (cluster, peers.0, peers.1)
        })
    })
}

/// Waits until no lock is left, on any key: a dropped guard releases in the background.
async fn until_free(cluster: &ServerSet) {
    let is_lock = |key: &String| !key.contains("redquorum:") || key.ends_with(":gate");
    eventually(SOON, "no lock is left", || {
        !cluster.iter().any(|server| server.keys().iter().any(is_lock))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make compat"]
async fn all_lock_kinds_exclude_each_other_and_hand_over_across_versions() {
    for (cluster, mut holder, mut rival) in fleets(&[1, 5]) {
        let is_queued =
            || cluster.iter().any(|server| server.keys().iter().any(|key| key.ends_with(":line")));
        for (held, wanted) in KINDS.iter().flat_map(|held| KINDS.map(|wanted| (*held, wanted))) {
            println!("{} holds {held}, {} wants {wanted}", holder.version, rival.version);
            holder.expect(&format!("wait {held}"), "held");
            cluster.key_on_all(KEY, SOON).await;
            if (held, wanted) == ("read", "read") {
                rival.expect("try read", "held");
                holder.expect("release", "released");
            } else {
                rival.expect(&format!("try {wanted}"), "refused");
                rival.send(&format!("wait {wanted}"));
                match wanted {
                    // A reader may wait outside the queue, where it cannot be seen.
                    "read" => tokio::time::sleep(clients::ms(200)).await,
                    _ => eventually(SOON, "the rival is in some queue", is_queued).await,
                }
                holder.expect("release", "released");
                assert_eq!(rival.reply(), "held");
            }
            holder.expect("try plain", "refused");
            rival.expect("release", "released");
            until_free(&cluster).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make compat"]
async fn semaphores_and_waiting_writers_are_respected_across_versions() {
    for (cluster, mut one, mut other) in fleets(&[1]) {
        one.expect("try permit-of-two", "held");
        other.expect("try permit-of-two", "held");
        for peer in [&mut one, &mut other] {
            peer.expect("try permit-of-two", "refused");
        }
        one.expect("release", "released");
        other.expect("release", "released");
        until_free(&cluster).await;

        one.expect("try read", "held");
        other.send("wait write");
        until_waiting(&clients::client(cluster.urls()).await, NAME, 1).await;
        one.expect("try read", "refused");
        one.expect("release", "released");
        assert_eq!(other.reply(), "held");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make compat"]
async fn stored_records_are_readable_across_versions() {
    for (cluster, mut writer, mut reader) in fleets(&[1]) {
        let until_described =
            async || cluster.key_on_all("locks:{locks:pool:slot:0}:redquorum:holder", SOON).await;
        writer.expect("once monday", "ran");
        reader.expect("once monday", "done");
        reader.expect("once tuesday", "ran");
        until_free(&cluster).await;

        cluster.command(&["DEL", "locks:{locks:pool:slot:0}:redquorum:holder"]);
        writer.expect("wait lead", "held");
        until_described().await;
        reader.expect("leader", "candidate");
        writer.expect("release", "released");
        until_free(&cluster).await;

        writer.expect("wait read", "held");
        reader.expect("list", "None readers Some(1) revoked false");
        writer.expect("release", "released");
        until_free(&cluster).await;

        cluster.command(&["DEL", "locks:{locks:pool:slot:0}:redquorum:holder"]);
        writer.expect("wait plain", "held");
        until_described().await;
        reader.expect("list", "Some(\"about\") readers None revoked false");
        reader.expect("revoke", "revoked");
        writer.expect("list", "Some(\"about\") readers None revoked true");
    }
}
