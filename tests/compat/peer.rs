//! A client of all primitives that is built against both versions: `compat-peer NODES TTL_SECONDS`.
//!
//! It reads one command from each line of its input, and prints one line for it. Every primitive
//! uses the key `pool:slot:0`.

use std::any::Any;
use std::time::Duration;

use redquorum::{Guard, LockRequest, Once, Redlock};

const KEY: &str = "pool:slot:0";
const TIMEOUT: Duration = Duration::from_secs(60);

/// `None` if another client holds the lock.
async fn take(request: LockRequest<impl Guard>, waits: bool) -> Option<Box<dyn Any>> {
    match if waits { request.wait(TIMEOUT) } else { request.without_waiting() }.await {
        Ok(guard) => Some(Box::new(guard)),
        Err(error) if error.is_contention() => None,
        Err(error) => panic!("{error:#}"),
    }
}

#[tokio::main(worker_threads = 1)]
async fn main() {
    let nodes = std::env::args().nth(1).expect("the nodes");
    let builder = Redlock::builder().nodes(nodes.split(',')).prefix("locks:");
    let ttl = std::env::args().nth(2).and_then(|it| it.parse().ok()).expect("the TTL");
    let builder = builder.ttl(Duration::from_secs(ttl)).connect_timeout(TIMEOUT);
    let redlock = builder.reply_timeout(Duration::from_secs(5)).build().await.expect("a quorum");
    let mut guards = Vec::new();
    for line in std::io::stdin().lines() {
        let line = line.expect("a line");
        let reply = match line.split_once(' ').unwrap_or((&line, "")) {
            (verb @ ("try" | "wait"), kind) => {
                let waits = verb == "wait";
                let guard = match kind {
                    "plain" => take(redlock.lock(KEY).metadata("about"), waits).await,
                    "multi" => take(redlock.lock_all(["a", KEY, "z"]), waits).await,
                    "permit" => take(redlock.semaphore("pool", 1).acquire(), waits).await,
                    "permit-of-two" => take(redlock.semaphore("pool", 2).acquire(), waits).await,
                    "read" => take(redlock.rw_lock(KEY).read(), waits).await,
                    "write" => take(redlock.rw_lock(KEY).write(), waits).await,
                    "lead" => take(redlock.election(KEY).campaign("candidate"), waits).await,
                    other => panic!("unknown kind {other}"),
                };
                guard.map(|guard| guards.push(guard)).map_or("refused", |()| "held").to_owned()
            }
            ("release", _) => guards.pop().map(|_| "released".to_owned()).expect("a guard"),
            ("leader", _) => {
                redlock.election(KEY).leader().await.expect("a quorum").expect("a leader").value
            }
            ("once", period) => {
                let job = redlock.lock(KEY).once_per(period, 10 * TIMEOUT);
                let job = job.run(async |_| Ok::<_, redquorum::Error>(())).await;
                if matches!(job.expect("a quorum"), Once::AlreadyDone) { "done" } else { "ran" }
                    .to_owned()
            }
            ("list", _) => {
                let [lock] = &redlock.list("*").await.expect("a quorum").locks[..] else {
                    panic!("not one lock")
                };
                let metadata = lock.holder_info().map(|info| &info.metadata);
                format!("{metadata:?} readers {:?} revoked {}", lock.readers(), lock.is_revoked())
            }
            ("revoke", _) => {
                let found = redlock.inspect(KEY).await.expect("a quorum");
                redlock.revoke(KEY, found.value().expect("a holder")).await.expect("revoked");
                "revoked".to_owned()
            }
            other => panic!("unknown command {other:?}"),
        };
        println!("{reply}");
    }
}
