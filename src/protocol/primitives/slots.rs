//! Finding a free slot of a semaphore. Each slot is an ordinary lock.
//!
//! Counting permits on each node would be unsafe: with two permits on nodes A, B and C, three clients can win AB, BC and AC.

use std::time::Duration;

use super::nodes_where;
use crate::protocol::message::{Data, Reply};
use crate::protocol::quorum::Quorum;
use crate::protocol::time::Instant;

/// The most permits of a semaphore.
pub const MAX_PERMITS: usize = 256;

/// The most queues that one waiter enters.
pub const MAX_QUEUES: usize = 8;

/// The most other slots that a waiter probes at a time.
const WINDOW: usize = 64;

/// The pause between a waiter's probes. It sees every slot once a second.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// What the search does next. It ends with the first slot that is acquired, by an attempt or from a queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Try this slot once.
    Try(usize),
    /// Ask the nodes which of these slots are taken; then [`SlotSearch::handle_probe`].
    Probe(Vec<usize>),
    /// Wait in the queues of these slots until the deadline, while the next steps go on.
    Enqueue(Vec<usize>),
    /// Pause until then.
    Sleep(Instant),
    /// Report the last failure.
    Fail,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Survey,
    Enqueue,
    Sleep,
    Probe,
}

/// One request for a permit.
#[derive(Clone, Debug)]
pub struct SlotSearch {
    /// All slots, from a random one on. The waiter queues for the first ones.
    order: Vec<usize>,
    /// The slots to try, the most promising last.
    candidates: Vec<usize>,
    /// What follows when no candidate is left.
    phase: Phase,
    deadline: Instant,
}

impl SlotSearch {
    /// A search that may wait until `deadline`. `contended` says that all slots are known to have waiters.
    pub fn new(permits: usize, deadline: Instant, contended: bool, random: u32, now: Instant) -> Self {
        let first = random as usize % permits.max(1);
        let (candidates, phase) = match contended && permits <= MAX_QUEUES && now < deadline {
            true => (Vec::new(), Phase::Enqueue),
            false => (vec![first], if permits > 1 { Phase::Survey } else { Phase::Enqueue }),
        };
        Self { order: (first..permits).chain(0..first).collect(), candidates, phase, deadline }
    }

    /// Takes the next step.
    pub fn next(&mut self, now: Instant) -> Step {
        if let Some(slot) = self.candidates.pop() {
            return Step::Try(slot);
        }
        let queues = self.order.len().min(MAX_QUEUES);
        let (step, phase) = match self.phase {
            Phase::Survey => (Step::Probe(self.order[1..].to_vec()), Phase::Enqueue),
            Phase::Enqueue if now >= self.deadline => (Step::Fail, Phase::Enqueue),
            Phase::Enqueue => (Step::Enqueue(self.order[..queues].to_vec()), Phase::Sleep),
            Phase::Sleep if queues == self.order.len() => (Step::Sleep(Instant::FAR_FUTURE), Phase::Sleep),
            Phase::Sleep => (Step::Sleep(now.after(PROBE_INTERVAL)), Phase::Probe),
            Phase::Probe => {
                let others = &mut self.order[queues..];
                let window = others[..others.len().min(WINDOW)].to_vec();
                others.rotate_left(window.len());
                (Step::Probe(window), Phase::Sleep)
            }
        };
        self.phase = phase;
        step
    }

    /// Each node's reply to the probe of these slots. Nodes that refuse probes leave every slot a candidate.
    pub fn handle_probe(&mut self, slots: &[usize], quorum: Quorum, replies: &[Reply], random: u32) {
        let ranked = slots.iter().enumerate().filter_map(|(index, slot)| {
            let taken = nodes_where(
                replies,
                |reply| matches!(reply, Reply::Data(Data::Taken(taken)) if taken.get(index) == Some(&true)),
            );
            // Clients that probe at the same time must not try the same slots in the same order.
            let shuffled = (*slot as u32 ^ random).wrapping_mul(random | 1);
            quorum.is_reached_without(taken).then_some((taken.len(), shuffled, *slot))
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_unstable();
        if self.phase == Phase::Sleep {
            ranked.truncate(MAX_QUEUES);
        }
        self.candidates = ranked.into_iter().rev().map(|(_, _, slot)| slot).collect();
    }

    /// An attempt failed for another reason than contention, so other slots would fail too.
    pub fn handle_outage(&mut self) {
        self.candidates.clear();
        if self.phase == Phase::Survey {
            self.phase = Phase::Enqueue;
        }
    }
}
