//! Many waiters whose queue node fails, refuses writes, or returns. They move to another node's queue and
//! back, in order and without a storm of requests. The holder keeps its lock.

use std::future::IntoFuture;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use clients::{SLACK, SOON, builder, client, held_on_all, lock_commands, ms, scripts, until_waiting};
use harness::{Server, ServerSet, eventually};
use redis::Value;
use redquorum::{LockGuard, Redlock};
use tokio::task::JoinHandle;

const KEY: &str = "crowded";

/// The number of waiters for a key at a server.
fn queued(server: &Server, key: &str) -> i64 {
    match server.try_command(&["ZCARD", &format!("{{{key}}}:redquorum:line")]) {
        Ok(Value::Int(count)) => count,
        _ => 0,
    }
}

/// The number of waiters at each server.
fn lines(cluster: &ServerSet) -> Vec<i64> {
    cluster.iter().map(|server| queued(server, KEY)).collect()
}

/// The server with the longest queue.
fn keeper(cluster: &ServerSet) -> usize {
    let lines = lines(cluster);
    (0..lines.len()).max_by_key(|node| lines[*node]).expect("a server")
}

/// A lock that is renewed by a thread of its own.
struct Holder {
    end: tokio::sync::oneshot::Sender<()>,
    thread: std::thread::JoinHandle<Option<Duration>>,
}

impl Holder {
    fn start(urls: Vec<String>) -> Self {
        let (end, ended) = tokio::sync::oneshot::channel();
        let (ready, held) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                let redlock = client(urls).await;
                let guard = redlock.lock(KEY).keep_alive().await.expect("free");
                ready.send(()).expect("the test waits for this");
                let mut ended = std::pin::pin!(ended);
                let mut least = Duration::MAX;
                let held = loop {
                    tokio::select! {
                        _ = &mut ended => break true,
                        _ = guard.lost() => break false,
                        () = tokio::time::sleep(ms(5)) => least = least.min(guard.remaining()),
                    }
                };
                guard.release().await.ok()?;
                held.then_some(least)
            })
        });
        held.recv().expect("held");
        Self { end, thread }
    }

    /// The shortest validity that was left at any time. `None` if the lock was lost.
    fn stop(self) -> Option<Duration> {
        let _ = self.end.send(());
        self.thread.join().expect("no panic")
    }
}

/// What each waiter does when it holds the lock.
type Turns = Arc<Mutex<Vec<usize>>>;

fn wait(redlock: &Redlock, number: usize, turns: &Turns) -> JoinHandle<()> {
    let (lock, turns) = (redlock.lock(KEY).wait(Duration::from_secs(300)).into_future(), turns.clone());
    tokio::spawn(async move {
        let guard: LockGuard = lock.await.expect("a turn");
        turns.lock().expect("a list").push(number);
        guard.release().await.expect("still ours");
    })
}

/// Ways to make a server refuse for some time.
const REFUSALS: [(&str, &[&str], &[&str]); 3] = [
    (
        "NOREPLICAS",
        &["CONFIG", "SET", "min-replicas-to-write", "1"],
        &["CONFIG", "SET", "min-replicas-to-write", "0"],
    ),
    ("OOM", &["CONFIG", "SET", "maxmemory", "1"], &["CONFIG", "SET", "maxmemory", "0"]),
    ("READONLY", &["REPLICAOF", "127.0.0.1", "1"], &["REPLICAOF", "NO", "ONE"]),
];

/// The queue's node refuses for a while. The waiters wait at the next node meanwhile, come back, and keep
/// their places. Afterwards a newcomer queues behind them, and no waiter polls more often than usual. A node
/// that was a replica gets a new marker, so the queue may be at another node from then on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_keep_their_order_while_the_queue_node_briefly_refuses_writes() {
    use clients::undelayed::client;
    for (code, begin, end) in REFUSALS {
        let cluster = ServerSet::start(3);
        let redlock = client(cluster.urls()).await;
        let holder = held_on_all(&client(cluster.urls()).await, KEY).await;
        let (turns, mut waiters) = (Turns::default(), Vec::new());
        for number in 0..6 {
            waiters.push(wait(&redlock, number, &turns));
            until_waiting(&redlock, KEY, number as u32 + 1).await;
        }
        let line = keeper(&cluster);

        let marker = cluster[line].get("redquorum:node");
        cluster[line].command(begin);
        tokio::time::sleep(ms(2_000)).await;
        // Depending on the version, the other refusals do not stop the queue's script.
        let have_moved =
            || lines(&cluster).iter().enumerate().any(|(node, count)| node != line && *count == 6);
        eventually(SOON, "all wait at another node", || code != "READONLY" || have_moved()).await;
        cluster[line].command(end);
        if code == "READONLY" {
            eventually(SOON, "a new marker", || cluster[line].get("redquorum:node") != marker).await;
        }
        waiters.push(wait(&client(cluster.urls()).await, 6, &turns));
        let all_are_back = || {
            let lines = lines(&cluster);
            let queue = if code == "READONLY" { keeper(&cluster) } else { line };
            lines[queue] == 7 && lines.iter().sum::<i64>() == 7
        };
        eventually(SOON, "all wait in the newcomer's queue", all_are_back).await;
        let (since, before): (_, Vec<_>) = (Instant::now(), cluster.iter().map(lock_commands).collect());
        tokio::time::sleep(ms(2_000)).await;
        for (node, before) in before.into_iter().enumerate() {
            let (asked, elapsed) = (lock_commands(&cluster[node]) - before, since.elapsed());
            // Each of the two clients polls once a second.
            assert!(
                asked <= 2 * (elapsed.as_secs() + 2),
                "{code}: node {node} was asked {asked} times in {elapsed:?}"
            );
        }
        holder.release().await.expect("still ours");
        for waiter in waiters {
            waiter.await.expect("a turn");
        }
        assert_eq!(*turns.lock().expect("a list"), (0..7).collect::<Vec<_>>(), "{code}");
    }
}

/// A node that is flushed gets its waiters back. Its new marker ranks it better or worse, and each queue hands over at full
/// speed nevertheless. Of 40 queues, some come to another node, and some stay at a node that no newcomer goes to.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flushed_node_slows_no_hand_over() {
    const KEYS: usize = 40;
    const WAITERS: usize = 4;
    let cluster = ServerSet::start(3);
    let holders = clients::connected(builder(cluster.urls()).ttl(2 * clients::TTL)).await;
    let waiting = client(cluster.urls()).await;
    let mut queues = Vec::new();
    for number in 0..KEYS {
        let key = format!("marked-{number}");
        let (held, mut waiters) = (held_on_all(&holders, &key).await, Vec::new());
        for _ in 0..WAITERS {
            let lock = waiting.lock(&key).wait(ms(300_000)).into_future();
            waiters.push(tokio::spawn(async move {
                lock.await.expect("a turn").release().await.expect("still ours")
            }));
        }
        until_waiting(&waiting, &key, WAITERS as u32).await;
        queues.push((held, waiters));
    }
    let marker = cluster[0].get("redquorum:node").expect("a marker");
    cluster[0].command(&["FLUSHALL"]);
    let is_new = || cluster[0].get("redquorum:node").is_some_and(|new| new != marker);
    eventually(SOON, "a new marker", is_new).await;
    // All have polled again. The first waiter of each queue may have the flushed node's vote, and no longer
    // be queued.
    tokio::time::sleep(ms(1_500)).await;
    for number in 0..KEYS {
        let count = |server: &Server| queued(server, &format!("marked-{number}"));
        let all_wait = || cluster.iter().map(count).sum::<i64>() >= WAITERS as i64 - 1;
        eventually(SOON, "all wait again", all_wait).await;
    }

    // One queue at a time, because all together take long on a busy machine even if none waits.
    let mut times = Vec::new();
    for (held, waiters) in queues {
        let freed = Instant::now();
        held.release().await.expect("still ours");
        futures::future::join_all(waiters).await.into_iter().for_each(|turn| turn.expect("a turn"));
        times.push(freed.elapsed());
    }
    println!("{times:.0?}");
    // Without a wake-up, each of four turns would wait for a poll, which is made once a second.
    assert!(times.iter().all(|took| *took < ms(1_000) + SLACK));
}

/// The cost of a crowd.
#[derive(Debug)]
struct Cost {
    scripts: u64,
    /// The time until all waited at one server.
    one_line: Duration,
    /// The longest time of a PING meanwhile.
    ping: Duration,
}

/// Starts a crowd, lets its node fail and come back, and returns what each move cost.
async fn crowd(waiters: usize, clients: usize, slack: u64) {
    let cluster = ServerSet::start(5);
    let holder = Holder::start(cluster.urls());
    let mut redlocks = Vec::new();
    for _ in 0..clients {
        redlocks.push(clients::client(cluster.urls()).await);
    }
    let turns = Turns::default();
    // On a busy machine replies are late, and the client asks again.
    let bound = (3 * waiters as u64 + 10 * clients as u64) * slack;
    let check = |cost: &Cost| check(cost, bound, ms(5_000 * slack));

    let gathering = async {
        (0..waiters).map(|number| wait(&redlocks[number % clients], number, &turns)).collect::<Vec<_>>()
    };
    let (tasks, cost) = measured(&cluster, None, waiters, gathering).await;
    println!("{waiters} waiters of {clients} clients, all at once: {cost:?}, bound {bound}");
    check(&cost);

    let line = keeper(&cluster);
    cluster[line].freeze();
    let frozen = Instant::now();
    let ((), cost) = measured(&cluster, Some(line), waiters, async {}).await;
    println!("its node stops: {cost:?}");
    check(&cost);
    tokio::time::sleep_until((frozen + ms(5_000)).into()).await;

    cluster[line].thaw();
    let ((), cost) = measured(&cluster, None, waiters, async {}).await;
    println!("it goes on: {cost:?}");
    check(&cost);
    assert_eq!(keeper(&cluster), line);

    tasks.iter().for_each(JoinHandle::abort);
    let left = holder.stop();
    println!("least validity of the holder: {left:?}");
    assert!(left.is_some(), "the auto-renewed lock was lost");
    eventually(2 * SOON, "the queue is empty", || lines(&cluster).iter().sum::<i64>() == 0).await;
}

fn check(cost: &Cost, bound: u64, longest: Duration) {
    // Each client also polls once a second in any case, and the holder extends.
    let besides = 10 * (1 + cost.one_line.as_secs());
    assert!(cost.scripts <= bound + besides, "{cost:?}");
    assert!(cost.one_line < longest, "{cost:?}");
    assert!(cost.ping < ms(1_000), "{cost:?}");
}

/// Runs `act`, and counts until all wait at one server.
async fn measured<T>(
    cluster: &ServerSet,
    frozen: Option<usize>,
    waiters: usize,
    act: impl Future<Output = T>,
) -> (T, Cost) {
    let started = Instant::now();
    let up: Vec<_> =
        (0..cluster.len()).filter(|node| Some(*node) != frozen).map(|node| &cluster[node]).collect();
    let count = || up.iter().map(|server| scripts(server)).sum::<u64>();
    let before = count();
    let done = act.await;
    let mut ping = Duration::ZERO;
    let one_line = loop {
        let asked = Instant::now();
        up.iter().for_each(|server| _ = server.command(&["PING"]));
        ping = ping.max(asked.elapsed());
        let counts: Vec<i64> = up.iter().map(|server| queued(server, KEY)).collect();
        if counts.iter().filter(|count| **count > 0).count() == 1
            && counts.iter().sum::<i64>() == waiters as i64
        {
            break started.elapsed();
        }
        assert!(started.elapsed() < Duration::from_secs(90), "they stand at {counts:?}");
        tokio::time::sleep(ms(20)).await;
    };
    tokio::time::sleep(ms(500)).await;
    (done, Cost { scripts: count() - before, one_line, ping })
}

/// A crowd of 1 000 moves with about three scripts for each waiter. Beside other tests, replies come late,
/// and four times as many are allowed. A storm takes twenty times as many.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_waiters_change_queue_node_with_few_requests() {
    crowd(1_000, 5, 4).await;
}

/// The same with 20 000 waiters: at most three scripts for each waiter and ten for each client, within five seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes a minute and the whole machine; part of make soak"]
async fn very_many_waiters_change_queue_node_with_few_requests() {
    crowd(harness::soak_size(20_000), 5, 1).await;
}

/// The first in the queue tries once a second to claim a key without a TTL, whether the queue's node has the
/// key or not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_without_a_ttl_is_polled_once_a_second() {
    tokio::join!(endless_lock(true), endless_lock(false));
}

/// Three of five nodes have a key without a TTL. The queue's node may be one of them. Five clients wait.
async fn endless_lock(at_the_queue: bool) {
    let cluster = ServerSet::start(5);
    let holder = held_on_all(&client(cluster.urls()).await, KEY).await;
    let (turns, mut waiters) = (Turns::default(), Vec::new());
    for number in 0..5 {
        let redlock = clients::client(cluster.urls()).await;
        waiters.push(wait(&redlock, number, &turns));
    }
    eventually(SOON, "all wait in one queue", || lines(&cluster).iter().max() == Some(&5)).await;
    let keeper = keeper(&cluster);
    let endless: Vec<_> =
        (0..5).map(|next| (keeper + next) % 5).skip(usize::from(!at_the_queue)).take(3).collect();
    // As if the process had been killed: no release is sent, and the other tasks end.
    std::mem::forget(holder);
    for node in 0..5 {
        if endless.contains(&node) {
            assert_eq!(cluster[node].command(&["PERSIST", KEY]), Value::Int(1));
        } else {
            cluster[node].command(&["DEL", KEY]);
        }
    }
    tokio::time::sleep(ms(2_000)).await;
    let before: Vec<_> = cluster.iter().map(scripts).collect();
    tokio::time::sleep(ms(4_000)).await;
    let asked: Vec<_> = cluster.iter().zip(before).map(|(server, before)| scripts(server) - before).collect();
    println!("queue's node {keeper}, keys without an end on {endless:?}, scripts in 4 s: {asked:?}");
    // One poll of each waiter, and the claims of the first in the queue.
    assert!(asked.iter().all(|asked| *asked <= 4 * 5 * 2), "{asked:?}");
    assert!(turns.lock().expect("a list").is_empty());

    let freed = Instant::now();
    cluster[endless[0]].command(&["DEL", KEY]);
    eventually(ms(1_100) + SLACK, "the first holds", || !turns.lock().expect("a list").is_empty()).await;
    println!("held after {:?}", freed.elapsed());
    waiters.iter().for_each(JoinHandle::abort);
}

/// A crowd that starts at once costs a fixed number of requests for each waiter, also if its runtime keeps being blocked.
#[tokio::test]
async fn requests_grow_linearly_with_waiters_even_if_the_runtime_stalls() {
    const WAITERS: u64 = 3_000;
    // After how many waiters the runtime is blocked, and for how long with the lock and during the hand-over. The node takes
    // a client for dead after a hand-over of 500 ms, or 3 s without a poll.
    for stalls @ (every, holding, handing_over) in
        [(1, 0, 0), (200, 300, 0), (1_500, 3_200, 0), (1_000, 0, 800)]
    {
        let cluster = ServerSet::start(1);
        let redlock = Redlock::builder().nodes(cluster.urls()).wait_forever();
        let redlock = redlock.build().await.expect("a node");
        let waiters: tokio::task::JoinSet<_> = (0..WAITERS)
            .map(|number| {
                let request = redlock.lock("k").into_future();
                async move {
                    let guard = request.await.expect("its turn");
                    let stalls = u64::from(number % every == every / 2);
                    std::thread::sleep(ms(stalls * holding));
                    guard.release().await.expect("released");
                    std::thread::sleep(ms(stalls * handing_over));
                }
            })
            .collect();
        tokio::time::timeout(ms(150_000), waiters.join_all()).await.expect("all are served");

        // Each enters the queue, claims and hands over.
        let scripts = clients::scripts(&cluster[0]);
        println!("{scripts} scripts with stalls {stalls:?}");
        assert!(scripts < WAITERS * 33 / 10, "{scripts} scripts with stalls {stalls:?}");
    }
}
