//! Decides whether one address leads to several servers, as a load balancer's does.
//!
//! The check compares what new connections find with what an established one finds. It uses no run
//! IDs, because each proxy of one hosted database may report its own.
//!
//! A client checks each server before its first lock there. A server that has passed keeps its vote
//! when a second one joins it, since that one fails its own check.
//!
//! The check takes some 20 round trips. So a client that may hold locks makes it beside its
//! renewals, and only its grants wait for the result.

use std::time::Duration;

use super::restart::{Id, MarkerSeen, Role};

/// How many connections a check opens. A random choice between two servers escapes one check in
/// 65,536.
pub const CONNECTIONS: usize = 16;

/// One connection at a time is slow on a distant server, and all at once could fill a busy one.
const CONNECTIONS_AT_ONCE: usize = 4;

/// With fewer free connections, the checks of a dozen clients that start together could fill the
/// server.
const AMPLE_CONNECTIONS: u64 = 64;

/// On a small server, so many samples come first, one at a time. They show whether the server is
/// quiet.
pub const FIRST_SAMPLES: usize = 4;

/// A server is quiet if it accepts at most so many other connections during those samples.
const QUIET_CONNECTIONS: u64 = 2;

/// How long a passed check, which the server stores, spares new clients theirs.
pub const PASS_VALIDITY: Duration = Duration::from_secs(3_600);

/// How a check opens its connections. Those of a small plan are few, and the application needs
/// them too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    Concurrent,
    /// So many at once, and only after the server has closed the ones before.
    Sparing(usize),
}

impl Pace {
    pub const SERIAL: Self = Self::Sparing(1);

    /// The pace with which to begin on a server with so many free connections, if it tells them.
    pub fn for_free_connections(free: Option<u64>) -> Self {
        if free.is_some_and(|free| free < AMPLE_CONNECTIONS) {
            Self::SERIAL
        } else {
            Self::Concurrent
        }
    }

    /// The pace after the [`FIRST_SAMPLES`], of which `own_samples` have reached this server.
    /// Meanwhile it has `accepted` so many connections, by its own count.
    ///
    /// A balancer that prefers the server with the fewest connections gives every lone sample to
    /// the same one. So samples must overlap, unless other clients are connecting too. Those may be
    /// checks that together would fill the server, and they tip the balancer themselves.
    pub fn after_first_samples(
        free: Option<u64>,
        accepted: Option<u64>,
        own_samples: usize,
    ) -> Self {
        // A hosted proxy may report its counts late. If they miss these samples, they miss other
        // clients too.
        let quiet = own_samples as u64..=FIRST_SAMPLES as u64 + QUIET_CONNECTIONS;
        if accepted.is_some_and(|accepted| !quiet.contains(&accepted)) {
            return Self::SERIAL;
        }
        // The application keeps half of the free connections.
        let share = free.map_or(CONNECTIONS_AT_ONCE, |free| (free / 2) as usize);
        Self::Sparing(share.clamp(1, CONNECTIONS_AT_ONCE))
    }

    pub fn connections_at_once(self) -> usize {
        match self {
            Self::Concurrent => CONNECTIONS_AT_ONCE,
            Self::Sparing(count) => count,
        }
    }
}

/// What a client's check means for its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// Nothing shows another primary. If the check `is_thorough`, later clients may rely on it.
    Passed { is_thorough: bool },
    /// The address also leads to another primary.
    Refused,
    /// The address leads only to other primaries, as after the client's own has left a balancer.
    Elsewhere,
    /// The client's own server has changed during the check, which must be repeated.
    Unclear,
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
    /// Several with different markers or replication histories, each of which grants locks.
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

    /// Judges the samples of new connections. `self` was taken before them on the established
    /// connection, and `now` after them.
    ///
    /// A server that accepts no further connections passes, since it may be a healthy one at its
    /// limit.
    pub fn judge(self, others: &[Self], now: Option<Self>) -> CheckResult {
        let is_thorough = others.len() >= CONNECTIONS / 2;
        // Between the two samples, a cache may have got a marker and evicted it again.
        let may_be_evicted = self.marker == MarkerSeen::Absent
            && !others.iter().any(|other| differ(self.replication, other.replication));
        match self.compare(others) {
            Servers::One | Servers::Several => CheckResult::Passed { is_thorough },
            Servers::Independent if now != Some(self) || may_be_evicted => CheckResult::Unclear,
            Servers::Independent if is_thorough && !others.contains(&self) => {
                CheckResult::Elsewhere
            }
            Servers::Independent => CheckResult::Refused,
        }
    }

    fn compare_one(self, other: Self) -> Servers {
        let are_read = ![self.marker, other.marker].contains(&MarkerSeen::Unread);
        let both_grant = ![self.role, other.role].contains(&Some(Role::Replica));
        // A server that was started from a copy of another's data has the same marker.
        let histories_differ = differ(self.replication, other.replication);

        if both_grant && (histories_differ || (are_read && self.marker != other.marker)) {
            Servers::Independent
        } else if differ(self.role, other.role) || histories_differ {
            Servers::Several
        } else {
            Servers::One
        }
    }
}

fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.is_some() && other.is_some() && one != other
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
    fn a_check_slows_down_where_connections_are_scarce_and_others_connect_too() {
        let paces = [None, Some(64), Some(63), Some(0)].map(Pace::for_free_connections);
        assert_eq!(paces.map(Pace::connections_at_once), [4, 4, 1, 1]);

        let later =
            |free, accepted| Pace::after_first_samples(free, accepted, 4).connections_at_once();
        assert_eq!([Some(6), Some(7), None].map(|accepted| later(Some(28), accepted)), [4, 1, 4]);
        assert_eq!([Some(5), Some(0), None].map(|free| later(free, Some(4))), [2, 1, 4]);
    }

    #[test]
    fn a_check_stays_serial_if_the_servers_count_has_missed_its_own_samples() {
        let later = |accepted, own_samples| {
            Pace::after_first_samples(Some(28), Some(accepted), own_samples).connections_at_once()
        };

        assert_eq!([0, 3, 4].map(|accepted| later(accepted, 4)), [1, 1, 4]);
        // A balancer has given the other samples to other servers.
        assert_eq!([later(2, 2), later(0, 0)], [4, 4]);
    }

    #[test]
    fn only_primaries_with_different_data_are_independent() {
        let own = primary("a");
        for (other, found) in [
            (own, Servers::One),
            (Sample { marker: MarkerSeen::Unread, role: None, replication: None }, Servers::One),
            (replica("a"), Servers::Several),
            (replica("b"), Servers::Several),
            (Sample { replication: Some(Id::of(b"a clone's")), ..own }, Servers::Independent),
            (primary("b"), Servers::Independent),
            (Sample { marker: MarkerSeen::Absent, ..own }, Servers::Independent),
        ] {
            assert_eq!(own.compare(&[own, other, own]), found, "{other:?}");
            assert_eq!(other.compare(&[own]), found, "{other:?}");
        }
    }

    #[test]
    fn a_client_refuses_only_another_primary_and_repeats_an_unclear_check() {
        let (own, other) = (primary("a"), primary("b"));
        let passed = |is_thorough| CheckResult::Passed { is_thorough };

        assert_eq!(own.judge(&[own; CONNECTIONS], Some(own)), passed(true));
        assert_eq!(own.judge(&[own, replica("a")], Some(own)), passed(false));
        assert_eq!(own.judge(&[], Some(own)), passed(false));
        assert_eq!(own.judge(&[own, other], Some(own)), CheckResult::Refused);
        assert_eq!(own.judge(&[own, other], Some(other)), CheckResult::Unclear);
    }

    #[test]
    fn a_marker_that_is_evicted_twice_shows_no_second_server() {
        let rewritten = primary("a");
        let own = Sample { marker: MarkerSeen::Absent, ..rewritten };
        assert_eq!(own.judge(&[own, rewritten], Some(own)), CheckResult::Unclear);

        let other = Sample { replication: Some(Id::of(b"another history")), ..rewritten };
        assert_eq!(own.judge(&[own, other], Some(own)), CheckResult::Refused);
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
