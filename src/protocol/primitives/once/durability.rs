//! Whether the nodes keep a job's records.
//!
//! A restart delay makes up for a lost lock, which would soon have expired anyway. Nothing makes up
//! for a lost record, so a job does not start on nodes that are known to lose them.

use crate::protocol::lock::message::Reply;
use crate::protocol::lock::{NodeId, NodeSet, Quorum};

/// What a node has told of its settings. One that tells nothing is assumed to keep records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Storage {
    pub can_evict: bool,
    pub lacks_append_only_file: bool,
    /// Whether it is a group with a `confirm` of at least 1, whose replicas outlast a restart.
    pub is_replicated: bool,
    /// Whether `CONFIG GET` shows `appendonly`, as it does unless a provider runs the server.
    pub is_self_hosted: bool,
}

impl Storage {
    /// What counts for a job with this limit on its attempts.
    ///
    /// If a primary restarts empty before a failover, its replicas copy that. A job with one
    /// attempt must never run twice, so it cannot rely on them. A provider replaces a failed
    /// primary instead.
    pub fn for_job(self, max_attempts: Option<u32>) -> Self {
        let needs_file = max_attempts == Some(1) && self.is_self_hosted;
        Self { is_replicated: self.is_replicated && !needs_file, ..self }
    }
}

/// The nodes that can lose a record, by cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolatileNodes {
    pub by_eviction: NodeSet,
    pub by_restart: NodeSet,
}

impl VolatileNodes {
    pub fn among(quorum: Quorum, storage: impl Fn(NodeId) -> Storage) -> Self {
        let mut nodes = Self { by_eviction: NodeSet::EMPTY, by_restart: NodeSet::EMPTY };
        for node in quorum.all() {
            let storage = storage(node);
            if storage.can_evict {
                nodes.by_eviction.insert(node);
            }
            if storage.lacks_append_only_file && !storage.is_replicated {
                nodes.by_restart.insert(node);
            }
        }
        nodes
    }

    pub fn all(self) -> NodeSet {
        self.by_eviction | self.by_restart
    }

    /// Whether the other nodes are no quorum.
    pub fn refuse_jobs(self, quorum: Quorum) -> bool {
        !quorum.is_reached_without(self.all())
    }
}

/// The replies to a read, with a refusal in place of each `volatile` node's lack of a record.
pub(super) fn without_absences(replies: &[Reply], volatile: NodeSet) -> Vec<Reply> {
    let judge = |(index, reply): (usize, &Reply)| match reply {
        Reply::Absent if volatile.contains(NodeId::new(index)) => Reply::Refused(
            "it has no record, but can lose one, since it can evict or has appendonly no".into(),
        ),
        other => other.clone(),
    };
    replies.iter().enumerate().map(judge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_needs_a_majority_that_keeps_records() {
        let keeps = Storage::default();
        let evicts = Storage { can_evict: true, ..keeps };
        let forgets = Storage { lacks_append_only_file: true, ..keeps };
        let group = Storage { is_replicated: true, ..forgets };
        let is_refused = |nodes: &[Storage]| {
            let quorum = Quorum::of(nodes.len()).unwrap();
            VolatileNodes::among(quorum, |node| nodes[node.index()]).refuse_jobs(quorum)
        };

        for nodes in [&[keeps][..], &[group], &[keeps, evicts, keeps], &[forgets, group, keeps]] {
            assert!(!is_refused(nodes), "{nodes:?}");
        }
        let evicting_group = Storage { can_evict: true, ..group };
        for nodes in [&[evicts][..], &[forgets], &[evicting_group], &[evicts, keeps, forgets]] {
            assert!(is_refused(nodes), "{nodes:?}");
        }
    }

    #[test]
    fn a_job_with_one_attempt_relies_on_replicas_only_at_a_provider() {
        for (is_self_hosted, max_attempts, relies) in [
            (true, Some(1), false),
            (true, Some(2), true),
            (true, None, true),
            (false, Some(1), true),
        ] {
            let single = Storage { is_self_hosted, ..Storage::default() };
            let group = Storage { is_replicated: true, ..single };
            assert_eq!(
                [single, group].map(|node| node.for_job(max_attempts).is_replicated),
                [false, relies],
                "{is_self_hosted} {max_attempts:?}"
            );
        }
    }
}
