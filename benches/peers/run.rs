//! The results of one comparison.

use redquorum_bench::results::{Contention, Row};

use crate::machine::Machine;

/// A whole run of one program.
#[derive(Debug)]
pub struct Run {
    /// The machine and the day.
    pub machine: Machine,
    /// How many rounds the figures are medians of.
    pub rounds: usize,
    /// Seconds that each client was measured for in each round.
    pub section: f64,
    /// The same for processes that contend.
    pub contention_section: f64,
    /// Uncontended cycles.
    pub rows: Vec<Row>,
    /// Processes that contend for one lock.
    pub contention: Vec<Contention>,
    /// Keys that stayed behind.
    pub leftovers: Vec<Leftover>,
}

/// Keys that one client left behind.
#[derive(Debug)]
pub struct Leftover {
    /// Which client.
    pub who: String,
    /// What happened before the count.
    pub after: String,
    /// How many attempts. Zero if this client cannot be brought into the situation.
    pub attempts: usize,
    /// How many of its keys were still on the nodes.
    pub keys: usize,
}

impl Run {
    /// The row of a client in a situation.
    pub fn row(&self, who: &str, situation: &str, nodes: usize, tasks: usize) -> Option<&Row> {
        self.rows.iter().find(|row| {
            (&*row.who, &*row.situation, row.nodes, row.tasks) == (who, situation, nodes, tasks)
        })
    }
}
