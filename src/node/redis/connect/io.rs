//! Runs the `redis` crate's connection driver inside the node's task.
//!
//! A task of its own would cost two more wake-ups for each request, and could not write the last
//! releases while the runtime shuts down.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures::future::BoxFuture;
use futures::task::AtomicWaker;

/// The future that does a connection's socket I/O, polled by the node's task.
pub(crate) struct Io {
    driver: Option<BoxFuture<'static, ()>>,
    /// Whether the node's task polls the driver. Otherwise the `redis` crate has spawned a task for
    /// it.
    is_inline: bool,
    relay: Arc<Relay>,
    waker: Waker,
}

/// Forwards the driver's wake-ups to the node's task, unless it is muted.
#[derive(Default)]
struct Relay {
    is_muted: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        if !self.is_muted.load(Ordering::SeqCst) {
            self.task.wake();
        }
    }
}

impl Io {
    pub(crate) fn new(driver: Option<BoxFuture<'static, ()>>) -> Self {
        let relay = Arc::<Relay>::default();
        Self { is_inline: driver.is_some(), driver, waker: relay.clone().into(), relay }
    }

    /// Whether the node's task drives the I/O itself, so that replies can only arrive during
    /// [`Io::poll`].
    pub(crate) fn is_inline(&self) -> bool {
        self.is_inline
    }

    /// Whether the connection is known to have ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_inline && self.driver.is_none()
    }

    /// Suppresses the driver's wake-ups while the caller queues commands. The caller must call
    /// [`Io::poll`] before it yields.
    pub(crate) fn will_poll(&self) {
        self.relay.is_muted.store(true, Ordering::SeqCst);
    }

    /// Writes the queued commands, and reads the replies that have arrived.
    pub(crate) fn poll(&mut self, cx: &Context<'_>) {
        self.relay.task.register(cx.waker());
        self.relay.is_muted.store(false, Ordering::SeqCst);
        // Drop the driver once it has ended, which fails the commands in flight.
        self.driver.take_if(|driver| {
            driver.as_mut().poll(&mut Context::from_waker(&self.waker)).is_ready()
        });
    }

    /// Spawns the driver as a task, which ends when the last connection handle is dropped.
    pub(crate) fn detach(self) {
        if let Some(driver) = self.driver {
            tokio::spawn(driver);
        }
    }

    /// Runs `future` to completion while driving the connection's I/O.
    pub(crate) async fn run<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let polled = future.as_mut().poll(cx);
            self.poll(cx);
            polled
        })
        .await
    }
}
