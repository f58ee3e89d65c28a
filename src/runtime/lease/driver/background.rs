//! A release that no caller waits for. As after a drop, the node tasks and the janitor complete it.

use std::future::poll_fn;
use std::sync::Arc;

use super::Driver;
use crate::clock::Clock;
use crate::metrics;
use crate::protocol::lock::lease::Lease;
use crate::registry::{Answers, Mailbox};
use crate::runtime::epoch::timer::Timer;

impl Driver {
    /// Like dropping the driver, but the release's outcome is counted in the metrics.
    pub(crate) fn release_in_background(mut self: Box<Self>) {
        if !metrics::IS_ENABLED || self.release_postponed().is_some() {
            return;
        }
        self.take_answers();
        self.release();
        let mailbox = self.mailbox.take().unwrap_or_default();
        let hold = std::mem::take(&mut self.hold);
        let counting = count_outcome(self.lease.clone(), mailbox, hold, self.epoch.clock.clone());
        crate::task::spawn(self.epoch.executor.handle(), Box::pin(counting));
    }
}

/// Feeds the replies to a copy of the lease, and sends nothing. The driver itself would keep the
/// client alive, whose drop could then not wait for the last releases.
async fn count_outcome(mut lease: Lease, mailbox: Arc<Mailbox>, hold: metrics::Hold, clock: Clock) {
    let mut answers = Answers::new();
    loop {
        if let Some(event) = lease.poll_event() {
            return hold.happened(event, || clock.now());
        }
        let timer = Timer::new(lease.poll_timeout(), true);
        tokio::select! {
            biased;
            () = poll_fn(|cx| mailbox.poll_replies(cx, || lease.deferrable_grants(), &mut answers)) => {
                answers.drain(..).for_each(|answer| lease.handle_answer(answer, clock.now()));
            }
            () = timer.wait(&clock) => lease.handle_timeout(clock.now()),
        }
    }
}
