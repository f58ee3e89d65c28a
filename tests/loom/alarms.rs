//! The thread that wakes holders at the end of their validity. It wakes each one, not before its moment, and ends with
//! its client.

use std::sync::Arc;
use std::time::Duration;

use loom::future::block_on;
use loom::thread;

use crate::clock::{BEGIN, Clock};
use crate::runtime::boot_alarm::BootAlarm;

/// Two holders wait for their ends, one second apart. Each is woken in time, in whatever order they come. The thread
/// ends with the alarm.
#[test]
fn each_holder_is_woken_at_its_moment() {
    crate::every_order_of_three(|| {
        Clock.set(BEGIN);
        let alarm = Arc::new(BootAlarm::default());
        let wait = |alarm: Arc<BootAlarm>, seconds| {
            let at = BEGIN.after(Duration::from_secs(seconds));
            assert!(block_on(alarm.wait(at, &Clock)), "there is a timer");
            assert!(Clock.now() >= at, "woken too soon");
        };
        let other = {
            let alarm = alarm.clone();
            thread::spawn(move || wait(alarm, 1))
        };

        wait(alarm, 2);

        other.join().expect("no panic");
    });
}
