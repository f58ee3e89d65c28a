//! Decides whether one address leads to several servers, as a load balancer's does.
//!
//! The check compares what new connections find with what an established one finds. It uses no run
//! IDs, because each proxy of one hosted database may report its own. No vote depends on it.

use std::time::Duration;

use super::restart::{Id, MarkerSeen, Role};

/// A client begins its check this long after connecting, so that a short process pays nothing.
pub const START_AFTER: Duration = Duration::from_secs(1);

/// How many connections a check opens.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    pub connections: usize,
    pub at_once: usize,
}

impl Effort {
    /// A random choice between two servers escapes one client in 256.
    pub const CLIENT: Self = Self { connections: 8, at_once: 1 };

    /// It escapes one run in 65,536. One connection at a time is slow on a distant server, and all
    /// at once could fill a busy one.
    pub const DOCTOR: Self = Self { connections: 16, at_once: 4 };
}

/// What one connection shows of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub marker: MarkerSeen,
    pub role: Option<Role>,
    pub replication: Option<Id>,
}

/// What a check has found behind an address, from harmless to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Servers {
    /// Nothing shows a second server.
    One,
    /// Several, which may have the same data, as a primary and its replica do. A failover looks
    /// like this for a while, so only `doctor` reports it.
    Several,
    /// Several with different markers, each of which grants locks.
    Independent,
}

impl Sample {
    /// Whether it has anything by which another server would differ.
    pub fn identifies_server(&self) -> bool {
        matches!(self.marker, MarkerSeen::Found(_)) || self.replication.is_some()
    }

    /// Compares the established connection's sample with those of new connections. Anything but
    /// [`Servers::One`] still needs [`Sample::verify`].
    pub fn compare(self, others: &[Self]) -> Servers {
        others.iter().map(|other| self.compare_one(*other)).max().unwrap_or(Servers::One)
    }

    /// Upholds a finding only if the established connection still shows this sample. Otherwise the
    /// new connections may have met the same node after a restart, a flush or a failover.
    pub fn verify(self, found: Servers, now: Option<Self>) -> Servers {
        if now == Some(self) { found } else { Servers::One }
    }

    fn compare_one(self, other: Self) -> Servers {
        let are_read = ![self.marker, other.marker].contains(&MarkerSeen::Unread);
        let both_grant = ![self.role, other.role].contains(&Some(Role::Replica));

        if are_read && both_grant && self.marker != other.marker {
            Servers::Independent
        } else if differ(self.role, other.role) || differ(self.replication, other.replication) {
            Servers::Several
        } else {
            Servers::One
        }
    }
}

fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.is_some() && other.is_some() && one != other
}

/// Decides which of a client's connections to one node get a check.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckPolicy {
    last_marker: Option<Id>,
}

impl CheckPolicy {
    /// Whether to check now, on a connection that has found this marker. Each marker gets one
    /// check, so that reconnections cost nothing. While a hazard is reported, each connection gets
    /// one, so that the client notices the cure.
    pub fn begin(&mut self, marker: Id, is_reported: bool) -> bool {
        self.last_marker.replace(marker) != Some(marker) || is_reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::nodes::restart::Marker;

    fn primary(marker: &str) -> Sample {
        Sample {
            marker: MarkerSeen::Found(Marker { id: Id::of(marker.as_bytes()), since: 0 }),
            role: Some(Role::Primary),
            replication: Some(Id::of(b"history")),
        }
    }

    fn replica(marker: &str) -> Sample {
        Sample { role: Some(Role::Replica), ..primary(marker) }
    }

    #[test]
    fn only_primaries_with_different_markers_are_independent() {
        let own = primary("a");
        for (other, found) in [
            (own, Servers::One),
            (Sample { marker: MarkerSeen::Unread, role: None, replication: None }, Servers::One),
            (replica("a"), Servers::Several),
            (replica("b"), Servers::Several),
            (Sample { replication: Some(Id::of(b"a clone's")), ..own }, Servers::Several),
            (primary("b"), Servers::Independent),
            (Sample { marker: MarkerSeen::Absent, ..own }, Servers::Independent),
        ] {
            assert_eq!(own.compare(&[own, other, own]), found, "{other:?}");
            assert_eq!(other.compare(&[own]), found, "{other:?}");
        }
    }

    #[test]
    fn a_finding_lapses_if_the_own_server_has_changed_or_gone() {
        let own = primary("a");
        assert_eq!(own.verify(Servers::Independent, Some(own)), Servers::Independent);

        for now in [None, Some(primary("b")), Some(replica("a"))] {
            assert_eq!(own.verify(Servers::Independent, now), Servers::One, "{now:?}");
        }
    }
}
