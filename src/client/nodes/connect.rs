//! Waiting for the first connections of a client, and the error if there are too few.

use std::time::Duration;

use tokio::sync::watch;

use super::topology;
use crate::client::error::{BuildError, NodeTroubles};
use crate::config::{DEFAULT_STARTUP_TIMEOUT, LONGEST_CONNECT};
use crate::node::{Node, State};
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::lists_in_use::{Compatibility, ENTRY_LIFETIME};
use crate::runtime::epoch::Shared;

/// Once a quorum is connected, `build` waits for the other nodes, so that the client starts with all healthy ones. They
/// get this long from the start, for a busy machine.
const TIME_FOR_ALL: Duration = Duration::from_millis(100);

/// They also get at least this long after the quorum. It is all that a hung node costs a client far from its nodes.
const GRACE_FOR_THE_REST: Duration = Duration::from_millis(50);

/// Poll interval for the nodes' records of which lists are in use.
const READ_RECORDS_EVERY: Duration = Duration::from_millis(250);

/// Extra time for the last of those polls.
const GRACE_FOR_RECORDS: Duration = Duration::from_secs(1);

/// Waits until a new client is [`connected`]. If the default time runs out, the error explains how to start without nodes.
pub(crate) async fn connected_at_startup(shared: &Shared) -> Result<(), BuildError> {
    if let Some(limit) = shared.config.startup_timeout.or(shared.config.connect_timeout) {
        return connected(shared, limit).await;
    }
    let deadline = shared.clock.now().after(DEFAULT_STARTUP_TIMEOUT);
    let mut result = connected(shared, DEFAULT_STARTUP_TIMEOUT).await;
    if let Err(BuildError::NotConnected { trouble, .. }) = &mut result
        && shared.clock.now() >= deadline
    {
        trouble.outlasted_startup = true;
    }
    result
}

/// Waits up to `limit` until a quorum is connected, and for the rest briefly or while their votes are needed. Addresses with
/// the same run ID or marker count once.
pub(crate) async fn connected(shared: &Shared, limit: Duration) -> Result<(), BuildError> {
    let began = shared.clock.now();
    let mut states: Vec<_> = shared.nodes.iter().map(Node::state).collect();
    let reached = loop {
        let now: Vec<_> = states.iter_mut().map(|state| state.borrow_and_update().clone()).collect();
        if is_quorum(shared, now.iter().map(|state| *state == State::Up)) {
            break true;
        }
        let accepts = |state: &State| state.fault() != Some(NodeFault::LoginRefused);
        // A provider may have other credentials for the next attempt.
        let is_rejected = shared.config.connection.credentials.is_none()
            && !now.iter().all(accepts)
            && !is_quorum(shared, now.iter().map(accepts));
        let is_misconfigured = !shared.quorum.is_reached_without(topology::misconfigured(shared));
        if is_rejected || is_misconfigured || now.iter().all(|state| *state == State::Up) {
            break false;
        }
        // With the default timeout, let first attempts finish if they could still make a quorum. They time out if they
        // stall.
        let may_finish = shared.config.connect_timeout.is_none()
            && is_quorum(shared, now.iter().map(|state| matches!(state, State::Up | State::Connecting)));
        let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
        tokio::select! {
            biased;
            _ = futures::future::select_all(changes) => {}
            () = shared.clock.sleep_until(began.after(if may_finish { limit.max(LONGEST_CONNECT) } else { limit })) => break false,
        }
    };
    let waited = Duration::from_secs(shared.clock.now().since(began).as_secs());
    let limit = if shared.config.connect_timeout.is_some() { limit } else { limit.max(waited) };
    // Attempts that used the whole connect timeout fail at this same moment; wait for their reasons.
    let grace = shared.clock.now().after(GRACE_FOR_THE_REST).max(began.after(TIME_FOR_ALL));
    all_first_attempts(shared, grace).await;
    while reached && needs_connecting_node(shared, &mut states) {
        let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
        tokio::select! {
            biased;
            () = shared.clock.sleep_until(began.after(shared.config.connect_timeout())) => break,
            _ = futures::future::select_all(changes) => {}
        }
    }
    topology::check(shared)?;
    // The grace period may have completed the quorum.
    let up = shared.nodes.iter().map(|node| *node.state().borrow() == State::Up);
    if reached || is_quorum(shared, up) { Ok(()) } else { Err(not_connected(shared, limit)) }
}

/// Waits for every node's first connection attempt, but not beyond `until`.
async fn all_first_attempts(shared: &Shared, until: Instant) {
    tokio::select! {
        biased;
        () = shared.first_connections() => {}
        () = shared.clock.sleep_until(until) => {}
    }
}

/// Waits for first connection attempts while a quorum depends on them, but not beyond `until`.
pub(super) async fn first_attempts(shared: &Shared, until: Instant) {
    let mut states: Vec<_> = shared.nodes.iter().map(Node::state).collect();
    while needs_connecting_node(shared, &mut states) {
        let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
        tokio::select! {
            biased;
            () = shared.stop_waiting.cancelled() => return,
            () = shared.clock.sleep_until(until) => return,
            _ = futures::future::select_all(changes) => {}
        }
    }
}

/// Whether too few connected nodes may vote, as after a restart, and those that are still connecting could complete a quorum.
fn needs_connecting_node(shared: &Shared, states: &mut [watch::Receiver<State>]) -> bool {
    let states: Vec<_> = states.iter_mut().map(|state| state.borrow_and_update().clone()).collect();
    let now = shared.clock.now();
    let voters = states.iter().enumerate().map(|(index, state)| {
        *state == State::Up && shared.node_table.eligibility(NodeId::new(index), now).objection(now).is_none()
    });
    let possible = voters.clone().zip(&states).map(|(votes, state)| votes || *state == State::Connecting);
    !is_quorum(shared, voters) && is_quorum(shared, possible)
}

/// Rejects a client that has missed a reconfiguration, and so could hold a lock at the same time as the running
/// clients.
///
/// A client that has just exited leaves its entry on the nodes. So if there are conflicting entries, this waits a few
/// seconds to see whether they are renewed.
pub(crate) async fn refuse_if_behind(shared: &Shared) -> Result<(), BuildError> {
    let lists = &shared.lists_in_use;
    let clock = &shared.clock;
    if !shared.config.allow_other_lists && lists.shows_conflict(clock.now()) {
        // A node that is still connecting may complete the majority.
        all_first_attempts(shared, clock.now().after(shared.config.connect_timeout())).await;
    }
    let first = lists.records();
    let until = clock.now().after(ENTRY_LIFETIME + GRACE_FOR_RECORDS);
    let mut is_told = shared.config.allow_other_lists;
    while !shared.config.allow_other_lists && clock.now() < until {
        match lists.compatibility(&first, clock.now()) {
            Compatibility::Clear => break,
            Compatibility::Conflict(in_use) => {
                let given = lists.given();
                return Err(BuildError::OtherLists { given, in_use: in_use.to_string() });
            }
            Compatibility::Undecided => {}
        }
        if !std::mem::replace(&mut is_told, true) {
            tracing::info!(
                safety = true,
                "a client with a different list of nodes was active a moment ago: waiting to see whether it still is"
            );
        }
        shared.node_table.request_probes();
        clock.pause(READ_RECORDS_EVERY).await;
    }
    if let Some(last) = lists.missed_migration(clock.now()) {
        tracing::warn!(
            safety = true, nodes = %lists.given(), %last,
            "the last client of these nodes was about to change to others: check that this client has the present nodes"
        );
    }
    Ok(())
}

/// Whether the nodes that are up are a quorum, one server counted once.
fn is_quorum(shared: &Shared, up: impl Iterator<Item = bool>) -> bool {
    let up = up.enumerate().filter(|(_, up)| *up).map(|(index, _)| NodeId::new(index));
    shared.quorum.is_reached_by(up.filter(|node| shared.node_table.double_of(*node).is_none()).collect())
}

/// The error if all nodes are connected, but two addresses lead to one server.
fn one_server_twice(shared: &Shared) -> Option<BuildError> {
    let all_up = shared.nodes.iter().all(|node| *node.state().borrow() == State::Up);
    let mut numbers = (0..shared.nodes.len()).filter(|_| all_up);
    let (second, first) =
        numbers.find_map(|index| Some((index, shared.node_table.double_of(NodeId::new(index))?.index())))?;
    let name =
        |index: usize| shared.nodes.get(index).map(|node| node.address().to_string()).unwrap_or_default();
    let address = format!("{} and {}", name(first), name(second));
    Some(BuildError::DuplicateNode { first: first + 1, second: second + 1, address })
}

fn not_connected(shared: &Shared, within: Duration) -> BuildError {
    if let Some(error) = one_server_twice(shared) {
        return error;
    }
    let mut connected = 0;
    let mut troubles = Vec::new();
    let mut faults = Vec::new();
    if shared.quorum.is_joint() {
        troubles.push(format!("a majority of each list is needed, {}", shared.quorum));
    }
    for (index, node) in shared.nodes.iter().enumerate() {
        let trouble = match &*node.state().borrow() {
            State::Up => match shared.node_table.double_of(NodeId::new(index)) {
                None => {
                    connected += 1;
                    continue;
                }
                Some(other) => format!("the same server as {other}").into(),
            },
            State::Connecting => ServerMessage::new(NodeFault::Timeout, "no answer yet"),
            State::Suspect => "silent".into(),
            State::Down(trouble) => trouble.clone(),
        };
        faults.push(trouble.fault());
        troubles.push(format!("n{} {}: {trouble}", index + 1, node.address()));
    }
    BuildError::NotConnected {
        connected,
        nodes: shared.nodes.len(),
        needed: shared.quorum.fewest(),
        within,
        trouble: NodeTroubles::new(troubles.join("; ")).with_faults(faults),
    }
}
