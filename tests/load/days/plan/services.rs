//! A small fleet that uses a few locks in one typical way. Independent draws seldom combine into
//! one of these.

use super::{Arrivals, Caller, Draw, Form, Plan, Primitive, Workload};
use crate::history::{Patience, Time, ms};

/// One way to use a lock.
struct Use {
    arrivals: Arrivals,
    calls: usize,
    patiences: &'static [Patience],
    longest_hold: u64,
    /// Whether something else keeps the lock for long.
    has_long_holder: bool,
}

const TRY: Patience = Patience::SingleAttempt;
const BRIEF: Patience = Patience::Waits(ms(300));
const LONG: Patience = Patience::Waits(ms(25_000));
const FOREVER: Patience = Patience::Forever;

const TIMERS: Use = Use {
    arrivals: Arrivals::Ticks,
    calls: 0,
    patiences: &[TRY],
    longest_hold: 1_500,
    has_long_holder: false,
};
const REFRESHES: Use = Use {
    arrivals: Arrivals::Random,
    calls: 40,
    patiences: &[TRY, TRY, TRY, BRIEF],
    longest_hold: 400,
    ..TIMERS
};
const STANDBYS: Use = Use { calls: 6, patiences: &[LONG], longest_hold: 20_000, ..REFRESHES };
const WEB_REQUESTS: Use = Use {
    arrivals: Arrivals::RoundRobin,
    calls: 60,
    patiences: &[BRIEF, BRIEF, FOREVER],
    longest_hold: 20,
    has_long_holder: true,
};
const FAN_OUT: Use =
    Use { arrivals: Arrivals::Batches, calls: 15, patiences: &[BRIEF], ..WEB_REQUESTS };

impl Draw {
    pub(super) fn services(&mut self, seed: u64) -> Plan {
        let nodes = self.pick(&[3, 3, 3, 5]);
        let clients = self.pick(&[2, 3, 3, 4, 12]);
        let distances = self.distances(clients + 1, nodes);
        let kind = self.pick(&[
            &TIMERS,
            &TIMERS,
            &REFRESHES,
            &STANDBYS,
            &WEB_REQUESTS,
            &FAN_OUT,
            &FAN_OUT,
        ]);
        let first = self.millis(2_000..=4_000);
        let callers =
            (0..4).flat_map(|number| self.service(kind, number, clients, first)).collect();
        Plan { seed, distances, callers, ..Plan::default() }
    }

    fn service(&mut self, kind: &Use, number: usize, clients: usize, first: Time) -> Vec<Caller> {
        use {Form::*, Primitive::*};
        let rare = self.pick(&[OneKey(Election), OneKey(Job), Semaphore(2), ReadWrite]);
        let mut workload = Workload {
            name: format!("k{number}"),
            primitive: self.pick(&[OneKey(Lock), OneKey(Lock), SeveralKeys, rare]),
            clients,
            patiences: kind.patiences.to_vec(),
            wait_in_steps: kind.has_long_holder.then_some(ms(self.pick(&[300, 1_000]))),
            longest_hold: kind.longest_hold,
            requests: 0,
        };
        let mut callers =
            if kind.has_long_holder { self.long_holders(&mut workload) } else { Vec::new() };
        let gap = self.pick(&[100, 250]);
        callers.extend(self.arrivals(&mut workload, kind.arrivals, first, kind.calls, gap));
        if self.chance(0.3) {
            // An operator's script, on a client of its own.
            workload.patiences = vec![FOREVER];
            let starts = first + self.millis(0..=500);
            callers.push(Caller { client: clients, ..self.caller(&mut workload, starts, 1) });
        }
        callers
    }
}
