//! Adds the other supported faults to a basic day, and the calls whose answers they can falsify.
//!
//! A fault at a random time rarely meets a call, so most begin around the start of one.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Caller, Draw, Ending, Form, Inspector, Plan, Request, SlowSpell};
use crate::history::{Failure, Fault, Kill, Patience, SECOND, Target, Time, ms};

impl Draw {
    pub(super) fn enrich(&mut self, plan: &mut Plan) {
        self.vary_requests(plan);
        if plan.faults.is_empty() && self.chance(0.8) {
            self.add_faults(plan);
        }
        if plan.distances.len() > 1 && self.chance(0.4) {
            let (client, at) = self.moment(plan, Time::ZERO);
            plan.closes.retain(|close| close.client != client);
            plan.kill = Some(Kill { client, at });
        }
        for _ in 0..10 {
            let caller = plan.callers.choose(&mut self.0).unwrap();
            if let Target::Keys(keys) = &caller.requests[0].target {
                let starts = caller.starts + self.millis(0..=2_000);
                plan.inspectors.push(Inspector {
                    client: caller.client,
                    key: keys[0].clone(),
                    starts,
                });
            }
        }
        if self.chance(0.01) {
            self.add_steady_load(plan);
        }
    }

    fn vary_requests(&mut self, plan: &mut Plan) {
        let form = self.pick(&[Form::Lock, Form::Lock, Form::MinimumHold, Form::Job]);
        let long_wait = Patience::Waits(self.millis(5_000..=30_000));
        for request in plan.callers.iter_mut().flat_map(|caller| &mut caller.requests) {
            if request.patience == Patience::Forever && self.chance(0.2) {
                request.patience = long_wait;
            }
            let is_one_key = matches!(&request.target, Target::Keys(keys) if keys.len() == 1);
            if is_one_key && request.form == Form::Lock {
                if request.patience == Patience::SingleAttempt {
                    request.form = form;
                } else if self.chance(0.1) {
                    request.ending = Ending::Transfer;
                }
            }
        }
    }

    /// A client, and a time at which one of its calls attempts, waits or holds.
    pub(super) fn moment(&mut self, plan: &Plan, earliest: Time) -> (usize, Time) {
        let caller = plan.callers.choose(&mut self.0).unwrap();
        let round_trip = 2 * *plan.distances[caller.client].iter().max().unwrap();
        let latest = self.pick(&[
            round_trip / 3,
            round_trip / 2,
            round_trip + caller.requests[0].hold,
            SECOND,
        ]);
        (
            caller.client,
            earliest.max(caller.starts + ms(1) + self.millis(0..=latest.as_millis() as u64)),
        )
    }

    /// One after the other, so that two minorities make no majority.
    fn add_faults(&mut self, plan: &mut Plan) {
        use Failure::*;
        let count = plan.distances[0].len();
        let mut earliest = Time::ZERO;
        for _ in 0..2 {
            let (client, begins) = self.moment(plan, earliest);
            let minority = self.0.random_range(1..=(count / 2).max(1));
            let (failure, client, size) = match self.0.random_range(0..8) {
                0 | 1 => (Hang, None, minority),
                2 => (LostReplies, None, minority),
                3..=5 => (self.pick(&[Crash, Hang]), Some(client), 1),
                _ => (self.pick(&[Crash, Hang, DataLoss, DataLoss]), None, count / 2 + 1),
            };
            let first = self.0.random_range(0..count);
            let nodes = (first..first + size).map(|node| node % count).collect();
            let longest = if 2 * size > count { 5_000 } else { 12_000 };
            let fault = Fault {
                failure,
                nodes,
                client,
                during: begins..begins + self.millis(100..=longest),
            };
            earliest = fault.without_vote().end + 5 * SECOND;
            plan.faults.push(fault);
        }
    }

    /// A hundred requests a second for free keys, before and in a slow spell. Some callers cancel
    /// before the reply.
    fn add_steady_load(&mut self, plan: &mut Plan) {
        let extra = self.millis(260..=320);
        plan.slow_spell = Some(SlowSpell { during: ms(2_200)..ms(12_000), extra, jitters: false });
        plan.faults.clear();
        plan.kill = None;
        plan.callers = (0..900)
            .map(|number| {
                let request = Request {
                    target: Target::Keys(vec![format!("steady-{number}")]),
                    form: Form::Lock,
                    patience: if self.chance(0.3) {
                        Patience::Cancels(ms(500))
                    } else {
                        Patience::SingleAttempt
                    },
                    hold: ms(1),
                    ignores_loss: false,
                    ending: Ending::Drop,
                };
                Caller {
                    client: 0,
                    starts: ms(10 * number),
                    requests: vec![request],
                    pause: Duration::ZERO,
                }
            })
            .collect();
    }
}
