//! Several processes take every kind of lock on a cache that an application keeps full, under each
//! eviction policy. One after another, they are killed and replaced.

use std::process::{Child, Command, Stdio};

use clients::ms;
use futures::FutureExt;
use futures::future::join_all;
use harness::Poller;
use redquorum::{Guard, Lost, ReleaseError};

use self::journal::{Journal, Tally};
use super::*;

mod journal;

const PROCESSES: usize = 3;
const KINDS: usize = 7;
const KILL_INTERVAL: Duration = Duration::from_millis(1_500);

/// The cache has room for this many of the application's pages.
const PAGES: u32 = 150;
const PAGE_LEN: usize = 20_000;

/// The time in which the application replaces all pages.
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Start {
    Full,
    /// It fills while locks are held.
    Empty,
}

struct Cache {
    server: Server,
    policy: &'static str,
    turnover: Duration,
}

impl Cache {
    fn start(policy: &'static str, start: Start, turnover: Duration) -> Self {
        let server = Server::builder().args(["--maxmemory-policy", policy]).start();
        let used: usize = server.info("memory", "used_memory").unwrap().parse().unwrap();
        let limit = used + PAGES as usize * PAGE_LEN;
        server.command(&["CONFIG", "SET", "maxmemory", &limit.to_string()]);

        let cache = Self { server, policy, turnover };
        if start == Start::Full {
            for number in 0..PAGES + 10 {
                let page = format!("old:{number}");
                cache.write(&page);
                cache.set_age(&page, turnover * PAGES.saturating_sub(number) / PAGES);
            }
        }
        cache
    }

    fn write(&self, page: &str) {
        let _ = self.server.try_command(&["SET", page, &"x".repeat(PAGE_LEN), "EX", "600"]);
    }

    /// If all pages were new, LRU would choose the marker, which only each probe touches.
    fn set_age(&self, page: &str, age: Duration) {
        let script = "local data = redis.call('DUMP', KEYS[1]) \
            return data and redis.call('RESTORE', KEYS[1], 600000, data, 'REPLACE', 'IDLETIME', ARGV[1])";
        self.server.command(&["EVAL", script, "1", page, &age.as_secs().to_string()]);
    }

    fn evictions(&self) -> u64 {
        self.server.info("stats", "evicted_keys").expect("INFO").parse().expect("a number")
    }

    /// Keeps the cache full and its holders busy, until `end` returns.
    async fn run(&self, options: &str, end: impl AsyncFnOnce(&Journal)) -> Tally {
        let journal = Journal::new();
        let url = format!("{}{options}", self.server.url());
        let mut holders: Vec<_> = (0..PROCESSES).map(|_| Holder::start(&url, &journal)).collect();

        let fill = async {
            self.until(&journal, || self.evictions() > 0 || journal.tally().holds > 0).await;
            for number in 0..u64::MAX {
                self.write(&format!("page:{number}"));
                tokio::time::sleep(self.turnover / PAGES).await;
            }
        };
        let kill = async {
            for index in (0..PROCESSES).cycle() {
                tokio::time::sleep(KILL_INTERVAL).await;
                holders[index] = Holder::start(&url, &journal);
            }
        };
        tokio::select! {
            () = fill => unreachable!(),
            () = kill => unreachable!(),
            () = end(&journal) => {}
        }

        drop(holders);
        journal.tally()
    }

    /// Looks rarely, since a tally takes time from the application's writes.
    async fn until(&self, journal: &Journal, is_done: impl Fn() -> bool) {
        let mut poller = Poller::new(Duration::from_secs(90));
        while !is_done() {
            assert!(poller.again().await, "{}: {:?}", self.policy, journal.tally());
            tokio::time::sleep(ms(250)).await;
        }
    }
}

/// A process that takes locks until it is killed, on drop.
struct Holder(Child);

impl Holder {
    fn start(url: &str, journal: &Journal) -> Self {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.args(["--exact", "setups::full_caches::child_process_takes_locks", "--ignored"]);
        command.env("REDQUORUM_CHILD_NODES", url).env("REDQUORUM_CHILD_JOURNAL", journal.path());
        Self(command.stdout(Stdio::null()).spawn().expect("another process"))
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
#[ignore = "the child process of another test"]
async fn child_process_takes_locks() {
    let Ok(url) = std::env::var("REDQUORUM_CHILD_NODES") else { return };
    let journal = Journal::open(std::env::var_os("REDQUORUM_CHILD_JOURNAL").expect("a path"));
    let redlock = builder([url]).build_lazy().expect("valid settings");
    let work = join_all((0..KINDS).map(async |kind| {
        loop {
            take_one(&redlock, kind, &journal).await;
            tokio::time::sleep(ms(20)).await;
        }
    }));
    // It must not outlive a test that was itself killed.
    let _ = tokio::time::timeout(MINUTE, work).await;
}

async fn take_one(redlock: &Redlock, kind: usize, journal: &Journal) -> Option<()> {
    macro_rules! acquire {
        ($request:expr) => {
            $request.wait(ms(200)).await.ok()?
        };
    }
    match kind {
        0 => hold(journal, "plain", false, acquire!(redlock.lock("plain"))).await,
        1 => hold(journal, "fenced", false, acquire!(redlock.lock("fenced").fenced())).await,
        2 => hold(journal, "all", false, acquire!(redlock.lock_all(["a", "b"]))).await,
        3 => hold(journal, "permit", false, acquire!(redlock.semaphore("s", 1).acquire())).await,
        4 => hold(journal, "leader", false, acquire!(redlock.election("e").campaign("me"))).await,
        5 => hold(journal, "shared", true, acquire!(redlock.rw_lock("rw").read())).await,
        _ => hold(journal, "shared", false, acquire!(redlock.rw_lock("rw").write())).await,
    }
    Some(())
}

async fn hold(journal: &Journal, name: &str, is_reader: bool, guard: impl Guard) {
    let id = journal.begin(name, is_reader, guard.locks());
    // Some holds include a renewal.
    tokio::time::sleep(if rand::random_ratio(1, 10) { TTL / 2 } else { ms(150) }).await;
    journal.end(id);

    // A busy machine can let a lock run out, or leave a release unconfirmed.
    let is_forgotten = |lock: &LockGuard| {
        matches!(lock.lost().now_or_never(), Some(Lost::Forgotten | Lost::TakenOver))
    };
    let was_forgotten = guard.locks().iter().any(is_forgotten);
    let has_time = guard.locks().iter().all(|lock| lock.remaining() > TTL / 2);
    let is_gone = matches!(
        guard.release().await,
        Err(ReleaseError::Expired { .. } | ReleaseError::TakenOver { .. })
    );
    if was_forgotten || (is_gone && has_time) {
        journal.lose(id);
    }
}

#[track_caller]
fn assert_safe(cache: &Cache, tally: &Tally) {
    assert_eq!((tally.overlaps, tally.fallen_tokens), (0, 0), "{}: {tally:?}", cache.policy);
}

/// Beside the holders, a client gets 99 % of free locks without another restart delay. Under a
/// `volatile` policy, no held lock is lost from then on.
async fn assert_keeps_granting(policy: &'static str, start: Start, turnover: Duration) {
    let cache = Cache::start(policy, start, turnover);
    let end = async |journal: &Journal| {
        cache.until(journal, || cache.evictions() > 0).await;
        let redlock = client([cache.server.url()]).await;
        assert_serves(&redlock).await;
        journal.note_old_ledger();

        let mut refused = Vec::new();
        for number in 0..200 {
            refused.extend(redlock.lock(format!("k{number}")).wait(TTL / 4).await.err());
            tokio::time::sleep(ms(20)).await;
        }
        assert!(refused.len() <= 2, "{policy}: {} of 200 refused: {:#}", refused.len(), refused[0]);
        let is_enough = |it: Tally| it.holds >= 100 && it.names == 6 && it.crashes >= 2;
        cache.until(journal, || is_enough(journal.tally())).await;
    };
    let tally = cache.run("", end).await;
    assert_safe(&cache, &tally);
    if policy.starts_with("volatile-") {
        assert_eq!(tally.losses, 0, "{policy}: {tally:?}");
    }
}

/// At this rate it also evicts the marker and the ledger, so few locks may be granted.
async fn assert_stays_safe(policy: &'static str, start: Start) {
    let cache = Cache::start(policy, start, SECOND);
    let end = async |journal: &Journal| {
        cache.until(journal, || journal.tally().holds > 0).await;
        let before = cache.evictions();
        cache.until(journal, || cache.evictions() > before + 5 * u64::from(PAGES)).await;
    };
    assert_safe(&cache, &cache.run("", end).await);
}

#[tokio::test]
async fn a_full_cache_keeps_granting_safely() {
    assert_keeps_granting("volatile-ttl", Start::Full, SECOND).await;
    assert_keeps_granting("volatile-lru", Start::Full, SECOND).await;
    assert_keeps_granting("volatile-random", Start::Full, SECOND).await;
    assert_keeps_granting("allkeys-lru", Start::Full, MINUTE).await;
}

#[tokio::test]
async fn so_does_one_that_fills_while_locks_are_held() {
    for policy in ["volatile-ttl", "volatile-lru", "volatile-lfu"] {
        assert_keeps_granting(policy, Start::Empty, SECOND).await;
    }
}

#[tokio::test]
async fn a_cache_that_evicts_the_ledger_too_is_safe() {
    assert_stays_safe("allkeys-lfu", Start::Full).await;
    assert_stays_safe("allkeys-lru", Start::Empty).await;
    assert_stays_safe("allkeys-random", Start::Empty).await;
}

#[tokio::test]
async fn the_same_work_gets_two_holders_with_eviction_allow() {
    let cache = Cache::start("volatile-ttl", Start::Full, SECOND);
    let end = async |journal: &Journal| cache.until(journal, || journal.tally().overlaps > 0).await;
    assert!(cache.run("?eviction=allow", end).await.overlaps > 0);
}
