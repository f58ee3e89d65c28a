//! Days on which a minority of the nodes keeps stalling.

use std::ops::Range;

use rand::RngExt;

use super::{Arrivals, Draw, Form, Plan, Primitive, Workload};
use crate::history::{Failure, Fault, Patience, SECOND, Stalls, Time, ms};

/// How long busy clients may take to notice a sick node, and to agree on it.
const NOTICED_AFTER: Time = ms(12_000);

impl Draw {
    /// A few clients keep several locks busy, so that each of them soon meets the stalls.
    pub(super) fn busy_fleet_with_sick_nodes(&mut self, seed: u64) -> Plan {
        use {Form::*, Primitive::*};
        let nodes = self.pick(&[3, 5]);
        let clients = self.pick(&[2, 3, 4]);
        let distances =
            (0..clients).map(|_| (0..nodes).map(|_| self.millis(1..=3)).collect()).collect();
        let mut callers = Vec::new();
        let primitives = [OneKey(Lock), OneKey(Fenced), SeveralKeys, Semaphore(2), ReadWrite];
        for (number, primitive) in primitives.into_iter().enumerate() {
            let mut workload = Workload {
                name: format!("k{number}"),
                primitive,
                clients,
                patiences: vec![Patience::Forever, Patience::Forever, Patience::SingleAttempt],
                wait_in_steps: None,
                longest_hold: 50,
                requests: 0,
            };
            callers.extend(self.arrivals(&mut workload, Arrivals::Random, Time::ZERO, 200, 100));
        }
        let fault = self.stalls(nodes, SECOND..25 * SECOND);
        let queues_moved_by = Some(fault.during.start + NOTICED_AFTER);
        Plan { seed, distances, callers, faults: vec![fault], queues_moved_by, ..Plan::default() }
    }

    /// Replaces the faults of any day. Its clients may be too quiet to notice the stalls, or may
    /// disagree about them.
    pub(super) fn sicken(&mut self, plan: &mut Plan) {
        let nodes = plan.distances[0].len();
        if nodes > 1 {
            let begins = self.millis(0..=4_000);
            let ends = begins + self.millis(2_000..=30_000);
            plan.faults = vec![self.stalls(nodes, begins..ends)];
        }
    }

    fn stalls(&mut self, nodes: usize, during: Range<Time>) -> Fault {
        let stalls = self.pick(&[Stalls::Throttling, Stalls::PacketLoss]);
        let minority = self.0.random_range(1..=nodes / 2);
        Fault {
            failure: Failure::Stalls(stalls),
            nodes: (0..minority).collect(),
            client: None,
            during,
        }
    }
}
