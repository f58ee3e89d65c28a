//! Credentials that the application supplies for each connection.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A runtime that has not started a task for this long counts as blocked. Held locks need the new connection well within a TTL.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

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
    /// Runs the provider on the application's runtime, unless that has ended or is blocked. It may depend on that runtime's
    /// resources, and must not block the client's thread.
    pub(crate) fn on(self, runtime: Handle) -> Self {
        Self(Arc::new(move |node| {
            let (mut sender, fetched) = oneshot::channel();
            let (start, started) = oneshot::channel();
            let node: Arc<str> = node.into();
            let (provider, name) = (self.0.clone(), node.clone());
            crate::task::spawn(
                &runtime,
                Box::pin(async move {
                    if start.send(()).is_err() {
                        return;
                    }
                    let credentials = tokio::select! {
                        biased;
                        () = sender.closed() => return,
                        credentials = provider(&name) => credentials,
                    };
                    let _ = sender.send(credentials);
                }),
            );
            let provider = self.0.clone();
            Box::pin(async move {
                let has_started = tokio::time::timeout(BLOCKED_AFTER, started).await.is_ok();
                if has_started && let Ok(credentials) = fetched.await {
                    return credentials;
                }
                provider(&node).await
            })
        }))
    }
}

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialsProvider")
    }
}
