//! The end of a blocking client: its thread has ended when the last of its owners is gone, and no
//! thread waits for itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use loom::future::block_on;
use loom::thread;

use crate::sync::{AtomicBool, Mutex};
use crate::worker::Worker;

/// A client and its guard are dropped on two threads. The last drop returns when the work is done,
/// and not before.
#[test]
fn dropping_the_last_handle_waits_for_background_work() {
    crate::every_order_of_three(|| {
        let done = Arc::new(AtomicBool::new(false));
        let works = done.clone();
        let worker = Worker::start("", Duration::MAX, move |over| {
            let _ = block_on(over);
            works.store(true, Ordering::SeqCst);
        });
        let client = Arc::new(worker.expect("a thread"));
        let guard = {
            let (client, done) = (client.clone(), done.clone());
            thread::spawn(move || Arc::into_inner(client).is_some_and(|last| ended(last, &done)))
        };

        let here = Arc::into_inner(client).is_some_and(|last| ended(last, &done));

        let there = guard.join().expect("no panic");
        assert!(here != there, "one of them is the last");
    });
}

fn ended(last: Worker, done: &AtomicBool) -> bool {
    drop(last);
    assert!(done.load(Ordering::SeqCst), "dropped, and the work goes on");
    true
}

/// The last owner may be dropped by the work itself: a task that holds a guard. It does not wait
/// for its own thread.
#[test]
fn dropping_the_last_handle_on_the_worker_thread_does_not_deadlock() {
    crate::every_order(|| {
        let own = Arc::new(Mutex::new(None));
        let held = own.clone();
        let worker = Worker::start("", Duration::MAX, move |over| {
            drop(take(&held));
            let _ = block_on(over);
        });

        *own.lock() = Some(worker.expect("a thread"));

        drop(take(&own));
    });
}

/// Not dropped under the lock.
fn take(own: &Mutex<Option<Worker>>) -> Option<Worker> {
    own.lock().take()
}
