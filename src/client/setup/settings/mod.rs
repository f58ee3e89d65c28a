//! Client settings as part of a service's own configuration.

mod format;

#[cfg(feature = "tls-no-provider")]
use std::path::PathBuf;
use std::time::Duration;

use super::builder::RedlockBuilder;
use super::shared::{WrittenTtl, parse_duration};
use crate::client::nodes::address::NodeAddress;

/// Client settings to embed in a service's configuration (feature `serde`).
///
/// A list of nodes is an array or one comma-separated string. A duration is a number of seconds, or
/// text such as `"500ms"` and `"1m30s"`. Numbers and switches may be text too, such as `"1024"` and
/// `"true"`, as the environment supplies them. Missing keys keep their defaults, and unknown keys
/// are errors. A key may have `-` for `_`. `Debug` shows no password.
///
/// Set other options, such as `min_validity` and `retry_delay`, on the [`builder`](Self::builder).
/// The CLI's configuration file is a different format, whose keys `password-file` and
/// `no-restart-delay` are refused here.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// #[derive(serde::Deserialize)]
/// struct Config {
///     locks: redquorum::Settings,
/// }
///
/// let config: Config = serde_json::from_str(
///     r#"{ "locks": { "nodes": "a:6379,b:6379,c:6379",
///          "prefix": "locks:billing:", "ttl": "30s" } }"#,
/// )?;
/// let redlock = config.locks.builder().build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// See [`RedlockBuilder::nodes`].
    pub nodes: Vec<NodeAddress>,
    /// See [`RedlockBuilder::next_nodes`].
    pub next_nodes: Vec<NodeAddress>,
    /// See [`RedlockBuilder::prefix`]. Building fails unless it is set here or on the builder.
    pub prefix: Option<String>,
    /// See [`RedlockBuilder::client_name`].
    pub client_name: Option<String>,
    /// See [`RedlockBuilder::holder_name`].
    pub holder_name: Option<String>,
    /// See [`RedlockBuilder::ttl`]. Building fails if it was written as a bare number that looks
    /// like milliseconds, such as `30000`.
    pub ttl: Option<Duration>,
    /// How `ttl` was written, if it was deserialized.
    written_ttl: Option<WrittenTtl>,
    /// See [`RedlockBuilder::max_ttl`].
    pub max_ttl: Option<Duration>,
    /// See [`RedlockBuilder::wait`]. `"forever"` is read as [`Duration::MAX`], which means
    /// [`RedlockBuilder::wait_forever`].
    pub wait: Option<Duration>,
    /// See [`RedlockBuilder::max_hold`].
    pub max_hold: Option<Duration>,
    /// See [`RedlockBuilder::restart_delay`].
    pub restart_delay: Option<Duration>,
    /// For tests only: see [`RedlockBuilder::without_restart_delay`]. It overrides `restart_delay`.
    pub without_restart_delay: bool,
    /// See [`RedlockBuilder::startup_timeout`].
    pub startup_timeout: Option<Duration>,
    /// See [`RedlockBuilder::connect_timeout`].
    pub connect_timeout: Option<Duration>,
    /// See [`RedlockBuilder::reply_timeout`].
    pub reply_timeout: Option<Duration>,
    /// See [`RedlockBuilder::fencing_retention`]. `1M` means one minute; for a month, write
    /// `1month`.
    pub fencing_retention: Option<Duration>,
    /// See [`RedlockBuilder::probe_interval`].
    pub probe_interval: Option<Duration>,
    /// See [`RedlockBuilder::without_address_check`].
    pub without_address_check: bool,
    /// See [`RedlockBuilder::allow_other_lists`].
    pub allow_other_lists: bool,
    /// See [`RedlockBuilder::allow_unusual_prefix`].
    pub allow_unusual_prefix: bool,
    /// See [`RedlockBuilder::allow_volatile_records`].
    pub allow_volatile_records: bool,
    /// See [`RedlockBuilder::max_in_flight`].
    pub max_in_flight: Option<u32>,
    /// Default: true. For false, see [`RedlockBuilder::without_keep_alive`].
    pub keep_alive: bool,
    /// Makes `build` and `build_blocking` wait for no node, like [`RedlockBuilder::build_lazy`].
    pub lazy: bool,
    /// See [`RedlockBuilder::tls_root_certificates_file`].
    #[cfg(feature = "tls-no-provider")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))))]
    pub tls_roots: Option<PathBuf>,
    /// The certificate chain's file: see [`RedlockBuilder::tls_client_certificate_files`].
    #[cfg(feature = "tls-no-provider")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))))]
    pub tls_cert: Option<PathBuf>,
    /// The private key's file. Default: the file `tls_cert`.
    #[cfg(feature = "tls-no-provider")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))))]
    pub tls_key: Option<PathBuf>,
}

impl Default for Settings {
    fn default() -> Settings {
        Self {
            nodes: Vec::new(),
            next_nodes: Vec::new(),
            prefix: None,
            client_name: None,
            holder_name: None,
            ttl: None,
            written_ttl: None,
            max_ttl: None,
            wait: None,
            max_hold: None,
            restart_delay: None,
            without_restart_delay: false,
            startup_timeout: None,
            connect_timeout: None,
            reply_timeout: None,
            fencing_retention: None,
            probe_interval: None,
            without_address_check: false,
            allow_other_lists: false,
            allow_unusual_prefix: false,
            allow_volatile_records: false,
            max_in_flight: None,
            keep_alive: true,
            lazy: false,
            #[cfg(feature = "tls-no-provider")]
            tls_roots: None,
            #[cfg(feature = "tls-no-provider")]
            tls_cert: None,
            #[cfg(feature = "tls-no-provider")]
            tls_key: None,
        }
    }
}

impl Settings {
    /// Returns a builder with these settings, on which you can set further options.
    pub fn builder(&self) -> RedlockBuilder {
        type Setter = fn(RedlockBuilder, Duration) -> RedlockBuilder;
        let durations: &[(_, Setter)] = &[
            (self.ttl, RedlockBuilder::ttl),
            (self.max_ttl, RedlockBuilder::max_ttl),
            (self.probe_interval, RedlockBuilder::probe_interval),
            (self.wait, RedlockBuilder::wait),
            (self.max_hold, RedlockBuilder::max_hold),
            (self.restart_delay, RedlockBuilder::restart_delay),
            (self.startup_timeout, RedlockBuilder::startup_timeout),
            (self.connect_timeout, RedlockBuilder::connect_timeout),
            (self.reply_timeout, RedlockBuilder::reply_timeout),
            (self.fencing_retention, RedlockBuilder::fencing_retention),
        ];

        let mut builder = RedlockBuilder::new().nodes(&self.nodes).next_nodes(&self.next_nodes);
        if let Some(prefix) = &self.prefix {
            builder = builder.prefix(prefix);
        }
        for (duration, set) in durations {
            if let Some(duration) = duration {
                builder = set(builder, *duration);
            }
        }

        // The program may have replaced the TTL since it was read.
        if let Some(written) = self.written_ttl.filter(|written| self.ttl == Some(written.duration))
        {
            builder = builder.written_ttl(written);
        }

        #[cfg(feature = "tls-no-provider")]
        {
            builder = self.with_tls_files(builder);
        }
        if self.wait == Some(Duration::MAX) {
            builder = builder.wait_forever();
        }
        if let Some(name) = &self.client_name {
            builder = builder.client_name(name);
        }
        if let Some(name) = &self.holder_name {
            builder = builder.holder_name(name);
        }
        if let Some(attempts) = self.max_in_flight {
            builder = builder.max_in_flight(attempts);
        }

        if self.without_restart_delay {
            builder = builder.without_restart_delay();
        }
        if self.allow_other_lists {
            builder = builder.allow_other_lists();
        }
        if self.allow_unusual_prefix {
            builder = builder.allow_unusual_prefix();
        }
        if self.allow_volatile_records {
            builder = builder.allow_volatile_records();
        }
        if self.without_address_check {
            builder = builder.without_address_check();
        }
        if !self.keep_alive {
            builder = builder.without_keep_alive();
        }

        if self.lazy { builder.connect_in_background() } else { builder }
    }

    #[cfg(feature = "tls-no-provider")]
    fn with_tls_files(&self, mut builder: RedlockBuilder) -> RedlockBuilder {
        if let Some(roots) = &self.tls_roots {
            builder = builder.tls_root_certificates_file(roots);
        }
        match (&self.tls_cert, &self.tls_key) {
            (Some(chain), key) => {
                builder.tls_client_certificate_files(chain, key.as_ref().unwrap_or(chain))
            }
            (None, Some(_)) => {
                builder.report_at_build(Err("tls_key is set without tls_cert".into()))
            }
            (None, None) => builder,
        }
    }

    /// Parses a duration as the settings and the CLI write it: `30` (seconds), `500ms`, `1.5m` or
    /// `1m30s`. `None` for other text, and for more than a hundred years.
    pub fn parse_duration(text: &str) -> Option<Duration> {
        parse_duration(text).ok()
    }
}
