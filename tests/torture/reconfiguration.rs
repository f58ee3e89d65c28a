//! A change of nodes in a run: all clients go from three nodes over five to three others, and back,
//! again and again.
//!
//! The run names the step in a file, and waits until every client has taken it. A client that is
//! started again begins with this step. With `REDQUORUM_TORTURE_HASTY=1`, the run does not wait,
//! and the checker should find broken laws.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redquorum::{ChangeError, Redlock};

use super::history::Pen;
use super::run::CLIENTS;
use super::{TTL, ms};

/// The lists, as places in the row of all nodes.
pub const LISTS: [&[usize]; 3] = [&[0, 1, 2], &[0, 1, 2, 3, 4], &[2, 3, 4]];

/// The present list and the next one in each step. The last step leads to the first.
const STEPS: [(usize, Option<usize>); 8] = [
    (0, None),
    (0, Some(1)),
    (1, None),
    (1, Some(2)),
    (2, None),
    (2, Some(1)),
    (1, None),
    (1, Some(0)),
];

/// The present list and the next one in a step.
pub fn lists(step: usize, nodes: &[String]) -> (Vec<String>, Vec<String>) {
    let (present, next) = STEPS[step % STEPS.len()];
    let urls = |list: usize| LISTS[list].iter().map(|node| nodes[*node].clone()).collect();
    (urls(present), next.map(urls).unwrap_or_default())
}

/// The step that all clients are to take. `None` if the nodes do not change.
pub fn asked(folder: &Path) -> Option<usize> {
    read(&folder.join("step"))
}

fn read(file: &Path) -> Option<usize> {
    fs::read_to_string(file).ok()?.parse().ok()
}

/// Files are read while they are written, so they have to be whole at any moment.
fn write(file: &Path, step: usize) {
    let next = file.with_extension("next");
    fs::write(&next, step.to_string()).expect("a step is written");
    fs::rename(next, file).expect("a step is written");
}

fn taken(folder: &Path, place: usize) -> PathBuf {
    folder.join(format!("step{place}"))
}

/// Takes the steps with a client, until the run is over. It begins with `step`.
pub async fn follow(
    redlock: Redlock,
    nodes: Vec<String>,
    folder: PathBuf,
    place: usize,
    mut step: usize,
    pen: Pen,
) {
    write(&taken(&folder, place), step);
    while !folder.join("over").exists() {
        if asked(&folder) <= Some(step) {
            tokio::time::sleep(ms(20)).await;
            continue;
        }
        let (present, next) = lists(step + 1, &nodes);
        pen.remark(&format!("begins step {}", step + 1));
        let changed = redlock.change_nodes(present, next).await;
        pen.remark(&format!("step {}: {changed:?}", step + 1));
        match changed {
            Ok(()) => {
                step += 1;
                write(&taken(&folder, place), step);
            }
            // The nodes are away.
            Err(ChangeError::Unusable(_) | ChangeError::NoVotes { .. }) => {}
            Err(error) => panic!("{error:#}"),
        }
    }
}

/// Names one step after the other.
pub struct Changes(Arc<AtomicBool>, JoinHandle<usize>);

impl Changes {
    /// Clients that are started from now on know the first step.
    pub fn begin(folder: &Path) -> Self {
        let (over, folder) = (Arc::new(AtomicBool::new(false)), folder.to_owned());
        write(&folder.join("step"), 0);
        let stop = over.clone();
        let hasty = super::settings::is_on("HASTY");
        let naming = thread::spawn(move || {
            let mut step = 0;
            loop {
                while !hasty && (0..CLIENTS).any(|place| read(&taken(&folder, place)) < Some(step))
                {
                    if stop.load(Ordering::Relaxed) {
                        return step;
                    }
                    thread::sleep(ms(10));
                }
                // The locks of clients that were killed end with their TTL.
                thread::sleep(TTL);
                if stop.load(Ordering::Relaxed) {
                    return step;
                }
                step += 1;
                write(&folder.join("step"), step);
            }
        });
        Self(over, naming)
    }

    /// Names no further step. Returns how many were taken.
    pub fn end(self) -> usize {
        self.0.store(true, Ordering::Relaxed);
        self.1.join().expect("no panic")
    }
}

/// The least number of steps in a run of this length: a whole change there and back takes eight.
pub fn expected(length: Duration) -> usize {
    (length.as_secs() / 30) as usize
}
