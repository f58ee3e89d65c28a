//! A client's [`Admission`] behind a mutex, and the wakers of the requests in its backlog.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::metrics;
use crate::protocol::admission::{Admission, Ticket};

#[derive(Debug, Default)]
pub(crate) struct Turns {
    state: Mutex<State>,
    /// Notified when the admission starts to need its timer.
    has_timeout: Notify,
}

#[derive(Debug, Default)]
struct State {
    admission: Admission,
    wakers: HashMap<Ticket, Waker>,
}

impl Turns {
    /// Changes the admission, and wakes the requests that it admits. That happens after unlocking, because a woken task may
    /// run at once.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Admission) -> T) -> T {
        let mut state = self.lock();
        let backlog = state.admission.backlog();
        let had_timeout = state.admission.poll_timeout().is_some();
        let result = change(&mut state.admission);
        let mut admitted = SmallVec::<[Waker; 2]>::new();
        while let Some(ticket) = state.admission.poll_admitted() {
            admitted.extend(state.wakers.remove(&ticket));
        }
        let new_backlog = state.admission.backlog();
        let has_timeout = state.admission.poll_timeout().is_some();
        drop(state);
        if has_timeout && !had_timeout {
            self.has_timeout.notify_one();
        }
        if new_backlog != backlog {
            metrics::backlog(backlog, new_backlog);
        }
        admitted.into_iter().for_each(Waker::wake);
        result
    }

    /// Ready once the ticket's turn has come. Call [`Turns::forget`] if the request stops waiting before that.
    pub(crate) fn poll_turn(&self, ticket: Ticket, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        if state.admission.is_admitted(ticket) {
            return Poll::Ready(());
        }
        let earlier = state.wakers.insert(ticket, cx.waker().clone());
        // Unlock first: dropping a waker may drop a task with a request.
        drop(state);
        drop(earlier);
        Poll::Pending
    }

    pub(crate) fn forget(&self, ticket: Ticket) {
        let waker = self.lock().wakers.remove(&ticket);
        drop(waker);
    }

    /// Resolves when [`Admission::poll_timeout`] may have become `Some`.
    pub(crate) async fn notified(&self) {
        self.has_timeout.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
