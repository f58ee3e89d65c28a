//! The process whose instructions are counted. It warms up, and then makes its calls between two
//! marks.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use redquorum_bench::measure::runtime;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::Result;
use crate::releases::{Call, Current, Previous, Release};
use crate::times::ORDINARY_PAUSE;

/// The first argument of that process.
pub const CHILD: &str = "--counted";

/// The name of [`mark`].
pub const MARK: &str = "previous::counted::mark";

#[derive(Clone, Copy)]
enum Work {
    Peak(Call),
    /// With a pause after each call.
    Ordinary(Call),
    LeadersSteps,
    /// Each task is a timer with an interval of one second.
    Ticks,
}

pub struct Workload {
    work: Work,
    pub nodes: usize,
    pub tasks: usize,
    calls_of_each_task: usize,
}

pub const WORKLOADS: [Workload; 10] = [
    Workload { work: Work::Peak(Call::Run), nodes: 1, tasks: 1, calls_of_each_task: 1_000 },
    Workload { work: Work::Peak(Call::Run), nodes: 1, tasks: 64, calls_of_each_task: 60 },
    Workload { work: Work::Peak(Call::Run), nodes: 5, tasks: 1, calls_of_each_task: 400 },
    Workload { work: Work::Peak(Call::Run), nodes: 5, tasks: 64, calls_of_each_task: 40 },
    Workload { work: Work::Peak(Call::ToCompletion), nodes: 5, tasks: 64, calls_of_each_task: 40 },
    Workload { work: Work::Peak(Call::Nested), nodes: 5, tasks: 64, calls_of_each_task: 20 },
    Workload {
        work: Work::Ordinary(Call::ToCompletion),
        nodes: 5,
        tasks: 1,
        calls_of_each_task: 200,
    },
    Workload { work: Work::Peak(Call::Blocking), nodes: 5, tasks: 1, calls_of_each_task: 400 },
    Workload { work: Work::LeadersSteps, nodes: 5, tasks: 1, calls_of_each_task: 10_000 },
    Workload { work: Work::Ticks, nodes: 5, tasks: 8, calls_of_each_task: 12 },
];

impl Workload {
    pub fn name(&self) -> String {
        match self.work {
            Work::Peak(call) => call.name().to_owned(),
            Work::Ordinary(call) => format!("{}, 10 ms apart", call.name()),
            Work::LeadersSteps => "a step of `lead`".to_owned(),
            Work::Ticks => "a run of `every`".to_owned(),
        }
    }

    pub fn calls(&self) -> usize {
        self.tasks * self.calls_of_each_task
    }

    pub fn suits_previous_release(&self) -> bool {
        matches!(self.work, Work::Peak(_) | Work::Ordinary(_))
    }
}

#[inline(never)]
fn mark() {
    std::hint::black_box(MARK);
}

pub fn child(arguments: &[String]) -> Result<()> {
    let [release, number, urls @ ..] = arguments else {
        return Err("expected RELEASE WORKLOAD URL…".into());
    };
    let workload = WORKLOADS.get(number.parse::<usize>()?).ok_or("no such workload")?;
    runtime("current-thread").block_on(async {
        let (call, pause) = match workload.work {
            Work::Peak(call) => (call, Duration::ZERO),
            Work::Ordinary(call) => (call, ORDINARY_PAUSE),
            Work::LeadersSteps | Work::Ticks => return run_loops(workload, urls).await,
        };
        if release == Previous::NAME {
            make_calls(Previous::connect(urls, call).await?, workload, pause).await
        } else {
            make_calls(Current::connect(urls, call).await?, workload, pause).await
        }
    })
}

async fn make_calls(client: impl Release, workload: &Workload, pause: Duration) -> Result<()> {
    for calls in [workload.calls_of_each_task / 4, workload.calls_of_each_task] {
        let mut tasks = JoinSet::new();
        for task in 0..workload.tasks {
            let client = client.clone();
            tasks.spawn(async move {
                let mut key = format!("count:{task}:");
                let stem = key.len();
                for number in 0..calls {
                    key.truncate(stem);
                    write!(key, "{number}").ok()?;
                    client.acquire(&key).await?;
                    if !pause.is_zero() {
                        tokio::time::sleep(pause).await;
                    }
                }
                Some(())
            });
        }
        if tasks.join_all().await.contains(&None) {
            return Err("a free lock was refused".into());
        }
        mark();
    }
    client.close().await;
    Ok(())
}

async fn run_loops(workload: &Workload, urls: &[String]) -> Result<()> {
    let client = Current::connect(urls, Call::Run).await?;
    let finished = Arc::new(Semaphore::new(0));
    for task in 0..workload.tasks {
        let finished = finished.clone();
        let work = async move || {
            finished.add_permits(1);
            Ok::<_, redquorum::Error>(())
        };
        let (name, second) = (format!("loop:{task}"), Duration::from_secs(1));
        if let Work::Ticks = workload.work {
            tokio::spawn(client.redlock.lock(name).every(second, async move |_| work().await));
        } else {
            let candidate = client.redlock.election(name).campaign("bench");
            tokio::spawn(candidate.lead(5 * second, async move |_| work().await));
        }
    }

    for calls in [workload.calls(); 2] {
        finished.acquire_many(calls.try_into()?).await?.forget();
        mark();
    }
    client.close().await;
    Ok(())
}
