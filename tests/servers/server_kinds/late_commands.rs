//! Rule 7 without scripts: a giver's `SET IFEQ` that arrives after the resume does not shorten the
//! taker's key.

use std::sync::{Arc, Condvar, Mutex};

use clients::{SOON, TTL, builder, connected, held_on_all, ms};
use harness::{Server, ServerSet, Version, eventually, server_where};
use redquorum::{LockGuard, Redlock};

/// The nodes on which the giver's commands are late. The third has a fault of its own.
const LATE_NODES: usize = 2;

/// Holds back each `SET k … IFEQ`, and all that follows it on its connection.
#[derive(Default)]
struct Barrier {
    state: Mutex<BarrierState>,
    opened: Condvar,
}

#[derive(Default)]
struct BarrierState {
    arrivals: usize,
    is_open: bool,
}

impl Barrier {
    fn pass(&self, words: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        if words.len() > 3 && words[1] == b"locks:k" && words[3] == b"IFEQ" {
            let mut state = self.state.lock().unwrap();
            state.arrivals += 1;
            drop(self.opened.wait_while(state, |state| !state.is_open));
        }
        words
    }

    async fn until_reached(&self) {
        eventually(SOON, "the commands are in flight", || {
            self.state.lock().unwrap().arrivals >= LATE_NODES
        })
        .await;
    }

    fn open(&self) {
        self.state.lock().unwrap().is_open = true;
        self.opened.notify_all();
    }
}

struct Transfer {
    servers: ServerSet,
    barrier: Arc<Barrier>,
    giver: Redlock,
    taker: Redlock,
}

impl Transfer {
    async fn start(prepare: fn(&ServerSet)) -> Option<Self> {
        harness::no_late_replies("it decides itself which commands are late");
        let Some(program) = server_where(Version::locks_without_scripts) else {
            harness::skip("needs Redis 8.12 or Valkey 8.1");
            return None;
        };
        let servers = ServerSet::start_with(3, |_| Server::builder().binary(&program));
        prepare(&servers);
        let barrier = Arc::<Barrier>::default();
        let mut urls = servers.urls();
        for (url, server) in urls.iter_mut().zip(servers.iter()).take(LATE_NODES) {
            let barrier = barrier.clone();
            *url = harness::command_proxy(server, move |words| barrier.pass(words));
        }
        let giver = connected(builder(urls).reply_timeout(ms(2_000))).await;
        let taker = connected(builder(servers.urls())).await;
        Some(Self { servers, barrier, giver, taker })
    }

    async fn assert_taker_keeps_its_keys(&self, guard: LockGuard) {
        let parts = guard.into_parts().await.expect("held");
        self.barrier.until_reached().await;
        let resumed = self.taker.resume(parts).without_keep_alive().await.expect("resumed");

        self.barrier.open();
        // This needs the late nodes, which execute the giver's commands in order.
        self.servers[2].command(&["SET", "locks:later", "rival"]);
        let _later = self.giver.acquire("later").await.expect("free on a quorum");

        for server in self.servers.iter().take(LATE_NODES) {
            let on_server = server.pttl("locks:k").expect("a TTL");
            assert!(on_server >= resumed.remaining(), "{on_server:?} for {resumed:?}");
        }
    }
}

fn forbid_scripts(servers: &ServerSet) {
    servers.command(&["ACL", "SETUSER", "default", "-eval", "-evalsha"]);
}

async fn until_partly_used(guard: &LockGuard) {
    eventually(SOON, "some validity is used up", || guard.remaining() < TTL - ms(2_000)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_check_after_a_flush_does_not_shorten_a_resumed_lock() {
    let Some(transfer) = Transfer::start(forbid_scripts).await else { return };
    let guard = held_on_all(&transfer.giver, "k").await;
    until_partly_used(&guard).await;

    transfer.servers[2].command(&["FLUSHALL"]);
    transfer.barrier.until_reached().await;

    transfer.assert_taker_keeps_its_keys(guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_heal_before_max_hold_does_not_shorten_a_resumed_lock() {
    let Some(transfer) = Transfer::start(forbid_scripts).await else { return };
    transfer.servers[2].command(&["SET", "locks:k", "rival"]);

    let guard = transfer.giver.lock("k").max_hold(TTL / 2).await.expect("free on a quorum");
    transfer.barrier.until_reached().await;

    transfer.assert_taker_keeps_its_keys(guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_that_finds_scripts_forbidden_does_not_shorten_the_resumed_lock() {
    let Some(transfer) = Transfer::start(|_| {}).await else { return };
    transfer.servers[2].command(&["SET", "locks:k", "rival"]);
    let guard = transfer.giver.lock("k").without_keep_alive().await.expect("free on a quorum");
    until_partly_used(&guard).await;

    forbid_scripts(&transfer.servers);

    transfer.assert_taker_keeps_its_keys(guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_short_extension_does_not_shorten_a_resumed_lock() {
    let Some(transfer) = Transfer::start(forbid_scripts).await else { return };
    let mut guard = held_on_all(&transfer.giver, "k").await;
    until_partly_used(&guard).await;

    tokio::select! {
        _ = guard.extend(TTL / 2) => {}
        () = transfer.barrier.until_reached() => {}
    }

    transfer.assert_taker_keeps_its_keys(guard).await;
}
