//! When a job's record on a replicated group is safe from a failover.
//!
//! A record is safe once every replica has it. A missing replica may be down, or it may just have
//! been promoted. The primary cannot tell which, and in a planned failover it keeps its other
//! replicas for a while. So with a replica missing, a record counts only if a majority still
//! follows the primary after a *settling time*. A failover would have taken that majority away by
//! then.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Call, Context, is_recorded};
use crate::protocol::lock::message::{Auxiliary, Data, Key, Reply};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::primitives::nodes_where;

/// How long a majority must keep following the primary if one replica is missing. Sentinel
/// reconfigures the next replica about a second after a promotion.
const SETTLING_TIME: Duration = Duration::from_secs(3);

/// The additional settling time for each further missing replica. Sentinel reconfigures the
/// replicas one at a time, and Redis delays each replica's full synchronisation by 5 s.
const SETTLING_TIME_PER_REPLICA: Duration = Duration::from_secs(8);

/// What a primary reports about its replicas after a `WAIT`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acks {
    /// How many replicas have everything that this connection wrote.
    pub acks: u64,
    /// How many replicas have finished their synchronisation, whether or not they still respond.
    pub replicas: u64,
    /// How many synchronisations the server has begun. The count rises whenever a replica connects.
    pub syncs: u64,
}

/// Decides from successive [`Acks`] whether a write to a primary would survive a failover. It
/// tracks one connection, and must be replaced on a reconnect.
#[derive(Clone, Copy, Debug)]
pub struct Followers {
    confirm: u64,
    /// The last report, and since when the reports have been unchanged.
    last: Option<(Acks, Instant)>,
}

impl Followers {
    /// `confirm` is the option of that name in the node's address. It implies a group with up to 2
    /// × `confirm` replicas.
    pub fn new(confirm: u8) -> Self {
        Self { confirm: confirm.into(), last: None }
    }

    /// Turns the primary's report on its replicas into the reply to [`Auxiliary::AwaitReplicas`].
    /// The caller has checked that the key has the expected value.
    pub fn handle_acks(&mut self, report: Acks, sent: Instant, received: Instant) -> Reply {
        let since =
            self.last.filter(|(last, _)| *last == report).map_or(received, |(_, since)| since);
        self.last = Some((report, since));

        let Acks { acks, replicas, .. } = report;
        if acks < self.confirm {
            let message = format!(
                "{acks} of the {} required replicas acknowledged the record, so a replica is slow \
                 or missing",
                self.confirm
            );
            return Reply::Refused(message.into());
        }

        let missing = replicas.max(2 * self.confirm).saturating_sub(acks);
        let Some(further) = missing.checked_sub(1) else { return Reply::Granted };
        let further =
            SETTLING_TIME_PER_REPLICA.saturating_mul(further.try_into().unwrap_or(u32::MAX));
        let settling_time = SETTLING_TIME.saturating_add(further);
        // If the set of replicas has already been stable for the settling time, this write need not
        // wait for it again.
        match sent >= since.after(settling_time) {
            true => Reply::Granted,
            false => Reply::Data(Data::PartlyReplicated(settling_time)),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// The value would survive a failover on a quorum of the nodes.
    Safe,
    /// A replica is missing. The value counts as replicated once the settling time has passed
    /// without a failover.
    Settling,
    Failed,
}

/// Tracks whether a written value would survive a failover on a quorum of the nodes. Only nodes
/// that are replicated groups have to be asked.
#[derive(Clone, Debug)]
pub(super) struct Replication {
    key: Key,
    value: Arc<[u8]>,
    /// The replicated groups whose replicas are not yet known to have the value.
    pending: NodeSet,
    /// For each group with a missing replica: since when a majority of the group has had the value.
    settling_since: BTreeMap<usize, Instant>,
    /// Each node's latest reply. A grant means that the value would survive a failover of that
    /// node.
    pub(super) replies: Vec<Reply>,
}

impl Replication {
    /// Starts the wait for replicas, given the `replies` to a write. Returns `None` if the
    /// independent servers that confirmed the write already form a quorum.
    pub(super) fn after_write(
        key: &Key,
        value: &[u8],
        replies: &[Reply],
        context: Context,
    ) -> Option<Self> {
        let is_safe =
            context.quorum.is_reached_by(nodes_where(replies, Reply::is_granted) - context.groups);
        (!is_safe).then(|| Self {
            key: key.clone(),
            value: value.into(),
            pending: context.groups,
            settling_since: BTreeMap::new(),
            replies: replies.to_vec(),
        })
    }

    pub(super) fn call(&self) -> Call {
        let request = Auxiliary::AwaitReplicas { value: self.value.clone() };
        Call { nodes: self.pending, key: self.key.clone(), request }
    }

    /// Processes the replies to [`Replication::call`]. The call was sent no earlier than `sent`.
    pub(super) fn handle_replies(
        &mut self,
        replies: &[Reply],
        sent: Instant,
        context: Context,
    ) -> Progress {
        let mut settling = NodeSet::EMPTY;
        for (index, (latest, reply)) in self.replies.iter_mut().zip(replies).enumerate() {
            let node = NodeId::new(index);
            if !self.pending.contains(node) {
                continue;
            }

            *latest = reply.clone();
            let since = self.settling_since.remove(&index).unwrap_or(context.now);
            match reply {
                Reply::Data(Data::PartlyReplicated(settling_time))
                    if sent < since.after(*settling_time) =>
                {
                    self.settling_since.insert(index, since);
                    settling.insert(node);
                }
                Reply::Granted | Reply::Data(Data::PartlyReplicated(_)) => {
                    *latest = Reply::Granted;
                    self.pending.remove(node);
                }
                _ => {}
            }
        }

        if is_recorded(context.quorum, &self.replies) {
            Progress::Safe
        } else if context
            .quorum
            .is_reached_by(nodes_where(&self.replies, Reply::is_granted) | settling)
        {
            Progress::Settling
        } else {
            Progress::Failed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_record_writes_wait_for_a_missing_replica_once_per_replica_change() {
        let mut followers = Followers::new(1);
        let mut reply = |second, acks, replicas, syncs| {
            let now = Instant::default().after(Duration::from_secs(second));
            followers.handle_acks(Acks { acks, replicas, syncs }, now, now)
        };
        let partly = Reply::Data(Data::PartlyReplicated(SETTLING_TIME));

        assert_eq!(reply(0, 2, 2, 2), Reply::Granted);
        assert_eq!([10, 12].map(|second| reply(second, 1, 1, 2)), [partly.clone(), partly.clone()]);
        assert_eq!([13, 99].map(|second| reply(second, 1, 1, 2)), [Reply::Granted, Reply::Granted]);
        assert_eq!(reply(200, 1, 1, 3), partly, "a replica came back, and one was promoted");
        assert_eq!(reply(201, 2, 3, 5), partly, "a third replica lacks it");
        assert!(matches!(reply(202, 0, 2, 5), Reply::Refused(_)));
    }

    /// With `confirm` = 2 the group may have four replicas, even if the primary lists only two.
    #[test]
    fn each_further_missing_replica_lengthens_the_settling_time() {
        let now = Instant::default();
        let reply =
            Followers::new(2).handle_acks(Acks { acks: 2, replicas: 2, syncs: 4 }, now, now);
        assert_eq!(
            reply,
            Reply::Data(Data::PartlyReplicated(SETTLING_TIME + SETTLING_TIME_PER_REPLICA))
        );
    }
}
