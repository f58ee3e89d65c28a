//! The mailbox for the answers to all calls of one driver.
//!
//! One allocation and one wake-up serve a whole lease, for any number of nodes. A channel per call would cost both once per
//! node and command.

use std::mem::{replace, swap, take};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::protocol::answer::{Answer, DeferrableGrants};
use crate::protocol::wait_queue::signal::{Signal, Signals};
use crate::sync::{AtomicBool, Mutex, MutexGuard};

/// As many nodes as most clients have.
const USUAL_NODES: usize = 5;

/// Answers that wait for their driver. Bounded by the calls that the driver has made. Small while there are none: every held
/// lock has one.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    state: Mutex<State>,
    over: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    news: News,
    /// Taken by the wake-up.
    waker: Option<Waker>,
    /// The grants that need no wake-up.
    deferrable: Option<DeferrableGrants>,
}

/// What has come since the last look.
#[derive(Debug, Default)]
pub(crate) struct News {
    pub(crate) answers: Vec<Answer>,
    pub(crate) signals: Option<Box<Signals>>,
}

impl Mailbox {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Puts a reply in, and wakes the driver if it may have to act.
    pub(crate) fn deliver(&self, answer: Answer) {
        let mut state = self.lock();
        let wakes = match state.deferrable.as_mut().filter(|_| answer.reply.is_granted()) {
            Some(grants) if grants.call != answer.call => false,
            Some(grants) if grants.count > 0 => {
                grants.count -= 1;
                false
            }
            _ => true,
        };
        if state.news.answers.capacity() == 0 {
            state.news.answers.reserve_exact(USUAL_NODES);
        }
        state.news.answers.push(answer);
        if wakes {
            wake(state);
        }
    }

    /// Tells the waiter something and wakes it.
    pub(crate) fn signal(&self, signal: Signal) {
        let mut state = self.lock();
        state.news.signals.get_or_insert_default().add(signal);
        wake(state);
    }

    /// Takes answers and signals out; pending while there is none. Only one task may poll at a time.
    pub(crate) fn poll_news(&self, cx: &mut Context<'_>) -> Poll<News> {
        self.poll(cx, None, |news| (!news.answers.is_empty() || news.signals.is_some()).then(|| take(news)))
    }

    /// Takes all answers out, in exchange for an empty list; pending while there is none. Only one task may poll at a time.
    pub(crate) fn poll_take(&self, cx: &mut Context<'_>, into: &mut Vec<Answer>) -> Poll<()> {
        self.poll_round(cx, None, into)
    }

    /// The same, but the task sleeps through the deferrable grants.
    pub(crate) fn poll_round(
        &self,
        cx: &mut Context<'_>,
        deferrable: Option<DeferrableGrants>,
        into: &mut Vec<Answer>,
    ) -> Poll<()> {
        self.poll(cx, deferrable, |news| (!news.answers.is_empty()).then(|| swap(&mut news.answers, into)))
    }

    /// Pending while there is no answer. Only one task may poll at a time.
    pub(crate) fn poll_any(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll(cx, None, |news| (!news.answers.is_empty()).then_some(()))
    }

    fn poll<T>(
        &self,
        cx: &Context<'_>,
        deferrable: Option<DeferrableGrants>,
        ready: impl FnOnce(&mut News) -> Option<T>,
    ) -> Poll<T> {
        let mut state = self.lock();
        let ready = ready(&mut state.news);
        state.deferrable = deferrable;
        let earlier = replace(&mut state.waker, ready.is_none().then(|| cx.waker().clone()));
        // Dropping a waker may drop a task, whose drivers lock their mailboxes.
        drop(state);
        drop(earlier);
        ready.map_or(Poll::Pending, Poll::Ready)
    }

    /// Takes all answers that are there.
    pub(crate) fn take(&self) -> Vec<Answer> {
        take(&mut self.lock().news.answers)
    }

    /// Looks at the answers that are there, and leaves them.
    pub(crate) fn look(&self, mut look: impl FnMut(&Answer)) {
        self.lock().news.answers.iter().for_each(&mut look);
    }

    /// From now on no command that creates a key may be sent again for this driver. Called before its first release is
    /// handed to a node. A node may have to send a command in a second form, and must not send a set after the release (rule
    /// 2).
    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
    }

    /// Whether [`Mailbox::end`] was called.
    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Pushing and taking cannot leave the list half changed, so a panic elsewhere does not spoil it.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Unlocks first, because a woken task may poll at once.
fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}
