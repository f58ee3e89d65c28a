//! Draws a day from a seed: within the supported conditions, and far below the nodes' capacity.

mod cut_off;
mod faults;
mod services;
mod sick;
mod unequal;

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::history::{Close, Failure, Fault, Form, Kill, NEVER, Patience, Target, Time, ms};

#[derive(Debug, Default)]
pub struct Plan {
    pub seed: u64,
    /// For each client, the time that a message takes to or from each node.
    pub distances: Vec<Vec<Duration>>,
    /// The clients that do not have the default TTL.
    pub ttls: BTreeMap<usize, Duration>,
    pub slow_spell: Option<SlowSpell>,
    pub faults: Vec<Fault>,
    /// See [`History::queues_moved_by`](crate::history::History::queues_moved_by).
    pub queues_moved_by: Option<Time>,
    pub kill: Option<Kill>,
    pub closes: Vec<Close>,
    pub callers: Vec<Caller>,
    pub inspectors: Vec<Inspector>,
    pub bug: Option<Bug>,
}

/// A fault that is planted between the callers and the library, in every tenth call, to show that
/// the checker finds it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// The release is sent a second late.
    LateRelease,
    /// The call gives up the lock that it has won, and says that it is held.
    YieldsToNobody,
}

#[derive(Clone, Debug)]
pub struct SlowSpell {
    pub during: Range<Time>,
    /// What is added to each distance, or with jitter the most that is.
    pub extra: Duration,
    pub jitters: bool,
}

/// A task that makes its requests one after the other.
#[derive(Debug)]
pub struct Caller {
    pub client: usize,
    pub starts: Time,
    pub requests: Vec<Request>,
    /// The pause after a refusal. After a grant there is none.
    pub pause: Duration,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub target: Target,
    pub form: Form,
    pub patience: Patience,
    pub hold: Duration,
    /// Whether the holder works until the last deadline that it has seen, even after a loss.
    pub ignores_loss: bool,
    pub ending: Ending,
}

/// What a holder does when its work is done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    Drop,
    Release,
    /// It works inside `run`, with `release_in_background`.
    Background,
    /// It takes the lock apart, resumes and releases it, and then tries to resume the same parts
    /// again.
    Transfer,
}

#[derive(Debug)]
pub struct Inspector {
    pub client: usize,
    pub key: String,
    pub starts: Time,
}

/// What the callers of one workload ask for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Primitive {
    OneKey(Form),
    SeveralKeys,
    Semaphore(usize),
    ReadWrite,
    /// Another key for each call.
    FreeKeys,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Arrivals {
    Random,
    Batches,
    RoundRobin,
    Loops,
    Ticks,
}

struct Workload {
    name: String,
    primitive: Primitive,
    clients: usize,
    /// Each request draws from these.
    patiences: Vec<Patience>,
    /// If set, the wait of writers and of requests for several keys, which would keep others out
    /// meanwhile.
    wait_in_steps: Option<Duration>,
    longest_hold: u64,
    requests: usize,
}

struct Draw(StdRng);

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut draw = Draw(StdRng::seed_from_u64(!seed));
        let mut plan;
        if seed % 20 == 1 {
            plan = draw.unequal_clients(seed);
        } else if seed % 100 == 2 {
            plan = draw.busy_fleet_with_sick_nodes(seed);
        } else {
            plan = if draw.chance(0.5) { Self::basic(seed) } else { draw.services(seed) };
            draw.enrich(&mut plan);
        }
        // A new kind of draw goes last, so that each seed keeps the rest of its day.
        for request in plan.callers.iter_mut().flat_map(|caller| &mut caller.requests) {
            if request.ending == Ending::Drop && draw.chance(0.5) {
                request.ending = Ending::Background;
            }
        }
        if seed % 20 == 15 {
            draw.sicken(&mut plan);
        } else if seed % 20 == 9 {
            draw.cut_a_client_off(&mut plan);
        }
        plan
    }

    /// A day with no other faults than a slow spell and restarts of a minority.
    pub fn basic(seed: u64) -> Self {
        let mut draw = Draw(StdRng::seed_from_u64(seed));
        let nodes = draw.pick(&[1, 3, 3, 5, 5]);
        let clients = draw.pick(&[1, 2, 3, 3, 5, 8, 15, 50]);
        let distances = draw.distances(clients, nodes);
        let slow_spell = draw.chance(0.4).then(|| draw.slow_spell());
        let faults = if nodes > 1 && draw.chance(0.3) { draw.restarts(nodes) } else { Vec::new() };
        let mut closes = Vec::new();
        if clients > 1 && draw.chance(0.3) {
            let client = draw.0.random_range(0..clients);
            closes.push(Close {
                client,
                at: draw.millis(0..=15_000),
                deadline: draw.millis(2_000..=5_000),
                ended: NEVER,
                is_clean: None,
            });
        }
        let callers =
            (0..draw.pick(&[1, 2, 3])).flat_map(|number| draw.workload(number, clients)).collect();
        Self { seed, distances, slow_spell, faults, closes, callers, ..Self::default() }
    }
}

impl Draw {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.0).unwrap()
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.0.random_bool(probability)
    }

    fn millis(&mut self, range: RangeInclusive<u64>) -> Duration {
        ms(self.0.random_range(range))
    }

    fn distances(&mut self, clients: usize, nodes: usize) -> Vec<Vec<Duration>> {
        let far = self.pick(&[1, 2, 10, 10, 20, 50]);
        let has_zones = self.chance(0.5);
        let mut distance = |client: usize, node: usize| match has_zones {
            true if client % 3 == node % 3 => Duration::ZERO,
            true => ms(far),
            false => self.millis(far.div_ceil(4)..=far),
        };
        (0..clients).map(|client| (0..nodes).map(|node| distance(client, node)).collect()).collect()
    }

    fn slow_spell(&mut self) -> SlowSpell {
        let begins = self.millis(0..=8_000);
        let ends = if self.chance(0.5) { NEVER } else { begins + self.millis(1_000..=20_000) };
        SlowSpell {
            during: begins..ends,
            extra: ms(self.pick(&[15, 25, 125, 400])),
            jitters: self.chance(0.4),
        }
    }

    /// Each begins only when the nodes of the last one vote again.
    fn restarts(&mut self, nodes: usize) -> Vec<Fault> {
        let mut begins = self.millis(0..=10_000);
        let restart = |_| {
            let down = begins..begins + self.millis(10..=5_000);
            begins = down.end + self.millis(16_000..=20_000);
            let first = self.0.random_range(0..nodes);
            let minority = (first..first + self.0.random_range(1..=nodes / 2))
                .map(|node| node % nodes)
                .collect();
            let failure = if self.chance(0.5) { Failure::DataLoss } else { Failure::Crash };
            Fault { failure, nodes: minority, client: None, during: down }
        };
        (0..2).map(restart).collect()
    }

    fn workload(&mut self, number: usize, clients: usize) -> Vec<Caller> {
        use {Arrivals::*, Form::*, Primitive::*};
        let permits = self.pick(&[1, 2, 5]);
        let form = self.pick(&[Fenced, Election, Job]);
        let primitives = [
            OneKey(Lock),
            OneKey(Lock),
            OneKey(form),
            SeveralKeys,
            Semaphore(permits),
            ReadWrite,
            FreeKeys,
        ];
        let limit = ms(self.pick(&[1, 30, 300, 300, 1_000, 3_000]));
        let (single, waits, cancels) =
            (Patience::SingleAttempt, Patience::Waits(limit), Patience::Cancels(limit));
        let patiences: [&[Patience]; 7] = [
            &[single],
            &[single, single, single, Patience::Forever],
            &[Patience::Forever],
            &[waits],
            &[waits, waits, waits, waits, waits, waits, waits, Patience::Forever],
            &[cancels, cancels, cancels, Patience::Forever],
            &[single, waits, cancels, Patience::Forever],
        ];
        let mut workload = Workload {
            name: format!("k{number}"),
            primitive: self.pick(&primitives),
            clients: if self.chance(0.7) { clients } else { self.0.random_range(1..=clients) },
            patiences: self.pick(&patiences).to_vec(),
            wait_in_steps: self.chance(0.5).then_some(limit),
            longest_hold: self.pick(&[5, 50, 50, 500]),
            requests: 0,
        };
        let mut callers = Vec::new();
        if workload.primitive != FreeKeys && self.chance(0.5) {
            callers = self.long_holders(&mut workload);
        }
        let first = self.millis(0..=4_000);
        let count = self.pick(&[15, 60, 200]);
        let gap = self.pick(&[5, 20, 50, 250]);
        let arrivals = self.pick(&[Random, Batches, RoundRobin, Loops, Ticks]);
        callers.extend(self.arrivals(&mut workload, arrivals, first, count, gap));
        callers
    }

    fn long_holders(&mut self, workload: &mut Workload) -> Vec<Caller> {
        use Primitive::*;
        let mut callers = Vec::new();
        let starts = self.millis(0..=2_000);
        for _ in 0..if let Semaphore(permits) = workload.primitive { permits } else { 1 } {
            let mut caller = self.caller(workload, starts, 1);
            caller.requests[0].patience = Patience::Forever;
            caller.requests[0].hold = self.millis(2_000..=60_000);
            // Keeps only some callers out, so that the others meet those that wait.
            match workload.primitive {
                SeveralKeys => {
                    caller.requests[0].target = Target::Keys(vec![format!("{}b", workload.name)])
                }
                ReadWrite if self.chance(0.5) => {
                    caller.requests[0].target = Target::Read(workload.name.clone())
                }
                _ => {}
            }
            callers.push(caller);
        }
        callers
    }

    /// About `count` calls from `now` on, `gap` milliseconds apart unless they come together.
    fn arrivals(
        &mut self,
        workload: &mut Workload,
        arrivals: Arrivals,
        mut now: Time,
        count: usize,
        gap: u64,
    ) -> Vec<Caller> {
        use Arrivals::*;
        let mut callers = Vec::new();
        match arrivals {
            Random => callers.extend((0..count).map(|_| {
                now += self.millis(0..=2 * gap);
                self.caller(workload, now, 1)
            })),
            Batches => {
                let size = self.pick(&[5, 15, 50]);
                let batch = |call: usize| now + ms(5_000) * (call / size % 5) as u32;
                callers.extend(
                    (0..count.min(5 * size)).map(|call| self.caller(workload, batch(call), 1)),
                );
            }
            RoundRobin => callers.extend((0..count).map(|call| Caller {
                client: call % workload.clients,
                ..self.caller(workload, now + ms(gap) * call as u32, 1)
            })),
            Loops => {
                for _ in 0..self.pick(&[2, 3, 8]) {
                    let starts = now + self.millis(0..=500);
                    let mut caller = self.caller(workload, starts, count / 4);
                    let patience = caller.requests[0].patience;
                    caller.requests.iter_mut().for_each(|request| request.patience = patience);
                    callers.push(caller);
                }
            }
            Ticks => {
                for tick in 0..10 {
                    for client in 0..workload.clients.min(9) {
                        let starts = now + ms(2_000) * tick + self.millis(0..=1);
                        callers.push(Caller { client, ..self.caller(workload, starts, 1) });
                    }
                }
            }
        }
        callers
    }

    fn caller(&mut self, workload: &mut Workload, starts: Time, requests: usize) -> Caller {
        Caller {
            client: self.0.random_range(0..workload.clients),
            starts,
            requests: (0..requests).map(|_| self.request(workload)).collect(),
            pause: self.millis(1..=100),
        }
    }

    fn request(&mut self, workload: &mut Workload) -> Request {
        workload.requests += 1;
        let name = workload.name.clone();
        let target = match workload.primitive {
            Primitive::OneKey(_) => Target::Keys(vec![name]),
            Primitive::SeveralKeys => {
                let keys = self.pick(&["a", "b", "ab", "ab", "ab", "abc"]);
                Target::Keys(keys.chars().map(|key| format!("{name}{key}")).collect())
            }
            Primitive::Semaphore(permits) => Target::Permit { name, permits },
            Primitive::ReadWrite if self.chance(0.5) => Target::Read(name),
            Primitive::ReadWrite => Target::Write(name),
            Primitive::FreeKeys => Target::Keys(vec![format!("{name}:{}", workload.requests)]),
        };
        let patience = match workload.wait_in_steps {
            Some(limit) if target.is_taken_in_steps() => Patience::Waits(limit),
            _ => self.pick(&workload.patiences),
        };
        Request {
            target,
            form: if let Primitive::OneKey(form) = workload.primitive { form } else { Form::Lock },
            patience,
            hold: self.millis(1..=workload.longest_hold),
            ignores_loss: self.chance(0.5),
            ending: if self.chance(0.5) { Ending::Release } else { Ending::Drop },
        }
    }
}
