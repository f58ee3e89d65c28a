//! Processes that contend for one lock on five real servers.
//!
//! Every task notes when it asked, when it was granted and when it called release, on the machine's
//! own clock. From these times the parent process computes the figures, and finds out whether two
//! holds overlap. It does not ask the libraries. A task that still waits at the end counts with the
//! time that it has waited so far.

use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::locker::Locker;
use crate::nodes::N;
use crate::nodes::Nodes;
use crate::ours::{How, Ours};
use crate::results::{Contention, OURS, Turns, median};
use crate::settings::Settings;

/// How many processes contend.
pub const PROCESSES: usize = 4;
/// How many tasks in each.
pub const TASKS: usize = 2;
/// How long each holds the lock.
pub const HOLD: Duration = Duration::from_millis(1);
/// Fewer than for other figures, because each is ten times as long.
pub const ROUNDS: usize = 3;

/// This library, with waiting in the queue.
pub const QUEUED: &str = OURS;

/// The argument that makes this program a contender. See [`worker`].
pub const WORKER: &str = "contender";

/// The time for connecting and the first handshakes, on a machine that does other things as well.
const SETTING_OUT: Duration = Duration::from_millis(1_200);
/// Shares are compared only over the time in which all tasks contend.
const RUN_IN: f64 = 0.1;

/// Measures clients in turn, round after round, each with this number of processes and tasks.
pub fn measure(
    nodes: &Nodes,
    clients: &[(&str, usize, usize)],
    hold: Duration,
    settings: &Settings,
) -> Result<Vec<Contention>, String> {
    let mut contentions: Vec<Contention> = clients
        .iter()
        .map(|(who, processes, tasks)| Contention {
            who: (*who).to_owned(),
            processes: *processes,
            tasks: *tasks,
            hold: u64::try_from(hold.as_micros()).unwrap_or(u64::MAX),
            rounds: Vec::new(),
            timeline: Vec::new(),
        })
        .collect();
    for round in 0..ROUNDS {
        for contention in &mut contentions {
            run(nodes, contention, round, settings.contention)?;
        }
    }
    Ok(contentions)
}

/// One acquisition, in nanoseconds on the machine's steady clock.
#[derive(Clone, Copy)]
struct Hold {
    task: usize,
    asked: u64,
    granted: u64,
    released: u64,
}

fn run(
    nodes: &Nodes,
    contention: &mut Contention,
    round: usize,
    time: Duration,
) -> Result<(), String> {
    let before = commands(nodes);
    let start = now() + nanos(SETTING_OUT);
    let end = start + nanos(time);
    // A key that a client leaves behind lives for a TTL. It must not block the next client.
    let key = format!("bench:{}:{}:{round}", contention.who, contention.processes);
    let program = std::env::current_exe()
        .map_err(|error| format!("the path of this program is unknown: {error}"))?;
    let children: Vec<Child> = (0..contention.processes)
        .map(|process| {
            Command::new(&program)
                .args([WORKER, &contention.who, &nodes.urls(N).join(","), &key])
                .args([contention.tasks.to_string(), (process * contention.tasks).to_string()])
                .args([contention.hold.to_string(), start.to_string(), end.to_string()])
                .stdout(Stdio::piped())
                .spawn()
        })
        .collect::<Result<_, _>>()
        .map_err(|error| format!("starting a contender: {error}"))?;
    let (mut holds, mut waiting) = (Vec::new(), Vec::new());
    for child in children {
        let output = child
            .wait_with_output()
            .map_err(|error| format!("waiting for a contender: {error}"))?;
        if !output.status.success() {
            return Err(format!("a contender of {} failed", contention.who));
        }
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            let numbers: Vec<u64> =
                line.split(' ').map_while(|number| number.parse().ok()).collect();
            match numbers[..] {
                [task, asked, granted, released] => {
                    holds.push(Hold { task: task as usize, asked, granted, released })
                }
                [_, asked] => waiting.push(asked),
                _ => return Err(format!("a contender of {} said {line:?}", contention.who)),
            }
        }
    }
    let commands = commands(nodes).saturating_sub(before);
    holds.sort_by_key(|hold| hold.granted);
    let run_in = (nanos(time) as f64 * RUN_IN) as u64;
    let all = Holds { from: start + run_in, to: end - run_in / 2, end, commands, holds, waiting };
    contention.timeline = all.timeline(start);
    contention.rounds.push(all.turns(contention.tasks, contention.processes));
    Ok(())
}

/// What all contenders noted in one round.
struct Holds {
    from: u64,
    to: u64,
    end: u64,
    commands: u64,
    holds: Vec<Hold>,
    /// When the tasks asked that were not granted the lock.
    waiting: Vec<u64>,
}

impl Holds {
    fn turns(&self, tasks: usize, processes: usize) -> Turns {
        let steady: Vec<Hold> = self
            .holds
            .iter()
            .copied()
            .filter(|hold| hold.granted >= self.from && hold.granted < self.to)
            .collect();
        let gaps =
            sorted(steady.windows(2).map(|pair| pair[1].granted.saturating_sub(pair[0].released)));
        let waits = sorted(steady.iter().map(|hold| hold.granted - hold.asked));
        // A task that was granted too late to count, or never, has starved as well.
        let late = self
            .holds
            .iter()
            .filter(|hold| hold.asked < self.to)
            .map(|hold| hold.granted - hold.asked);
        let never = self.waiting.iter().map(|asked| self.end.saturating_sub(*asked));
        Turns {
            rate: steady.len() as f64 / (self.to - self.from) as f64 * 1e9,
            wait_p50: at(&waits, 0.5) / 1e6,
            wait_p99: at(&waits, 0.99) / 1e6,
            longest: late.chain(never).max().unwrap_or_default() as f64 / 1e6,
            jain: jain(steady.iter().map(|hold| hold.task), tasks * processes),
            jain_processes: jain(steady.iter().map(|hold| hold.task / tasks), processes),
            gap_p50: at(&gaps, 0.5) / 1e3,
            gap_p99: at(&gaps, 0.99) / 1e3,
            commands: self.commands as f64 / self.holds.len().max(1) as f64,
            overlaps: self
                .holds
                .windows(2)
                .filter(|pair| pair[0].released > pair[1].granted)
                .count() as u64,
            waiting: self.waiting.len() as u64,
        }
    }

    /// Every wait. If there are too many to draw, some are left out, but never the longest.
    fn timeline(&self, start: u64) -> Vec<(f64, f64)> {
        const MOST: usize = 1_500;
        let waits = sorted(self.holds.iter().map(|hold| hold.granted - hold.asked));
        let long = at(&waits, 0.99) as u64;
        let every = self.holds.len().div_ceil(MOST).max(1);
        let drawn = self
            .holds
            .iter()
            .enumerate()
            .filter(|(number, hold)| number % every == 0 || hold.granted - hold.asked > long);
        let point = |granted: u64, asked: u64| {
            (granted.saturating_sub(start) as f64 / 1e9, granted.saturating_sub(asked) as f64 / 1e6)
        };
        drawn
            .map(|(_, hold)| point(hold.granted, hold.asked))
            .chain(self.waiting.iter().map(|asked| point(self.end, *asked)))
            .collect()
    }
}

/// Jain's index of fairness over the shares of `many`: (Σx)² / (n Σx²).
fn jain(who: impl Iterator<Item = usize>, many: usize) -> f64 {
    let mut counts = vec![0.0_f64; many];
    who.for_each(|who| counts[who] += 1.0);
    let (sum, squares) =
        (counts.iter().sum::<f64>(), counts.iter().map(|count| count * count).sum::<f64>());
    if sum > 0.0 { sum * sum / (many as f64 * squares) } else { 0.0 }
}

fn sorted(numbers: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

fn at(sorted: &[u64], share: f64) -> f64 {
    let index = ((sorted.len() as f64 * share) as usize).min(sorted.len().saturating_sub(1));
    sorted.get(index).map_or(0.0, |number| *number as f64)
}

/// The number of commands sent to the nodes: scripts, native compare-and-deletes, plain sets and
/// pings. A script that hands a key over makes a set of its own, which is not counted: each such
/// script publishes once.
fn commands(nodes: &Nodes) -> u64 {
    let count = |names: &[&str]| -> u64 {
        let of = |name: &str| {
            nodes.healthy().iter().map(|server| server.commandstats(name)).sum::<u64>()
        };
        names.iter().map(|name| of(name)).sum()
    };
    count(&["evalsha", "eval", "delifeq", "delex", "set", "msetex", "ping"])
        .saturating_sub(count(&["publish"]))
}

impl Contention {
    /// The median over the rounds.
    pub fn median(&self, of: impl Fn(&Turns) -> f64) -> f64 {
        median(self.rounds.iter().map(of).collect())
    }
}

/// A contender. The program runs this if its first argument is [`WORKER`].
///
/// `other` runs a client that this crate does not know, given its name and the addresses of the
/// nodes.
pub fn worker(
    arguments: &[String],
    other: impl AsyncFnOnce(&str, &[String], &Shift) -> Result<Vec<String>, String>,
) -> Result<(), String> {
    let [who, urls, key, numbers @ ..] = arguments else {
        return Err("too few arguments".to_owned());
    };
    let numbers: Vec<u64> = numbers.iter().map_while(|number| number.parse().ok()).collect();
    let [tasks, first, hold, start, end] = numbers[..] else {
        return Err("five numbers expected".to_owned());
    };
    let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    let shift =
        Shift { key: key.clone(), tasks, first, hold: Duration::from_micros(hold), start, end };
    let runtime = crate::measure::runtime("current-thread");
    let notes = runtime.block_on(async {
        match who.as_str() {
            QUEUED => {
                let ours =
                    Ours::connect(&urls, How::Plain).await.map_err(|error| error.to_string())?;
                let notes = shift.work(ours.clone()).await;
                ours.close().await;
                Ok(notes)
            }
            name => other(name, &urls, &shift).await,
        }
    })?;
    let mut out = std::io::stdout().lock();
    for note in notes {
        writeln!(out, "{note}").map_err(|error| format!("the parent does not read: {error}"))?;
    }
    // A thread of another client may still wait for the lock, and would keep the process alive.
    std::process::exit(0)
}

/// The settings of one contender.
pub struct Shift {
    key: String,
    tasks: u64,
    first: u64,
    hold: Duration,
    start: u64,
    end: u64,
}

impl Shift {
    /// The notes of all tasks, a line each: task, asked, granted, released. A task that still waits
    /// has only the first two.
    pub async fn work<L: Locker>(&self, locker: L) -> Vec<String> {
        let (start, end, hold) = (self.start, self.end, self.hold);
        let tasks = (self.first..self.first + self.tasks).map(|task| {
            let (locker, key) = (locker.clone(), self.key.clone());
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_nanos(start.saturating_sub(now()))).await;
                let mut notes = Vec::new();
                while now() < end {
                    let asked = now();
                    let left = Duration::from_nanos(end.saturating_sub(asked));
                    match tokio::time::timeout(left, locker.acquire(&key)).await {
                        Ok(Some(held)) => {
                            let granted = now();
                            // A sleep of tokio would last one or two milliseconds longer.
                            let until = Instant::now() + hold;
                            while Instant::now() < until {
                                std::hint::spin_loop();
                            }
                            let released = now();
                            locker.release(held).await;
                            notes.push(format!("{task} {asked} {granted} {released}"));
                        }
                        Ok(None) => tokio::task::yield_now().await,
                        Err(_) => notes.push(format!("{task} {asked}")),
                    }
                }
                notes
            })
        });
        let mut all = Vec::new();
        for task in tasks.collect::<Vec<_>>() {
            all.extend(
                task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())),
            );
        }
        all
    }
}

/// Waits as a client without a queue does: it asks again after a random pause, which doubles from
/// the shortest to the longest.
#[derive(Clone)]
pub struct Retrying<L> {
    /// A client that makes one attempt.
    pub once: L,
    /// The first pause.
    pub least_ms: u64,
    /// The longest pause.
    pub most_ms: u64,
}

impl<L: Locker> Locker for Retrying<L> {
    type Held = L::Held;

    async fn acquire(&self, key: &str) -> Option<L::Held> {
        let mut pause = Duration::from_millis(self.least_ms);
        loop {
            if let Some(held) = self.once.acquire(key).await {
                return Some(held);
            }
            tokio::time::sleep(pause.mul_f64(rand::random::<f64>())).await;
            pause = (pause * 2).min(Duration::from_millis(self.most_ms));
        }
    }

    async fn release(&self, held: L::Held) {
        self.once.release(held).await;
    }
}

fn nanos(duration: Duration) -> u64 {
    duration.as_nanos().try_into().unwrap_or(u64::MAX)
}

fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}
