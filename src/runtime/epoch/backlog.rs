//! Waiting for a request's first pass, and the task that keeps the time for all who do.
//!
//! Under overload most calls get no further than this, so what each costs here is taken from those
//! that are served. A call therefore has no request state and no timer of its own until its wait in
//! the backlog is over.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Epoch;
use crate::clock::Clock;
use crate::protocol::load::admission::Ticket;
use crate::protocol::lock::Instant;
use crate::protocol::request::{AdmissionState, Spec};
use crate::registry::{Backlog, NodeTable};

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Asks for the first pass of a request whose wait began at `started`. Sleeps until the pass has
/// come, the wait is over, or the client stops. The request must start at once with the result, and
/// finds out which.
pub(crate) async fn enter(epoch: &Epoch, spec: &Spec, started: Instant) -> AdmissionState {
    let now = epoch.clock.now();
    let wait_end = spec.wait.deadline(started);
    let state =
        epoch.backlog.change(None, |it| AdmissionState::enter(spec, wait_end, false, it, now));
    if let AdmissionState::Waiting { ticket, until } = state {
        let mut backlogged =
            Backlogged { backlog: &epoch.backlog, clock: &epoch.clock, ticket: Some(ticket) };
        poll_fn(|cx| epoch.backlog.poll_admitted(ticket, Some(until), cx)).await;
        backlogged.ticket.take();
    }
    state
}

/// Gives its ticket up when it is dropped, unless a request has taken the ticket over.
pub(crate) struct Backlogged<'a> {
    pub(crate) backlog: &'a Backlog,
    pub(crate) clock: &'a Clock,
    pub(crate) ticket: Option<Ticket>,
}

impl Drop for Backlogged<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let now = self.clock.now();
        self.backlog.change(Some(ticket), |admission| admission.leave(ticket, now));
    }
}

/// Ends every present and later wait for a pass when it is dropped, as nobody keeps their time any
/// more.
struct Timekeeper(Arc<Backlog>);

impl Drop for Timekeeper {
    fn drop(&mut self) {
        self.0.pass_deadlines(Instant::FAR_FUTURE);
    }
}

/// Runs the backlog's timer and warns of overload, until requests must stop waiting. It sleeps
/// while none waits for a pass.
pub(crate) fn run(
    backlog: Arc<Backlog>,
    node_table: Arc<NodeTable>,
    clock: Clock,
    stop_waiting: CancellationToken,
) -> impl Future<Output = ()> {
    let timekeeper = Timekeeper(backlog);
    async move {
        stop_waiting.run_until_cancelled(keep_time(&timekeeper.0, &node_table, &clock)).await;
        drop(timekeeper);
    }
}

async fn keep_time(backlog: &Backlog, node_table: &NodeTable, clock: &Clock) {
    let mut next_warning = Instant::default();
    loop {
        let Some(due) = backlog.timeout() else {
            backlog.notified().await;
            continue;
        };
        tokio::select! {
            biased;
            // With deadlines microseconds apart, this task would otherwise keep the nodes' tasks
            // from running.
            () = clock.sleep_until(due) => tokio::task::yield_now().await,
            () = backlog.notified() => continue,
        }

        let now = clock.now();
        backlog.pass_deadlines(now);
        let overload = backlog.change(None, |admission| {
            admission.handle_timeout(now);
            admission.is_overloaded(now).then(|| (admission.backlog(), admission.limit()))
        });

        if let Some((waiting, limit)) = overload
            && now >= next_warning
        {
            next_warning = now.after(WARNING_INTERVAL);
            // `WAIT` blocks a group's connection, and so causes a backlog before it shows that a
            // replica is missing.
            let cause = if node_table.quorum().all().any(|node| node_table.needs_confirmation(node))
            {
                "a group's replica is slow or missing, or else the client is overloaded"
            } else {
                "the client is overloaded: it is asked for more than this process or its nodes can \
                 serve"
            };
            tracing::warn!(
                waiting,
                limit,
                "{cause}, so requests wait inside it, and the newest go first. Logged at most \
                 once a minute"
            );
        }
    }
}
