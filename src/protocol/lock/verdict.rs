//! What a node's replies may count for: the one answer that every layer asks.
//!
//! [`Judge`](crate::protocol::nodes::judge::Judge) decides it. This file must not know how.

use crate::protocol::lock::Instant;
use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::message::{Operation, Uncounted};

/// Why a client takes no locks on a node: they could get two holders.
///
/// A refused node stays connected. It still extends, releases and shows the locks that it has, and
/// the client notices a cure.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum UnsafeSetup {
    /// The server has replicas, and its address has no `confirm`.
    Replicas { count: u8, supports_confirm: bool },
    /// A Sentinel group has more replicas than its address's default `confirm` provides for.
    TooManyReplicas { count: u8 },
    /// The server does not tell whether it has replicas.
    HiddenReplicas { is_info_forbidden: bool },
    /// The replicas for which the server was refused have left it, and may have replaced it.
    ReplicaLeft,
    /// The client may not use the marker, and so would not notice a flush.
    NoMarker,
    /// The client may not run `TIME`, without which it cannot write the marker.
    NoTime,
    /// The address leads to several independent servers, which may be the shards of a cluster.
    SeveralServers { are_shards: bool },
}

/// All that a client has concluded about one node. Ask its methods, instead of combining its
/// fields: a formula elsewhere would miss the next rule.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Verdict {
    /// What follows from the server's data, role and identity.
    pub eligibility: Eligibility,
    /// It stands beside `eligibility`, because a Sentinel group can be both refused and
    /// unconfirmed.
    pub refusal: Option<UnsafeSetup>,
    /// Whether the server rejects all locks by itself, as a full one does. If it grants one after
    /// all, that counts.
    pub refuses_writes: bool,
    /// Until when the server counts as one that keeps evicting keys.
    pub evicts_until: Instant,
}

impl From<Eligibility> for Verdict {
    fn from(eligibility: Eligibility) -> Self {
        Self { eligibility, refusal: None, refuses_writes: false, evicts_until: Instant::default() }
    }
}

impl Verdict {
    /// How to weigh a grant. A refused node is asked for none, but one may have been under way.
    pub fn for_grants(self) -> Eligibility {
        if self.refusal.is_some() && self.eligibility.counts_from().is_some() {
            return Eligibility::UNSEEN;
        }
        self.eligibility
    }

    /// How to weigh a reply about a key that exists: an extension, a release or a holder.
    pub fn for_held_keys(self) -> Eligibility {
        self.eligibility
    }

    /// How to weigh the reply to `operation`.
    pub fn for_reply_to(self, operation: &Operation) -> Eligibility {
        if operation.creates() { self.for_grants() } else { self.for_held_keys() }
    }

    /// From when grants count, or `None` if waiting alone does not make them count.
    pub fn grants_from(self) -> Option<Instant> {
        self.eligibility.counts_from().filter(|_| self.refusal.is_none())
    }

    /// Whether a grant counts in a round that began at `started`.
    pub fn counts_grant(self, started: Instant) -> bool {
        self.grants_from().is_some_and(|from| from <= started)
    }

    /// Whether a request that is sent at `now` can expect a grant that counts.
    pub fn votes(self, now: Instant) -> bool {
        self.counts_grant(now) && !self.refuses_writes
    }

    /// Why the node's lack of a key does not show that the lock is free.
    pub fn objection_to_absence(self, now: Instant) -> Option<Uncounted> {
        if matches!(self.refusal, Some(UnsafeSetup::SeveralServers { .. })) {
            return Some(Uncounted::SeveralServers);
        }
        self.eligibility.objection(now)
    }

    /// Whether the server keeps evicting keys, so that its restart delay may never end.
    pub fn keeps_evicting(self, now: Instant) -> bool {
        now < self.evicts_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    fn refused(eligibility: Eligibility, refusal: UnsafeSetup) -> Verdict {
        Verdict { refusal: Some(refusal), ..eligibility.into() }
    }

    #[test]
    fn a_refused_node_grants_nothing_but_still_extends() {
        let verdict = refused(Eligibility::COUNTS, UnsafeSetup::NoMarker);

        assert_eq!((verdict.grants_from(), verdict.votes(at(1))), (None, false));
        assert_eq!(verdict.for_grants(), Eligibility::UNSEEN);
        assert_eq!(verdict.for_held_keys(), Eligibility::COUNTS);
    }

    #[test]
    fn a_group_that_is_refused_and_unconfirmed_extends_nothing() {
        let verdict = refused(Eligibility::Unconfirmed, UnsafeSetup::TooManyReplicas { count: 3 });
        assert_eq!([verdict.for_grants(), verdict.for_held_keys()], [Eligibility::Unconfirmed; 2]);
    }

    #[test]
    fn a_missing_key_proves_nothing_on_one_of_several_servers() {
        let objection = |refusal| refused(Eligibility::COUNTS, refusal).objection_to_absence(at(1));

        assert_eq!(
            objection(UnsafeSetup::SeveralServers { are_shards: false }),
            Some(Uncounted::SeveralServers)
        );
        assert_eq!(objection(UnsafeSetup::NoMarker), None);
    }

    #[test]
    fn the_grant_of_a_full_server_counts_although_none_is_expected() {
        let full = Verdict { refuses_writes: true, ..Eligibility::CountsFrom(at(5)).into() };

        assert_eq!([at(4), at(5)].map(|started| full.counts_grant(started)), [false, true]);
        assert!(!full.votes(at(5)));
    }
}
