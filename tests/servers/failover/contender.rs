//! Clients that hold one lock for as long as they can, and record when they did.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use clients::ms;
use harness::eventually;
use redquorum::Redlock;
use tokio::task::JoinSet;

use super::TIMEOUT;

/// From after the acquire returned until before the last successful `is_valid`, so an overlap of
/// two is certain.
#[derive(Clone, Copy, Debug)]
struct Hold {
    contender: usize,
    from: Instant,
    until: Instant,
}

/// The contenders for one lock. They stop when this is dropped.
#[derive(Default)]
pub struct Contenders {
    holds: Arc<Mutex<Vec<Hold>>>,
    tasks: JoinSet<()>,
}

impl Contenders {
    /// Adds a client that renews the lock until it is lost, and then waits for it again.
    pub fn add(&mut self, redlock: &Redlock) {
        let (contender, holds, redlock) = (self.tasks.len(), self.holds.clone(), redlock.clone());
        self.tasks.spawn(async move {
            loop {
                let guard = redlock.lock("k").wait_forever().await.expect("granted at last");
                let from = Instant::now();
                let index = {
                    let mut holds = holds.lock().expect("no panic");
                    holds.push(Hold { contender, from, until: from });
                    holds.len() - 1
                };
                while let (now, true) = (Instant::now(), guard.is_valid()) {
                    holds.lock().expect("no panic")[index].until = now;
                    tokio::time::sleep(ms(10)).await;
                }
            }
        });
    }

    /// Waits until the contender with this number has acquired the lock.
    pub async fn until_acquired_by(&self, contender: usize) {
        let has_held =
            || self.holds.lock().expect("no panic").iter().any(|hold| hold.contender == contender);
        eventually(TIMEOUT, &format!("contender {contender} acquires the lock"), has_held).await;
    }

    /// Whether two contenders have held the lock at the same time.
    pub fn overlapped(&self) -> bool {
        let holds = self.holds.lock().expect("no panic");
        holds.iter().any(|a| {
            holds.iter().any(|b| a.contender != b.contender && a.from < b.until && b.from < a.until)
        })
    }
}
