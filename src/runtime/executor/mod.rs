//! Where a client's background tasks run: on a thread of its own, or on the caller's runtime.
//!
//! The thread is the default, because one blocked worker can leave all timers and sockets of a
//! Tokio runtime unpolled while the other workers sleep (tokio-rs/tokio#4730). Renewal would then
//! stop. The caller's futures always run where it polls them.
//!
//! This folder knows threads, runtimes and how a program ends. It must not know locks or nodes.

mod callers_runtime;
mod exit;
mod main_thread;
mod subscriber;
pub(crate) mod thread;
mod worker;

use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::runtime::Handle;

use self::callers_runtime::ExitGuard;
use self::exit::Exit;
pub(super) use self::exit::Releases;
use self::subscriber::CallersSubscriber;
use self::thread::ClientThread;

/// Spawns a client's tasks. The last clone ends an async client's thread.
#[derive(Clone, Debug)]
pub(crate) struct Executor {
    handle: Handle,
    kind: Kind,
    subscriber: Arc<CallersSubscriber>,
}

#[derive(Clone, Debug)]
enum Kind {
    CallersRuntime,
    /// The thread of a blocking client, whose handles own it.
    #[cfg(feature = "blocking")]
    BlockingThread(Arc<Exit>),
    AsyncThread(Arc<ExitGuard>),
}

impl Executor {
    /// Uses a runtime of the application.
    pub(crate) fn on_runtime(handle: Handle) -> Self {
        Self { handle, kind: Kind::CallersRuntime, subscriber: Arc::default() }
    }

    /// Takes over the thread for an async client.
    pub(crate) fn owning(thread: ClientThread) -> Self {
        let handle = thread.handle().clone();
        Self {
            handle,
            kind: Kind::AsyncThread(Arc::new(ExitGuard::new(thread))),
            subscriber: Arc::default(),
        }
    }

    /// Uses the thread of a blocking client.
    #[cfg(feature = "blocking")]
    pub(crate) fn borrowing(thread: &ClientThread) -> Self {
        let kind = Kind::BlockingThread(Exit::new(thread));
        Self { handle: thread.handle().clone(), kind, subscriber: Arc::default() }
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    pub(crate) fn has_own_thread(&self) -> bool {
        !matches!(self.kind, Kind::CallersRuntime)
    }

    /// Whether this is a forked process, which lacks the async client's thread.
    pub(crate) fn is_elsewhere(&self) -> bool {
        matches!(&self.kind, Kind::AsyncThread(exit) if exit.is_elsewhere())
    }

    fn exit(&self) -> Option<&Arc<Exit>> {
        match &self.kind {
            Kind::CallersRuntime => None,
            #[cfg(feature = "blocking")]
            Kind::BlockingThread(exit) => Some(exit),
            Kind::AsyncThread(guard) => Some(&guard.exit),
        }
    }

    /// Ties the client's thread to the calling one: its events go to the caller's subscriber, and
    /// the end of the main thread, or else of the caller's runtime, waits for its releases. An
    /// earlier caller's subscriber and runtime are kept while they exist.
    pub(crate) fn follow_caller(&self) {
        if let Some(exit) = self.exit() {
            self.subscriber.adopt();
            main_thread::watch(exit);
        }
        if let Kind::AsyncThread(exit) = &self.kind {
            exit.watch_callers_runtime();
        }
    }

    /// Includes the releases of this epoch in that wait.
    pub(super) fn register(&self, epoch: impl Releases + 'static) {
        if let Some(exit) = self.exit() {
            exit.register(Arc::new(epoch));
        }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if self.has_own_thread() {
            crate::task::spawn(&self.handle, Box::pin(self.subscriber.clone().scope(task)));
        } else {
            crate::task::spawn(&self.handle, Box::pin(task));
        }
    }

    /// Spawns the tasks of an epoch.
    ///
    /// On the client's thread they share one Tokio task. Waking a task from another thread is a
    /// system call, so a round then costs its caller one of them instead of one for each node.
    pub(super) fn spawn_all(&self, tasks: Vec<BoxFuture<'static, ()>>) {
        if self.has_own_thread() {
            self.spawn(FuturesUnordered::from_iter(tasks).collect());
        } else {
            tasks.into_iter().for_each(|task| self.spawn(task));
        }
    }
}
