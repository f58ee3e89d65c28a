//! The invariants of a whole request, and of the primitives' progress.

use redquorum::protocol::lock::message::Reply;
use redquorum::protocol::request::Target;

use super::invariants::{Finding, require};
use crate::simulation::client::acquiring::{Acquiring, Rounds};
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::world::World;
use crate::simulation::nodes::network::Purpose;

/// An attempt that failed only on broken connections is repeated at once if they have recovered.
pub fn retries_at_once(is_still_due: bool) -> Finding {
    require(!is_still_due, || "no immediate retry, although the connections are back".into())
}

/// A waiter that needs a node in its restart delay sleeps, even if a refused node could take that
/// one's place.
pub fn sleeps_beside_refused_node(needed_young_node: bool, still_does: bool) -> Finding {
    require(!(needed_young_node && still_does), || "attempts again during the delay".into())
}

/// A request that may queue makes no direct attempt while many of its client's tasks are attempting
/// the key.
pub fn crowd_queues(acquiring: &Acquiring, is_crowded: bool) -> Finding {
    let is_exclusive = matches!(acquiring.target, Some(Target::Lock(_) | Target::Permit(_)));
    let is_first =
        acquiring.rounds[0].all == 1 && acquiring.waiter.is_none() && !acquiring.has_queued;
    require(!(is_crowded && is_exclusive && is_first), || "joins a crowd of attempts".into())
}

/// No request outlasts its wait by more than one attempt for each key, with its immediate retries.
pub fn one_late_attempt(acquiring: &Acquiring, index: usize) -> Finding {
    let most = 1 + acquiring.extra_rounds(index);
    let Rounds { late, late_retries, .. } = acquiring.rounds[index];
    require(late <= most && (late + late_retries <= most + 2 || !acquiring.waits), || {
        format!("{late} attempts and {late_retries} retries after the wait")
    })
}

/// A request fails only when the nodes that granted have deleted its keys, or have had a reply
/// timeout to do so.
pub fn failure_awaits_undo(world: &World, task: usize) -> Finding {
    let (acquiring, client) = (&world.tasks[task].acquiring, world.tasks[task].client);
    let is_own =
        |driver| acquiring.leases.contains(&Some(driver)) || acquiring.forgotten.contains(&driver);
    // A clock that is advanced after a pause ends the timeout early.
    let is_excused = world.clients[client].client_clock.paused().is_some();
    let timeout = world.plan.reply_timeout.as_nanos() as u64 * 9 / 10;
    let connections = world.connections.iter().filter(|connection| connection.client == client);
    for (node, call) in connections
        .flat_map(|line| line.outstanding.iter().map(|call| (line.node, &world.calls[*call])))
    {
        let is_undo = matches!(call.purpose, Purpose::Lease { driver, .. } if is_own(driver))
            && call.operation.releases();
        let is_awaited = is_undo
            && world.owners[call.owner].nodes[node].heard_grant
            && world.now - call.sent < timeout;
        require(!is_awaited || is_excused, || {
            format!("fails before n{node} has deleted o{}", call.owner)
        })?;
    }
    Ok(())
}

/// A request that waits for a key holds no later one, so waiting requests form no cycle.
pub fn holds_only_earlier_keys(world: &World, task: usize, waiter: usize) -> Finding {
    let held = world
        .holders
        .iter()
        .map(|driver| &world.drivers[*driver])
        .filter(|holder| holder.task == Some(task));
    let latest = held.map(|holder| world.owners[holder.owner].key).max();
    require(latest.is_none_or(|key| key < world.waiters[waiter].key), || {
        format!("w{waiter} holds key {latest:?}")
    })
}

/// A waiter is overtaken a bounded number of times by those who entered the queue after it. Waiters
/// that are woken together claim in any order, so the bound grows with the number of holders that
/// may coexist. While the waiter claims one permit, the others keep changing hands as fast as they
/// are released, which counts as once. Calm histories.
pub fn overtaken_rarely(waiter: usize, times: usize, holders: usize) -> Finding {
    require(times <= 2 * holders, || format!("w{waiter} was overtaken {times} times"))
}

/// While someone waits, a free permit is taken within a few round trips: an attempt, a claim that
/// newcomers spoil, and another one. Calm histories.
pub fn free_permit_is_taken(idle: TrueTime, latency: u64) -> Finding {
    require(idle <= 30 * latency + 10 * MILLI, || {
        format!("a permit has been free for {idle} ns while tasks wait")
    })
}

/// A node on which a writer has the gate refuses a new reader's attempt.
pub fn gate_refuses_readers(meets_writer: bool, reply: &Reply) -> Finding {
    require(!(meets_writer && reply.is_granted()), || "a reader passed a writer's gate".into())
}

/// Rule 8: a holder that was told of a loss never has the lock again.
pub fn loss_is_final(was_reported: bool, is_valid: bool) -> Finding {
    require(!(was_reported && is_valid), || "valid again after its loss was reported".into())
}
