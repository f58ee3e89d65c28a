//! Whether a primary may vote, if its address does not say how many replicas must confirm it.
//!
//! A promoted replica can grant a lock that the old primary still extends. The client does not
//! choose `confirm` itself, because locks then stop whenever a replica is away, and only the
//! operator knows whether anything promotes it. So it refuses such a server at the start.
//!
//! A replica that joins later must not stop a running service. The client goes on, but only while a
//! replica follows the server: one that has left may have replaced it.
//!
//! No client can tell a successor from a copy that was made for testing. But an address follows a
//! successor soon. So if a new connection still finds the same server [`REPLICA_MEMORY`] later, the
//! client forgets the replica, as a new process would not know of it either.

use std::time::Duration;

use super::restart::Id;
use crate::protocol::lock::Instant;

/// For how long a server must list no replica before the client forgets that it had one. Hosted
/// services move their address within a minute of a failover, and DNS caches add some more.
pub const REPLICA_MEMORY: Duration = Duration::from_secs(120);

/// What an address says about `confirm`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Confirm {
    #[default]
    Absent,
    /// The default of a Sentinel address, which is safe for twice as many replicas.
    Implied(u8),
    /// The operator has chosen a number.
    Written,
}

/// The replicas that a primary lists. Tools that can never be promoted are not among them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Replicas {
    /// Whether there may be replicas that it does not list.
    pub are_hidden: bool,
    pub listed: u8,
    /// Those that have acknowledged nothing for some seconds.
    pub silent: u8,
    pub in_sync: u8,
}

/// Whether a primary's replicas allow it to vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReplicaState {
    #[default]
    Safe,
    /// Refused: it has this many replicas, and its address has no `confirm`.
    Unconfirmed(u8),
    /// Refused: it has this many replicas, which is too many for a Sentinel address's default.
    TooMany(u8),
    /// Refused: it does not tell whether it has replicas.
    Hidden,
    /// Refused: the replicas for which it was refused have left.
    LeftBeforeUse,
    /// The client has used it, and now no replica follows it. That is an outage.
    Deserted,
}

/// The `confirm` with which two primaries of a group cannot both be confirmed.
pub fn safe_confirm(replicas: usize) -> usize {
    replicas.div_ceil(2)
}

/// Judges the replicas of one node, across connections and changes of the node list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicaCheck {
    /// Whether the node has been found safe once. A further replica then gets it watched, not
    /// refused.
    is_accepted: bool,
    followed: Option<Followed>,
    needs_watching: bool,
}

/// A server that has had a replica, which could have been promoted since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Followed {
    /// Its process, if it tells its run ID.
    run: Option<Id>,
    /// Since when it has listed no replica at all.
    alone_since: Option<Instant>,
}

impl ReplicaCheck {
    /// Applies a reading of a server that is no replica itself. `run` is its process.
    pub fn handle_primary(
        &mut self,
        confirm: Confirm,
        run: Option<Id>,
        replicas: Replicas,
        now: Instant,
    ) -> ReplicaState {
        if let Some(followed) = &mut self.followed {
            let since = followed.alone_since.unwrap_or(now);
            followed.alone_since = (replicas.listed == 0).then_some(since);
        }

        let state = match confirm {
            Confirm::Absent if self.is_accepted => self.judge_in_use(run, replicas),
            Confirm::Absent => self.judge_new(run, replicas),
            Confirm::Implied(acks) if !self.is_accepted => judge_sentinel(acks, replicas),
            Confirm::Implied(_) | Confirm::Written => {
                self.followed = None;
                ReplicaState::Safe
            }
        };
        self.is_accepted |= state == ReplicaState::Safe;
        self.needs_watching = confirm == Confirm::Absent
            && self.is_accepted
            && (replicas.listed > 0 || self.was_followed(run));
        state
    }

    /// Whether the server with this process has listed no replica for [`REPLICA_MEMORY`].
    pub fn may_forget(&self, run: Option<Id>, now: Instant) -> bool {
        let alone_since = self.followed.and_then(|followed| followed.alone_since);
        self.was_followed(run)
            && alone_since.is_some_and(|since| now.since(since) >= REPLICA_MEMORY)
    }

    /// Records that the server is a replica, whose replies do not count anyway.
    pub fn handle_replica(&mut self) {
        self.needs_watching = false;
    }

    /// Whether the replicas must be read behind each write that may grant or extend a lock.
    pub fn needs_watching(&self) -> bool {
        self.needs_watching
    }

    /// A silent replica counts, because a primary that is cut off lists its successor so.
    fn judge_new(&mut self, run: Option<Id>, replicas: Replicas) -> ReplicaState {
        if replicas.listed > 0 {
            self.followed = Some(Followed { run, alone_since: None });
        }

        // What a server lists in place of its hidden replicas says nothing of their number.
        if replicas.are_hidden {
            ReplicaState::Hidden
        } else if replicas.listed > 0 {
            ReplicaState::Unconfirmed(replicas.listed)
        } else if self.was_followed(run) {
            ReplicaState::LeftBeforeUse
        } else {
            ReplicaState::Safe
        }
    }

    fn judge_in_use(&mut self, run: Option<Id>, replicas: Replicas) -> ReplicaState {
        if replicas.in_sync > 0 {
            self.followed = Some(Followed { run, alone_since: None });
            ReplicaState::Safe
        } else if self.was_followed(run) {
            ReplicaState::Deserted
        } else {
            ReplicaState::Safe
        }
    }

    fn was_followed(&self, run: Option<Id>) -> bool {
        self.followed.is_some_and(|earlier| earlier.run == run)
    }
}

/// A silent replica does not count, because its replacement may be listed beside it.
fn judge_sentinel(acks: u8, replicas: Replicas) -> ReplicaState {
    let alive = replicas.listed.saturating_sub(replicas.silent);
    if safe_confirm(alive.into()) > usize::from(acks) {
        ReplicaState::TooMany(alive)
    } else {
        ReplicaState::Safe
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    fn replicas(in_sync: u8, silent: u8) -> Replicas {
        Replicas { are_hidden: false, listed: in_sync + silent, silent, in_sync }
    }

    fn states<const N: usize>(confirm: Confirm, readings: [Replicas; N]) -> [ReplicaState; N] {
        let mut check = ReplicaCheck::default();
        readings.map(|reading| check.handle_primary(confirm, Some(Id::of(b"run")), reading, at(0)))
    }

    #[test]
    fn a_new_node_is_refused_if_its_address_does_not_provide_for_its_replicas() {
        let hidden = Replicas { are_hidden: true, ..replicas(0, 0) };
        for (confirm, found, expected) in [
            (Confirm::Absent, replicas(0, 0), ReplicaState::Safe),
            (Confirm::Absent, replicas(2, 0), ReplicaState::Unconfirmed(2)),
            (Confirm::Absent, replicas(0, 1), ReplicaState::Unconfirmed(1)),
            (Confirm::Absent, hidden, ReplicaState::Hidden),
            (Confirm::Implied(1), replicas(2, 1), ReplicaState::Safe),
            (Confirm::Implied(1), replicas(3, 0), ReplicaState::TooMany(3)),
            (Confirm::Written, replicas(5, 0), ReplicaState::Safe),
            (Confirm::Written, hidden, ReplicaState::Safe),
        ] {
            assert_eq!(states(confirm, [found]), [expected], "{confirm:?}, {found:?}");
        }
    }

    #[test]
    fn a_refused_primary_stays_refused_when_its_replica_leaves() {
        assert_eq!(
            states(Confirm::Absent, [replicas(1, 0), replicas(0, 0)]),
            [ReplicaState::Unconfirmed(1), ReplicaState::LeftBeforeUse]
        );
    }

    #[test]
    fn a_primary_that_has_gained_a_replica_counts_only_while_one_follows_it() {
        use ReplicaState::{Deserted, Safe};
        let syncing = Replicas { listed: 1, ..replicas(0, 0) };
        let [none, one, silent] = [replicas(0, 0), replicas(1, 0), replicas(0, 1)];

        assert_eq!(
            states(Confirm::Absent, [none, syncing, none, one, silent, one, none]),
            [Safe, Safe, Safe, Safe, Deserted, Safe, Deserted]
        );
    }

    #[test]
    fn a_restarted_primary_is_not_deserted() {
        let mut check = ReplicaCheck::default();
        let states = [(b"a", 0), (b"a", 1), (b"b", 0)].map(|(run, count)| {
            check.handle_primary(Confirm::Absent, Some(Id::of(run)), replicas(count, 0), at(0))
        });
        assert_eq!(states, [ReplicaState::Safe; 3]);
    }

    #[test]
    fn a_sentinel_group_in_use_may_grow() {
        assert_eq!(
            states(Confirm::Implied(1), [replicas(3, 0), replicas(2, 0), replicas(3, 0)]),
            [ReplicaState::TooMany(3), ReplicaState::Safe, ReplicaState::Safe]
        );
    }
}
