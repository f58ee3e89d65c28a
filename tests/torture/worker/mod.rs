//! One client process: tasks that take locks of all kinds, and write down what they see.

mod primitives;
mod queue_log;

use std::future::IntoFuture;
use std::path::Path;
use std::time::Duration;

use harness::PREFIX;
use redquorum::{AcquireError, LockGuard, LockRequest, Redlock};
use tokio::time::{Instant, sleep, timeout};

use super::history::{Pen, READER};
use super::node_status::Notebook;
use super::time::{Nanos, Time};
use super::{REPLY_TIMEOUT, TTL, ms, passwords, reconfiguration};

/// Tasks of one client.
pub const TASKS: usize = 12;

/// While this file exists, tasks start no new request.
pub const REST: &str = "rest";

/// If this file exists, tasks pause between requests and hold locks longer. Otherwise they take all
/// processor time, and on a shared machine some server gets too little and hangs, which is a fault
/// that the checker does not know of.
pub const PACED: &str = "paced";

/// The start of the remark of a task that has just lost a renewed lock.
pub const RENEWED_LOCK_LOST: &str = "a renewed lock was lost";

/// The start of the remark of a process that did not run for a while.
pub const STARVED: &str = "no processor";

/// The start of the remark on a request for a free lock that was [`LATE`].
pub const LATE_FREE_LOCK: &str = "free-";

/// Runs until a file says that the run is over.
pub async fn run(nodes: Vec<String>, folder: &Path) {
    let step = reconfiguration::asked(folder);
    let (present, next) = match step {
        Some(step) => reconfiguration::lists(step, &nodes),
        None => (nodes.clone(), Vec::new()),
    };
    let builder = Redlock::builder()
        .nodes(present)
        .prefix(PREFIX)
        .next_nodes(next)
        .ttl(TTL)
        .max_ttl(TTL)
        .restart_delay(TTL)
        .reply_timeout(REPLY_TIMEOUT)
        .always_batch_sets();
    // The restart delay is on, since nodes forget in a run. It can be switched off, to show that
    // the checker then finds violations.
    let builder =
        if super::settings::is_on("UNGUARDED") { builder.without_restart_delay() } else { builder };
    let redlock = passwords::log_in(builder, folder).build_lazy().expect("a client");
    let time = Time::of(folder);
    let pen = Pen::new(folder, time.clone());
    watch_processor(pen.clone());
    tracing::subscriber::set_global_default(queue_log::QueueLog(pen.clone()))
        .expect("the only subscriber");
    let mut notebook = Notebook::new(folder, time.clone());
    let over = folder.join("over");
    let is_paced = folder.join(PACED).exists();
    let tasks = (0..TASKS).map(|task| {
        let client = Client {
            redlock: redlock.clone(),
            pen: pen.clone(),
            time: time.clone(),
            task,
            is_paced,
        };
        let (over, rest) = (over.clone(), folder.join(REST));
        tokio::spawn(async move {
            let mut round = 0;
            while !over.exists() {
                client.once(round).await;
                round += 1;
                if is_paced {
                    sleep(between(40, 120)).await;
                }
                while rest.exists() {
                    sleep(ms(50)).await;
                }
            }
        })
    });
    let mut tasks = tasks.collect::<Vec<_>>();
    if let Some(step) = step {
        let place =
            std::env::var("REDQUORUM_CHILD_PLACE").expect("a place").parse().expect("a number");
        tasks.push(tokio::spawn(reconfiguration::follow(
            redlock.clone(),
            nodes,
            folder.to_owned(),
            place,
            step,
            pen.clone(),
        )));
    }
    while !over.exists() {
        notebook.write(&redlock, &pen);
        sleep(ms(50)).await;
    }
    for task in tasks {
        task.await.expect("no panic");
    }
    // The debts of the last moments end after a TTL.
    assert!(redlock.close(3 * TTL).await, "debts are open after three TTLs");
}

/// A request for a free lock that takes longer is remarked.
const LATE: Duration = ms(700);

/// Remarks when this process had to wait for a processor. A thread that sleeps for 10 ms wakes much
/// later then.
fn watch_processor(pen: Pen) {
    std::thread::spawn(move || {
        loop {
            let began = std::time::Instant::now();
            std::thread::sleep(ms(10));
            let late = began.elapsed().saturating_sub(ms(10));
            if late > ms(100) {
                pen.remark(&format!("{STARVED} for {late:.1?}"));
            }
        }
    });
}

struct Client {
    redlock: Redlock,
    pen: Pen,
    time: Time,
    task: usize,
    is_paced: bool,
}

impl Client {
    async fn once(&self, round: u64) {
        match self.task {
            // A plain lock, with waiting in the queue.
            0 | 1 => {
                if let Some(guard) = self.take("line", |lock| lock.wait(TTL)).await {
                    self.hold(guard, between(1, 4)).await;
                }
                sleep(between(0, 4)).await;
            }
            // Locks with a token.
            2 => {
                if let Some(guard) = self.take("fenced", |lock| lock.fenced().wait(TTL)).await {
                    self.hold(guard, between(1, 4)).await;
                }
                sleep(between(0, 10)).await;
            }
            // A lock that is kept alive beyond its TTL.
            3 => {
                if let Some(guard) = self.take("kept", |lock| lock.wait(3 * TTL)).await {
                    self.hold(guard, between(10, 5_000)).await;
                }
            }
            // All kinds of requests for one lock.
            4 => {
                let (fenced, renewed) = (rand::random_bool(0.5), rand::random_bool(0.3));
                let shape = |lock: LockRequest| {
                    let lock = if fenced { lock.fenced() } else { lock };
                    if renewed { lock } else { lock.without_keep_alive() }
                };
                if let Some(guard) = self.take("mixed", |lock| shape(lock).wait(TTL)).await {
                    self.hold(guard, between(1, 300)).await;
                }
                sleep(between(0, 30)).await;
            }
            // Drops its request at any moment.
            5 => {
                self.change_mind("mind").await;
                sleep(between(5, 30)).await;
            }
            // A lock that is not kept alive, and is at times held for longer than its validity.
            6 => {
                // Most tasks do not wait in the queue: they try all nodes again and again, and so
                // find nodes that forgot.
                let waits = rand::random_bool(0.1);
                let shape = |lock: LockRequest| if waits { lock.wait(3 * TTL) } else { lock };
                if let Some(guard) = self.take("long", shape).await {
                    self.hold(guard, between(10, 3_000)).await;
                }
                sleep(between(0, 30)).await;
            }
            11 => self.lock_several().await,
            9 | READER => self.use_a_primitive().await,
            // A new lock each time, which no other client wants. Only the nodes decide whether it
            // is granted.
            _ => {
                let key = format!("free-{}-{}-{round}", std::process::id(), self.task);
                if let Some(guard) = self.take(&key, |lock| lock.wait(TTL)).await {
                    self.hold(guard, between(0, 3)).await;
                }
                sleep(between(5, 40)).await;
            }
        }
    }

    async fn take(
        &self,
        key: &str,
        shape: impl FnOnce(LockRequest) -> LockRequest,
    ) -> Option<LockGuard> {
        let lock = shape(self.redlock.lock(key));
        let asked = self.pen.asked(self.task, key);
        let granted = queue_log::TASK.scope(self.task, lock.into_future()).await;
        let took = Duration::from_nanos(self.time.now().saturating_sub(asked));
        if key.starts_with(LATE_FREE_LOCK) && took > LATE {
            match &granted {
                Ok(guard) => {
                    self.pen.remark(&format!("{key} after {took:.1?}: {}", guard.report()))
                }
                Err(error) => self.pen.remark(&format!("{key} after {took:.1?}: {error:#}")),
            }
        }
        match granted {
            Ok(guard) => self.granted(guard, asked),
            Err(error) => {
                self.pen.failed(self.task, word(&error));
                sleep(between(1, 20)).await;
                None
            }
        }
    }

    /// Notes that the lock is held. If the request was under way when the clock stood still, the
    /// lock may be over already, and is not used.
    fn granted(&self, guard: LockGuard, asked: Nanos) -> Option<LockGuard> {
        // The clock is read first, so that the noted end is never later than the promised one.
        let (at, left) = (self.time.now(), guard.remaining());
        if self.time.measured_wrongly(asked) {
            self.pen.failed(self.task, "clock-stood-still");
            return None;
        }
        self.pen.granted(
            self.task,
            at,
            left,
            guard.fencing_token().map_or(0, |token| token.as_u64()),
        );
        Some(guard)
    }

    /// Notes that the lock is still held, unless the clock stood still and the client need not know
    /// it yet.
    fn holds(&self, guard: &LockGuard) {
        let (at, left) = (self.time.now(), guard.remaining());
        if !left.is_zero() && !self.time.is_in_doubt() {
            self.pen.holds(self.task, at, left);
        }
    }

    /// Works under the lock, and stops once it is lost. At times it then keeps the guard, so that
    /// the checker covers all of the time that the guard had promised.
    async fn hold(&self, mut guard: LockGuard, length: Duration) {
        // This keeps a queue in front of the lock, in spite of the pauses.
        let length = if self.is_paced { length + ms(15) } else { length };
        let (end, mut lost) = (Instant::now() + length, Box::pin(guard.lost()));
        let (mut promised, mut loss) = (Instant::now() + guard.remaining(), None);
        while Instant::now() < end {
            let step = end.duration_since(Instant::now()).min(ms(50));
            loss = timeout(step, &mut lost).await.ok();
            if loss.is_some() || !guard.is_valid() {
                break;
            }
            promised = Instant::now() + guard.remaining();
            self.holds(&guard);
        }
        if let Some(reason) = loss.filter(|_| *guard.key() == "locks:kept") {
            let (held, cause) =
                ((end - length).elapsed(), guard.extension_failure().unwrap_or_default());
            self.pen.remark(&format!(
                "{RENEWED_LOCK_LOST} after {held:.1?}: {reason}: {cause}; {}",
                guard.report()
            ));
        }
        if loss.is_some() && rand::random_bool(0.5) {
            tokio::time::sleep_until(promised).await;
        }
        if rand::random_bool(0.05) && guard.extend(TTL).await.is_ok() {
            self.holds(&guard);
        }
        self.pen.releases(self.task);
        // The guard is dropped, or released with a wait that is given up soon, or released with a
        // wait to the end.
        match rand::random_range(0..10) {
            0 => drop(guard),
            1 => drop(timeout(ms(1), guard.release()).await),
            _ => drop(guard.release().await),
        }
    }

    /// Asks for a lock, and drops the request a moment later: the client has to undo all grants.
    async fn change_mind(&self, key: &str) {
        let lock = self.redlock.lock(key).wait(TTL).into_future();
        let asked = self.pen.asked(self.task, key);
        match timeout(Duration::from_micros(rand::random_range(0..3_000)), lock).await {
            Ok(Ok(guard)) => {
                if let Some(guard) = self.granted(guard, asked) {
                    self.hold(guard, between(0, 3)).await;
                }
            }
            Ok(Err(error)) => self.pen.failed(self.task, word(&error)),
            Err(_) => self.pen.failed(self.task, "dropped"),
        }
    }
}

fn between(least: u64, most: u64) -> Duration {
    Duration::from_micros(rand::random_range(least * 1_000..=most * 1_000))
}

fn word(error: &AcquireError) -> &'static str {
    match error {
        AcquireError::Held { .. } => "held",
        AcquireError::NoQuorum { .. } => "no-quorum",
        AcquireError::NodesTooYoung { .. } => "young",
        AcquireError::TooSlow { .. } => "validity-exhausted",
        AcquireError::TimedOut { last, .. } => match **last {
            AcquireError::Held { .. } => "waited-for-holder",
            AcquireError::NoQuorum { .. } => "waited-for-quorum",
            AcquireError::NodesTooYoung { .. } => "waited-for-guard",
            _ => "waited",
        },
        _ => panic!("{error}"),
    }
}
