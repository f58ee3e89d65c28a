//! The child processes of these scenarios. Each prints lines of numbers.

use std::process::Stdio;
use std::time::Instant;

use futures::future::try_join_all;
use harness::ServerSet;
use redquorum::{AcquireError, Redlock};
use rustix::time::{ClockId, clock_gettime};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use super::{Fallible, SHORT_TTL, connect, ms};

/// The first argument of such a process.
pub const NAME: &str = "primitives-worker";

pub(super) fn spawn(cluster: &ServerSet, role: &str, number: u64) -> Fallible<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([NAME, role, &number.to_string()]).args(cluster.urls());
    Ok(command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?)
}

/// Runs this many processes, and returns their lines in sorted order.
pub(super) async fn gather(
    cluster: &ServerSet,
    processes: usize,
    role: &str,
    number: u64,
) -> Fallible<Vec<Vec<u64>>> {
    let children = (0..processes).map(|_| spawn(cluster, role, number)).collect::<Fallible<Vec<_>>>()?;
    let mut lines = Vec::new();
    for output in try_join_all(children.into_iter().map(Child::wait_with_output)).await? {
        if !output.status.success() {
            return Err(format!("a worker failed: {}", output.status).into());
        }
        for line in String::from_utf8(output.stdout)?.lines() {
            lines.push(line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?);
        }
    }
    lines.sort();
    Ok(lines)
}

pub fn run(arguments: &[String]) -> crate::Outcome {
    let [role, number, urls @ ..] = arguments else { return Err("a role and a number are missing".into()) };
    let number = number.parse()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let redlock = connect(urls.to_vec()).await?;
        match role.as_str() {
            "pairs" => drop(try_join_all((0..2).map(|_| pairs(&redlock, number))).await?),
            "once" => drop(try_join_all((0..number).map(|period| once(&redlock, period))).await?),
            _ => {
                let campaign = redlock.election(number.to_string()).campaign("child").ttl(SHORT_TTL);
                campaign.with(async |_| sleep(ms(60_000)).await).await?;
            }
        }
        Ok(())
    })
}

/// Locks random pairs of ten keys. Prints key, start and end of each hold, and an empty line for a timeout.
async fn pairs(redlock: &Redlock, millis: u64) -> Fallible<()> {
    let now = || {
        let time = clock_gettime(ClockId::Monotonic);
        time.tv_sec * 1_000_000_000 + time.tv_nsec
    };
    let began = Instant::now();
    while began.elapsed() < ms(millis) {
        let first = rand::random_range(0..10);
        let keys = [first, (first + rand::random_range(1..10)) % 10].map(|key: u8| key.to_string());
        match redlock.lock_all(&keys).await {
            Ok(guard) => {
                let from = now();
                sleep(ms(1)).await;
                keys.iter().for_each(|key| println!("{key} {from} {}", now()));
                guard.release().await?;
            }
            Err(AcquireError::TimedOut { .. }) => println!(),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Starts a period's job up to 2 s late, and prints the period if it ran here. To save time, twenty jobs share the
/// periods; those of one job are 2.5 s apart. In every fourth period, nobody is late.
async fn once(redlock: &Redlock, period: u64) -> Fallible<()> {
    let late = if period.is_multiple_of(4) { 0 } else { rand::random_range(0..2_000) };
    sleep(ms(125 * period + late)).await;
    let job = async |_: &_| {
        println!("{period}");
        sleep(ms(20)).await;
        Ok::<_, ()>(())
    };
    let _ = redlock.lock(format!("job:{}", period % 20)).once(period.to_string(), ms(600_000), job).await?;
    Ok(())
}
