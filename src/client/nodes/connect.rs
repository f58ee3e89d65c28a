//! Waiting for the first connections of a client, and the error if there are too few.

use std::pin::pin;
use std::time::Duration;

use futures::future::{select, select_all};
use tokio::sync::watch;

use super::topology;
use crate::client::error::{BuildError, NodeTroubles};
use crate::config::{DEFAULT_STARTUP_TIMEOUT, LONGEST_CONNECT};
use crate::hazard::{Details, Hazard};
use crate::node::{Node, State};
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::nodes::lists_in_use::{Compatibility, ENTRY_LIFETIME};
use crate::protocol::nodes::startup::{Limits, Snapshot, Startup, Step};
use crate::runtime::epoch::Epoch;
use crate::runtime::lease::cause::{describe_refused, why_refused, why_refused_in_full};

/// Poll interval for the nodes' records of which lists are in use.
const READ_RECORDS_EVERY: Duration = Duration::from_millis(250);

/// How often a start looks whether a connecting node's record has been read.
const CHECK_UNREAD_EVERY: Duration = Duration::from_millis(10);

/// Extra time for the last poll of the records.
const GRACE_FOR_RECORDS: Duration = Duration::from_secs(1);

/// Waits until a new client is [`connected`]. If the default time runs out, the error explains how
/// to start without nodes.
pub(crate) async fn connected_at_startup(epoch: &Epoch) -> Result<(), BuildError> {
    let limit = epoch.config.startup_timeout.or(epoch.config.connect_timeout);
    let default_deadline = epoch.clock.now().after(DEFAULT_STARTUP_TIMEOUT);
    let mut result = connected(epoch, limit.unwrap_or(DEFAULT_STARTUP_TIMEOUT)).await;
    if let Err(BuildError::NotConnected { trouble, .. }) = &mut result {
        trouble.outlasted_startup = limit.is_none() && epoch.clock.now() >= default_deadline;
    }
    result?;
    refuse_unsafe_renewals(epoch)
}

/// Fails if too many nodes could renew a lock only with a command that is faulty in their version.
/// Requests fail there anyway. This is no refusal by the judge, since inspections remain exact.
fn refuse_unsafe_renewals(epoch: &Epoch) -> Result<(), BuildError> {
    let why =
        |node| epoch.node_table.write_error(node).filter(|why| why.fault().is_misconfigured());
    let refused: Vec<_> = epoch.quorum.all().filter_map(|node| Some((node, why(node)?))).collect();
    if epoch.quorum.is_reached_without(refused.iter().map(|(node, _)| *node).collect()) {
        return Ok(());
    }

    let describe = |(node, why): &(NodeId, ServerMessage)| {
        format!("{node} {} is refused: {why}", topology::name(epoch, *node))
    };
    Err(BuildError::UnsafeNodes {
        reason: refused.iter().map(describe).collect::<Vec<_>>().join("; "),
        refusals: refused.into_iter().map(|(_, why)| why).collect(),
    })
}

/// Waits up to `limit` until a quorum is connected, and for the rest briefly or while their votes
/// are needed. Addresses with the same run ID or marker count once.
pub(crate) async fn connected(epoch: &Epoch, limit: Duration) -> Result<(), BuildError> {
    // With the default timeout, first attempts may finish. They time out if they stall.
    let longest =
        if epoch.config.connect_timeout.is_some() { limit } else { limit.max(LONGEST_CONNECT) };
    let limits =
        Limits { quorum: limit, first_attempts: longest, votes: epoch.config.connect_timeout() };
    let mut startup = Startup::new(epoch.clock.now(), limits);
    let mut states: Vec<_> = epoch.nodes.iter().map(Node::state).collect();
    loop {
        let nodes = snapshot(epoch, &mut states);
        match startup.next(&nodes, epoch.clock.now()) {
            // Reading a node's lists does not change its state.
            Step::WaitUntil(until) if !nodes.unread.is_empty() => {
                let until = until.min(epoch.clock.now().after(CHECK_UNREAD_EVERY));
                next_change(epoch, &mut states, until).await
            }
            Step::WaitUntil(until) => next_change(epoch, &mut states, until).await,
            Step::Ready => return Ok(()),
            Step::Unfit => return Err(unfit(epoch, &nodes)),
            Step::NoQuorum(within) => return Err(not_connected(epoch, &nodes, within)),
        }
    }
}

/// Waits for first connection attempts while a quorum depends on them, but not beyond `until`.
pub(super) async fn first_attempts(epoch: &Epoch, until: Instant) {
    let mut states: Vec<_> = epoch.nodes.iter().map(Node::state).collect();
    let waiting = async {
        while epoch.clock.now() < until && snapshot(epoch, &mut states).needs_connecting_node() {
            next_change(epoch, &mut states, until).await;
        }
    };
    epoch.stop_waiting.run_until_cancelled(waiting).await;
}

/// Reads the nodes' states, and marks them as seen.
fn snapshot(epoch: &Epoch, states: &mut [watch::Receiver<State>]) -> Snapshot {
    let states: Vec<_> = states.iter_mut().map(|state| state.borrow_and_update().clone()).collect();
    let now = epoch.clock.now();
    let table = &epoch.node_table;
    let whose = |test: &dyn Fn(NodeId, &State) -> bool| {
        let matches =
            |node: &NodeId| states.get(node.index()).is_some_and(|state| test(*node, state));
        epoch.quorum.all().filter(matches).collect()
    };
    // A provider may have other credentials for the next attempt.
    let is_login_fixed = epoch.config.connection.credentials.is_none();
    Snapshot {
        quorum: epoch.quorum,
        up: whose(&|node, state| *state == State::Up && table.refusal(node).is_none()),
        connecting: whose(&|_, state| *state == State::Connecting),
        unread: whose(&|node, state| {
            *state == State::Connecting
                && !epoch.config.allow_other_lists
                && epoch.lists_in_use.is_awaited(node)
        }),
        refused: whose(&|_, state| {
            is_login_fixed && state.fault() == Some(NodeFault::LoginRefused)
        }),
        misconfigured: whose(&|node, state| {
            let is_unsafe = *state == State::Up && table.refusal(node).is_some();
            is_unsafe || state.fault().is_some_and(NodeFault::is_misconfigured)
        }),
        replicas: topology::replicas_of_listed_servers(epoch),
        doubles: whose(&|node, _| table.double_of(node).is_some()),
        eligible: whose(&|node, _| table.verdict(node, now).counts_grant(now)),
    }
}

/// Waits until a node's state changes, but not beyond `until`.
async fn next_change(epoch: &Epoch, states: &mut [watch::Receiver<State>], until: Instant) {
    let changes = states.iter_mut().map(|state| Box::pin(state.changed()));
    select(select_all(changes), pin!(epoch.clock.sleep_until(until))).await;
}

/// Rejects a client that has missed a reconfiguration, and so could hold a lock at the same time as
/// the running clients.
///
/// A client that has just exited leaves its entry on the nodes. So if there are conflicting
/// entries, this waits a few seconds to see whether they are renewed.
pub(crate) async fn refuse_if_behind(epoch: &Epoch) -> Result<(), BuildError> {
    let lists = &epoch.lists_in_use;
    let clock = &epoch.clock;
    let first = lists.records();
    let until = clock.now().after(ENTRY_LIFETIME + GRACE_FOR_RECORDS);
    let mut is_told = epoch.config.allow_other_lists;
    while !epoch.config.allow_other_lists && clock.now() < until {
        match lists.compatibility(&first, clock.now()) {
            Compatibility::Clear => break,
            Compatibility::Conflict(in_use) => {
                return Err(BuildError::OtherLists {
                    given: lists.given(),
                    in_use: in_use.to_string(),
                });
            }
            Compatibility::Undecided => {}
        }

        if !std::mem::replace(&mut is_told, true) {
            Hazard::RecentOtherLists.report(
                Details::default(),
                "a client with a different list of nodes was active a moment ago: waiting to see \
                 whether it still is",
            );
        }
        epoch.node_table.request_probes();
        clock.pause(READ_RECORDS_EVERY).await;
    }

    if let Some(last) = lists.missed_migration(clock.now()) {
        Hazard::MissedNodeChange.report(
            Details { nodes: Some(&lists.given()), others: Some(&last), ..Details::default() },
            "the last client on these nodes was moving to other nodes: check that this client's \
             list is not out of date, or both lists can grant the same lock",
        );
    }
    Ok(())
}

/// The error for a list that leaves no quorum of usable nodes.
fn unfit(epoch: &Epoch, nodes: &Snapshot) -> BuildError {
    let refused: NodeSet =
        nodes.misconfigured.filter(|node| epoch.node_table.refusal(*node).is_some()).collect();
    let misconfigured = nodes.misconfigured - refused;
    // The advice for a list of a group's members also cures the refusal of its primary.
    if !misconfigured.is_empty() || !nodes.replicas.is_empty() {
        return topology::error(epoch, nodes.replicas, misconfigured);
    }
    BuildError::UnsafeNodes {
        reason: describe_refused(refused, epoch).to_string(),
        refusals: refused.filter_map(|node| why_refused_in_full(node, epoch)).collect(),
    }
}

/// The error for too few connections. If all nodes are connected, two addresses must lead to one
/// server.
fn not_connected(epoch: &Epoch, nodes: &Snapshot, within: Duration) -> BuildError {
    let double = { nodes.doubles }.find_map(|node| Some((epoch.node_table.double_of(node)?, node)));
    if let Some((first, second)) = double.filter(|_| nodes.up == epoch.quorum.all()) {
        let address =
            format!("{} and {}", topology::name(epoch, first), topology::name(epoch, second));
        return BuildError::DuplicateNode {
            first: first.index() + 1,
            second: second.index() + 1,
            address,
        };
    }

    let mut troubles = Vec::new();
    let mut faults = Vec::new();
    if epoch.quorum.is_joint() {
        troubles.push(format!("a majority of each list is needed, {}", epoch.quorum));
    }
    for (index, node) in epoch.nodes.iter().enumerate() {
        let trouble =
            match (&*node.state().borrow(), epoch.node_table.double_of(NodeId::new(index))) {
                (State::Up, None) => match why_refused(NodeId::new(index), epoch) {
                    Some(why) => why.reworded(format!("refused: {why}")),
                    None => continue,
                },
                (State::Up, Some(other)) => {
                    format!("the same server as {other}, or a copy of its data").into()
                }
                (State::Connecting, _) => ServerMessage::new(NodeFault::Timeout, "no answer yet"),
                (State::Suspect, _) => "silent".into(),
                (State::Down(trouble), _) => trouble.clone(),
            };
        faults.push(trouble.fault());
        troubles.push(format!("n{} {}: {trouble}", index + 1, node.address()));
    }

    BuildError::NotConnected {
        connected: epoch.nodes.len() - faults.len(),
        nodes: epoch.nodes.len(),
        needed: epoch.quorum.fewest(),
        within,
        trouble: NodeTroubles::new(troubles.join("; ")).with_faults(faults),
    }
}
