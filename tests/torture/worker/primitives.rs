//! Tasks that mix every primitive with plain locks, on the same two keys.

use redquorum::{AcquireError, Guard, OnceStart};
use tokio::time::{sleep, timeout};

use super::{Client, TASKS, between};
use crate::history::READER;
use crate::{TTL, ms};

const POOL: &str = "pool";
const KEYS: [&str; 2] = ["pool:slot:0", "pool:slot:1"];

impl Client {
    pub(super) async fn use_a_primitive(&self) {
        let (redlock, key) = (&self.redlock, KEYS[rand::random_range(0..KEYS.len())]);
        sleep(between(10, 150)).await;
        match rand::random_range(0..100) {
            _ if self.task == READER => self.work(redlock.rw_lock(key).read().wait(TTL)).await,
            0..20 => self.work(redlock.lock_all(KEYS).fenced().wait(TTL)).await,
            20..40 => self.work(redlock.semaphore(POOL, KEYS.len()).acquire().fenced().wait(TTL)).await,
            40..60 => self.work(redlock.rw_lock(key).write().fenced().wait(TTL)).await,
            60..70 => self.work(redlock.election(key).campaign("torture").wait(TTL)).await,
            70..75 => self.work(redlock.lock(key).hold_at_least(ms(50)).wait(TTL)).await,
            75..85 => {
                let due = async {
                    match redlock.lock(key).wait(TTL).begin_once([rand::random::<u8>()], TTL).await? {
                        OnceStart::Due(guard) if guard.mark_done().await => Ok(guard),
                        _ => Err(AcquireError::Closed),
                    }
                };
                self.work(due).await;
            }
            85 => {
                if let Some(value) = redlock.inspect(key).await.expect("a valid key").value() {
                    let _ = redlock.revoke(key, value).await;
                }
            }
            _ => self.work(redlock.lock(key).wait(TTL)).await,
        }
    }

    /// Locks four of sixteen keys at once. Servers with `MSETEX` get them as a batch, in which some key is often held.
    pub(super) async fn lock_several(&self) {
        sleep(between(10, 150)).await;
        let keys: Vec<_> =
            (0..4).map(|group| format!("several-{group}-{}", rand::random_range(0..4))).collect();
        let request = self.redlock.lock_all(keys).wait(TTL).into_future();
        // Some requests are dropped while their batch is in flight.
        let limit = if rand::random_bool(0.2) { between(0, 2) } else { 2 * TTL };
        self.work(async { timeout(limit, request).await.unwrap_or(Err(AcquireError::Closed)) }).await;
    }

    /// Holds the guard for a while. The history has each of its keys as the hold of a separate task.
    async fn work<G: Guard>(&self, request: impl IntoFuture<Output = Result<G, AcquireError>>) {
        let asked = self.time.now();
        let Ok(mut guard) = request.await else { return };
        if rand::random_bool(0.3) {
            // The history then has the validity that the extension left.
            let _ = guard.extend(TTL).await;
        }
        let (at, left) = (self.time.now(), guard.remaining());
        if self.time.measured_wrongly(asked) || left.is_zero() {
            return;
        }
        let tasks = (self.task..).step_by(TASKS).take(guard.locks().len());
        for (task, lock) in tasks.clone().zip(guard.locks()) {
            self.pen.asked(task, &lock.key().to_string());
            self.pen.granted(task, at, left, lock.fencing_token().map_or(0, u64::from));
        }
        tokio::select! {
            _ = guard.lost() => {}
            () = sleep(between(1, 60)) => {}
        }
        tasks.for_each(|task| self.pen.releases(task));
        if rand::random_bool(0.8) {
            let _ = guard.release().await;
        }
    }
}
