//! Takes the place of `src/sync.rs`: the same names, but loom sees every step.
//!
//! Locks, atomics and the waker are loom's own. Tokio checks its channels itself. The channels here
//! have the same contract, and are made of loom's locks. They send in two steps as tokio's do: a
//! message is admitted, and then stored. So a channel may be closed between the two.

pub(crate) use loom::sync::MutexGuard;
pub(crate) use loom::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
pub(crate) use loom::thread::{self, yield_now};

use std::task::Waker;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(loom::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Condvar(loom::sync::Condvar);

impl Condvar {
    /// Loom has no time, so only a notification ends the wait.
    pub(crate) fn wait<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        _: Option<Duration>,
    ) -> MutexGuard<'a, T> {
        self.0.wait(guard).unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub(crate) fn notify_one(&self) {
        self.0.notify_one();
    }
}

/// As `futures::task::AtomicWaker`.
#[derive(Debug, Default)]
pub(crate) struct AtomicWaker(loom::future::AtomicWaker);

impl AtomicWaker {
    pub(crate) fn register(&self, waker: &Waker) {
        self.0.register_by_ref(waker);
    }

    pub(crate) fn wake(&self) {
        self.0.wake();
    }
}

/// As `tokio::sync::Notify`.
#[derive(Debug, Default)]
pub(crate) struct Notify(Mutex<Notifications>);

#[derive(Debug, Default)]
struct Notifications {
    has_permit: bool,
    broadcasts: u64,
    wakers: Vec<Waker>,
}

impl Notify {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn notify_one(&self) {
        self.notify(|state| state.has_permit = true);
    }

    pub(crate) fn notify_waiters(&self) {
        self.notify(|state| state.broadcasts += 1);
    }

    fn notify(&self, change: impl FnOnce(&mut Notifications)) {
        let mut state = self.0.lock();
        change(&mut state);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn notified(&self) -> impl Future<Output = ()> {
        let seen = self.0.lock().broadcasts;
        std::future::poll_fn(move |cx| {
            let mut state = self.0.lock();
            if state.broadcasts != seen || std::mem::take(&mut state.has_permit) {
                std::task::Poll::Ready(())
            } else {
                state.wakers.push(cx.waker().clone());
                std::task::Poll::Pending
            }
        })
    }
}

pub(crate) mod oneshot {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use super::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

    #[derive(Debug)]
    pub(crate) struct Sender<T>(UnboundedSender<T>);

    #[derive(Debug)]
    pub(crate) struct Receiver<T>(UnboundedReceiver<T>);

    /// The sender is gone.
    #[derive(Debug)]
    pub(crate) struct RecvError;

    pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
        let (sender, receiver) = unbounded_channel();
        (Sender(sender), Receiver(receiver))
    }

    impl<T> Sender<T> {
        pub(crate) fn send(self, value: T) -> Result<(), T> {
            self.0.send(value).map_err(|error| error.0)
        }
    }

    impl<T> Future for Receiver<T> {
        type Output = Result<T, RecvError>;

        fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
            self.0.poll_recv(cx).map(|value| value.ok_or(RecvError))
        }
    }
}

pub(crate) mod mpsc {
    use std::collections::VecDeque;
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::task::{Context, Poll};

    use super::{AtomicWaker, Mutex};

    pub(crate) mod error {
        /// Why there is no message.
        #[derive(Debug)]
        pub(crate) enum TryRecvError {
            Empty,
            Disconnected,
        }
    }

    #[derive(Debug)]
    struct Channel<T> {
        state: Mutex<State<T>>,
        waker: AtomicWaker,
    }

    #[derive(Debug)]
    struct State<T> {
        messages: VecDeque<T>,
        /// Admitted, and not put in yet.
        coming: usize,
        senders: usize,
        closed: bool,
    }

    #[derive(Debug)]
    pub(crate) struct UnboundedSender<T>(Arc<Channel<T>>);

    #[derive(Debug)]
    pub(crate) struct UnboundedReceiver<T>(Arc<Channel<T>>);

    /// A message that was not taken.
    #[derive(Debug)]
    pub(crate) struct SendError<T>(pub(crate) T);

    pub(crate) fn unbounded_channel<T>() -> (UnboundedSender<T>, UnboundedReceiver<T>) {
        let state = State { messages: VecDeque::new(), coming: 0, senders: 1, closed: false };
        let channel = Arc::new(Channel { state: Mutex::new(state), waker: AtomicWaker::default() });
        (UnboundedSender(channel.clone()), UnboundedReceiver(channel))
    }

    impl<T> UnboundedSender<T> {
        pub(crate) fn send(&self, message: T) -> Result<(), SendError<T>> {
            {
                let mut state = self.0.state.lock();
                if state.closed {
                    return Err(SendError(message));
                }
                state.coming += 1;
            }
            {
                let mut state = self.0.state.lock();
                state.coming -= 1;
                state.messages.push_back(message);
            }
            self.0.waker.wake();
            Ok(())
        }

        pub(crate) fn is_closed(&self) -> bool {
            self.0.state.lock().closed
        }
    }

    impl<T> Clone for UnboundedSender<T> {
        fn clone(&self) -> Self {
            self.0.state.lock().senders += 1;
            Self(self.0.clone())
        }
    }

    impl<T> Drop for UnboundedSender<T> {
        fn drop(&mut self) {
            self.0.state.lock().senders -= 1;
            self.0.waker.wake();
        }
    }

    impl<T> UnboundedReceiver<T> {
        pub(crate) fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
            self.0.waker.register(cx.waker());
            let mut state = self.0.state.lock();
            match state.messages.pop_front() {
                Some(message) => Poll::Ready(Some(message)),
                None if (state.closed || state.senders == 0) && state.coming == 0 => {
                    Poll::Ready(None)
                }
                None => Poll::Pending,
            }
        }

        pub(crate) fn is_empty(&self) -> bool {
            self.0.state.lock().messages.is_empty()
        }

        pub(crate) fn try_recv(&mut self) -> Result<T, error::TryRecvError> {
            let mut state = self.0.state.lock();
            let is_over = (state.closed || state.senders == 0) && state.coming == 0;
            let none = if is_over {
                error::TryRecvError::Disconnected
            } else {
                error::TryRecvError::Empty
            };
            state.messages.pop_front().ok_or(none)
        }

        pub(crate) async fn recv(&mut self) -> Option<T> {
            poll_fn(|cx| self.poll_recv(cx)).await
        }

        pub(crate) fn close(&mut self) {
            self.0.state.lock().closed = true;
        }
    }

    impl<T> Drop for UnboundedReceiver<T> {
        fn drop(&mut self) {
            self.close();
            // What is put in later goes with the last sender.
            while let Some(message) = { self.0.state.lock().messages.pop_front() } {
                drop(message);
            }
        }
    }
}

pub(crate) mod watch {
    use std::future::poll_fn;
    use std::ops::Deref;
    use std::sync::Arc;
    use std::task::{Poll, Waker};

    use super::{Mutex, MutexGuard};

    #[derive(Debug)]
    struct State<T> {
        value: T,
        version: u64,
        over: bool,
        wakers: Vec<Waker>,
    }

    #[derive(Debug)]
    pub(crate) struct Sender<T>(Arc<Mutex<State<T>>>);

    #[derive(Debug)]
    pub(crate) struct Receiver<T> {
        state: Arc<Mutex<State<T>>>,
        seen: u64,
    }

    /// The sender is gone.
    #[derive(Debug)]
    pub(crate) struct RecvError;

    pub(crate) struct Ref<'a, T>(MutexGuard<'a, State<T>>);

    impl<T> Deref for Ref<'_, T> {
        type Target = T;

        fn deref(&self) -> &T {
            &self.0.value
        }
    }

    impl<T> Sender<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(Arc::new(Mutex::new(State { value, version: 0, over: false, wakers: Vec::new() })))
        }

        pub(crate) fn subscribe(&self) -> Receiver<T> {
            Receiver { state: self.0.clone(), seen: self.0.lock().version }
        }

        pub(crate) fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
            let mut state = self.0.lock();
            let modified = modify(&mut state.value);
            if modified {
                state.version += 1;
            }
            let wakers = if modified { std::mem::take(&mut state.wakers) } else { Vec::new() };
            drop(state);
            wakers.into_iter().for_each(Waker::wake);
            modified
        }

        pub(crate) fn send_replace(&self, value: T) -> T {
            let mut before = value;
            self.send_if_modified(|current| {
                std::mem::swap(current, &mut before);
                true
            });
            before
        }
    }

    impl<T> Drop for Sender<T> {
        fn drop(&mut self) {
            let mut state = self.0.lock();
            state.over = true;
            let wakers = std::mem::take(&mut state.wakers);
            drop(state);
            wakers.into_iter().for_each(Waker::wake);
        }
    }

    impl<T> Receiver<T> {
        pub(crate) fn borrow_and_update(&mut self) -> Ref<'_, T> {
            let state = self.state.lock();
            self.seen = state.version;
            Ref(state)
        }

        pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
            poll_fn(|cx| {
                let mut state = self.state.lock();
                if state.version != self.seen {
                    self.seen = state.version;
                    return Poll::Ready(Ok(()));
                }
                if state.over {
                    return Poll::Ready(Err(RecvError));
                }
                state.wakers.push(cx.waker().clone());
                Poll::Pending
            })
            .await
        }
    }
}
