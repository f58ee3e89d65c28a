//! Admission for queries: reads that callers can start at any rate, without a lock.
//!
//! A flood of them would delay renewals just as attempts would. They have turns of their own, so that a client that is
//! overloaded with locks still answers them, and the other way round.

use super::backlog::Backlogged;
use super::shared::Shared;
use crate::protocol::admission::{Demand, Turn, Use};
use crate::protocol::message::{NotSent, Reply};

/// Runs `query` when its turn comes. It costs a node about as much as so many `attempts`.
///
/// # Errors
///
/// One reply for each node, which says that it was not asked, if no turn came within the quorum timeout.
pub(crate) async fn admitted<F: Future>(
    shared: &Shared,
    attempts: u32,
    query: impl FnOnce() -> F,
) -> Result<F::Output, Vec<Reply>> {
    let turn = wait_for_turn(shared, attempts).await;
    // A client that stops ends all waits. The query itself finds out whether the nodes still reply.
    if turn.is_none() && !shared.stop_waiting.is_cancelled() {
        return Err(vec![Reply::NotSent(NotSent::Backlog); shared.nodes.len()]);
    }
    let mut held = turn.map(|turn| HeldTurn { shared, turn, is_finished: false });
    // Boxed, so that a call in the backlog needs no room for it.
    let output = Box::pin(query()).await;
    if let Some(held) = &mut held {
        held.is_finished = true;
    }
    Ok(output)
}

async fn wait_for_turn(shared: &Shared, attempts: u32) -> Option<Turn> {
    let Shared { query_turns: turns, clock, .. } = shared;
    // Queries need no order, not even those for one key.
    let demand = Demand { key: rand::random(), attempts, follows_outage: false };
    let now = clock.now();
    let ticket = match turns.change(None, |admission| admission.enter(demand, now)) {
        Ok(turn) => return Some(turn),
        Err(ticket) => ticket,
    };
    let backlogged = Backlogged::new(turns, clock, ticket);
    backlogged.wait(now.after(shared.timeouts().longest())).await;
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
        let used = match self.shared.quorum_round_trip() {
            Some(round_trip) if self.is_finished => Use::Answered(round_trip),
            Some(round_trip) => Use::Wasted { round_trip },
            None => Use::Other,
        };
        let now = self.shared.clock.now();
        self.shared.query_turns.change(None, |admission| admission.finish(self.turn, used, now));
    }
}
