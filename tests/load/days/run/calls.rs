//! Makes the calls of a plan, and records what each caller sees.

use redquorum::{
    AcquireError, Error, Guard, LockGuard, LockRequest, LockState, Once, OnceGuard, OnceRequest,
    OnceStart, Redlock, ResumeError,
};
use tokio::time::{sleep, sleep_until, timeout};

use super::Day;
use crate::history::*;
use crate::plan::{Bug, Caller, Ending, Inspector, Request};

impl Day {
    pub(super) async fn inspect(
        self,
        redlock: Redlock,
        Inspector { client, key, starts }: Inspector,
    ) {
        sleep_until(self.began + starts).await;
        let seen = match redlock.inspect(&key).await.unwrap().state() {
            LockState::Held => Seen::Held,
            LockState::Free => Seen::Free,
            _ => Seen::Unknown,
        };
        self.history().inspections.push(Inspection {
            client,
            key,
            during: starts..self.now(),
            seen,
        });
    }

    pub(super) async fn call_in_turn(self, client: Redlock, caller: Caller) {
        sleep_until(self.began + caller.starts).await;
        for request in &caller.requests {
            if !self.call(&client, caller.client, request).await {
                sleep(caller.pause).await;
            }
        }
    }

    /// Makes one call, and holds what it gets. Returns whether it got the lock.
    pub(super) async fn call(&self, client: &Redlock, number: usize, request: &Request) -> bool {
        let index = {
            let calls = &mut self.history().calls;
            calls.push(Call {
                client: number,
                target: request.target.clone(),
                patience: request.patience,
                form: request.form,
                started: self.now(),
                ended: NEVER,
                outcome: Outcome::Pending,
            });
            calls.len() - 1
        };
        let call = OpenCall { day: self, index, request };
        match (&request.target, request.form) {
            (Target::Keys(keys), _) if keys.len() > 1 => call.lock(client.lock_all(keys)).await,
            (Target::Keys(keys), _) if request.ending == Ending::Transfer => {
                call.transfer(client, client.lock(&keys[0])).await
            }
            (Target::Keys(keys), Form::MinimumHold) => {
                call.lock(client.lock(&keys[0]).hold_at_least(MINIMUM_HOLD)).await
            }
            (Target::Keys(keys), Form::Lock) => call.lock(client.lock(&keys[0])).await,
            (Target::Keys(keys), Form::Fenced) => call.lock(client.lock(&keys[0]).fenced()).await,
            (Target::Keys(keys), Form::Election) => {
                call.lock(client.election(&keys[0]).campaign("me")).await
            }
            (Target::Keys(keys), Form::Job) => {
                let job = with_patience(client.lock(&keys[0]), request)
                    .once_per(index.to_string(), 100 * TTL);
                call.job(job.allow_volatile_records()).await;
            }
            (Target::Permit { name, permits }, _) => {
                call.lock(client.semaphore(name, *permits).acquire()).await
            }
            (Target::Read(name), _) => call.lock(client.rw_lock(name).read()).await,
            (Target::Write(name), _) => call.lock(client.rw_lock(name).write()).await,
        }
        self.history().calls[index].hold().is_some()
    }
}

/// Records each step of a call at once, since its client may be killed.
struct OpenCall<'a> {
    day: &'a Day,
    index: usize,
    request: &'a Request,
}

impl OpenCall<'_> {
    fn record(&self, change: impl FnOnce(&mut Hold, Time)) {
        if let Outcome::Granted(hold) = &mut self.day.history().calls[self.index].outcome {
            change(hold, self.day.now());
        }
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.day.bug == Some(bug) && self.index.is_multiple_of(10)
    }

    async fn lock<G: Guard>(&self, lock: LockRequest<G>) {
        if self.request.ending != Ending::Background {
            self.end(self.lock_and_hold(lock).await).await;
            return;
        }
        let lock = with_patience(lock, self.request).release_in_background();
        if let Some(done) =
            self.run(lock.run(async move |guard: &G| Ok(self.work(guard).await))).await
        {
            assert_eq!(
                self.day.now(),
                done,
                "day {}: call {} awaited its release",
                self.day.seed,
                self.index
            );
        }
    }

    async fn job(&self, job: OnceRequest) {
        let already_done = Outcome::Failed("a new period is done".to_owned());
        if self.request.ending == Ending::Background {
            let job = job
                .release_in_background()
                .run(async move |guard: &OnceGuard| Ok(self.work(guard).await));
            return match self.run(job).await {
                Some(Once::InProgress) => self.answer(Outcome::Held),
                Some(Once::AlreadyDone) => self.answer(already_done),
                _ => {}
            };
        }
        let begin = async {
            match job.begin().await.map_err(outcome_of)? {
                OnceStart::Due(guard) => Ok(guard),
                OnceStart::InProgress => Err(Outcome::Held),
                OnceStart::AlreadyDone => Err(already_done),
            }
        };
        self.end(self.acquire_and_hold(begin).await).await;
    }

    /// Awaits a call that runs [`Self::work`], and records its error. A caller cancels only while
    /// it waits.
    async fn run<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let mut call = Box::pin(call);
        let limit =
            if let Patience::Cancels(limit) = self.request.patience { limit } else { NEVER };
        let ended = match timeout(limit, &mut call).await {
            Ok(ended) => ended,
            Err(_) if self.day.history().calls[self.index].hold().is_some() => call.await,
            Err(_) => {
                self.answer(Outcome::Cancelled);
                return None;
            }
        };
        let has_worked = self.day.history().calls[self.index].hold().is_some();
        self.record(|hold, now| hold.dropped = now);
        match ended {
            Ok(output) => return Some(output),
            Err(Error::Acquire(error)) => self.answer(outcome_of(error)),
            Err(error) if has_worked => {
                self.record(|hold, now| hold.lost = Some((now, error.to_string())))
            }
            // The lock ended before the work could start, as while a job records its start. That is
            // judged like any loss.
            Err(error @ Error::Lost { .. }) => {
                let now = self.day.now();
                let lost = Some((now, error.to_string()));
                self.answer(Outcome::Granted(Hold {
                    shown: now,
                    dropped: now,
                    lost,
                    ..Hold::default()
                }));
            }
            Err(error) => self.answer(Outcome::Failed(format!("{error:#}"))),
        }
        None
    }

    fn answer(&self, outcome: Outcome) {
        let call = &mut self.day.history().calls[self.index];
        (call.ended, call.outcome) = (self.day.now(), outcome);
    }

    /// Returns the time at which the work was done.
    async fn work(&self, guard: &impl Guard) -> Time {
        let token = guard.locks()[0].fencing_token().map(u64::from);
        self.answer(Outcome::Granted(Hold { dropped: NEVER, token, ..Hold::default() }));
        self.hold(guard).await;
        self.record(|hold, now| hold.shown = hold.shown.min(now));
        self.day.now()
    }

    async fn lock_and_hold<G: Guard>(&self, lock: LockRequest<G>) -> Option<G> {
        let lock = with_patience(lock, self.request);
        self.acquire_and_hold(async { lock.await.map_err(outcome_of) }).await
    }

    async fn acquire_and_hold<G: Guard>(
        &self,
        acquire: impl Future<Output = Result<G, Outcome>>,
    ) -> Option<G> {
        let mut acquired = match self.request.patience {
            Patience::Cancels(limit) => {
                timeout(limit, acquire).await.unwrap_or(Err(Outcome::Cancelled))
            }
            _ => acquire.await,
        };
        if acquired.is_ok() && self.has_bug(Bug::YieldsToNobody) {
            acquired = Err(Outcome::Held);
        }
        let guard = acquired.map_err(|outcome| self.answer(outcome)).ok()?;
        self.work(&guard).await;
        Some(guard)
    }

    async fn hold(&self, guard: &impl Guard) {
        let Self { day, request, .. } = self;
        let done = day.now() + request.hold;
        let mut shown = day.now();
        while day.now() < done {
            shown = shown.max(day.now() + guard.remaining());
            self.record(|hold, _| hold.shown = shown);
            if let Ok(reason) = timeout(SECOND.min(done - day.now()), guard.lost()).await {
                self.record(|hold, now| hold.lost = Some((now, reason.to_string())));
                if request.ignores_loss {
                    sleep_until(day.began + shown.min(done)).await;
                }
                return;
            }
        }
    }

    /// Returns whether a release was confirmed.
    async fn end(&self, guard: Option<impl Guard>) -> bool {
        self.record(|hold, now| hold.dropped = now);
        if self.has_bug(Bug::LateRelease) {
            sleep(SECOND).await;
        }
        let Some(guard) = guard.filter(|_| self.request.ending != Ending::Drop) else {
            return false;
        };
        let Err(error) = guard.release().await else { return true };
        self.record(|hold, now| _ = hold.lost.get_or_insert((now, format!("{error:#}"))));
        false
    }

    async fn transfer(&self, client: &Redlock, lock: LockRequest) {
        let Some(guard) = self.lock_and_hold(lock).await else { return };
        let Ok(parts) = guard.into_parts().await else {
            return self.record(|hold, now| hold.dropped = now);
        };
        let resumed = client.resume(parts.clone()).await;
        self.record(|hold, _| hold.resumed = Some(answer_to(&resumed)));
        if matches!(answer_to(&resumed), Resumed::Unknown | Resumed::Refused) {
            // The keys belong to the parts.
            self.record(|hold, now| hold.dropped = now + TTL);
        } else if self.end(resumed.ok()).await {
            let again = answer_to(&client.resume(parts).await);
            self.record(|hold, _| hold.resumed_again = Some(again));
        }
    }
}

fn answer_to(resumed: &Result<LockGuard, ResumeError>) -> Resumed {
    match resumed {
        Ok(_) => Resumed::Held,
        Err(ResumeError::Lost { .. }) => Resumed::Lost,
        Err(ResumeError::Unconfirmed { .. }) => Resumed::Unknown,
        Err(_) => Resumed::Refused,
    }
}

fn with_patience<G: Guard>(lock: LockRequest<G>, request: &Request) -> LockRequest<G> {
    match request.patience {
        Patience::SingleAttempt => lock.without_waiting(),
        Patience::Waits(limit) => lock.wait(limit),
        Patience::Cancels(_) | Patience::Forever => lock.wait_forever(),
    }
}

fn outcome_of(error: AcquireError) -> Outcome {
    match error {
        AcquireError::Closed => Outcome::Closed,
        error if error.is_overload() => Outcome::Overloaded,
        error if error.is_contention() => Outcome::Held,
        error => match last_failure(&error) {
            AcquireError::NoQuorum { .. }
            | AcquireError::NodesTooYoung { .. }
            | AcquireError::TooSlow { .. }
            | AcquireError::PeriodUnknown { .. }
            | AcquireError::StartUnrecorded { .. } => Outcome::NoQuorum(format!("{error:#}")),
            _ => Outcome::Failed(format!("{error:#}")),
        },
    }
}

fn last_failure(error: &AcquireError) -> &AcquireError {
    if let AcquireError::TimedOut { last, .. } = error { last } else { error }
}
