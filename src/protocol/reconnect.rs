//! When to connect to a node again, and when to log its trouble.
//!
//! An attempt on an unreachable node costs little. So such a node is tried often, and used soon after it returns. A server
//! that refuses or hangs up does work for each attempt, and many clients could keep it busy with that alone. So the attempts
//! become less and less frequent.

use std::time::Duration;

use crate::protocol::time::Instant;

/// The least pause between two attempts, from start to start: at most ten a second.
const LEAST: Duration = Duration::from_millis(100);

/// A pause before doubling is drawn from this span above the least. A node that could not be reached is used within a second.
const SPREAD: Duration = Duration::from_millis(200);

/// The longest pause, less half of what was drawn: a server that refused is used within two seconds.
const MOST: Duration = Duration::from_millis(1_950);

/// A different trouble is logged only if it lasts this long: a starting server has several, one after the other.
const STEADY: Duration = Duration::from_secs(2);

/// How long a node may be a replica before the client connects anew. Looks come every 5 s, so it is the second one.
const DEMOTED: Duration = Duration::from_secs(4);

/// This time doubles with each such connection, at most so often: to some 4 minutes.
const MOST_DOUBLINGS: u32 = 6;

/// How often the client asks whether a node's name still leads to its connection.
pub const NAME_EVERY: Duration = Duration::from_secs(30);

/// How often a request is repeated at once after it lost connections. Two, because a round ends before the client has noticed
/// the end of all of them.
pub const RETRIES: u8 = 2;

/// Why an attempt brought no connection, or why it ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Nothing answered, or it will answer soon, or a connection in use ended.
    Away,
    /// The server answered with an error, hung up, or took the connection and was too slow to serve it. Or its name cannot be
    /// resolved, which is work for a name server.
    Refused,
}

/// The attempts to connect to one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Reconnect {
    refusals: u32,
    /// Something was logged since the last connection.
    said: bool,
    /// When the present trouble began, if it was not logged.
    began: Option<Instant>,
}

impl Reconnect {
    /// There is a connection.
    pub fn handle_connected(&mut self) {
        *self = Self::default();
    }

    /// An attempt failed, or the connection ended. Returns whether to log it. `is_said`: this trouble was the last one that
    /// was logged. `is_new`: the attempt before had another one.
    pub fn handle_failure(&mut self, failure: Failure, is_said: bool, is_new: bool, now: Instant) -> bool {
        self.refusals = match failure {
            Failure::Away => 0,
            Failure::Refused => self.refusals.saturating_add(1),
        };
        if self.said && is_said {
            self.began = None;
            return false;
        }
        let began = *self.began.get_or_insert(now);
        if is_new {
            self.began = Some(now);
        }
        let say = !self.said || (!is_new && now.since(began) >= STEADY);
        if say {
            (self.said, self.began) = (true, None);
        }
        say
    }

    /// The pause from the start of the last attempt to that of the next, drawn with `random`, a uniform 64-bit number.
    pub fn pause(&self, random: u64) -> Duration {
        let spread = u64::try_from(SPREAD.as_nanos()).unwrap_or(u64::MAX);
        let drawn = LEAST.saturating_add(Duration::from_nanos(random % spread));
        let doubled = drawn.saturating_mul(1 << self.refusals.saturating_sub(1).min(8));
        doubled.min(MOST.saturating_sub(drawn / 2))
    }
}

/// A node that is a replica. After a failover, its name may lead to the new primary, but no connection ends by that. So the
/// client connects anew, and less and less often if it finds a replica each time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Demotion {
    /// Since when this connection leads to a replica.
    began: Option<Instant>,
    /// How often the client has connected anew.
    doublings: u32,
}

impl Demotion {
    /// The server told its role, on a new connection or on the present one. Returns whether to connect anew.
    pub fn handle_role(&mut self, is_replica: bool, is_new: bool, now: Instant) -> bool {
        if !is_replica {
            *self = Self::default();
            return false;
        }
        let began = self.began.filter(|_| !is_new).unwrap_or(now);
        self.began = Some(began);
        let leaves = now.since(began) >= DEMOTED.saturating_mul(1 << self.doublings);
        if leaves {
            self.doublings = (self.doublings + 1).min(MOST_DOUBLINGS);
        }
        leaves
    }
}

/// Whether a node's name has moved away from a connection. The old server may run on, so no connection ends by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NameWatch {
    /// The last answer did not have the connection's address.
    was_missing: bool,
}

impl NameWatch {
    /// The name was resolved. Returns whether to connect anew: if the connection's address is missing twice in a row, because a
    /// single answer may not have all addresses.
    pub fn handle_answer(&mut self, has_address: bool) -> bool {
        std::mem::replace(&mut self.was_missing, !has_address) && !has_address
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    /// A node that is away is tried again within 0.3 s, always. One that refuses is tried less and less often, down to once
    /// in 2 s.
    #[test]
    fn refusals_make_attempts_rarer() {
        let mut reconnect = Reconnect::default();
        for random in [0, u64::MAX, 1 << 40] {
            for _ in 0..100 {
                reconnect.handle_failure(Failure::Away, true, false, at(0));
            }
            let pause = reconnect.pause(random);
            assert!(pause >= LEAST && pause < LEAST + SPREAD, "{pause:?}");
        }
        for random in [0, u64::MAX, 1 << 40] {
            let (mut reconnect, mut spent, mut attempts) = (Reconnect::default(), Duration::ZERO, 0);
            while spent < Duration::from_secs(60) {
                reconnect.handle_failure(Failure::Refused, true, false, at(0));
                let pause = reconnect.pause(random);
                assert!(pause < Duration::from_secs(2), "{pause:?}");
                (spent, attempts) = (spent + pause, attempts + 1);
            }
            assert!(attempts <= 40, "{attempts} in a minute");
            reconnect.handle_connected();
            assert!(reconnect.pause(random) < LEAST + SPREAD, "forgotten with a connection");
        }
    }

    /// Invariant: a connection to a replica is given up at the second look. If the node stays a replica, that becomes rare. Once it was
    /// a primary, the next time counts as the first.
    #[test]
    fn replicas_are_left_less_and_less_often() {
        let (mut demotion, mut is_new, mut left) = (Demotion::default(), true, Vec::new());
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

    /// Invariant: a name has moved if two answers in a row lack the address.
    #[test]
    fn one_answer_moves_no_name() {
        let mut name = NameWatch::default();
        let answers =
            [false, true, false, false, false, true].map(|has_address| name.handle_answer(has_address));
        assert_eq!(answers, [false, false, false, true, true, false]);
    }

    /// The first trouble is logged at once. A different one is logged if it lasts, and the same one not twice.
    #[test]
    fn trouble_is_said_once() {
        let mut reconnect = Reconnect::default();
        let mut fails =
            |is_said, is_new, millis| reconnect.handle_failure(Failure::Away, is_said, is_new, at(millis));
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
