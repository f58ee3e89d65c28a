//! Work under a lock that runs in a task of its own, so that its caller cannot cut it off.

use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tracing::Instrument;

use super::guard_trait::{Guard, first_loss};
use super::last_validity::while_exclusive;
use super::scope::{Scope, keep_enclosing_locks};
use super::work::{finish, loss};
use crate::client::LockGuard;
use crate::client::error::Error;
use crate::protocol::lock::holder_view::Lost;
use crate::protocol::lock::message::Key;
use crate::sync::Mutex;

/// Starts `complete` in a task, and returns the future of its result. Not an `async fn`, whose
/// arguments would take room in every call that still waits for its lock.
///
/// `complete` runs the work and releases the guard. Its outer error is a loss.
pub(crate) fn spawn_and_join<G: Guard, T, E, F>(
    runtime: &Handle,
    guard: G,
    complete: impl FnOnce(G) -> F + Send + 'static,
) -> impl Future<Output = Result<T, E>>
where
    F: Future<Output = Result<Result<T, E>, Error>> + Send + 'static,
    T: Send + 'static,
    E: From<Error> + Send + 'static,
{
    keep_enclosing_locks(guard.locks());
    let key = guard.locks()[0].key().clone();
    let slot = Arc::new(ResultSlot { key, state: Mutex::new(Completion::Unfinished) });
    let task = {
        let slot = slot.clone();
        async move {
            let result = complete(guard).await;
            slot.replace(Completion::Finished(result));
        }
    };

    crate::task::spawn(runtime, Box::pin(task.in_current_span())).map(move |joined| {
        let completion = slot.replace(Completion::Delivered);
        if let Err(Ok(panic)) = joined.map_err(JoinError::try_into_panic) {
            resume_unwind(panic);
        }
        match completion {
            Completion::Finished(result) => result?,
            _ => Err(Error::Interrupted { key: slot.key.clone() }.into()),
        }
    })
}

/// Runs the work, and releases its lock. The error is a loss.
pub(crate) async fn complete_and_release<G: Guard, F: Future>(
    guard: G,
    work: impl FnOnce(Arc<G>) -> F,
) -> Result<F::Output, Error> {
    let guard = Arc::new(guard);
    let output = run_exclusively(&guard, work).await?;
    check_held(guard.locks())?;

    // This also drops the enclosing guards, so that their calls can release them and await that.
    Ok(finish(guard, Ok(output)).await?)
}

/// Runs the work for as long as nobody else can get the lock. The error is the loss for which the
/// work was dropped, or never started.
///
/// The work gets an `Arc`, because stable Rust cannot require a future that borrows its argument to
/// be `Send`. An owned guard would be dropped at once by a closure that ignores it.
pub(crate) async fn run_exclusively<G: Guard, F: Future>(
    guard: &Arc<G>,
    work: impl FnOnce(Arc<G>) -> F,
) -> Result<F::Output, Error> {
    // A busy runtime may start the task after the lock has ended.
    check_held(guard.locks())?;
    check_step_limits(&guard.locks()[0])?;
    let mut scope = Scope::new(guard.clone());
    let mut work = pin!(work(guard.clone()));
    let work = pin!(poll_fn(|cx| scope.enter(|| work.as_mut().poll(cx))));
    while_exclusive(guard.locks(), work).await
}

/// An enclosing lock's loss is no failure of work that has finished. Its own call reports it.
pub(crate) fn check_held(locks: &[LockGuard]) -> Result<(), Error> {
    if first_loss(locks).is_none() { Ok(()) } else { Err(loss(locks)) }
}

/// Inner work starts after other losses, to finish a step that has begun in time. But a leader's
/// step can spend its limit on waiting for the lock of work that was cut off. Its own work would be
/// cut off too, and so would that of each later step.
fn check_step_limits(lock: &LockGuard) -> Result<(), Error> {
    for enclosing in lock.enclosing_guards() {
        let locks = enclosing.held_locks();
        if let Some((_, Lost::StepLimitReached)) = first_loss(locks) {
            return Err(loss(locks));
        }
    }
    Ok(())
}

/// Passes the result from the task to its caller, and logs a failure that the caller never took.
///
/// Whichever of the two ends last drops it. A channel would miss a caller that leaves just after
/// the result was sent.
struct ResultSlot<T, E> {
    key: Key,
    state: Mutex<Completion<T, E>>,
}

enum Completion<T, E> {
    Unfinished,
    /// The work's result, or the loss of its lock.
    Finished(Result<Result<T, E>, Error>),
    /// The caller knows how the task ended.
    Delivered,
}

impl<T, E> ResultSlot<T, E> {
    fn replace(&self, next: Completion<T, E>) -> Completion<T, E> {
        std::mem::replace(&mut self.state.lock(), next)
    }
}

impl<T, E> Drop for ResultSlot<T, E> {
    fn drop(&mut self) {
        let why = match self.replace(Completion::Delivered) {
            Completion::Delivered | Completion::Finished(Ok(Ok(_))) => return,
            Completion::Finished(Ok(Err(_))) => "it returned an error".to_owned(),
            Completion::Finished(Err(loss)) => loss.to_string(),
            Completion::Unfinished => "it panicked, or its runtime shut down".to_owned(),
        };
        tracing::warn!(key = %self.key, %why, "work under a lock failed after its caller had left");
    }
}
