//! Days on which one client reaches only a minority of the nodes, while the others keep all their
//! links.

use rand::RngExt;

use super::{Draw, Plan};
use crate::history::{Failure, Fault, Time};

impl Draw {
    /// Replaces the faults of any day. The cut may outlast the locks that it strands.
    pub(super) fn cut_a_client_off(&mut self, plan: &mut Plan) {
        let count = plan.distances[0].len();
        if count == 1 || plan.distances.len() == 1 {
            return;
        }
        let (client, begins) = self.moment(plan, Time::ZERO);
        let first = self.0.random_range(0..count);
        let size = self.0.random_range(count / 2 + 1..count);
        plan.faults = vec![Fault {
            failure: self.pick(&[Failure::Crash, Failure::Hang]),
            nodes: (first..first + size).map(|node| node % count).collect(),
            client: Some(client),
            during: begins..begins + self.millis(1_000..=60_000),
        }];
    }
}
