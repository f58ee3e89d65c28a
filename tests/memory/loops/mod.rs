//! The loops that run until their client closes.

mod every;
mod lead;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use harness::LogCapture;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(10);
const DEADLINE: Duration = Duration::from_secs(60);

/// One step of a leader, or one run of a job.
#[derive(Clone, Debug)]
struct Entry {
    host: &'static str,
    /// The term, or the period.
    number: u64,
    began: Instant,
    /// When it has finished, or was dropped.
    ended: Option<Instant>,
    is_finished: bool,
}

/// The work of all instances.
#[derive(Clone, Default)]
struct Journal(Arc<Mutex<Vec<Entry>>>);

impl Journal {
    /// Records work, which must overlap with no other.
    async fn record<T>(&self, host: &'static str, number: u64, work: impl Future<Output = T>) -> T {
        struct Running<'a>(&'a Journal, usize);

        impl Drop for Running<'_> {
            fn drop(&mut self) {
                self.0.0.lock().unwrap()[self.1].ended = Some(Instant::now());
            }
        }

        let running = {
            let mut entries = self.0.lock().unwrap();
            let began = Instant::now();
            entries.push(Entry { host, number, began, ended: None, is_finished: false });
            Running(self, entries.len() - 1)
        };
        let output = work.await;
        self.0.lock().unwrap()[running.1].is_finished = true;
        output
    }

    #[track_caller]
    fn entries(&self) -> Vec<Entry> {
        let entries = self.0.lock().unwrap().clone();
        for [earlier, later] in entries.array_windows() {
            assert!(earlier.ended.is_some_and(|end| end <= later.began), "{earlier:?}, {later:?}");
        }
        entries
    }

    fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    /// Waits until so many entries have begun.
    async fn until(&self, count: usize) -> Vec<Entry> {
        let began = Instant::now();
        while self.len() < count {
            assert!(began.elapsed() < 20 * DEADLINE, "only {:#?}", self.entries());
            sleep(SECOND / 100).await;
        }
        self.entries()
    }
}

/// The warnings and errors so far.
fn warnings(logs: &LogCapture) -> Vec<String> {
    let is_warning = |line: &&str| line.starts_with("WARN") || line.starts_with("ERROR");
    logs.text().lines().filter(is_warning).map(str::to_owned).collect()
}
