//! Credentials that the application supplies for each connection.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A runtime that has not started a task for this long counts as blocked. Held locks need the new connection well within a TTL.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

const THREAD_NAME: &str = "redquorum-login";

/// What a [credentials provider](crate::RedlockBuilder::credentials_provider) returns. `Debug` hides the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

impl Credentials {
    /// A user with its password or token.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: Some(user.into()), password: password.into() }
    }

    /// A password or token for the user in the node's address, or for the default user.
    pub fn password(password: impl Into<String>) -> Self {
        Self { user: None, password: password.into() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

type Fetch = dyn Fn(&str) -> BoxFuture<'static, Result<Credentials, String>> + Send + Sync;

/// Fetches the credentials for the node with a given name.
#[derive(Clone)]
pub(crate) struct CredentialsProvider(pub(crate) Arc<Fetch>);

impl CredentialsProvider {
    /// Runs the provider on the application's runtime, because it may depend on that runtime's resources. If that has ended or
    /// is blocked, the provider gets a thread of its own. It must never block the client's thread.
    pub(crate) fn on(self, runtime: Handle) -> Self {
        Self(Arc::new(move |node| {
            let (sender, fetched) = oneshot::channel();
            let (start, started) = oneshot::channel();
            let node: Arc<str> = node.into();
            let fetch = self.clone().fetch(node.clone(), sender);
            crate::task::spawn(
                &runtime,
                Box::pin(async move {
                    if start.send(()).is_ok() {
                        fetch.await;
                    }
                }),
            );
            let provider = self.clone();
            Box::pin(async move {
                let has_started = tokio::time::timeout(BLOCKED_AFTER, started).await.is_ok();
                if has_started && let Ok(credentials) = fetched.await {
                    return credentials;
                }
                provider.fetch_on_thread(node).await
            })
        }))
    }

    /// Calls the provider, until nobody waits for its result any more.
    async fn fetch(self, node: Arc<str>, mut sender: oneshot::Sender<Result<Credentials, String>>) {
        let credentials = tokio::select! {
            biased;
            () = sender.closed() => return,
            credentials = (self.0)(&node) => credentials,
        };
        let _ = sender.send(credentials);
    }

    async fn fetch_on_thread(self, node: Arc<str>) -> Result<Credentials, String> {
        let (sender, fetched) = oneshot::channel();
        std::thread::Builder::new()
            .name(THREAD_NAME.into())
            .spawn(move || self.fetch_on_new_runtime(node, sender))
            .map_err(|error| format!("cannot start a thread for the provider: {error}"))?;
        fetched.await.map_err(|_| "the provider has panicked")?
    }

    /// With a runtime of its own, the tasks that the provider spawns stay off the client's thread, and end with the call.
    fn fetch_on_new_runtime(self, node: Arc<str>, sender: oneshot::Sender<Result<Credentials, String>>) {
        match Builder::new_current_thread().enable_all().thread_name(THREAD_NAME).build() {
            Ok(runtime) => {
                // Not on the thread that drives this runtime, where `block_in_place` would panic.
                let fetch = move || Handle::current().block_on(self.fetch(node, sender));
                let _ = runtime.block_on(runtime.spawn_blocking(fetch));
            }
            Err(error) => {
                let _ = sender.send(Err(format!("cannot start a runtime for the provider: {error}")));
            }
        }
    }
}

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialsProvider")
    }
}
