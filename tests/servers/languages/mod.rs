//! Services in other languages may lock the same names. This client and common other clients
//! respect each other's locks.
//!
//! | who | what runs here |
//! | --- | --- |
//! | `redis` of Python, its `Lock` | the package, on one server |
//! | Redlock by hand on `redis` of Python, and `pottery` | the packages, on five servers |
//! | node-redlock, redsync (Go), redlock-rb (Ruby), rslock (Rust) | their commands, values and undos, as a server sees them |
//!
//! `scripts/languages.sh` installs the packages. Without them the first two rows are skipped, and
//! the tests say so.

mod python;
mod wire;

use std::future::IntoFuture;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use clients::{SOON, TTL, builder, connected, ms, soon, until_waiting};
use harness::{Server, ServerSet, eventually};
use python::Python;
use rand::RngExt;
use redquorum::{Redlock, ReleaseError};
use wire::{Manner, Wire};

/// The name on the servers, which every client here can use. Ours takes it in two parts.
const KEY: &str = "redlock:shared";
const PREFIX: &str = "redlock:";
const NAME: &str = "shared";

/// A kind of client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Wire(Manner),
    /// A Python client, by its name in `client.py`.
    Python(&'static str),
}

impl Kind {
    /// The clients that lock a majority of several nodes, and those that lock one. Python's are
    /// among them if their packages are installed.
    fn all(nodes: usize) -> Vec<Self> {
        let mut kinds = [Manner::NodeRedlock, Manner::Redsync, Manner::Rslock, Manner::RedlockRb]
            .map(Self::Wire)
            .to_vec();
        if packages().is_some() {
            kinds.extend(["loop", "pottery"].map(Self::Python));
            if nodes == 1 {
                kinds.push(Self::Python("lock"));
            }
        }
        kinds
    }
}

/// The packages of other languages. Reports a skip if they are missing.
fn packages() -> Option<PathBuf> {
    let packages = python::packages();
    if packages.is_none() {
        harness::skip("the Python clients are not here, scripts/languages.sh gets them");
    }
    packages
}

/// One lock of a client of another kind.
enum Other {
    Wire(Wire),
    Python(Box<Python>),
}

impl Other {
    async fn start(kind: Kind, ttl: Duration, urls: &[String]) -> Self {
        match kind {
            Kind::Wire(manner) => Self::Wire(Wire::start(manner, KEY, ttl, urls).await),
            Kind::Python(kind) => {
                let packages = python::packages().expect("looked for");
                Self::Python(Box::new(Python::start(&packages, kind, KEY, ttl, urls).await))
            }
        }
    }

    async fn acquire(&mut self, wait: Duration) -> bool {
        match self {
            Self::Wire(wire) => wire.acquire(wait).await,
            Self::Python(python) => python.acquire(wait).await,
        }
    }

    async fn release(&mut self) -> bool {
        match self {
            Self::Wire(wire) => wire.release().await,
            Self::Python(python) => python.release().await,
        }
    }

    async fn extend(&mut self) -> bool {
        match self {
            Self::Wire(wire) => wire.extend().await,
            Self::Python(python) => python.extend().await,
        }
    }
}

/// Guards the critical section, and notes which client enters.
#[derive(Default)]
struct Witness {
    inside: AtomicUsize,
    entered: Mutex<Vec<usize>>,
    over: AtomicBool,
}

impl Witness {
    /// One visit to the critical section. The client must be alone, and a majority of the servers
    /// must have the same value from beginning to end.
    async fn visit(&self, cluster: &ServerSet, who: usize) {
        assert_eq!(self.inside.fetch_add(1, Ordering::SeqCst), 0, "two holders at once");
        self.entered.lock().expect("a list").push(who);
        let carried = quorum_value(cluster);
        let pause = rand::rng().random_range(0..4);
        tokio::time::sleep(ms(pause)).await;
        assert!(carried.is_some(), "held without a majority");
        assert_eq!(quorum_value(cluster), carried, "another client's release removed it");
        assert_eq!(self.inside.fetch_sub(1, Ordering::SeqCst), 1, "two holders at once");
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }
}

/// The value that a majority of the servers has, as bytes.
fn quorum_value(cluster: &ServerSet) -> Option<Vec<u8>> {
    let read = |server: &Server| match server.command(&["GET", KEY]) {
        redis::Value::BulkString(value) => Some(value),
        _ => None,
    };
    let values: Vec<_> = cluster.iter().map(read).collect();
    let count = |value: &Vec<u8>| values.iter().flatten().filter(|other| *other == value).count();
    values.iter().flatten().find(|value| 2 * count(value) > values.len()).cloned()
}

fn nothing_left(cluster: &ServerSet) -> bool {
    cluster.iter().all(|server| !server.exists(KEY))
}

/// Lets two tasks of this client and one lock of each other kind contend for this time. Returns how
/// often each held the lock.
async fn contend(cluster: Arc<ServerSet>, length: Duration) -> Vec<(String, usize)> {
    const OURS: usize = 2;
    let witness = Arc::new(Witness::default());
    let kinds = Kind::all(cluster.len());
    let redlock = patient(&cluster).await;
    let mut tasks = Vec::new();
    for ours in 0..OURS {
        let (redlock, cluster, witness) = (redlock.clone(), cluster.clone(), witness.clone());
        tasks.push(tokio::spawn(async move {
            while !witness.is_over() {
                // Other libraries ignore the queue, so they may win until the contest is over.
                let guard = redlock.lock(NAME).wait(length + 3 * SOON).await.expect("in the end");
                witness.visit(&cluster, ours).await;
                guard.release().await.expect("still ours");
                pause().await;
            }
        }));
    }
    for (number, kind) in kinds.iter().enumerate() {
        let mut other = Other::start(*kind, TTL, &cluster.urls()).await;
        let (cluster, witness) = (cluster.clone(), witness.clone());
        tasks.push(tokio::spawn(async move {
            while !witness.is_over() {
                if other.acquire(ms(200)).await {
                    witness.visit(&cluster, OURS + number).await;
                    assert!(other.release().await, "still its own");
                    pause().await;
                }
            }
        }));
    }
    // On a busy machine, clients that try again and again need longer to get the lock.
    let started = Instant::now();
    let all_were_in = || {
        let entered = witness.entered.lock().expect("a list");
        (0..OURS + kinds.len())
            .all(|who| entered.iter().filter(|entered| **entered == who).count() > 2)
    };
    while started.elapsed() < length || (!all_were_in() && started.elapsed() < 2 * SOON) {
        tokio::time::sleep(ms(50)).await;
    }
    witness.over.store(true, Ordering::Relaxed);
    for task in tasks {
        task.await.expect("no invariant was broken");
    }
    eventually(SOON, "no key is left", || nothing_left(&cluster)).await;
    eventually(SOON, "no cleanup is pending", || redlock.pending_cleanups() == 0).await;

    let entered = witness.entered.lock().expect("a list");
    let changes = entered.windows(2).filter(|pair| pair[0] != pair[1]).count();
    println!("{} visits, {changes} of them after another's", entered.len());
    let count = |who: usize| entered.iter().filter(|entered| **entered == who).count();
    let mut counts: Vec<_> = (0..OURS).map(|ours| (format!("ours {ours}"), count(ours))).collect();
    counts.extend(
        kinds.iter().enumerate().map(|(number, kind)| (format!("{kind:?}"), count(OURS + number))),
    );
    counts
}

/// A client with timeouts that are long enough for a busy machine.
async fn patient(cluster: &ServerSet) -> Redlock {
    connected(builder(cluster.urls()).prefix(PREFIX).reply_timeout(SOON)).await
}

/// Long enough that clients which try again and again find the lock free at times.
async fn pause() {
    let pause = rand::rng().random_range(5..40);
    tokio::time::sleep(ms(pause)).await;
}

/// Clients of all kinds contend for one name on five servers. There are never two holders at once,
/// no client removes another's lock, all of them get the lock, and no key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn different_libraries_exclude_each_other_on_five_servers() {
    let counts = contend(Arc::new(ServerSet::with_prefix(5, PREFIX)), ms(4_000)).await;
    println!("{counts:?}");
    assert!(counts.iter().all(|(_, visits)| *visits > 0), "{counts:?}");
}

/// The same with one server, which is how the lock of the `redis` package for Python is used.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn different_libraries_exclude_each_other_on_one_server() {
    let counts = contend(Arc::new(ServerSet::with_prefix(1, PREFIX)), ms(3_000)).await;
    println!("{counts:?}");
    assert!(counts.iter().all(|(_, visits)| *visits > 0), "{counts:?}");
}

/// The checks for each other kind of client, with five servers and with one.
async fn with_each(
    mut check: impl AsyncFnMut(Kind, &ServerSet, &Redlock, &mut Other),
    ttl: Duration,
) {
    for nodes in [5, 1] {
        let cluster = ServerSet::with_prefix(nodes, PREFIX);
        let redlock = patient(&cluster).await;
        // Only the lock of Python's `redis` behaves differently with one server. One other client
        // shows that the rest do not.
        let alone = [Kind::Wire(Manner::NodeRedlock), Kind::Python("lock")];
        for kind in Kind::all(nodes).into_iter().filter(|kind| nodes > 1 || alone.contains(kind)) {
            let mut other = Other::start(kind, ttl, &cluster.urls()).await;
            check(kind, &cluster, &redlock, &mut other).await;
            eventually(SOON, "no key is left", || nothing_left(&cluster)).await;
        }
    }
}

/// While one client holds the lock, the other is refused, and does not touch the holder's key. It
/// gets the lock as soon as the holder has released. A refusal names the holder's value.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_different_libraries_respect_each_others_locks() {
    let check = async |kind: Kind, cluster: &ServerSet, redlock: &Redlock, other: &mut Other| {
        let guard = redlock.lock(NAME).wait(SOON).await.expect("free");
        let everywhere = || cluster.iter().all(|server| server.exists(KEY));
        eventually(SOON, "on all nodes", everywhere).await;
        let ours = quorum_value(cluster);
        assert!(!other.acquire(ms(50)).await, "{kind:?} got in");
        assert!(
            everywhere() && quorum_value(cluster) == ours && guard.is_valid(),
            "{kind:?} took it away"
        );
        guard.release().await.expect("still ours");
        // A release returns with the deciding reply. A slower node may still have the key, and
        // refuse.
        eventually(SOON, "our key is gone from all nodes", || nothing_left(cluster)).await;

        assert!(other.acquire(SOON).await, "{kind:?} does not get in");
        eventually(SOON, "on all nodes", everywhere).await;
        let theirs = quorum_value(cluster);
        let refused = redlock.try_acquire(NAME).await;
        let waited = redlock.lock(NAME).wait(ms(50)).await;
        for refused in [refused, waited] {
            let error = refused.expect_err("it is held");
            assert!(error.is_contention(), "{kind:?}: {error}");
            assert!(error.holder().is_some() || !names_holders(&cluster[0]), "{kind:?}: {error}");
        }
        tokio::time::sleep(ms(20)).await;
        assert!(everywhere() && quorum_value(cluster) == theirs, "{kind:?}'s lock was touched");
        assert!(theirs != ours && other.extend().await && other.release().await, "{kind:?}");
        let guard = redlock.try_acquire(NAME).await;
        guard.expect("it is free").release().await.expect("still ours");
    };
    with_each(check, TTL).await;
}

/// Whether a refused `SET` returns the found value.
fn names_holders(server: &Server) -> bool {
    server.version().at_least((7, 0), (0, 0))
}

/// Another library's release wakes no waiter. A waiter in this library's queue still gets the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_acquires_after_another_library_releases() {
    let check = async |kind: Kind, cluster: &ServerSet, redlock: &Redlock, other: &mut Other| {
        assert!(other.acquire(SOON).await, "{kind:?} does not get in");
        eventually(SOON, "on all nodes", || cluster.iter().all(|server| server.exists(KEY))).await;
        let waiting = tokio::spawn(redlock.lock(NAME).into_future());
        until_waiting(redlock, NAME, 1).await;
        // A value that is known to be another library's is polled every 100 ms.
        let found = redlock.inspect(NAME).await.expect("a key");
        assert!(
            found.holder().is_some_and(|holder| holder.contains("foreign value")),
            "{kind:?}: {found}"
        );

        assert!(other.release().await, "{kind:?}");

        soon(waiting).await.expect("no panic").expect("free").release().await.expect("still ours");
    };
    with_each(check, TTL).await;
}

/// An expired lock passes to a waiter of another library, in either direction. The late release
/// does not affect that one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_lock_passes_between_libraries() {
    let life = ms(2_000);
    let check = async |kind: Kind, cluster: &ServerSet, redlock: &Redlock, other: &mut Other| {
        assert!(other.acquire(SOON).await, "{kind:?} does not get in");
        let guard = redlock.lock(NAME).wait(SOON).await.expect("it runs out");
        let ours = quorum_value(cluster);
        assert!(!other.release().await && !other.extend().await, "{kind:?} has it still");
        assert!(
            quorum_value(cluster) == ours && ours.is_some() && guard.is_valid(),
            "{kind:?} took it away"
        );
        guard.release().await.expect("still ours");

        let guard = connected(builder(cluster.urls()).prefix(PREFIX))
            .await
            .lock(NAME)
            .ttl(life)
            .without_keep_alive()
            .wait(SOON)
            .await
            .expect("free");
        assert!(other.acquire(SOON).await, "{kind:?} does not get in");
        let theirs = quorum_value(cluster);
        let released = guard.release().await;
        let over =
            matches!(released, Err(ReleaseError::Expired { .. } | ReleaseError::TakenOver { .. }));
        assert!(over, "{kind:?}: {released:?}");
        assert!(
            quorum_value(cluster) == theirs && theirs.is_some(),
            "{kind:?}'s lock was taken away"
        );
        assert!(other.release().await, "{kind:?}");
    };
    with_each(check, life).await;
}
