//! A leader's loop: it campaigns, and carries out the [`Steps`] of each term.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{Failure, Loop, attempt};
use crate::client::error::{Error, InvalidRequest};
use crate::client::lock::spawned::{complete_and_release, spawn_and_join};
use crate::client::{Guard, Leadership, LockGuard, LockRequest, Redlock};
use crate::protocol::lock::holder_view::{HolderView, Lost};
use crate::protocol::lock::lease::Params;
use crate::protocol::primitives::loops::FAILURE_PAUSE;
use crate::protocol::primitives::loops::leader::{Next, Steps};
use crate::runtime::executor::thread::applications_runtime;
use crate::sync::Mutex;

/// # Leader election
impl LockRequest<Leadership> {
    /// Campaigns, and as the leader runs `step` again and again, until the client closes. Spawn it
    /// on every instance.
    ///
    /// ```no_run
    /// # async fn relay_next_message(_term: u64) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::sync::Arc;
    /// use std::time::Duration;
    ///
    /// use redquorum::Leadership;
    ///
    /// let step = async |leadership: Arc<Leadership>| relay_next_message(leadership.term()).await;
    /// let candidate = redlock.election("outbox").campaign("web-3");
    /// let leader = tokio::spawn(candidate.lead(Duration::from_secs(5), step));
    ///
    /// // At shutdown. The loop ends only at `close`, so call that first.
    /// redlock.close(Duration::from_secs(20)).await;
    /// leader.await??;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The next step follows at once, so a step that finds nothing to do should sleep. The client
    /// only yields between steps, and lets 100 of them take at least 10 ms.
    ///
    /// After an error or a panic, the leader logs it, resigns, and campaigns again after 1 s. So a
    /// standby follows at once, and a fault that hits each instance in turn leaves a candidate.
    ///
    /// # State
    ///
    /// **Each step runs a fresh clone of the closure,** so it forgets a change of a captured value.
    /// Keep a cursor in your database, where the next leader finds it too. Share other state
    /// through an `Arc`:
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # fn example(candidate: redquorum::LockRequest<redquorum::Leadership>) {
    /// use std::sync::{Arc, atomic::AtomicU64, atomic::Ordering};
    ///
    /// let steps = Arc::new(AtomicU64::new(0));
    /// tokio::spawn(candidate.lead(Duration::from_secs(5), async move |_leadership| {
    ///     println!("step {}", steps.fetch_add(1, Ordering::Relaxed));
    ///     anyhow::Ok(())
    /// }));
    /// # }
    /// ```
    ///
    /// # The step limit
    ///
    /// A step that outlasts `step_limit` loses the leadership, with [`Lost::StepLimitReached`]. It
    /// can start no further work with `run_to_completion`. It is dropped, with its inner work, when
    /// the last validity ends, and another instance then leads. The client's thread watches the
    /// limit, so a leader whose thread is stuck is replaced too. What such a step has sent or
    /// spawned goes on, so let your database check the [term](Leadership::term).
    ///
    /// A step starts only if the lock has the whole limit left, so that no outage cuts it off. If
    /// the limit is two thirds of the TTL or more, half of the TTL suffices, and an outage can cut
    /// off a longer step. With less left, the leader waits for a renewal, which is no part of a
    /// step.
    ///
    /// A step that waits for input without a limit needs [`Duration::MAX`]. It must also wait for
    /// [`closing`](Redlock::closing), or it holds up the shutdown.
    ///
    /// The client's `max_hold` does not apply.
    ///
    /// # Errors
    ///
    /// Only what no retry can cure: an invalid request, such as one with a
    /// [`max_hold`](Self::max_hold) or a limit of zero, and a missing runtime. The error is logged
    /// too.
    ///
    /// # Cancellation safety
    ///
    /// If this future is dropped, as at [`close`](Redlock::close), a candidate withdraws, and a
    /// leader resigns after its current step.
    pub async fn lead<E, F>(
        self,
        step_limit: Duration,
        step: impl FnOnce(Arc<Leadership>) -> F + Clone + Send + 'static,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let mut this = Loop::of(&self, "lead");
        let runtime = applications_runtime().ok_or_else(|| this.fatal(Error::NoRuntime))?;
        let params = self.check_for_lead(step_limit).map_err(|why| this.fatal(why))?;
        let abandoned = CancellationToken::new();
        let _when_dropped = abandoned.clone().drop_guard();

        while !this.redlock.is_closing() {
            let ended = match self.clone().acquire_renewed().await {
                Ok(leadership) => {
                    let now = this.redlock.epochs.clock().now();
                    let steps = Steps::new(step_limit, params.ttl, params.drift, now);
                    let term = Term::begin(&this.redlock, &abandoned, steps, &leadership);
                    let step = step.clone();
                    spawn_and_join(&runtime, leadership, |it| term.serve(it, step)).await
                }
                Err(error) => Err(Error::from(error)),
            };

            // Contention ends only a campaign that has a wait of its own.
            if let Err(error) = ended
                && !error.is_contention()
            {
                this.survive(error)?;
            }
            this.pause(FAILURE_PAUSE).await;
        }
        Ok(())
    }

    fn check_for_lead(&self, step_limit: Duration) -> Result<Params, InvalidRequest> {
        let epoch = self.redlock.epoch();
        let mut options = self.target.options;
        options.keep_alive();
        let (params, keeping) = options.params(&epoch)?;
        if keeping.max_hold.is_some() {
            return Err(InvalidRequest::MaxHoldOfLeader);
        }
        if step_limit.is_zero() {
            return Err(InvalidRequest::ZeroTimeout { name: "step limit" });
        }
        Ok(params)
    }
}

/// One term of a leader.
struct Term {
    redlock: Redlock,
    /// Cancelled when the future of `lead` is dropped.
    abandoned: CancellationToken,
    steps: Arc<Mutex<Steps>>,
}

impl Term {
    fn begin(
        redlock: &Redlock,
        abandoned: &CancellationToken,
        steps: Steps,
        leadership: &Leadership,
    ) -> Self {
        let steps = Arc::new(Mutex::new(steps));
        let term = Self { redlock: redlock.clone(), abandoned: abandoned.clone(), steps };
        term.watch_limit(&leadership.locks()[0]);
        term
    }

    /// Runs the steps, and releases the lock. The outer error is a loss.
    async fn serve<E: Display, F: Future<Output = Result<(), E>>>(
        self,
        leadership: Leadership,
        step: impl FnOnce(Arc<Leadership>) -> F + Clone,
    ) -> Result<Result<(), Error>, Error> {
        let key = leadership.locks()[0].key().clone();
        tracing::info!(%key, term = leadership.term(), "this instance leads");

        let work = async |leadership| {
            if let Err(why) = self.run_steps(leadership, step).await {
                tracing::warn!(
                    %key, why = why.to_string(),
                    "a step has failed, so the leader resigns and campaigns again"
                );
            }
            Ok(())
        };
        let ended = complete_and_release(leadership, work).await;
        tracing::info!(%key, "this instance no longer leads");
        ended
    }

    /// Runs steps until one fails, the lock is lost, or the loop ends.
    async fn run_steps<E: Display, F: Future<Output = Result<(), E>>>(
        &self,
        leadership: Arc<Leadership>,
        step: impl FnOnce(Arc<Leadership>) -> F + Clone,
    ) -> Result<(), Failure> {
        let lock = &leadership.locks()[0];
        let clock = &lock.epoch().clock;

        while !self.redlock.is_closing() && !self.abandoned.is_cancelled() {
            let now = clock.now();
            let view = lock.watched().report(now);
            let Some(validity) = view.validity() else { break };

            let next = self.steps.lock().next(validity, now);
            match next {
                Next::Step => {
                    let result = attempt(step.clone(), leadership.clone()).await;
                    self.steps.lock().handle_step_end(clock.now());
                    result?;
                    tokio::task::yield_now().await;
                }
                Next::AwaitRenewal => self.await_renewal(lock, view).await,
                Next::Pause(duration) => clock.pause(duration).await,
            }
        }
        Ok(())
    }

    async fn await_renewal(&self, lock: &LockGuard, seen: HolderView) {
        tokio::select! {
            biased;
            () = lock.watched().changed_from(seen) => {}
            () = self.redlock.epochs.closing() => {}
            () = self.abandoned.cancelled() => {}
        }
    }

    /// Makes the lock count as lost once a step has outlasted its limit. Unlike a timeout, a loss
    /// also reaches inner work, and frees nothing early.
    ///
    /// The watch runs on the client's thread, for as long as the lock lasts. So it also covers a
    /// step that blocks its thread, and inner work that outlasts the term.
    fn watch_limit(&self, lock: &LockGuard) {
        let (steps, watched, ended) = (self.steps.clone(), lock.watched().clone(), lock.lost());
        let clock = lock.epoch().clock.clone();
        let watch = async move {
            let limit_end = || steps.lock().limit_end();
            while clock.now() < limit_end() {
                clock.doze_until(limit_end()).await;
            }
            watched.end(Lost::StepLimitReached);
        };
        lock.epoch().executor.spawn(async move {
            tokio::select! {
                biased;
                _ = ended => {}
                () = watch => {}
            }
        });
    }
}
