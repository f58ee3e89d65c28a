//! The invariants of the wait queue, each with a checker. Like those of `invariants.rs`, they
//! examine what really happened. The queue is only advisory, so mutual exclusion does not depend on
//! them. `docs/design/waiting.md` describes it.
//!
//! Some are checked only in *calm* histories: no message is lost, no client is paused, and all get
//! their wake-ups.

use std::time::Duration;

use redquorum::protocol::lock::lease::QUEUE_TTL;
use redquorum::protocol::lock::message::Operation;
use redquorum::protocol::lock::{Instant, NodeId};

use super::invariants::{Finding, require};
use super::witness::OwnerWitness;
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::world::World;

/// First come, first served: a node reserves the key for the first waiter in its queue. Calm
/// histories.
pub fn first_come_first_served(waiting: &[usize], given: usize) -> Finding {
    let first = waiting.first().copied().unwrap_or(given);
    require(first == given, || format!("w{given} has the reservation, and w{first} came before"))
}

/// First come, first served: waiters get the lock in the order of their reservations. Calm
/// histories.
pub fn grants_follow_reservations(reserved: &[usize], granted: usize) -> Finding {
    let first = reserved.first().copied().unwrap_or(granted);
    require(first == granted, || {
        format!("w{granted} holds the lock, and w{first} had a reservation before")
    })
}

/// A node reserves the key only for an owner in its queue: never for one that was released there,
/// or whose entry another owner took over.
pub fn handed_only_to_the_queue(record: &OwnerWitness, node: usize, owner: usize) -> Finding {
    require(record.nodes[node].in_queue, || {
        format!("{} hands over to o{owner}, not in the queue", NodeId::new(node))
    })
}

/// Rule 2: no lease is held under an owner whose release was sent.
pub fn not_held_when_released(record: &OwnerWitness, owner: usize) -> Finding {
    require(!record.retired, || format!("o{owner} is held, and was released before"))
}

/// A wake-up for an owner that was released is passed on by a release. Otherwise the queue would
/// stall until the reservation expires.
pub fn stale_wake_up_is_answered(owner: usize, retired: bool, answered: bool) -> Finding {
    require(!retired || answered, || {
        format!("the wake-up of o{owner}, released before, is left unanswered")
    })
}

/// Every reservation is used: in calm histories none expires without a claim.
pub fn reservations_are_used(owner: Option<usize>, node: usize) -> Finding {
    owner.map_or(Ok(()), |owner| {
        Err(format!("the reservation on {} for o{owner} has expired", NodeId::new(node)))
    })
}

/// A release hands over: it leaves no key free if there is a waiter. Calm histories.
pub fn release_hands_over(waiting: &[usize], node: usize) -> Finding {
    require(waiting.is_empty(), || {
        format!("{} leaves the key free, and {waiting:?} wait", NodeId::new(node))
    })
}

/// A lock that was acquired through a node's queue is handed over in that queue, even if a changed
/// node name has since changed the ranking.
pub fn own_queue_is_served(operation: &Operation, node: NodeId) -> Finding {
    let serves = matches!(operation, Operation::HandOver { .. });
    require(serves, || format!("{} {node}, and others may wait behind it there", operation.name()))
}

/// A reply and the command that follows it take at most this many times the mean latency.
pub const REPLY_AND_COMMAND: u64 = 8;

/// A hand-over follows a release that found a waiter. So the key has an owner again after one reply
/// and one command, without waiting for the waiter's next poll. Calm histories.
pub fn hand_over_follows(now: TrueTime, until: TrueTime, node: usize) -> Finding {
    require(now <= until, || {
        format!("{} kept a key free for which a client was known to wait", NodeId::new(node))
    })
}

/// A waiter keeps its place at a node for as long as it stays there, through failed claims and lost
/// memory.
pub fn place_is_kept(before: Option<(usize, u64, u32)>, node: usize, score: u64) -> Finding {
    let kept = before.is_none_or(|(at, old, _)| at != node || old == score);
    require(kept, || format!("place {:?} became {score}", before.map(|(_, old, _)| old)))
}

/// Idle waiters poll at most once a second for each client, key and node, however many they are.
/// Exempt are the first waiters, those without wake-ups, and those with a reason to poll early.
/// Calm histories.
pub fn one_polls_for_all(previous: Option<Instant>, now: Instant) -> Finding {
    let least = Duration::from_secs(1);
    let pause = previous.map_or(least, |previous| now.since(previous));
    require(pause >= least, || format!("the next poll after {pause:?}"))
}

/// A wait ends at its deadline. A claim that is in flight then may still succeed, but no other one
/// begins. A paused client is exempt.
pub fn wait_ends_in_time(
    now: Instant,
    deadline: Instant,
    slack: Duration,
    excused: bool,
) -> Finding {
    let late = now.since(deadline);
    require(excused || late <= slack, || format!("{late:?} after the end of the wait"))
}

/// A waiter is in the queue of the best node that its client can use, at the latest this long after
/// the node became usable.
pub fn queues_at_the_best_node(waiter: usize, usable_for: Duration, node: NodeId) -> Finding {
    let most = Duration::from_secs(4);
    require(usable_for <= most, || {
        format!("w{waiter} does not queue at {node}, usable for {usable_for:?}")
    })
}

/// The pacer soon lets a waiter enter a queue, since a simulated client has few waiters.
pub fn turn_comes(waiter: usize, waited: Duration) -> Finding {
    let most = Duration::from_secs(1);
    require(waited <= most, || format!("w{waiter} waits for the pacer for {waited:?}"))
}

/// A waiter that has left a queue has no entry in it, unless its cleanup was left to the queue's
/// TTL or a failover has lost it. After that TTL, there is no entry at all.
pub fn no_leftovers_in_queue(world: &mut World, is_ttl_over: bool) -> Finding {
    for server in 0..world.servers.len() {
        if world.servers[server].membership.is_replica {
            continue;
        }
        let (node, now) = (world.servers[server].node, world.servers[server].clock.at(world.now));
        for key in 0..world.keys.len() {
            let left = world.servers[server].store.in_queue(&world.keys[key], now);
            for owner in left {
                let number = world.owner_number(owner);
                let excused =
                    number.is_some_and(|number| world.owners[number].nodes[node].left_to_ttl);
                require((excused || world.groups.has_failed_over) && !is_ttl_over, || {
                    format!("o{number:?} still waits in the queue at {}", NodeId::new(node))
                })?;
            }
        }
    }
    Ok(())
}

/// The TTL of a queue plus an allowance for clock drift, in nanoseconds.
pub const QUEUE_TTL_WITH_DRIFT: u64 = QUEUE_TTL.as_nanos() as u64 / 100 * 102;
