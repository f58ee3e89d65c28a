//! The instructions that a free lock takes on its caller's thread, as Valgrind counts them. Unlike
//! a rate, they hardly depend on the machine or its load.

use std::fmt::Write;
use std::io::ErrorKind;
use std::process::Command;

use harness::Server;
use redquorum_bench::goal::Goal;
use redquorum_bench::measure::runtime;
use redquorum_bench::settings::step;
use redquorum_bench::table::count;
use tokio::task::JoinSet;

use crate::Result;
use crate::releases::{Current, Previous, Release};

/// The first argument of the process that is counted.
pub const CHILD: &str = "--take-locks";

const TASKS: usize = 64;

/// The locks of each task in two runs. Their difference leaves out the start and the end.
const SHORT_RUN: usize = 5;
const LONG_RUN: usize = 45;

/// The table's row.
pub fn compare(server: &Server) -> Result<Vec<String>> {
    step("instructions");
    let mut cells = vec![format!("the caller's instructions, with one node and {TASKS} tasks")];
    match Command::new("valgrind").arg("--version").output() {
        Err(error) if error.kind() == ErrorKind::NotFound => cells.push("needs valgrind".into()),
        _ => {
            let previous = for_one_lock(Previous::NAME, server)?;
            let current = for_one_lock(Current::NAME, server)?;
            cells.extend([count(current), Goal::AtMost(24e3).judge(&[current]), count(previous)]);
        }
    }
    Ok(cells)
}

fn for_one_lock(release: &str, server: &Server) -> Result<f64> {
    let added = of_run(release, server, LONG_RUN)? - of_run(release, server, SHORT_RUN)?;
    let exact = added / (TASKS * (LONG_RUN - SHORT_RUN)) as f64;
    Ok((exact / 100.0).round() * 100.0)
}

/// The instructions of a child's main thread.
fn of_run(release: &str, server: &Server, locks: usize) -> Result<f64> {
    let folder = tempfile::tempdir()?;
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--separate-threads=yes"])
        .arg("--callgrind-out-file=profile")
        .arg(std::env::current_exe()?)
        .args([CHILD, release, &server.url(), &locks.to_string()])
        .current_dir(folder.path())
        .status()?;
    if !status.success() {
        return Err(format!("{release} under valgrind: {status}").into());
    }
    let profile = std::fs::read_to_string(folder.path().join("profile-01"))?;
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: "));
    Ok(total.ok_or("the profile has no total")?.parse()?)
}

pub fn child(arguments: &[String]) -> Result<()> {
    let [release, url, locks] = arguments else { return Err("expected RELEASE URL LOCKS".into()) };
    let tokio = runtime("current-thread");
    if release == Previous::NAME {
        tokio.block_on(take_locks::<Previous>(url, locks.parse()?))
    } else {
        tokio.block_on(take_locks::<Current>(url, locks.parse()?))
    }
}

async fn take_locks<R: Release>(url: &str, locks: usize) -> Result<()> {
    let client = R::connect(&[url.to_owned()]).await?;
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let client = client.clone();
        tasks.spawn(async move {
            let mut key = format!("count:{task}:");
            let stem = key.len();
            for number in 0..locks {
                key.truncate(stem);
                write!(key, "{number}").ok()?;
                client.acquire(&key).await?;
            }
            Some(())
        });
    }
    if tasks.join_all().await.contains(&None) {
        return Err("a free lock was refused".into());
    }
    client.close().await;
    Ok(())
}
