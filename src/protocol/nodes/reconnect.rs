//! When to reconnect to a node, and which connection errors to log.
//!
//! An attempt on an unreachable node costs little, so attempts are frequent and the node is used
//! soon after it returns. A server that rejects or drops connections does work for each attempt,
//! and many clients could overload it, so those attempts back off.

use std::time::Duration;

use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{NodeFault, ServerMessage};

/// The shortest interval between the starts of two attempts.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// The random range that is added to [`MIN_PAUSE`], before any doubling.
const PAUSE_JITTER: Duration = Duration::from_millis(200);

/// The cap of the backoff, before jitter is subtracted. A server that stops rejecting is used
/// within two seconds.
const MAX_PAUSE: Duration = Duration::from_millis(1_950);

/// After the first connection error, a different one is logged only if it persists this long,
/// because a starting server returns several errors in turn.
const LOG_CHANGE_AFTER: Duration = Duration::from_secs(2);

/// The client reconnects to a node that has been a replica for this long. The value is below the
/// probe interval, so the second probe that finds a replica triggers the reconnection.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(4);

/// [`REPLICA_TIMEOUT`] doubles each time that a reconnect finds a replica again, at most this many
/// times (to about 4 minutes).
const MAX_REPLICA_DOUBLINGS: u32 = 6;

/// How long the client stays with a replica if failovers are expected. It is not zero, so that a
/// client can start during a failover.
pub const DEMOTED_PRIMARY_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a node's name is resolved again, to check that it still leads to the connected
/// address.
pub const NAME_EVERY: Duration = Duration::from_secs(30);

/// Why a connection attempt failed or a connection ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The server is unreachable or will be ready soon, or an established connection ended. Retry
    /// without backoff.
    Away,
    /// The server replied with an error, hung up or was too slow, or its name does not resolve.
    /// Each attempt puts load on a server, so back off.
    Refused,
}

/// A failed connection attempt.
#[derive(Clone, Debug)]
pub struct Failed {
    pub reason: ServerMessage,
    pub failure: Failure,
}

impl Failed {
    pub fn refused(reason: ServerMessage) -> Self {
        Self { reason, failure: Failure::Refused }
    }

    pub fn away(reason: String) -> Self {
        Self { failure: Failure::Away, ..Self::refused(reason.into()) }
    }

    pub fn misconfigured(reason: String) -> Self {
        Self::refused(ServerMessage::new(NodeFault::Misconfigured, reason))
    }

    /// A name does not resolve, and its last address is of no use for this `reason`.
    pub fn unresolved(reason: &str) -> Self {
        Self::away(format!("the name was not resolved, and {reason}"))
            .with_fault(NodeFault::Unresolved)
    }

    pub fn with_fault(self, fault: NodeFault) -> Self {
        Self { reason: self.reason.with_fault(fault), ..self }
    }
}

/// The backoff and logging state for connecting to one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Reconnect {
    refusals: u32,
    /// Whether an error was logged since the last connection.
    has_logged: bool,
    /// When the current error first occurred, if it has not been logged.
    began: Option<Instant>,
}

impl Reconnect {
    /// Resets the state after a successful connection.
    pub fn handle_connected(&mut self) {
        *self = Self::default();
    }

    /// Records a failed attempt or a lost connection, and returns whether to log the error.
    /// `is_logged` means that the error equals the last logged one. `is_new` means that it differs
    /// from the previous attempt's error.
    pub fn handle_failure(
        &mut self,
        failure: Failure,
        is_logged: bool,
        is_new: bool,
        now: Instant,
    ) -> bool {
        self.refusals = match failure {
            Failure::Away => 0,
            Failure::Refused => self.refusals.saturating_add(1),
        };

        if self.has_logged && is_logged {
            self.began = None;
            return false;
        }

        let began = *self.began.get_or_insert(now);
        if is_new {
            self.began = Some(now);
        }
        let should_log = !self.has_logged || (!is_new && now.since(began) >= LOG_CHANGE_AFTER);
        if should_log {
            self.has_logged = true;
            self.began = None;
        }
        should_log
    }

    /// The pause from the start of the last connection attempt to the start of the next. `random`
    /// is a uniform 64-bit number for the jitter.
    pub fn pause(&self, random: u64) -> Duration {
        let spread = u64::try_from(PAUSE_JITTER.as_nanos()).unwrap_or(u64::MAX);
        let drawn = MIN_PAUSE.saturating_add(Duration::from_nanos(random % spread));
        let doubled = drawn.saturating_mul(1 << self.refusals.saturating_sub(1).min(8));
        doubled.min(MAX_PAUSE.saturating_sub(drawn / 2))
    }
}

/// The pause before a host name is looked up again, after this many lookups in a row have failed.
/// It is that of connection attempts, so a client at a last address notices a new one as soon as a
/// disconnected client would.
pub fn lookup_pause(failures: u32, random: u64) -> Duration {
    Reconnect { refusals: failures, ..Reconnect::default() }.pause(random)
}

/// Decides when to drop a connection to a replica. After a failover the node's name may lead to the
/// new primary while the old connection stays open. Reconnections back off while they keep finding
/// a replica.
///
/// If failovers are expected, held locks cannot afford that backoff. The client then leaves the
/// replica once, and its further attempts fail until they find a primary. Those are at most two
/// seconds apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Demotion {
    /// Since when the server on this connection has been a replica.
    began: Option<Instant>,
    /// How often the client has left a replica since it saw a primary. Each time doubles the
    /// replica timeout.
    reconnections: u32,
    expects_failovers: bool,
}

impl Demotion {
    /// Declares that the address is meant to follow a group's primary.
    pub fn expect_failovers(&mut self) {
        self.expects_failovers = true;
    }

    /// Whether to read the role again after [`DEMOTED_PRIMARY_TIMEOUT`], instead of at the next
    /// regular probe.
    pub fn needs_early_probe(&self) -> bool {
        self.expects_failovers && self.began.is_some()
    }

    /// Whether a connection attempt must fail if it finds a replica.
    pub fn awaits_primary(&self) -> bool {
        self.expects_failovers && self.reconnections > 0
    }

    /// Records the server's role, and returns whether to reconnect. `is_new` marks a new
    /// connection.
    pub fn handle_role(&mut self, is_replica: bool, is_new: bool, now: Instant) -> bool {
        if !is_replica {
            self.began = None;
            self.reconnections = 0;
            return false;
        }
        let began = self.began.filter(|_| !is_new).unwrap_or(now);
        self.began = Some(began);
        let timeout = if self.expects_failovers {
            DEMOTED_PRIMARY_TIMEOUT
        } else {
            REPLICA_TIMEOUT.saturating_mul(1 << self.reconnections.min(MAX_REPLICA_DOUBLINGS))
        };
        let leaves = now.since(began) >= timeout;
        if leaves {
            self.reconnections = self.reconnections.saturating_add(1);
        }
        leaves
    }
}

/// Detects that a node's name no longer resolves to the connected address. The old server may keep
/// running, so the connection would not end by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NameWatch {
    /// Whether the last resolution lacked the connected address.
    was_missing: bool,
}

impl NameWatch {
    /// Records a resolution, and returns whether to reconnect. The address must be missing twice in
    /// a row, because a single DNS response may not list all addresses.
    pub fn handle_answer(&mut self, has_address: bool) -> bool {
        std::mem::replace(&mut self.was_missing, !has_address) && !has_address
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    /// An unreachable node is always retried within 0.3 s. A node that rejects connections is
    /// retried less and less often, down to once in 2 s.
    #[test]
    fn only_rejected_connections_cause_backoff() {
        let mut reconnect = Reconnect::default();
        for random in [0, u64::MAX, 1 << 40] {
            for _ in 0..100 {
                reconnect.handle_failure(Failure::Away, true, false, at(0));
            }
            let pause = reconnect.pause(random);
            assert!(pause >= MIN_PAUSE && pause < MIN_PAUSE + PAUSE_JITTER, "{pause:?}");
        }

        for random in [0, u64::MAX, 1 << 40] {
            let mut reconnect = Reconnect::default();
            let mut spent = Duration::ZERO;
            let mut attempts = 0;
            while spent < Duration::from_secs(60) {
                reconnect.handle_failure(Failure::Refused, true, false, at(0));
                let pause = reconnect.pause(random);
                assert!(pause < Duration::from_secs(2), "{pause:?}");
                spent += pause;
                attempts += 1;
            }
            assert!(attempts <= 40, "{attempts} in a minute");

            reconnect.handle_connected();
            assert!(
                reconnect.pause(random) < MIN_PAUSE + PAUSE_JITTER,
                "forgotten with a connection"
            );
        }
    }

    /// A connection to a replica is dropped at the second probe. Further reconnections back off,
    /// until the node is a primary again.
    #[test]
    fn reconnects_caused_by_reaching_a_replica_back_off() {
        let mut demotion = Demotion::default();
        let mut is_new = true;
        let mut left = Vec::new();
        for probe in 0..720 {
            is_new = demotion.handle_role(true, is_new, at(5_000 * probe));
            left.extend(is_new.then_some(5 * probe));
        }
        assert_eq!(left[..4], [5, 20, 45, 85]);
        assert!((15..25).contains(&left.len()), "{} in an hour", left.len());

        assert!(!demotion.handle_role(false, false, at(3_600_000)));
        assert!(!demotion.handle_role(true, false, at(3_605_000)));
        assert!(demotion.handle_role(true, false, at(3_610_000)));
    }

    #[test]
    fn a_client_that_expects_failovers_leaves_a_replica_until_it_finds_a_primary() {
        let mut demotion = Demotion::default();
        demotion.expect_failovers();
        for failover in [0, 60_000] {
            assert!(!demotion.handle_role(true, true, at(failover)));
            assert!(!demotion.handle_role(true, false, at(failover + 499)));
            assert!(demotion.needs_early_probe() && !demotion.awaits_primary());

            assert!(demotion.handle_role(true, false, at(failover + 500)));
            assert!(demotion.awaits_primary());

            assert!(!demotion.handle_role(false, true, at(failover + 16_000)));
            assert!(!demotion.needs_early_probe() && !demotion.awaits_primary());
        }
    }

    /// The client reconnects only if two DNS resolutions in a row lack the connected address.
    #[test]
    fn one_dns_reply_without_the_connected_address_causes_no_reconnect() {
        let mut name = NameWatch::default();
        let answers = [false, true, false, false, false, true]
            .map(|has_address| name.handle_answer(has_address));
        assert_eq!(answers, [false, false, false, true, true, false]);
    }

    /// The first error is logged immediately. A different error is logged only if it persists, and
    /// no error is logged twice in a row.
    #[test]
    fn each_error_is_logged_once() {
        let mut reconnect = Reconnect::default();
        let mut fails = |is_logged, is_new, millis| {
            reconnect.handle_failure(Failure::Away, is_logged, is_new, at(millis))
        };
        assert!(fails(false, true, 0), "closed by the server");
        assert!(!fails(false, true, 100), "refused");
        assert!(!fails(false, false, 300), "refused");
        assert!(!fails(false, true, 1_900), "loading");
        assert!(!fails(false, false, 2_200), "loading");
        assert!(fails(false, false, 3_900), "loading, for two seconds");
        assert!(!fails(true, false, 9_000), "still loading");
        assert!(!fails(false, true, 9_100), "refused");
        assert!(!fails(true, true, 9_200), "loading again");
        assert!(!fails(false, true, 11_150), "refused, but not all the time");
        assert!(fails(false, false, 13_200));
        reconnect.handle_connected();
        assert!(
            reconnect.handle_failure(Failure::Away, false, true, at(13_300)),
            "another loss is another change"
        );
    }
}
