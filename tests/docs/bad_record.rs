//! Work for the manual's loops, which panics while its record is bad. The state belongs to a
//! thread, and so to one test.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

#[derive(Clone, Copy, Debug, Default)]
pub struct Outcomes {
    pub panics: u32,
    pub successes: u32,
}

thread_local! {
    static BAD_UNTIL: Cell<Option<Instant>> = Cell::default();
    static OUTCOMES: Cell<Outcomes> = Cell::default();
}

pub fn set_bad_for(time: Duration) {
    BAD_UNTIL.set(Some(Instant::now() + time));
}

pub fn process() {
    let before = OUTCOMES.get();
    if BAD_UNTIL.get().is_some_and(|end| Instant::now() < end) {
        OUTCOMES.set(Outcomes { panics: before.panics + 1, ..before });
        panic!("the record is bad");
    }
    OUTCOMES.set(Outcomes { successes: before.successes + 1, ..before });
}

pub fn outcomes() -> Outcomes {
    OUTCOMES.get()
}
