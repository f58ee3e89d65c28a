//! The timer thread wakes every sleeper, and none early.

use std::sync::Arc;
use std::time::Duration;

use loom::future::block_on;
use loom::thread;

use crate::clock::alarm::Alarm;
use crate::clock::timer::Timer;
use crate::clock::{BEGIN, NOW};
use crate::protocol::lock::Instant;

/// Two holders wait for their ends, one second apart. Each is woken in time, in whatever order they
/// come.
#[test]
fn each_holder_is_woken_at_its_deadline() {
    crate::every_order_of_three(|| {
        NOW.set(BEGIN);
        let timer = Arc::new(Timer::new(Alarm::new()));
        let sleep = |timer: &Timer, seconds| {
            let deadline = BEGIN.after(Duration::from_secs(seconds));
            block_on(timer.sleep_until(deadline));
            assert!(NOW.get() >= deadline, "woken too soon");
        };
        let (served, shared) = (timer.clone(), timer.clone());
        let serving = thread::spawn(move || {
            while NOW.get() < Instant::FAR_FUTURE {
                served.turn();
            }
        });
        let other = thread::spawn(move || sleep(&shared, 1));

        sleep(&timer, 2);

        other.join().expect("no panic");
        block_on(timer.sleep_until(Instant::FAR_FUTURE));
        serving.join().expect("no panic");
    });
}
