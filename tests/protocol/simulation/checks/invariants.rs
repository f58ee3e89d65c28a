//! The invariants, each with a checker. A checker examines what really happened, never what the
//! protocol believes. It names its rule of the design (`docs/design.md`, section 2).

use std::time::Duration;

use redquorum::protocol::lock::in_doubt::{Cleanup, TRANSIT_MARGIN};
use redquorum::protocol::lock::lease::QUEUE_TTL;
use redquorum::protocol::lock::message::{Auxiliary, HolderValue, Operation, Owner};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Quorum};
use redquorum::protocol::request::MAX_SPLIT_RETRIES;

use super::queue_witness::Change;
use super::witness::{CleanupWitness, OwnerWitness, RoundKind, RoundWitness};
use crate::simulation::client::acquiring::{Acquiring, Rounds};
use crate::simulation::client::leases::Client;
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::world::World;
use crate::simulation::nodes::server::Server;

/// The result of a checker: `Ok`, or a description of the violation.
pub type Finding = Result<(), String>;

/// One invariant. The order is that of the rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invariant {
    MutualExclusion,
    ShownDeadlineHolds,
    LostLockStaysLost,
    TombstoneIsNoLongLock,
    TombstoneIsCleared,
    DeletionIsFinal,
    RenewedLockSurvives,
    EvictionCostsNoLock,
    AttemptsAreBounded,
    PassesAreUsed,
    ValidityIsCovered,
    HoldIsLimited,
    MinimumValidity,
    OnlyGrantsCount,
    OwnerIsRetired,
    ReleaseReachesEveryWrite,
    OthersAreUntouched,
    SettledStaysClear,
    CleanupsAreBounded,
    CleanupsOutlastTheirKey,
    AskedOnce,
    DecidedAtOnce,
    StillHeldByQuorum,
    ForgottenVotesEnd,
    ExpiredIsNotExtended,
    ExtensionNeverShortens,
    LivesOnlyGrow,
    HealsOnlyWhileValid,
    HealsAfterQuorum,
    NothingFollowsRelease,
    SilentBeforeRelease,
    AsksNoMore,
    ContentionQueues,
    Progress,
    SplitQueuesStayQuiet,
    NoLeftovers,
    FirstComeFirstServed,
    HandedOnlyToTheQueue,
    StaleWakeUpIsAnswered,
    ReservationsAreUsed,
    ReleaseHandsOver,
    OwnQueueIsServed,
    PlaceIsKept,
    OnePollsForAll,
    WaitEndsInTime,
    QueuesAtTheBestNode,
    TurnComes,
    NoLeftoversInQueue,
    TokensRise,
    TokenStandsAtQuorum,
    TokensAreBounded,
    LostConnectionIsRetried,
    CrowdQueues,
    SleepsBesideRefusedNode,
    FailureAwaitsUndo,
    LossIsFinal,
    NoDeadlock,
    OvertakenRarely,
    FreePermitIsTaken,
    GateRefusesReaders,
    TransferKeepsKey,
    TransferIsContinuous,
    RevokedIsNotExtended,
    ConfirmedReleaseReachedQuorum,
    JobStartsOnlyIfDue,
}

impl Invariant {
    /// Whether a violation costs only order or commands, for which the manual states rare
    /// exceptions.
    pub fn is_shortfall(self) -> bool {
        matches!(
            self,
            Self::FirstComeFirstServed | Self::OvertakenRarely | Self::SplitQueuesStayQuiet
        )
    }
}

/// An invariant that did not hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub at: TrueTime,
    pub detail: String,
}

pub fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Finding {
    if holds { Ok(()) } else { Err(otherwise()) }
}

/// The purpose of all rules: there is no true moment at which two leases of one key are valid by
/// their holders' clocks, unless both are readers. Checked whenever a lease becomes valid or is
/// lengthened, or a clock steps.
pub fn mutual_exclusion(world: &World, driver: usize) -> Finding {
    let holds = |driver: usize| {
        let holder = &world.drivers[driver];
        // A client whose clock was paused cannot know that before it has probed a quorum.
        !world.is_excused(holder.client)
            && holder.valid_until.is_some_and(|until| world.client_now(holder.client) < until)
    };
    if !holds(driver) {
        return Ok(());
    }
    let own = &world.owners[world.drivers[driver].owner];
    let same_key = |other: usize| {
        let other = &world.owners[world.drivers[other].owner];
        other.key == own.key && !(other.is_reader && own.is_reader)
    };
    let rival = world
        .holders
        .iter()
        .copied()
        .find(|other| *other != driver && same_key(*other) && holds(*other));
    let owner = |driver: usize| world.drivers[driver].owner;
    rival.map_or(Ok(()), |rival| {
        Err(format!("o{} and o{} are both valid", owner(driver), owner(rival)))
    })
}

/// Rule 8: until a guard is released, dropped or transferred, nobody else acquires before any
/// deadline that it has shown, even if it has reported a loss since.
pub fn shown_deadline_holds(world: &World, driver: usize) -> Finding {
    let own = &world.owners[world.drivers[driver].owner];
    for lost in world.lost_early.iter().map(|lost| &world.drivers[*lost]) {
        let other = &world.owners[lost.owner];
        let excludes = other.key == own.key && !(other.is_reader && own.is_reader);
        let works = lost.shown_until.is_some_and(|until| world.client_now(lost.client) < until);
        let is_excused = world.is_excused(lost.client) || world.is_excused(own.client);
        require(!(excludes && works) || is_excused, || {
            format!(
                "o{} is valid before the deadline that o{} has shown",
                world.drivers[driver].owner, lost.owner
            )
        })?;
    }
    Ok(())
}

/// Rule 1: the validity never ends after the keys of a quorum. Q nodes really keep the key for this
/// owner until the holder's deadline has really passed. A server that lost its memory or was
/// demoted since the round began does not break this invariant, since the restart delay protects
/// the lock.
pub fn validity_is_covered(world: &mut World, driver: usize, until: Instant) -> Finding {
    let holder = &world.drivers[driver];
    if world.is_excused(holder.client) {
        return Ok(());
    }
    let record = &world.owners[holder.owner];
    let end = world.clients[holder.client].clock.when(until);
    let key = &world.keys[record.key];
    let started = holder.round.started;
    let mut covering = NodeSet::EMPTY;
    for server in &mut world.servers {
        let excused = server
            .lost(record.key)
            .max(server.membership.demoted)
            .is_some_and(|lost| lost >= started);
        let keeps =
            server.keeps_until(key, record.owner, world.now).is_some_and(|kept| kept >= end);
        if excused || (keeps && !server.membership.is_replica) {
            covering.insert(NodeId::new(server.node));
        }
    }
    let (quorum, owner) = (world.plan.quorums[holder.client], holder.owner);
    require(quorum.is_reached_by(covering), || {
        format!("o{owner} is valid until {end} ns, and {covering:?} alone keep it for so long")
    })
}

/// No extension passes the end of `max_hold`.
pub fn hold_is_limited(limit: Option<Instant>, until: Instant) -> Finding {
    require(limit.is_none_or(|limit| until <= limit), || format!("valid beyond {limit:?}"))
}

/// Rule 1: with less than the minimum validity there is no lock, counted when the last needed reply
/// was read.
pub fn minimum_validity(now: Instant, until: Instant, ttl_millis: u64) -> Finding {
    let left = until.since(now);
    require(left.as_nanos() as u64 >= ttl_millis * 100_000, || {
        format!("held with {left:?} of {ttl_millis} ms left")
    })
}

/// Rules 1 and 5: a lease is held only if Q nodes granted a set of this same round. An unknown
/// result is not a grant.
pub fn only_grants_count(round: &RoundWitness, quorum: Quorum) -> Finding {
    // A fenced lease may have had a second round, which counts only nodes that still had the owner.
    let claimed = if round.kind == RoundKind::Raise { round.claimed } else { round.granted };
    let acquires = matches!(round.kind, RoundKind::Acquire | RoundKind::Raise);
    let holds = quorum.is_reached_by(claimed) && quorum.is_reached_by(round.granted);
    require(holds || !acquires, || {
        format!("held by the grants of {claimed:?} and {:?} alone", round.granted)
    })
}

/// Rule 2: once an undo or release for an owner was sent, that owner is never sent in a set or
/// claim again.
pub fn owner_is_retired(record: &OwnerWitness, operation: &Operation) -> Finding {
    require(!(record.retired && operation.creates()), || {
        format!("{} of {} after its release", operation.name(), record.owner)
    })
}

/// Rule 3: an undo or release goes to every node that may have received a set or claim, including
/// silent ones. It is sent, or becomes a cleanup, or another owner takes over the queue entry
/// there.
pub fn release_reaches_every_write(record: &OwnerWitness) -> Finding {
    let missed =
        record.nodes.iter().position(|node| node.written && !node.released && !node.taken_over);
    missed.map_or(Ok(()), |node| Err(format!("{} was never told", NodeId::new(node))))
}

/// Rule 3: an owner never changes another owner's key. A command changes nothing, sets its owner on
/// a free key, or deletes a key that had its owner. A hand-over gives the owner's key, or a free
/// one, to another owner. A poll reserves only a free key. A rename takes over the key of the
/// earlier owner. A tombstone takes only a free key.
pub fn others_are_untouched(subject: Owner, operation: &Operation, change: &Change) -> Finding {
    let Change { before, after } = change;
    let own = |value: &Option<HolderValue>| *value == Some(HolderValue::Owner(subject));
    let given = match operation {
        Operation::HandOver { .. } => {
            (own(before) || before.is_none()) && matches!(after, Some(HolderValue::Owner(_)))
        }
        Operation::Queue { .. } if before.is_none() => matches!(after, Some(HolderValue::Owner(_))),
        Operation::Queue { rename_from: Some(earlier), yields, .. } => {
            (*yields || own(after)) && *before == Some(HolderValue::Owner(*earlier))
        }
        Operation::Auxiliary { request: Auxiliary::SetTombstone { .. }, .. } => {
            before.is_none() && *after == Some(HolderValue::tombstone_of(subject))
        }
        _ => false,
    };
    let was_revoked =
        before.as_ref().and_then(HolderValue::revoked) == Some(HolderValue::Owner(subject));
    let given = given || (was_revoked && operation.releases());
    let allowed = before == after
        || (before.is_none() && own(after))
        || (own(before) && after.is_none())
        || given;
    require(allowed, || format!("a command of {subject} made {after:?} of {before:?}"))
}

/// Rule 4: once a reply has settled an undo, or no undo was needed, the owner never appears again.
/// "Not yours" on another connection settles nothing: the old set may still be in flight.
pub fn settled_stays_clear(record: &OwnerWitness, node: usize) -> Finding {
    require(!record.nodes[node].settled, || {
        format!("{} carries it after it was settled", NodeId::new(node))
    })
}

/// Rule 4: a cleanup ends no later than TTL + drift allowance + margin after the last send, or
/// after the last grant that was read. For an owner that was queued, or that a wake-up named, the
/// queue's TTL replaces the lock's.
pub fn cleanup_is_bounded(record: &OwnerWitness, cleanup: &Cleanup) -> Finding {
    let on_node = &record.nodes[cleanup.node.index()];
    let mut longest = Duration::from_millis(record.longest_ttl);
    if on_node.queued || on_node.named > Instant::default() {
        longest = longest.max(QUEUE_TTL);
    }
    let counted = if record.waiter.is_some() { QUEUE_TTL } else { longest };
    let allowance = counted / 100 + Duration::from_millis(2);
    let bound = on_node
        .last_effect()
        .max(on_node.named)
        .after(longest)
        .after(allowance)
        .after(TRANSIT_MARGIN);
    require(cleanup.ends() <= bound, || {
        format!("pending until {:?}, bound {bound:?}", cleanup.ends())
    })
}

/// Rule 4: once a node has replied to a release, a cleanup there ends within one key lifetime, or
/// when the last write that the node was sent must have expired.
pub fn answer_bounds_cleanup(
    record: &OwnerWitness,
    node: usize,
    ends: Instant,
    now: Instant,
) -> Finding {
    let on_node = &record.nodes[node];
    let mut longest = Duration::from_millis(record.longest_ttl);
    if on_node.queued || on_node.named > Instant::default() {
        longest = longest.max(QUEUE_TTL);
    }
    let life = longest + longest / 100 + Duration::from_millis(2) + TRANSIT_MARGIN;
    let bound = now.max(on_node.last_effect()).max(on_node.named).after(life);
    require(ends <= bound, || format!("pending until {ends:?} after an answer, bound {bound:?}"))
}

/// Rule 4: while a node is silent, a cleanup does not end if the node may still execute its
/// unanswered set.
pub fn silence_ends_no_cleanup(cleanup: &CleanupWitness, executes: bool) -> Finding {
    require(cleanup.heard || !cleanup.unanswered || !executes, || {
        format!("{} has not answered since", NodeId::new(cleanup.node))
    })
}

/// Rule 4: no cleanup outlives its bound. The cleanup queue keeps none whose end has passed.
pub fn cleanups_are_bounded(client: &Client) -> Finding {
    let (kept, alive) = (client.cleanup_queue.open(), client.pending_cleanups.len());
    require(kept <= alive, || format!("{kept} cleanups are queued, {alive} have not ended"))
}

/// Rule 4: a cleanup is not given up while its key may exist. There are two exceptions: a command
/// that was in flight for longer than the margin, and a poll that was executed after its connection
/// had ended.
pub fn cleanup_outlasts_its_key(world: &mut World, cleanup: &CleanupWitness) -> Finding {
    let record = &world.owners[cleanup.owner];
    let late = record.nodes[cleanup.node].effective_late;
    let carried =
        world.servers[cleanup.node].carries(&world.keys[record.key], record.owner, world.now);
    require(late || !carried, || format!("{} still carries it", NodeId::new(cleanup.node)))
}

/// Rule 6: a round is one request to each node, and so is its healing. A lease is released once.
pub fn asked_once(asked: NodeSet, node: NodeId, operation: &Operation) -> Finding {
    require(!asked.contains(node), || format!("{} is sent to {node} again", operation.name()))
}

/// Rule 6: a round is decided at the earliest moment: success at Q grants, failure as soon as Q is
/// out of reach.
pub fn decided_at_once(round: &RoundWitness, quorum: Quorum) -> Finding {
    let (mut granted, mut open) = (round.granted, quorum.all() - round.answered);
    if let Some(lone) = round.lone_number(quorum).filter(|lone| round.granted.contains(*lone)) {
        // A lone implausible counter is no vote, unless a node that has yet to reply corroborates
        // it.
        granted.remove(lone);
        if !open.is_empty() {
            open.insert(lone);
        }
    }
    let certain = quorum.is_reached_by(granted) || !quorum.is_reached_by(granted | open);
    require(round.decided || !certain, || {
        format!("undecided with grants of {:?}, answers of {:?}", round.granted, round.answered)
    })
}

/// Rule 7: an extension succeeds only if Q nodes *still* held this owner. A node that lost the key
/// does not count, nor one where it was set again by this extension.
pub fn still_held_by_quorum(round: &RoundWitness, quorum: Quorum) -> Finding {
    let holds = round.kind != RoundKind::Extend || quorum.is_reached_by(round.granted);
    require(holds, || format!("extended where only {:?} still held it", round.granted))
}

/// Rule 7: a node that lost this lock and was healed may have lost another client's key too. An
/// extension does not count it until all keys that it lost have expired.
pub fn forgotten_votes_end(
    world: &World,
    holder: &OwnerWitness,
    round: &RoundWitness,
    quorum: Quorum,
) -> Finding {
    let OwnerWitness { key, owner, client, .. } = *holder;
    // Clocks may be wrong by a hundredth of that.
    let forgotten = world.plan.ttls_of(client)[2].duration().as_nanos() as u64 * 98 / 100;
    let counts = |server: &&Server| {
        // An eviction is dated back to the ledger's birth, even if it follows the round's start.
        let lost = server.forgot(key, owner).filter(|_| server.lost(key) < Some(round.started));
        let is_intact = lost.is_none_or(|lost| lost + forgotten <= round.started);
        (is_intact && !server.membership.is_replica)
            || server.membership.demoted >= Some(round.started)
    };
    let intact: NodeSet =
        world.servers.iter().filter(counts).map(|server| NodeId::new(server.node)).collect();
    let voters = round.still & intact;
    let holds = round.kind != RoundKind::Extend || quorum.is_reached_by(voters);
    require(holds, || {
        format!("extended by {:?}, of which {voters:?} forgot nothing of late", round.still)
    })
}

/// Rule 7: after its validity, a lease is never extended or revived: it sends no such request and
/// reports no such result.
pub fn expired_is_not_extended(now: Instant, old: Instant) -> Finding {
    require(now < old, || format!("extended {:?} after its end", now.since(old)))
}

/// Rule 7: the new deadline is the later of the old and the new.
pub fn extension_never_shortens(old: Instant, new: Instant) -> Finding {
    require(new >= old, || format!("shortened from {old:?} to {new:?}"))
}

/// Rule 7: an extension asks for no less than the rest of the validity, since `SET … IFEQ` may
/// shorten a TTL.
pub fn extension_covers_validity(
    operation: &Operation,
    now: Instant,
    valid_until: Option<Instant>,
) -> Finding {
    let (Operation::Extend { ttl, .. }, Some(until)) = (operation, valid_until) else {
        return Ok(());
    };
    require(ttl.duration() >= until.since(now), || {
        format!("asks for {ttl:?} with {:?} left", until.since(now))
    })
}

/// Rule 7: no command of an owner shortens the TTL of its own key. `None` means that the key has no
/// expiry.
pub fn lives_only_grow(
    operation: &Operation,
    before: Option<Duration>,
    after: Option<Duration>,
) -> Finding {
    let ends_sooner = before.zip(after).is_some_and(|(before, after)| after < before);
    require(!ends_sooner, || format!("{} left {after:?} of {before:?}", operation.name()))
}

/// Rule 7: healing never starts after release, drop or loss, nor after the end of validity.
pub fn heals_only_while_valid(now: Instant, valid_until: Option<Instant>) -> Finding {
    require(valid_until.is_some_and(|until| now < until), || "healed while nobody may act".into())
}

/// Rule 7: a missing key is set again only after Q nodes have replied to this same extension, and
/// one of them still has the owner.
pub fn heals_after_quorum(round: &RoundWitness, quorum: Quorum) -> Finding {
    let may_heal = round.kind == RoundKind::Extend
        && quorum.is_reached_by(round.replied)
        && !round.with_key.is_empty();
    require(may_heal, || {
        format!(
            "healed after replies of {:?}, of which {:?} carry it",
            round.replied, round.with_key
        )
    })
}

/// Rule 2: nothing that would extend a key is sent for an owner whose release has begun.
pub fn nothing_follows_release(record: &OwnerWitness, node: NodeId) -> Finding {
    require(!record.retired, || format!("extended on {node} after its release"))
}

/// Rule 8: a lease stops being valid before the first byte of its release is sent.
pub fn silent_before_release(now: Instant, valid_until: Option<Instant>) -> Finding {
    require(valid_until.is_none_or(|until| until <= now), || {
        "released while its holder may act".into()
    })
}

/// An acquire sends no more requests after a quorum has reported exhausted fencing
/// counters. Without waiting, it makes only one attempt, with its immediate retries and a few after
/// a split vote.
pub fn asks_no_more(acquiring: &Acquiring, index: usize) -> Finding {
    require(!acquiring.spent, || "asks again although no token is left".into())?;
    let (Rounds { fresh, split_retries, .. }, extra) =
        (acquiring.rounds[index], acquiring.extra_rounds(index));
    // The attempt that ends a wait may follow a split vote too, and so may two immediate retries.
    let most = u32::from(MAX_SPLIT_RETRIES) + extra + u32::from(acquiring.waits) + 2;
    require(split_retries <= most, || format!("{split_retries} retries after split votes"))?;
    require(acquiring.waits || fresh <= 1 + extra, || "asks again, and was not to wait".into())
}

/// If a quorum refused an acquire because another owner holds the key, the acquire waits
/// in the queue next, provided that it may wait and no queue has refused it.
pub fn contention_queues(acquiring: &Acquiring) -> Finding {
    require(!acquiring.must_queue, || "asks again beside the queue".into())
}

/// When all faults are over, every task gets its lock.
pub fn progress(world: &World) -> Finding {
    let waiting = world.tasks.iter().filter(|task| !task.is_done()).count();
    require(waiting == 0, || format!("{waiting} tasks still wait"))
}

/// Rule 4: when all events are over, no cleanup is left.
pub fn all_cleanups_end(world: &World) -> Finding {
    let cleanups: usize = world.clients.iter().map(|client| client.cleanup_queue.open()).sum();
    require(cleanups == 0, || format!("{cleanups} debts are open for ever"))
}

/// Rule 4: when all leases and cleanups have ended, a node has a key of ours only if the cleanup
/// was left to the TTL, or a failover has lost it. Once the TTL has passed, no node has one.
pub fn no_leftovers(world: &mut World, ttl_has_passed: bool) -> Finding {
    for node in world.servers.iter_mut().filter(|server| !server.membership.is_replica) {
        let index = node.node;
        for key in &world.keys {
            let mut owners = node.store.readers(key, node.clock.at(world.now));
            if let Some(HolderValue::Owner(owner)) = node.value(key, world.now) {
                owners.push(owner);
            }
            for owner in owners {
                let record = world.owners.iter().find(|record| record.owner == owner);
                let left = record.is_some_and(|record| record.nodes[index].left_to_ttl);
                let left = left || world.groups.has_failed_over;
                require(left && !ttl_has_passed, || {
                    format!("{} still carries {owner}", NodeId::new(index))
                })?;
            }
        }
    }
    Ok(())
}
