//! Waiting for the first connections of a client, and the error if there are too few.

use std::time::Duration;

use tokio::sync::watch;

use super::topology;
use crate::client::error::{BuildError, NodeTroubles};
use crate::config::{DEFAULT_STARTUP_TIMEOUT, LONGEST_CONNECT};
use crate::node::{Node, State};
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::nodes::lists_in_use::{Compatibility, ENTRY_LIFETIME};
use crate::runtime::epoch::Epoch;

/// Once a quorum is connected, `build` waits for the other nodes, so that the client starts with all healthy ones. They
/// get this long from the start, for a busy machine.
const TIME_FOR_ALL: Duration = Duration::from_millis(100);

/// They also get at least this long after the quorum. It is all that a hung node costs a client far from its nodes.
const GRACE_FOR_THE_REST: Duration = Duration::from_millis(50);

/// How long the last nodes get if the list looks wrong. Without them, the error could not name the right address.
const GRACE_FOR_ADVICE: Duration = Duration::from_secs(2);

/// Poll interval for the nodes' records of which lists are in use.
const READ_RECORDS_EVERY: Duration = Duration::from_millis(250);

/// Extra time for the last of those polls.
const GRACE_FOR_RECORDS: Duration = Duration::from_secs(1);

/// Waits until a new client is [`connected`]. If the default time runs out, the error explains how to start without nodes.
pub(crate) async fn connected_at_startup(epoch: &Epoch) -> Result<(), BuildError> {
    if let Some(limit) = epoch.config.startup_timeout.or(epoch.config.connect_timeout) {
        return connected(epoch, limit).await;
    }
    let deadline = epoch.clock.now().after(DEFAULT_STARTUP_TIMEOUT);
    let mut result = connected(epoch, DEFAULT_STARTUP_TIMEOUT).await;
    if let Err(BuildError::NotConnected { trouble, .. }) = &mut result
        && epoch.clock.now() >= deadline
    {
        trouble.outlasted_startup = true;
    }
    result
}

/// Waits up to `limit` until a quorum is connected, and for the rest briefly or while their votes are needed. Addresses with
/// the same run ID or marker count once.
pub(crate) async fn connected(epoch: &Epoch, limit: Duration) -> Result<(), BuildError> {
    let began = epoch.clock.now();
    let mut states: Vec<_> = epoch.nodes.iter().map(Node::state).collect();
    let reached = loop {
        let now: Vec<_> = states.iter_mut().map(|state| state.borrow_and_update().clone()).collect();
        if is_quorum(epoch, now.iter().map(|state| *state == State::Up)) {
            break true;
        }
        let accepts = |state: &State| state.fault() != Some(NodeFault::LoginRefused);
        // A provider may have other credentials for the next attempt.
        let is_rejected = epoch.config.connection.credentials.is_none()
            && !now.iter().all(accepts)
            && !is_quorum(epoch, now.iter().map(accepts));
        let is_misconfigured = !epoch.quorum.is_reached_without(topology::misconfigured(epoch));
        if is_rejected || is_misconfigured || now.iter().all(|state| *state == State::Up) {
            break false;
        }
        // With the default timeout, let first attempts finish if they could still make a quorum. They time out if they
        // stall.
        let may_finish = epoch.config.connect_timeout.is_none()
            && is_quorum(epoch, now.iter().map(|state| matches!(state, State::Up | State::Connecting)));
        let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
        tokio::select! {
            biased;
            _ = futures::future::select_all(changes) => {}
            () = epoch.clock.sleep_until(began.after(if may_finish { limit.max(LONGEST_CONNECT) } else { limit })) => break false,
        }
    };
    let waited = Duration::from_secs(epoch.clock.now().since(began).as_secs());
    let limit = if epoch.config.connect_timeout.is_some() { limit } else { limit.max(waited) };
    // Attempts that used the whole connect timeout fail at this same moment; wait for their reasons.
    let grace = epoch.clock.now().after(GRACE_FOR_THE_REST).max(began.after(TIME_FOR_ALL));
    all_first_attempts(epoch, grace).await;
    while reached && needs_connecting_node(epoch, &mut states) {
        let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
        tokio::select! {
            biased;
            () = epoch.clock.sleep_until(began.after(epoch.config.connect_timeout())) => break,
            _ = futures::future::select_all(changes) => {}
        }
    }
    let advice_due = epoch.clock.now().after(GRACE_FOR_ADVICE);
    while topology::depends_on(epoch, connecting(&mut states)) {
        let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
        tokio::select! {
            biased;
            () = epoch.clock.sleep_until(advice_due) => break,
            _ = futures::future::select_all(changes) => {}
        }
    }
    topology::check(epoch)?;
    // The grace period may have completed the quorum.
    let up = epoch.nodes.iter().map(|node| *node.state().borrow() == State::Up);
    if reached || is_quorum(epoch, up) { Ok(()) } else { Err(not_connected(epoch, limit)) }
}

/// The nodes whose first connection attempt is under way.
fn connecting(states: &mut [watch::Receiver<State>]) -> NodeSet {
    (0..states.len())
        .filter(|index| *states[*index].borrow_and_update() == State::Connecting)
        .map(NodeId::new)
        .collect()
}

/// Waits for every node's first connection attempt, but not beyond `until`.
async fn all_first_attempts(epoch: &Epoch, until: Instant) {
    tokio::select! {
        biased;
        () = epoch.first_connections() => {}
        () = epoch.clock.sleep_until(until) => {}
    }
}

/// Waits for first connection attempts while a quorum depends on them, but not beyond `until`.
pub(super) async fn first_attempts(epoch: &Epoch, until: Instant) {
    let mut states: Vec<_> = epoch.nodes.iter().map(Node::state).collect();
    while needs_connecting_node(epoch, &mut states) {
        let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
        tokio::select! {
            biased;
            () = epoch.stop_waiting.cancelled() => return,
            () = epoch.clock.sleep_until(until) => return,
            _ = futures::future::select_all(changes) => {}
        }
    }
}

/// Whether too few connected nodes may vote, as after a restart, and those that are still connecting could complete a quorum.
fn needs_connecting_node(epoch: &Epoch, states: &mut [watch::Receiver<State>]) -> bool {
    let states: Vec<_> = states.iter_mut().map(|state| state.borrow_and_update().clone()).collect();
    let now = epoch.clock.now();
    let voters = states.iter().enumerate().map(|(index, state)| {
        *state == State::Up && epoch.node_table.eligibility(NodeId::new(index), now).objection(now).is_none()
    });
    let possible = voters.clone().zip(&states).map(|(votes, state)| votes || *state == State::Connecting);
    !is_quorum(epoch, voters) && is_quorum(epoch, possible)
}

/// Rejects a client that has missed a reconfiguration, and so could hold a lock at the same time as the running
/// clients.
///
/// A client that has just exited leaves its entry on the nodes. So if there are conflicting entries, this waits a few
/// seconds to see whether they are renewed.
pub(crate) async fn refuse_if_behind(epoch: &Epoch) -> Result<(), BuildError> {
    let lists = &epoch.lists_in_use;
    let clock = &epoch.clock;
    if !epoch.config.allow_other_lists && lists.shows_conflict(clock.now()) {
        // A node that is still connecting may complete the majority.
        all_first_attempts(epoch, clock.now().after(epoch.config.connect_timeout())).await;
    }
    let first = lists.records();
    let until = clock.now().after(ENTRY_LIFETIME + GRACE_FOR_RECORDS);
    let mut is_told = epoch.config.allow_other_lists;
    while !epoch.config.allow_other_lists && clock.now() < until {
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
        epoch.node_table.request_probes();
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
fn is_quorum(epoch: &Epoch, up: impl Iterator<Item = bool>) -> bool {
    let up = up.enumerate().filter(|(_, up)| *up).map(|(index, _)| NodeId::new(index));
    epoch.quorum.is_reached_by(up.filter(|node| epoch.node_table.double_of(*node).is_none()).collect())
}

/// The error if all nodes are connected, but two addresses lead to one server.
fn one_server_twice(epoch: &Epoch) -> Option<BuildError> {
    let all_up = epoch.nodes.iter().all(|node| *node.state().borrow() == State::Up);
    let mut numbers = (0..epoch.nodes.len()).filter(|_| all_up);
    let (second, first) =
        numbers.find_map(|index| Some((index, epoch.node_table.double_of(NodeId::new(index))?.index())))?;
    let name =
        |index: usize| epoch.nodes.get(index).map(|node| node.address().to_string()).unwrap_or_default();
    let address = format!("{} and {}", name(first), name(second));
    Some(BuildError::DuplicateNode { first: first + 1, second: second + 1, address })
}

fn not_connected(epoch: &Epoch, within: Duration) -> BuildError {
    if let Some(error) = one_server_twice(epoch) {
        return error;
    }
    let mut connected = 0;
    let mut troubles = Vec::new();
    let mut faults = Vec::new();
    if epoch.quorum.is_joint() {
        troubles.push(format!("a majority of each list is needed, {}", epoch.quorum));
    }
    for (index, node) in epoch.nodes.iter().enumerate() {
        let trouble = match &*node.state().borrow() {
            State::Up => match epoch.node_table.double_of(NodeId::new(index)) {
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
        nodes: epoch.nodes.len(),
        needed: epoch.quorum.fewest(),
        within,
        trouble: NodeTroubles::new(troubles.join("; ")).with_faults(faults),
    }
}
