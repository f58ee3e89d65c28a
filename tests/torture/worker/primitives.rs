//! Tasks that draw from the features of the simulation, on the same two keys.

use harness::PREFIX;
use redquorum::{AcquireError, Guard, OnceStart};
use tokio::time::{sleep, timeout};

use super::{Client, TASKS, between};
use crate::features::Feature;
use crate::history::READER;
use crate::{TTL, ms};

const POOL: &str = "pool";
const KEYS: [&str; 2] = ["pool:slot:0", "pool:slot:1"];

impl Client {
    pub(super) async fn use_a_primitive(&self) {
        let (redlock, key) = (&self.redlock, KEYS[rand::random_range(0..KEYS.len())]);
        sleep(between(10, 150)).await;
        if self.task == READER {
            return self.work(Feature::ReadWrite, redlock.rw_lock(key).read().wait(TTL)).await;
        }
        let lock = redlock.lock(key).wait(TTL);
        let feature = Feature::ALL[rand::random_range(0..Feature::ALL.len())];
        match feature {
            Feature::Queue => {
                self.work(feature, redlock.election(key).campaign("torture").wait(TTL)).await
            }
            Feature::MultiKey => {
                self.work(feature, redlock.lock_all(KEYS).fenced().wait(TTL)).await
            }
            Feature::Semaphore => {
                self.work(feature, redlock.semaphore(POOL, KEYS.len()).acquire().fenced().wait(TTL))
                    .await
            }
            Feature::ReadWrite => {
                self.work(feature, redlock.rw_lock(key).write().fenced().wait(TTL)).await
            }
            Feature::Fencing => self.work(feature, lock.fenced()).await,
            Feature::MinimumHold => self.work(feature, lock.hold_at_least(ms(50))).await,
            Feature::Transfer => {
                let resumed = async {
                    let parts = lock
                        .fenced()
                        .await?
                        .into_parts()
                        .await
                        .map_err(|_| AcquireError::Closed)?;
                    sleep(between(0, 20)).await;
                    redlock.resume(parts).await.map_err(|_| AcquireError::Closed)
                };
                self.work(feature, resumed).await;
            }
            // A revoked key may stay blocked for a TTL, so most turns are skipped.
            Feature::Revocation => {
                if rand::random_bool(0.2)
                    && let Some(value) = redlock.inspect(key).await.expect("a valid key").value()
                    && redlock.revoke(key, value).await.is_ok()
                {
                    self.pen.used(feature, key);
                }
            }
            Feature::Job => {
                let due = async {
                    // The nodes lose data on purpose, and only the job's lock is judged.
                    let job = lock.once_per([rand::random::<u8>()], TTL).allow_volatile_records();
                    match job.begin().await? {
                        OnceStart::Due(guard) if guard.mark_done().await => Ok(guard),
                        _ => Err(AcquireError::Closed),
                    }
                };
                self.work(feature, due).await;
            }
            // These apply to all requests of a run, or to none.
            Feature::NodeChange | Feature::ReplicatedGroup => {
                self.work(Feature::NodeChange, lock).await
            }
        }
    }

    /// Locks four of sixteen keys at once. Servers with `MSETEX` get them as a batch, in which some
    /// key is often held.
    pub(super) async fn lock_several(&self) {
        sleep(between(10, 150)).await;
        let keys: Vec<_> =
            (0..4).map(|group| format!("several-{group}-{}", rand::random_range(0..4))).collect();
        let request = self.redlock.lock_all(keys).wait(TTL).into_future();
        // Some requests are dropped while their batch is in flight.
        let limit = if rand::random_bool(0.2) { between(0, 2) } else { 2 * TTL };
        self.work(Feature::MultiKey, async {
            timeout(limit, request).await.unwrap_or(Err(AcquireError::Closed))
        })
        .await;
    }

    /// Holds the guard for a while. The history has each of its keys as the hold of a separate
    /// task.
    async fn work<G: Guard>(
        &self,
        feature: Feature,
        request: impl IntoFuture<Output = Result<G, AcquireError>>,
    ) {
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
            let key = lock.key().to_string().replacen(PREFIX, "", 1);
            self.pen.used(feature, &key);
            self.pen.asked(task, &key);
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
