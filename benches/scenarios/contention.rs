//! Processes that contend for one lock, with the wait queue and by retrying.

use redquorum_bench::contention::{HOLD, PROCESSES, QUEUED, RETRY, TASKS, measure};
use redquorum_bench::nodes::Nodes;
use redquorum_bench::settings::Settings;
use redquorum_bench::table;

pub fn run(settings: &Settings) -> crate::Outcome {
    println!("{PROCESSES} processes of {TASKS} tasks, each holding the lock for {HOLD:?}");
    let clients = [QUEUED, RETRY].map(|who| (who, PROCESSES, TASKS));
    println!("{}", table::contention(&measure(&Nodes::start()?, &clients, HOLD, settings)?));
    Ok(())
}
