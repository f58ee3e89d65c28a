//! Blocking calls of a connection attempt, each on a thread of its own. Tokio's blocking pool would panic if the system has no
//! thread to give, and the end of a runtime would wait for the call.

use std::{io, thread};

use tokio::sync::oneshot;

/// At most one call in progress: it may outlast the attempt that began it.
#[derive(Debug)]
pub(super) struct Blocking<T>(Option<oneshot::Receiver<io::Result<T>>>);

impl<T> Default for Blocking<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Send + 'static> Blocking<T> {
    /// The result of the call in progress, or else of this one on a thread with this name.
    pub(super) async fn run(
        &mut self,
        name: &str,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let receiver = match &mut self.0 {
            Some(in_progress) => in_progress,
            none => {
                let (sender, receiver) = oneshot::channel();
                thread::Builder::new().name(name.into()).spawn(move || drop(sender.send(call())))?;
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

    /// A slow resolver gets one question at a time. The attempts that follow wait for its answer.
    #[tokio::test]
    async fn concurrent_attempts_share_one_dns_lookup() {
        let (answer, answers) = mpsc::channel::<()>();
        let (asked, answers) = (Arc::<AtomicU64>::default(), Arc::new(Mutex::new(answers)));
        let address = SocketAddr::from(([192, 0, 2, 1], 6379));
        let question = || {
            let (asked, answers) = (asked.clone(), answers.clone());
            move || {
                asked.fetch_add(1, Ordering::SeqCst);
                answers.lock().unwrap().recv().map_err(io::Error::other)?;
                Ok(vec![address])
            }
        };
        let mut resolver = Blocking::default();
        for questions in 1..=2 {
            for _ in 0..5 {
                let attempt =
                    tokio::time::timeout(Duration::from_millis(5), resolver.run("test", question()));
                assert!(attempt.await.is_err(), "it has not answered");
            }
            answer.send(()).unwrap();
            assert_eq!(resolver.run("test", question()).await.unwrap(), [address]);
            assert_eq!(asked.load(Ordering::SeqCst), questions);
        }
    }
}
