//! One node loses packets, while clients with default settings contend for every kind of lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use clients::{SOON, connected, keys_left, lock_keys, ms, soon};
use harness::{Network, PREFIX, Poller, Server, ServerSet, eventually};
use redquorum::Redlock;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;

const CLIENTS: usize = 3;
const PERMITS: u32 = 2;

#[derive(Clone, Copy, Debug)]
enum Kind {
    Lock,
    Permits,
    ReadWrite,
    SeveralKeys,
}

/// What one lock protects.
struct Resource {
    kind: Kind,
    name: String,
    /// A shared holder takes one of these, and an exclusive holder all.
    room: Semaphore,
    turns: AtomicUsize,
    is_done: AtomicBool,
}

impl Resource {
    async fn work<Guard>(&self, room: u32, _guard: Guard) {
        let _room = self.room.try_acquire_many(room).expect("no overlap");
        sleep(ms(40)).await;
        self.turns.fetch_add(1, SeqCst);
    }

    async fn contend(self: Arc<Self>, redlock: Redlock, is_writer: bool) {
        let name = &self.name;
        while !self.is_done.load(SeqCst) {
            match self.kind {
                Kind::Lock => self.work(PERMITS, redlock.acquire(name).await.unwrap()).await,
                Kind::Permits => {
                    self.work(1, redlock.semaphore(name, PERMITS as _).acquire().await.unwrap())
                        .await
                }
                Kind::ReadWrite if is_writer => {
                    self.work(PERMITS, redlock.rw_lock(name).write().await.unwrap()).await
                }
                Kind::ReadWrite => self.work(1, redlock.rw_lock(name).read().await.unwrap()).await,
                Kind::SeveralKeys => {
                    let keys = [format!("{name}a"), format!("{name}b")];
                    self.work(PERMITS, redlock.lock_all(keys).await.unwrap()).await
                }
            }
        }
    }

    fn has_queue_on(&self, server: &Server) -> bool {
        server.keys().iter().any(|key| key.contains(&self.name) && key.ends_with(":redquorum:line"))
    }

    /// Whether a waiter is seen on the server in the next so many turns.
    async fn queues_on(&self, server: &Server, turns: usize) -> bool {
        let last = self.turns.load(SeqCst) + turns;
        let mut was_seen = false;
        while !was_seen && self.turns.load(SeqCst) < last {
            let before = self.turns.load(SeqCst);
            eventually(3 * SOON, "the turns go on", || {
                was_seen = self.has_queue_on(server);
                was_seen || self.turns.load(SeqCst) > before
            })
            .await;
        }
        was_seen
    }
}

/// Lets the clients contend for a lock whose queue is on `server`. The servers' random markers
/// decide which names have that.
async fn contend_on(
    server: &Server,
    kind: Kind,
    clients: &[Redlock],
    tasks: &mut JoinSet<()>,
) -> Arc<Resource> {
    for number in 0..200 {
        let resource = Arc::new(Resource {
            kind,
            name: format!("{kind:?}-{number}-"),
            room: Semaphore::new(PERMITS as usize),
            turns: AtomicUsize::new(0),
            is_done: AtomicBool::new(false),
        });
        for (index, client) in clients.iter().enumerate() {
            tasks.spawn(resource.clone().contend(client.clone(), index == 0));
        }
        if resource.queues_on(server, CLIENTS).await {
            return resource;
        }
        resource.is_done.store(true, SeqCst);
    }
    panic!("no {kind:?} has its queue on this server");
}

async fn locks_work_and_their_queues_move(nodes: usize, percent: u32) {
    harness::no_late_replies("beside a distant node, queues stay on one that loses packets");
    let Some(network) = Network::enter() else { return };
    let servers = ServerSet::start(nodes);
    let sick = &servers[0];
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(connected(Redlock::builder().nodes(servers.urls()).prefix(PREFIX)).await);
    }
    let mut tasks = JoinSet::new();
    let mut resources = Vec::new();
    for kind in [Kind::Lock, Kind::Permits, Kind::ReadWrite, Kind::SeveralKeys] {
        resources.push(contend_on(sick, kind, &clients, &mut tasks).await);
    }

    let loss = match network.lose_packets(sick.port(), percent) {
        Ok(loss) => loss,
        Err(reason) => return harness::skip(&reason),
    };
    // Waiters also leave a node for two seconds after a timeout, so a move must last longer than
    // that.
    let has_moved = async |resource: &Arc<Resource>| {
        let mut poller = Poller::new(Duration::from_secs(120));
        while resource.queues_on(sick, 200).await {
            assert!(poller.again().await, "{} still queues on the sick node", resource.name);
        }
    };
    futures::future::join_all(resources.iter().map(has_moved)).await;

    resources.iter().for_each(|resource| resource.is_done.store(true, SeqCst));
    soon(tasks.join_all()).await;
    drop(loss);
    // Without its TTL, a key can only go by a release. A client need not release one that expires
    // before it has reconnected.
    for server in servers.iter() {
        for key in lock_keys(server).iter().filter(|key| server.pttl(key) > Some(ms(7_000))) {
            server.command(&["PERSIST", key]);
        }
    }
    eventually(3 * SOON, "no key is left", || keys_left(&servers) == 0).await;
}

#[tokio::test]
async fn queues_leave_one_of_three_nodes_that_loses_many_packets() {
    locks_work_and_their_queues_move(3, 20).await;
}

#[tokio::test]
async fn queues_leave_one_of_five_nodes_that_loses_some_packets() {
    locks_work_and_their_queues_move(5, 10).await;
}
