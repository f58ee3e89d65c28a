//! A client beside the nodes tries in a loop, while clients that are far away, or have another TTL,
//! wait for the same lock.

use std::time::Duration;

use super::{Caller, Draw, Form, Plan, Primitive, Workload};
use crate::history::{Patience, TTL, ms};

const NEAR_CLIENT: usize = 0;

impl Draw {
    pub(super) fn unequal_clients(&mut self, seed: u64) -> Plan {
        use {Form::*, Primitive::*};
        let nodes = self.pick(&[3, 3, 5]);
        let waiters = self.pick(&[1, 2, 2]);
        let far = ms(self.pick(&[20, 50, 100]));
        let has_near_node = self.chance(0.5);
        let routes =
            (0..nodes).map(|node| if has_near_node && node == 0 { Duration::ZERO } else { far });
        let mut distances = vec![routes.collect(); 1 + waiters];
        distances[NEAR_CLIENT] = vec![ms(self.pick(&[0, 1])); nodes];

        let mut workload = Workload {
            name: "k0".to_owned(),
            primitive: self.pick(&[
                OneKey(Lock),
                OneKey(Lock),
                OneKey(Fenced),
                Semaphore(1),
                Semaphore(2),
            ]),
            clients: 1 + waiters,
            patiences: vec![Patience::SingleAttempt],
            wait_in_steps: None,
            longest_hold: self.pick(&[10, 50]),
            requests: 0,
        };
        let pause = self.millis(5..=20);
        let mut callers =
            vec![Caller { client: NEAR_CLIENT, pause, ..self.caller(&mut workload, ms(0), 200) }];
        workload.patiences = vec![Patience::Forever];
        for client in 1..=waiters {
            let starts = self.millis(0..=500);
            callers.push(Caller { client, ..self.caller(&mut workload, starts, 4) });
        }

        let mut plan = Plan { seed, distances, callers, ..Plan::default() };
        // The allowances for faults assume the default TTL.
        if self.chance(0.5) {
            plan.ttls.insert(self.pick(&[NEAR_CLIENT, 1]), 3 * TTL);
        } else {
            self.enrich(&mut plan);
        }
        plan
    }
}
