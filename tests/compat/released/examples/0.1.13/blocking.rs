//! Locks without async: threads that take turns, and work that looks at its lock.
//!
//! ```text
//! cargo run --features testing,blocking --example blocking
//! ```

mod common;

use std::process::ExitCode;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use redquorum::Error;

fn main() -> ExitCode {
    common::exit_code(example())
}

fn example() -> Result<(), Error> {
    // One client for the whole program. It has one thread of its own.
    let redlock = common::builder().build_blocking()?;

    redlock.run("report", |guard| -> Result<(), Error> {
        println!("held for another {:?}", guard.remaining());
        if redlock.try_run("report", |_guard| Ok::<_, Error>(()))?.is_none() {
            println!("skipped: the lock is held");
        }
        Ok(())
    })?;

    // Threads share the client, and are served in turn.
    let pages = AtomicU32::new(0);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let page = redlock.run("report", |_guard| {
                    Ok::<_, Error>(pages.fetch_add(1, Ordering::Relaxed) + 1)
                });
                match page {
                    Ok(page) => println!("page {page} is written, and no other meanwhile"),
                    Err(error) => println!("one page is missing: {error}"),
                }
            });
        }
    });

    // A function is not stopped if its lock is lost, so it has to check. Here the lock is revoked,
    // as by an operator.
    let slow = redlock.run("report", |guard| {
        redlock.revoke("report", &guard.value().unwrap_or_default())?;
        let mut steps = 0;
        while guard.lost(Duration::from_millis(300)).is_none() {
            steps += 1;
        }
        println!("stopped after {steps} steps");
        Ok(())
    });
    match slow {
        Err(Error::Lost { reason, .. }) => println!("not done: {reason}"),
        other => other?,
    }

    // No call to `close`: dropping the client waits for the answers to its last releases.
    Ok(())
}
