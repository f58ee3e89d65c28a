//! Admission for queries: reads that callers can start at any rate, without a lock.
//!
//! A flood of them would delay renewals just as attempts would. They have passes of their own, so
//! that a client that is overloaded with locks still answers them, and the other way round.

use crate::protocol::load::admission::{Demand, Pass, Use};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{NotSent, Reply};
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::backlog::Backlogged;

/// Runs `query` when its pass comes. It costs a node about as much as so many `attempts`.
///
/// # Errors
///
/// The replies of [`unasked`], if no pass came within the quorum timeout.
pub(crate) async fn admitted<F: Future>(
    epoch: &Epoch,
    attempts: u32,
    query: impl FnOnce() -> F,
) -> Result<F::Output, Vec<Reply>> {
    admitted_by(epoch, Instant::FAR_FUTURE, attempts, query).await
}

/// Like [`admitted`], but also gives up at `deadline`.
pub(crate) async fn admitted_by<F: Future>(
    epoch: &Epoch,
    deadline: Instant,
    attempts: u32,
    query: impl FnOnce() -> F,
) -> Result<F::Output, Vec<Reply>> {
    let timeout = epoch.clock.now().after(epoch.timeouts().longest());
    let pass = wait_for_pass(epoch, attempts, deadline.min(timeout)).await;
    if pass.is_none() && !epoch.stop_waiting.is_cancelled() {
        return Err(unasked(epoch));
    }
    Ok(run(epoch, pass, query).await)
}

/// One reply for each node, which says that it was not asked.
pub(super) fn unasked(epoch: &Epoch) -> Vec<Reply> {
    vec![Reply::NotSent(NotSent::Backlog); epoch.nodes.len()]
}

/// Waits without a limit. This is for queries that have no error, so that a refusal would look like
/// "nothing found".
pub(crate) async fn admitted_eventually<F: Future>(
    epoch: &Epoch,
    attempts: u32,
    query: impl FnOnce() -> F,
) -> F::Output {
    let pass = wait_for_pass(epoch, attempts, Instant::FAR_FUTURE).await;
    run(epoch, pass, query).await
}

/// A client that stops ends all waits without a pass. The query itself then finds out whether the
/// nodes still reply.
async fn run<F: Future>(epoch: &Epoch, pass: Option<Pass>, query: impl FnOnce() -> F) -> F::Output {
    let mut held = pass.map(|pass| HeldPass { epoch, pass, used: Use::Wasted });
    // Boxed, so that a call in the backlog needs no room for it.
    let output = Box::pin(query()).await;
    if let Some(held) = &mut held {
        held.used = Use::Served;
    }
    output
}

async fn wait_for_pass(epoch: &Epoch, attempts: u32, until: Instant) -> Option<Pass> {
    let Epoch { query_backlog: backlog, clock, .. } = epoch;
    // Queries need no order, not even those for one key.
    let demand = Demand { key: epoch.random.number(), attempts, follows_outage: false };
    let now = clock.now();
    let ticket = match backlog.change(None, |admission| admission.enter(demand, now)) {
        Ok(pass) => return Some(pass),
        Err(ticket) => ticket,
    };
    let _backlogged = Backlogged { backlog, clock, ticket: Some(ticket) };
    std::future::poll_fn(|cx| backlog.poll_admitted(ticket, Some(until), cx)).await;
    backlog.change(None, |admission| admission.take(ticket))
}

/// Returns its pass when it is dropped.
struct HeldPass<'a> {
    epoch: &'a Epoch,
    pass: Pass,
    used: Use,
}

impl Drop for HeldPass<'_> {
    fn drop(&mut self) {
        let delay = self.epoch.quorum_delay();
        let now = self.epoch.clock.now();
        self.epoch
            .query_backlog
            .change(None, |admission| admission.finish(self.pass, self.used, delay, now));
    }
}
