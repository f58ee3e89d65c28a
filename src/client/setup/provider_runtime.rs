//! Runs a credentials provider on the application's runtime, or else on threads of its own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};

use crate::config::{Credentials, CredentialsProvider};
use crate::sync::Mutex;

/// A runtime that has not started a task for this long counts as blocked. Held locks need the new
/// connection well within a TTL.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

const THREAD_NAME: &str = "redquorum-login";

type ResultSender = oneshot::Sender<Result<Credentials, String>>;

impl CredentialsProvider {
    /// Runs the provider on the application's runtime, because it may depend on that runtime's
    /// resources. If that has ended or is blocked, the provider gets a thread of its own. It must
    /// never block the client's thread.
    pub(super) fn on(self, runtime: Handle) -> Self {
        let fallback =
            Arc::new(FallbackThreads { provider: self.clone(), calls: Mutex::default() });
        Self(Arc::new(move |node| {
            let (sender, fetched) = oneshot::channel();
            let (start, started) = oneshot::channel();
            let node: Arc<str> = node.into();
            let fetch = self.clone().fetch(node.clone(), sender);
            crate::task::spawn(
                &runtime,
                Box::pin(async move {
                    // If nobody waits for the start any more, the call has fallen back or ended.
                    if start.send(()).is_ok() {
                        fetch.await;
                    }
                }),
            );

            let fallback = fallback.clone();
            Box::pin(async move {
                let has_started = tokio::time::timeout(BLOCKED_AFTER, started).await.is_ok();
                if has_started && let Ok(credentials) = fetched.await {
                    return credentials;
                }
                fallback.fetch(node).await
            })
        }))
    }

    /// Calls the provider, until nobody waits for its result any more.
    async fn fetch(self, node: Arc<str>, mut sender: ResultSender) {
        let credentials = tokio::select! {
            biased;
            () = sender.closed() => return,
            credentials = (self.0)(&node) => credentials,
        };
        let _ = sender.send(credentials);
    }

    /// Serves calls on a new runtime, until their sender is dropped.
    fn serve(self, node: &Arc<str>, mut calls: mpsc::UnboundedReceiver<ResultSender>) {
        match Builder::new_current_thread().enable_all().thread_name(THREAD_NAME).build() {
            Ok(runtime) => {
                while let Some(sender) = runtime.block_on(calls.recv()) {
                    // Not on the thread that drives this runtime, where `block_in_place` would
                    // panic.
                    let fetch = self.clone().fetch(node.clone(), sender);
                    runtime.spawn_blocking(move || Handle::current().block_on(fetch));
                }
            }
            Err(error) => {
                if let Some(sender) = calls.blocking_recv() {
                    let _ = sender
                        .send(Err(format!("cannot start a runtime for the provider: {error}")));
                }
            }
        }
    }
}

/// The threads that run a provider in place of the application's runtime.
///
/// They last as long as the client, because a provider may keep a task or a socket for its later
/// calls. Each node has its own, so that a task which blocks delays only that node.
struct FallbackThreads {
    provider: CredentialsProvider,
    calls: Mutex<HashMap<Arc<str>, mpsc::UnboundedSender<ResultSender>>>,
}

impl FallbackThreads {
    async fn fetch(&self, node: Arc<str>) -> Result<Credentials, String> {
        let (sender, fetched) = oneshot::channel();
        let _ = self.thread_of(node)?.send(sender);
        fetched.await.map_err(|_| "the provider has panicked")?
    }

    fn thread_of(&self, node: Arc<str>) -> Result<mpsc::UnboundedSender<ResultSender>, String> {
        let mut calls = self.calls.lock();
        if let Some(running) = calls.get(&node).filter(|sender| !sender.is_closed()) {
            return Ok(running.clone());
        }
        let (sender, receiver) = mpsc::unbounded_channel();
        calls.insert(node.clone(), sender.clone());
        let provider = self.provider.clone();
        std::thread::Builder::new()
            .name(THREAD_NAME.into())
            .spawn(move || provider.serve(&node, receiver))
            .map_err(|error| format!("cannot start a thread for the provider: {error}"))?;
        Ok(sender)
    }
}
