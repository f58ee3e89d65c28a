//! Credentials that the application supplies for each connection.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;

/// What a [credentials provider](crate::RedlockBuilder::credentials_provider) returns. `Debug`
/// hides the password.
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

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialsProvider")
    }
}
