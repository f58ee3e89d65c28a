//! Runs the blocking calls of a connection attempt on dedicated threads. Tokio's blocking pool is
//! not used: it panics if no thread can be spawned, and runtime shutdown would wait for the call.

use std::{io, thread};

use tokio::sync::oneshot;

/// Runs at most one blocking call at a time. The call continues if its caller is cancelled.
#[derive(Debug)]
pub(super) struct Blocking<T>(Option<oneshot::Receiver<io::Result<T>>>);

impl<T> Default for Blocking<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Send + 'static> Blocking<T> {
    pub(super) fn is_pending(&self) -> bool {
        self.0.is_some()
    }

    /// Runs `call` on a new thread named `name`. If an earlier call is still in progress, waits for
    /// its result instead.
    pub(super) async fn run(
        &mut self,
        name: &str,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let receiver = match &mut self.0 {
            Some(in_progress) => in_progress,
            none => {
                let (sender, receiver) = oneshot::channel();
                thread::Builder::new()
                    .name(name.into())
                    .spawn(move || drop(sender.send(call())))?;
                none.insert(receiver)
            }
        };
        let result = receiver.await;
        self.0 = None;
        result.map_err(|_| io::Error::other(format!("the thread {name} ended without a result")))?
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, Mutex, mpsc};
    use std::time::Duration;

    use super::*;

    /// While a slow lookup is in progress, later attempts wait for it instead of starting another.
    #[tokio::test]
    async fn concurrent_attempts_share_one_dns_lookup() {
        let (finish, finished) = mpsc::channel::<()>();
        let started = Arc::<AtomicU64>::default();
        let finished = Arc::new(Mutex::new(finished));
        let address = SocketAddr::from(([192, 0, 2, 1], 6379));
        let lookup = || {
            let started = started.clone();
            let finished = finished.clone();
            move || {
                started.fetch_add(1, Ordering::SeqCst);
                finished.lock().unwrap().recv().map_err(io::Error::other)?;
                Ok(vec![address])
            }
        };

        let mut resolver = Blocking::default();
        for lookups in 1..=2 {
            for _ in 0..5 {
                let attempt =
                    tokio::time::timeout(Duration::from_millis(5), resolver.run("test", lookup()));
                assert!(attempt.await.is_err(), "it has not answered");
            }
            assert!(resolver.is_pending());

            finish.send(()).unwrap();
            assert_eq!(resolver.run("test", lookup()).await.unwrap(), [address]);
            assert_eq!(started.load(Ordering::SeqCst), lookups);
        }
    }
}
