//! Distinguishes a stepped node clock from a pause of the client's clock.
//!
//! Each probe compares the node's time with the client's. If one node jumps forward, its clock was
//! stepped. If a majority jumps by the same amount, the client's clock was paused, as in a
//! suspended virtual machine. The client then advances its own clock, which shortens its leases,
//! and the nodes keep their votes.

use std::time::Duration;

use crate::protocol::lock::per_node::PerNode;
use crate::protocol::lock::{Instant, NodeId, Quorum};

/// Jumps whose sizes differ by more than this, plus an allowance for drift, are separate events.
const JUMP_TOLERANCE: Duration = Duration::from_secs(1);

/// Node clocks are assumed to differ in rate by less than one part in this many. NTP slews by at
/// most 0.05 %.
const RATE_ERROR_DIVISOR: u32 = 1_000;

/// A forward jump of a node's clock relative to the client's, between two probes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Jump {
    /// The upper bound of the jump's size.
    pub by: Duration,
    /// The uncertainty from the probes' round trips: the jump may be smaller by this much.
    pub within: Duration,
    /// The jump happened after this time on the client's clock.
    pub after: Instant,
    /// The jump happened before this time on the client's clock.
    pub before: Instant,
}

impl Jump {
    /// Whether two jumps can be one event: their sizes are similar and their time ranges overlap.
    fn is_same(self, other: Self) -> bool {
        let tolerance = JUMP_TOLERANCE.saturating_add(self.by.max(other.by) / 50);
        self.by.abs_diff(other.by) <= tolerance
            && self.after < other.before
            && other.after < self.before
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Paused {
    jump: Jump,
    smallest_jump: Duration,
    is_certain: bool,
}

impl Paused {
    /// The upper bound of the pause's length.
    pub fn by(self) -> Duration {
        self.jump.by
    }

    /// How much shorter than [`Paused::by`] the pause may have been.
    pub fn within(self) -> Duration {
        self.jump.within
    }

    /// Whether this time of the uncorrected clock was certainly before the pause.
    pub fn began_after(self, moment: Instant) -> bool {
        moment <= self.jump.after
    }

    /// Converts a time that was read from the uncorrected clock to the corrected clock. `None` if
    /// it is unknown whether `moment` was before or after the pause.
    pub fn on_corrected(self, moment: Instant) -> Option<Instant> {
        if self.began_after(moment) {
            Some(moment)
        } else if moment >= self.jump.before {
            Some(moment.after(self.jump.by))
        } else {
            None
        }
    }

    /// Whether this pause can have caused a node's jump.
    pub fn matches(self, jump: Jump) -> bool {
        self.jump.is_same(jump)
    }

    /// Whether several nodes showed the same jump, so that the client's clock certainly paused.
    /// With a single node, that node's clock may have been stepped instead.
    pub fn is_certain(self) -> bool {
        self.is_certain
    }

    /// Whether this pause of the client fully explains a node's clock jump. A node that jumped
    /// further than the others had its own clock stepped as well. Unusually large drift is mistaken
    /// for such a step, which only costs an unnecessary restart delay.
    pub fn clears(self, jump: Jump) -> bool {
        let limit = self
            .smallest_jump
            .saturating_add(JUMP_TOLERANCE)
            .saturating_add(self.smallest_jump / RATE_ERROR_DIVISOR);
        self.is_certain && jump.by.saturating_sub(jump.within) <= limit
    }
}

/// Detects pauses of the client's clock: a quorum of node clocks then seems to jump forward by the
/// same amount.
#[derive(Clone, Debug)]
pub struct ClientClock {
    quorum: Quorum,
    jumps: PerNode<Option<Jump>>,
    last_pause: Option<Paused>,
}

impl ClientClock {
    pub fn new(quorum: Quorum) -> Self {
        Self { quorum, jumps: PerNode::new(quorum.node_count()), last_pause: None }
    }

    /// Records a node's jump. Returns the pause once a quorum shows the same jump; each pause is
    /// returned once.
    pub fn handle_jump(&mut self, node: NodeId, jump: Jump) -> Option<Paused> {
        *self.jumps.get_mut(node.index())? = Some(jump);
        if self.last_pause.is_some_and(|pause| pause.jump.is_same(jump)) {
            return None;
        }

        let same = || self.jumps.iter().flatten().filter(|other| other.is_same(jump));
        let jumps = self.jumps.iter().enumerate();
        let jumped = jumps.filter(|(_, other)| other.is_some_and(|other| other.is_same(jump)));
        if !self.quorum.is_reached_by(jumped.map(|(index, _)| NodeId::new(index)).collect()) {
            return None;
        }

        // Take the largest estimate: ending a lease early is safe.
        let by = same().map(|jump| jump.by).max().unwrap_or(jump.by);
        let after = same().map(|jump| jump.after).max().unwrap_or(jump.after);
        let before = same().map(|jump| jump.before).min().unwrap_or(jump.before);
        let within = same().map(|jump| jump.within).max().unwrap_or(jump.within);
        // The uncertainty must also cover the differences between the nodes' estimates.
        let shortest = same().map(|jump| jump.by.saturating_sub(jump.within)).min().unwrap_or(by);
        let within = within.max(by.saturating_sub(shortest));
        let smallest_jump = same().map(|jump| jump.by).min().unwrap_or(by);

        let jump = Jump { by, within, after, before };
        self.last_pause =
            Some(Paused { jump, smallest_jump, is_certain: self.quorum.all().len() > 1 });
        self.last_pause
    }

    /// Records a pause that was detected elsewhere, on another of this client's node lists during a
    /// reconfiguration. The client's clock has already been corrected for it.
    pub fn handle_pause(&mut self, pause: Paused) {
        self.last_pause = Some(pause);
    }

    /// The most recent pause.
    pub fn paused(&self) -> Option<Paused> {
        self.last_pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::default().after(Duration::from_secs(seconds))
    }

    fn jump(millis: u64, after: u64, before: u64) -> Jump {
        Jump {
            by: Duration::from_millis(millis),
            within: Duration::ZERO,
            after: at(after),
            before: at(before),
        }
    }

    fn clock(nodes: usize) -> ClientClock {
        ClientClock::new(Quorum::of(nodes).unwrap())
    }

    fn handle(clock: &mut ClientClock, node: usize, jump: Jump) -> Option<Duration> {
        clock.handle_jump(NodeId::new(node), jump).map(Paused::by)
    }

    /// Similar, simultaneous jumps on a majority of nodes are one pause of the client. The largest
    /// jump gives the pause's length.
    #[test]
    fn equal_clock_jumps_on_a_majority_indicate_a_client_pause() {
        let mut clock = clock(5);
        assert_eq!(handle(&mut clock, 0, jump(60_000, 10, 15)), None);
        assert_eq!(handle(&mut clock, 3, jump(60_300, 11, 14)), None);
        assert_eq!(
            handle(&mut clock, 1, jump(59_900, 12, 16)),
            Some(Duration::from_millis(60_300))
        );
        assert_eq!(handle(&mut clock, 2, jump(60_100, 9, 13)), None, "told once");
        let pause = clock.paused().unwrap();
        assert_eq!(
            pause.within(),
            Duration::from_millis(400),
            "the smallest of them may be the right one"
        );
        assert!(pause.matches(jump(60_100, 9, 13)) && pause.matches(jump(60_000, 10, 15)));
        assert!(pause.is_certain() && pause.clears(jump(60_300, 11, 14)));
        assert_eq!(pause.on_corrected(at(12)), Some(at(12)), "before");
        assert_eq!(pause.on_corrected(at(13)), None);
        assert_eq!(pause.on_corrected(at(14)), Some(at(14).after(pause.by())), "after");
        assert!(!pause.matches(jump(90_000, 10, 15)) && !pause.matches(jump(60_000, 20, 25)));
    }

    /// Jumps of different sizes, at different times, or on a minority are steps of the nodes'
    /// clocks.
    #[test]
    fn unequal_clock_jumps_do_not_indicate_a_client_pause() {
        let mut apart = clock(3);
        assert_eq!(handle(&mut apart, 0, jump(60_000, 10, 15)), None);
        assert_eq!(handle(&mut apart, 1, jump(30_000, 10, 15)), None, "another amount");
        assert_eq!(handle(&mut apart, 2, jump(60_000, 15, 20)), None, "another time");
        assert_eq!(handle(&mut apart, 2, jump(60_000, 14, 20)), Some(Duration::from_secs(60)));
        let mut alone = clock(2);
        assert_eq!(handle(&mut alone, 0, jump(60_000, 10, 15)), None);
        assert_eq!(handle(&mut alone, 0, jump(60_000, 10, 15)), None, "one node counts once");
    }

    /// With only one node, it is unknown whose clock caused a jump. So the client assumes both: it
    /// shortens its leases, and starts the node's restart delay.
    #[test]
    fn a_clock_jump_on_the_only_node_shortens_leases_and_starts_its_restart_delay() {
        let mut clock = clock(1);
        assert_eq!(handle(&mut clock, 0, jump(60_000, 10, 15)), Some(Duration::from_secs(60)));
        let pause = clock.paused().unwrap();
        assert!(!pause.is_certain() && !pause.clears(jump(60_000, 10, 15)));
    }

    /// A long pause of the client does not hide a step of one node's clock during that pause.
    #[test]
    fn a_clock_jump_larger_than_the_client_pause_is_a_node_clock_step() {
        let mut clock = clock(3);
        assert_eq!(handle(&mut clock, 1, jump(612_000, 10, 15)), None);
        assert_eq!(handle(&mut clock, 0, jump(600_000, 10, 15)), Some(Duration::from_secs(612)));
        let pause = clock.paused().unwrap();
        for (millis, clears) in
            [(600_000, true), (601_600, true), (601_601, false), (612_000, false)]
        {
            assert_eq!(pause.clears(jump(millis, 10, 15)), clears, "{millis} ms");
        }
    }

    #[test]
    fn each_client_pause_is_reported() {
        let mut clock = clock(2);
        for (after, before) in [(10, 15), (20, 25)] {
            assert_eq!(handle(&mut clock, 0, jump(60_000, after, before)), None);
            assert_eq!(
                handle(&mut clock, 1, jump(60_000, after, before)),
                Some(Duration::from_secs(60))
            );
        }
    }

    #[test]
    fn a_pause_that_another_node_list_showed_is_not_reported_again() {
        let mut other = clock(1);
        other.handle_pause(clock(1).handle_jump(NodeId::new(0), jump(60_000, 10, 15)).unwrap());
        assert_eq!(handle(&mut other, 0, jump(60_000, 10, 15)), None);
        assert!(handle(&mut other, 0, jump(60_000, 5, 10)).is_some(), "an earlier pause");
    }
}
