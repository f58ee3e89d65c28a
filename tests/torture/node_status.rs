//! What each client knows of its nodes. Each writes it down every 50 ms, for the process that makes
//! the faults.
//!
//! Some faults are noticed only by clients that knew the node before, and docs/safety.md promises
//! no more. So before such a fault, the run reads what the clients know. After it, it waits until
//! they have noticed the fault. The checks of the laws do not use this.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use redquorum::{Health, NodeVote, Redlock};

use super::history::Pen;
use super::time::{Nanos, Time};

/// What a client knows of one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeView {
    /// The time since which the client has been connected, with a look that is recent enough to
    /// count. Zero if it is not connected.
    pub since: Nanos,
    /// Whether the node's grants count.
    pub counts: bool,
    /// When the node was last in a restart delay, even while silent. That may be over before the
    /// run reads it.
    pub barred: Nanos,
    /// The id of the server's run. Empty until the client has seen one.
    pub run: String,
}

/// Writes what one client knows.
pub struct Notebook {
    file: PathBuf,
    time: Time,
    /// [`NodeView::since`] and [`NodeView::barred`] of each node.
    since: Vec<(Nanos, Nanos)>,
}

impl Notebook {
    /// The file of this process.
    pub fn new(folder: &Path, time: Time) -> Self {
        Self { file: file(folder, std::process::id()), time, since: Vec::new() }
    }

    /// Writes what the client knows now, and remarks each node that has just become unusable.
    pub fn write(&mut self, redlock: &Redlock, pen: &Pen) {
        let now = self.time.now();
        let nodes = redlock.nodes();
        self.since.resize(nodes.len(), (0, 0));
        let mut text = format!("{now}\n");
        for (node, (since, barred)) in nodes.iter().zip(&mut self.since) {
            let counts = node.vote == NodeVote::Counts;
            let seen = counts || matches!(node.vote, NodeVote::TooYoung { remaining: Some(_) });
            *since = match node.health == Health::Up && seen {
                false if *since > 0 => {
                    pen.remark(&format!("{} {}, {}", node.address, node.health, node.vote));
                    0
                }
                false => 0,
                true if *since == 0 => now,
                true => *since,
            };
            if seen && !counts {
                *barred = now;
            }
            let _ = writeln!(
                text,
                "{since} {counts} {barred} {}",
                node.run_id.as_deref().unwrap_or_default()
            );
        }
        // The file has to be whole at any moment, since it is read while it is written.
        let next = self.file.with_extension("next");
        fs::write(&next, text).expect("what is known is written");
        fs::rename(next, &self.file).expect("what is known is written");
    }
}

/// What the client in this process wrote last, and when. `None` until it has written.
pub fn read(folder: &Path, process: u32) -> Option<(Nanos, Vec<NodeView>)> {
    let text = fs::read_to_string(file(folder, process)).ok()?;
    let mut lines = text.lines();
    let at = lines.next()?.parse().expect("a time");
    let known = |line: &str| {
        let [since, counts, barred, run] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line:?}")
        };
        let (since, counts) = (since.parse().expect("a time"), counts == "true");
        NodeView { since, counts, barred: barred.parse().expect("a time"), run: run.to_owned() }
    };
    Some((at, lines.map(known).collect()))
}

fn file(folder: &Path, process: u32) -> PathBuf {
    folder.join(format!("{process}.known"))
}
