//! Several candidates, one leader. It leads as long as its lock is kept, and steps down when the lock is lost.
//!
//! ```text
//! cargo run --features testing --example leader
//! ```
//!
//! A leader that has lost its lock must stop everything that it has begun: tasks, threads, requests. `lost()` resolves
//! before another candidate can lead. But a process that is paused hears nothing, and afterwards goes on with its next
//! step. A leader that runs for days will be paused some day. So everything that a leader changes has to refuse earlier
//! leaders, by their fencing tokens.

mod common;

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use redquorum::{FencingToken, LockGuard, Lost, RedlockBuilder};
use tokio::time::sleep;

/// After a leader dies, there is none for this time.
const TTL: Duration = Duration::from_secs(1);

/// How often a leader writes to the journal, and after how many entries it steps down.
const BEAT: Duration = Duration::from_millis(50);
const ENTRIES: usize = 4;

fn main() -> Result<(), Box<dyn Error>> {
    let builder = common::builder().ttl(TTL);
    let journal = Journal::default();

    // A thread and a runtime for each, because one of them will stand still as a whole, like a paused process.
    let candidates = [("ann", true), ("ben", false), ("cleo", false)].map(|(name, stands_still)| {
        let (builder, journal) = (builder.clone(), journal.clone());
        let candidate = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(candidate(name, builder, journal, stands_still))
        };
        let running = thread::spawn(candidate);
        // The first candidate leads first.
        thread::sleep(2 * BEAT);
        running
    });
    for candidate in candidates {
        let ended = candidate.join().map_err(|_| "a candidate panicked")?;
        ended.map_err(|error| error.to_string())?;
    }
    println!("the journal: {}", journal.0.lock().expect("no candidate panics").entries.join(", "));
    Ok(())
}

/// Waits for its turn, until it has led for a whole term.
async fn candidate(
    name: &str,
    builder: RedlockBuilder,
    journal: Journal,
    mut stands_still: bool,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let redlock = builder.build().await?;
    loop {
        // Waits in the queue with the other candidates. During an outage of the nodes it waits longer, and there is no leader.
        let guard = redlock.lock("leader").keep_alive().fenced().wait_forever().await?;
        let ended = lead(name, &guard, &journal, stands_still).await;
        stands_still = false;
        match ended {
            // Hands over to the next candidate at once. Dropping the guard would do the same.
            Ok(()) => {
                println!("{name} has led long enough");
                if let Err(error) = guard.release().await {
                    println!("{name}: {error}");
                }
                break;
            }
            Err(lost) => println!("{name} steps down: {lost}"),
        }
    }
    redlock.close(Duration::from_secs(1)).await;
    Ok(())
}

/// The work of a leader. It ends with the lock, and leaves nothing running.
async fn lead(name: &str, guard: &LockGuard, journal: &Journal, stands_still: bool) -> Result<(), Lost> {
    let token = guard.fencing_token().expect("a fenced lock has a token");
    println!("{name} leads");
    for entry in 0..ENTRIES {
        tokio::select! {
            biased;
            lost = guard.lost() => return Err(lost),
            () = sleep(BEAT) => {}
        }
        if stands_still && entry == 2 {
            println!("{name} stands still, right before writing");
            // Not `sleep(…).await`: the task that extends the lock must stand still, too.
            thread::sleep(2 * TTL);
        }
        if let Err(TooLate(greatest)) = journal.write(name, token) {
            println!("{name}'s write is refused: {token} < {greatest}");
        }
    }
    Ok(())
}

/// What the leader changes: a service that stores the greatest token that it has seen.
#[derive(Clone, Default)]
struct Journal(Arc<Mutex<Pages>>);

#[derive(Default)]
struct Pages {
    greatest: Option<FencingToken>,
    entries: Vec<String>,
}

/// The writer is no longer the leader: another one has already written, with this token.
struct TooLate(FencingToken);

impl Journal {
    fn write(&self, entry: &str, token: FencingToken) -> Result<(), TooLate> {
        let mut pages = self.0.lock().expect("no candidate panics");
        match pages.greatest {
            Some(greatest) if token < greatest => Err(TooLate(greatest)),
            _ => {
                pages.greatest = Some(token);
                pages.entries.push(entry.to_owned());
                Ok(())
            }
        }
    }
}
