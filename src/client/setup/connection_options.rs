//! The builder's settings for TLS, credentials and idle traffic.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, TryFutureExt};

use super::builder::RedlockBuilder;
use crate::config::{Credentials, CredentialsProvider};

/// # Credentials, idle traffic and TLS
impl RedlockBuilder {
    /// Takes credentials from an async function, for passwords and tokens that expire (IAM, Entra ID, Vault).
    ///
    /// The function gets the node's name as reports show it, such as `10.0.0.1:6379` or `tls://cache.example:6380`. It is called
    /// for each connection attempt, and once a minute for each open connection, which authenticates again if the result has
    /// changed. An attempt waits for it for 10 s, or for the `connect_timeout` if that is set. A slower call is continued by the
    /// next attempts, for up to a minute. Cache a token that is slow to fetch, because each reconnect waits for it. An error fails
    /// the attempt, and its text is shown as the reason, so it must not contain a secret.
    ///
    /// It runs on the runtime that built the client. A call that has started there waits for that runtime, so blocking work can
    /// delay a reconnect. If that runtime does not start the call within a second, the call runs on another thread, with a runtime
    /// of its own. Each node has at most one of those, which lasts until the client is dropped. So do the tasks that are spawned there.
    ///
    /// ```
    /// use redquorum::{Credentials, Redlock};
    ///
    /// let builder = Redlock::builder().credentials_provider(|_node| async {
    ///     let token = tokio::fs::read_to_string("/run/secrets/redis").await?;
    ///     Ok::<_, std::io::Error>(Credentials::new("locks", token.trim_end()))
    /// });
    /// ```
    pub fn credentials_provider<F, E>(mut self, provider: impl Fn(&str) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Display + 'static,
    {
        let fetch = move |node: &str| provider(node).map_err(|error| error.to_string()).boxed();
        self.config.connection.credentials = Some(CredentialsProvider(Arc::new(fetch)));
        self
    }

    /// The time between two probes of a node while the client sends it no requests. Default: 5 s; at most a day is used.
    ///
    /// Raise it on services that bill each command. The first request after a pause is preceded by a probe in the same round
    /// trip, so its grant is checked as usual. But an idle client is then slower to notice a rollback, a failover or a clock
    /// jump on behalf of clients that start later, and firewalls may drop its connections.
    pub fn probe_interval(mut self, interval: Duration) -> Self {
        self.config.connection.probe_interval = interval.min(Duration::from_secs(86_400));
        self
    }

    /// Trusts these root certificates, in PEM format, for `rediss://` nodes in place of the platform's. Further calls add more.
    /// [`build`](Self::build) reports malformed input.
    #[cfg(feature = "tls-isolated-no-provider")]
    pub fn tls_root_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        let parsed = self.config.connection.tls.add_roots(&pem.into());
        self.report_at_build(parsed)
    }

    /// Presents this certificate chain and its private key, both in PEM format, to `rediss://` nodes. A Redis with TLS demands
    /// one by default (`tls-auth-clients`). [`build`](Self::build) reports malformed input.
    #[cfg(feature = "tls-isolated-no-provider")]
    pub fn tls_client_certificate(mut self, chain: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        let parsed = self.config.connection.tls.set_identity(&chain.into(), &key.into());
        self.report_at_build(parsed)
    }

    #[cfg(feature = "tls-isolated-no-provider")]
    fn report_at_build(mut self, parsed: Result<(), String>) -> Self {
        if let Err(reason) = parsed {
            self.error.get_or_insert(crate::client::error::BuildError::MalformedCertificate { reason });
        }
        self
    }
}
