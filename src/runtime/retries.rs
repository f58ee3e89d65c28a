//! Repeating a request at once if it failed only because connections ended or stalled under it.

use futures::future::select_all;

use super::shared::Shared;
use crate::node::{Node, State};
use crate::protocol::quorum::NodeSet;
use crate::protocol::reconnect::RETRIES;
use crate::protocol::round::Round;

/// The immediate retries that one request has used.
#[derive(Default)]
pub(crate) struct Retries(u8);

impl Retries {
    /// Whether to begin another round after this failed one. An acquire does so with a new owner, so no write with an unknown
    /// outcome is repeated.
    pub(crate) async fn allow(&mut self, shared: &Shared, round: &Round) -> bool {
        let Some(cut) = round.cut_off().filter(|_| self.0 < RETRIES) else { return false };
        self.0 += 1;
        // Boxed, since it is rare and would otherwise enlarge every acquire future.
        Box::pin(recovered(shared, round, cut)).await
    }
}

/// Whether enough of the `cut` nodes take requests again. With default timeouts it waits for suspect ones, which may only be slow.
async fn recovered(shared: &Shared, round: &Round, cut: NodeSet) -> bool {
    let deadline = round.started().after(shared.timeouts().limit.unwrap_or_default());
    let mut states: Vec<_> = shared.nodes.iter().map(Node::state).collect();
    loop {
        let mut is_suspect = |index: usize| {
            states.get_mut(index).is_some_and(|state| *state.borrow_and_update() == State::Suspect)
        };
        let suspect: NodeSet = cut.filter(|node| is_suspect(node.index())).collect();
        let usable = round.granted() | round.pending() | cut.filter(|node| shared.is_usable(*node)).collect();
        if shared.quorum.is_reached_by(usable) {
            return true;
        }
        if !shared.quorum.is_reached_by(usable | suspect) {
            return false;
        }
        tokio::select! {
            biased;
            () = shared.clock.sleep_until(deadline) => return false,
            _ = select_all(states.iter_mut().map(|state| Box::pin(state.changed()))) => {}
        }
    }
}
