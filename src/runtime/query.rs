//! Admission for queries: reads that callers can start at any rate, without a lock.
//!
//! A flood of them would delay renewals just as attempts would. They have turns of their own, so that a client that is
//! overloaded with locks still answers them, and the other way round.

use super::backlog::Backlogged;
use super::shared::Shared;
use crate::protocol::admission::{Demand, Turn, Use};
use crate::protocol::message::{NotSent, Reply};
use crate::protocol::request::NodeStates;
use crate::protocol::time::Instant;

/// Runs `query` when its turn comes. It costs a node about as much as so many `attempts`.
///
/// # Errors
///
/// The replies of [`unasked`], if no turn came within the quorum timeout.
pub(crate) async fn admitted<F: Future>(
    shared: &Shared,
    attempts: u32,
    query: impl FnOnce() -> F,
) -> Result<F::Output, Vec<Reply>> {
    admitted_by(shared, Instant::FAR_FUTURE, attempts, query).await
}

/// Like [`admitted`], but also gives up at `deadline`.
pub(crate) async fn admitted_by<F: Future>(
    shared: &Shared,
    deadline: Instant,
    attempts: u32,
    query: impl FnOnce() -> F,
) -> Result<F::Output, Vec<Reply>> {
    let timeout = shared.clock.now().after(shared.timeouts().longest());
    let turn = wait_for_turn(shared, attempts, deadline.min(timeout)).await;
    if turn.is_none() && !shared.stop_waiting.is_cancelled() {
        return Err(unasked(shared));
    }
    Ok(run(shared, turn, query).await)
}

/// One reply for each node, which says that it was not asked.
pub(super) fn unasked(shared: &Shared) -> Vec<Reply> {
    vec![Reply::NotSent(NotSent::Backlog); shared.nodes.len()]
}

/// Waits without a limit. This is for queries that have no error, so that a refusal would look like "nothing found".
pub(crate) async fn admitted_eventually<F: Future>(
    shared: &Shared,
    attempts: u32,
    query: impl FnOnce() -> F,
) -> F::Output {
    let turn = wait_for_turn(shared, attempts, Instant::FAR_FUTURE).await;
    run(shared, turn, query).await
}

/// A client that stops ends all waits without a turn. The query itself then finds out whether the nodes still reply.
async fn run<F: Future>(shared: &Shared, turn: Option<Turn>, query: impl FnOnce() -> F) -> F::Output {
    let mut held = turn.map(|turn| HeldTurn { shared, turn, is_finished: false });
    // Boxed, so that a call in the backlog needs no room for it.
    let output = Box::pin(query()).await;
    if let Some(held) = &mut held {
        held.is_finished = true;
    }
    output
}

async fn wait_for_turn(shared: &Shared, attempts: u32, until: Instant) -> Option<Turn> {
    let Shared { query_turns: turns, clock, .. } = shared;
    // Queries need no order, not even those for one key.
    let demand = Demand { key: shared.random.number(), attempts, follows_outage: false };
    let now = clock.now();
    let ticket = match turns.change(None, |admission| admission.enter(demand, now)) {
        Ok(turn) => return Some(turn),
        Err(ticket) => ticket,
    };
    let backlogged = Backlogged::new(turns, clock, ticket);
    backlogged.wait(until).await;
    turns.change(None, |admission| admission.take(ticket))
}

/// Returns its turn when it is dropped.
struct HeldTurn<'a> {
    shared: &'a Shared,
    turn: Turn,
    is_finished: bool,
}

impl Drop for HeldTurn<'_> {
    fn drop(&mut self) {
        // A query's own duration says little about the load: it may have several rounds, and waits for a slow minority.
        let delay = self.shared.quorum_delay();
        let used = match delay {
            _ if self.is_finished && !self.shared.has_usable(self.shared.quorum) => Use::Unserved,
            Some(delay) if self.is_finished => Use::Answered(delay.latest),
            Some(_) => Use::Wasted,
            None => Use::Other,
        };
        let now = self.shared.clock.now();
        self.shared.query_turns.change(None, |admission| admission.finish(self.turn, used, delay, now));
    }
}
