//! A client's [`Admission`] behind a mutex, and the wakers of the requests in its backlog.

use std::collections::{BTreeMap, BTreeSet};
use std::task::{Context, Poll, Waker};

use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::metrics;
use crate::protocol::load::admission::{Admission, Ticket};
use crate::protocol::lock::Instant;
use crate::sync::Mutex;

#[derive(Debug)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    /// Notified when [`Backlog::timeout`] has moved closer.
    has_earlier_timeout: Notify,
}

#[derive(Debug, Default)]
struct State {
    admission: Admission,
    sleepers: BTreeMap<Ticket, Sleeper>,
    /// The sleepers share one timer. With one each, an overloaded client serves markedly less.
    deadlines: BTreeSet<(Instant, Ticket)>,
    /// The deadlines up to this one have passed.
    passed: Instant,
    /// The last result of [`Backlog::timeout`], or an earlier time that has been notified since.
    armed: Option<Instant>,
}

#[derive(Debug)]
struct Sleeper {
    waker: Waker,
    deadline: Option<Instant>,
}

impl State {
    /// Wake or drop the result only after unlocking: either can run another request's code.
    fn take_waker(&mut self, ticket: Ticket) -> Option<Waker> {
        let sleeper = self.sleepers.remove(&ticket)?;
        if let Some(deadline) = sleeper.deadline {
            self.deadlines.remove(&(deadline, ticket));
        }
        Some(sleeper.waker)
    }

    /// Returns whether the timer must be set anew for `due`.
    fn arm(&mut self, due: Instant) -> bool {
        let is_earlier = self.armed.is_none_or(|armed| due < armed);
        if is_earlier {
            self.armed = Some(due);
        }
        is_earlier
    }
}

impl Backlog {
    /// See [`Admission::new`].
    pub(crate) fn new(fixed_limit: Option<u32>) -> Self {
        let state = State { admission: Admission::new(fixed_limit), ..State::default() };
        Self { state: Mutex::new(state), has_earlier_timeout: Notify::new() }
    }

    /// Changes the admission, and wakes the requests that it admits. `leaving` is the ticket of a
    /// caller that stops waiting.
    pub(crate) fn change<T>(
        &self,
        leaving: Option<Ticket>,
        change: impl FnOnce(&mut Admission) -> T,
    ) -> T {
        let mut state = self.state.lock();
        let own_waker = leaving.and_then(|ticket| state.take_waker(ticket));
        let earlier_backlog = state.admission.backlog();
        let result = change(&mut state.admission);

        let mut admitted = SmallVec::<Waker, 2>::new();
        while let Some(ticket) = state.admission.poll_admitted() {
            admitted.extend(state.take_waker(ticket));
        }
        let backlog = state.admission.backlog();
        let is_earlier = state.admission.poll_timeout().is_some_and(|due| state.arm(due));
        drop(state);

        if is_earlier {
            self.has_earlier_timeout.notify_one();
        }
        if backlog != earlier_backlog {
            metrics::backlog(earlier_backlog, backlog);
        }
        admitted.into_iter().for_each(Waker::wake);
        drop(own_waker);
        result
    }

    /// Ready once the ticket's pass has come, or its deadline has
    /// [passed](Backlog::pass_deadlines).
    pub(crate) fn poll_admitted(
        &self,
        ticket: Ticket,
        deadline: Option<Instant>,
        cx: &Context<'_>,
    ) -> Poll<()> {
        let mut state = self.state.lock();
        if state.admission.is_admitted(ticket)
            || deadline.is_some_and(|deadline| deadline <= state.passed)
        {
            return Poll::Ready(());
        }

        let earlier =
            state.sleepers.insert(ticket, Sleeper { waker: cx.waker().clone(), deadline });
        let mut is_earlier = false;
        if let Some(deadline) = deadline {
            state.deadlines.insert((deadline, ticket));
            is_earlier = state.arm(deadline);
        }
        drop(state);
        drop(earlier);

        if is_earlier {
            self.has_earlier_timeout.notify_one();
        }
        Poll::Pending
    }

    /// Wakes the requests whose deadline is `now` or earlier.
    pub(crate) fn pass_deadlines(&self, now: Instant) {
        let mut state = self.state.lock();
        state.passed = state.passed.max(now);
        let mut due = Vec::new();
        while state.deadlines.first().is_some_and(|(deadline, _)| *deadline <= now)
            && let Some((_, ticket)) = state.deadlines.pop_first()
        {
            due.extend(state.take_waker(ticket));
        }
        drop(state);
        due.into_iter().for_each(Waker::wake);
    }

    /// Wakes every request. Each keeps its ticket and its deadline.
    pub(crate) fn wake_all(&self) {
        let state = self.state.lock();
        let wakers: Vec<_> = state.sleepers.values().map(|sleeper| sleeper.waker.clone()).collect();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// The next deadline of a request, or timeout of the admission.
    pub(crate) fn timeout(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        let deadline = state.deadlines.first().map(|(deadline, _)| *deadline);
        state.armed = deadline.into_iter().chain(state.admission.poll_timeout()).min();
        state.armed
    }

    /// Resolves when [`Backlog::timeout`] may have moved closer.
    pub(crate) async fn notified(&self) {
        self.has_earlier_timeout.notified().await;
    }
}
