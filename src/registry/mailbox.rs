//! The mailbox that collects the replies to all calls of one driver.
//!
//! With one mailbox, a lease needs one allocation and one task wake-up for any number of nodes. A
//! channel per call would need an allocation and a wake-up for every node and command.

use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use smallvec::SmallVec;

use crate::protocol::lock::answer::{Answer, DeferrableGrants};
use crate::protocol::lock::message::CallId;
use crate::protocol::waiting::signal::{Signal, Signals};
use crate::sync::{AtomicBool, AtomicU64, Mutex, MutexGuard};

/// The initial capacity, which fits one round of most clients.
const USUAL_NODES: usize = 5;

pub(crate) type Answers = SmallVec<Answer, USUAL_NODES>;

/// The replies that a driver has not taken yet, bounded by the calls that it has made. Every held
/// lock has a mailbox, so an empty one must be small.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    state: Mutex<State>,
    over: AtomicBool,
    /// The [`CallId`] of the driver's latest extension.
    latest_extension: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    news: News,
    /// `None` once the driver has been woken.
    waker: Option<Waker>,
    /// The grants that cannot decide the current round, so that the driver need not be woken for
    /// them.
    deferrable: Option<DeferrableGrants>,
}

/// What has arrived since the last poll.
#[derive(Debug, Default)]
pub(crate) struct News {
    pub(crate) answers: Vec<Answer>,
    pub(crate) signals: Option<Box<Signals>>,
}

impl News {
    /// A buffer of the usual size is kept for the next round, because freeing it on another thread
    /// than the one that allocated it is slow.
    fn move_answers(&mut self, to: &mut Answers) {
        self.answers.drain(..).for_each(|answer| to.push(answer));
        if self.answers.capacity() > USUAL_NODES {
            self.answers = Vec::new();
        }
    }
}

impl Mailbox {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// A mailbox with room for one round. The allocator is quickest if the thread that frees the
    /// buffer has also allocated it.
    pub(crate) fn for_round(nodes: usize) -> Arc<Self> {
        let news = News { answers: Vec::with_capacity(nodes), signals: None };
        let state = Mutex::new(State { news, waker: None, deferrable: None });
        Arc::new(Self { state, over: AtomicBool::new(false), latest_extension: AtomicU64::new(0) })
    }

    /// Adds a reply, and wakes the driver unless the reply is a grant that cannot decide the
    /// current round.
    pub(crate) fn deliver(&self, answer: Answer) {
        let mut state = self.state.lock();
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

    /// Adds a signal for a waiter, and wakes it.
    pub(crate) fn signal(&self, signal: Signal) {
        let mut state = self.state.lock();
        state.news.signals.get_or_insert_default().add(signal);
        wake(state);
    }

    /// Takes the replies and signals; pending while there are none. Only one task may poll a
    /// mailbox.
    pub(crate) fn poll_news(&self, cx: &mut Context<'_>) -> Poll<News> {
        self.poll(
            cx,
            || None,
            |news| (!news.answers.is_empty() || news.signals.is_some()).then(|| take(news)),
        )
    }

    /// Moves the replies to `answers`; pending while there are none. The `deferrable` grants do not
    /// wake the task. Only one task may poll a mailbox.
    pub(crate) fn poll_replies(
        &self,
        cx: &mut Context<'_>,
        deferrable: impl FnOnce() -> Option<DeferrableGrants>,
        answers: &mut Answers,
    ) -> Poll<()> {
        self.poll(cx, deferrable, |news| {
            (!news.answers.is_empty()).then(|| news.move_answers(answers))
        })
    }

    /// Pending while there is no reply. Only one task may poll a mailbox.
    pub(crate) fn poll_any(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll(cx, || None, |news| (!news.answers.is_empty()).then_some(()))
    }

    fn poll<T>(
        &self,
        cx: &Context<'_>,
        deferrable: impl FnOnce() -> Option<DeferrableGrants>,
        ready: impl FnOnce(&mut News) -> Option<T>,
    ) -> Poll<T> {
        let mut state = self.state.lock();
        let ready = ready(&mut state.news);
        state.deferrable = if ready.is_none() { deferrable() } else { None };
        let earlier = replace(&mut state.waker, ready.is_none().then(|| cx.waker().clone()));
        // Unlock first: dropping a waker may drop a task, whose drivers then lock their mailboxes.
        drop(state);
        drop(earlier);
        ready.map_or(Poll::Pending, Poll::Ready)
    }

    pub(crate) fn has_answers(&self) -> bool {
        !self.state.lock().news.answers.is_empty()
    }

    /// Takes all replies that have arrived.
    pub(crate) fn take(&self) -> Answers {
        let mut answers = Answers::new();
        self.state.lock().news.move_answers(&mut answers);
        answers
    }

    /// Visits the replies without taking them.
    pub(crate) fn peek(&self, mut visit: impl FnMut(&Answer)) {
        self.state.lock().news.answers.iter().for_each(&mut visit);
    }

    /// Forbids resending this driver's writes. Call it before the driver's first release is handed
    /// to a node. A node task checks the flag before it resends a command in a fallback form, so
    /// that no set follows the release (rule 2).
    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
    }

    /// Whether [`Mailbox::end`] was called.
    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Records an extension. Call it before the extension is handed to a node.
    pub(crate) fn note_extension(&self, call: CallId) {
        self.latest_extension.store(call.0, Ordering::SeqCst);
    }

    /// Whether the driver has ended, or has started an extension after `call`.
    pub(crate) fn has_superseded(&self, call: CallId) -> bool {
        self.is_over() || self.latest_extension.load(Ordering::SeqCst) > call.0
    }
}

/// Wakes the driver after unlocking, because a woken task may poll at once.
fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}
