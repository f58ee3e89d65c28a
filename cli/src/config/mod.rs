//! The sources of all settings: flags, the environment, a file, in that order.
//!
//! Knows the names of the settings and the places of the file. Shows no value that it read, since addresses hold passwords.

pub mod args;
pub mod duration;
pub mod endpoint;
pub mod file;
pub mod tls;

use std::time::{Duration, Instant};

use redquorum::{BuildError, Redlock, RedlockBuilder};

use crate::exit::{CONFIG, Failure};
use crate::output::format::split;
use args::GlobalArgs;
use duration::Wait;
use endpoint::Endpoint;
use file::{ConfigFile, candidates};
use tls::{Roots, Trusting};

/// The library's defaults.
pub const TTL: Duration = Duration::from_secs(10);
const WAIT: Duration = Duration::from_secs(30);

/// The nodes, and what was said about a client of them.
#[derive(Clone, Debug)]
pub struct Config {
    /// URLs, which may hold passwords.
    pub urls: Vec<String>,
    /// Those of the nodes that are to replace them; mostly none.
    pub next: Vec<String>,
    pub prefix: String,
    pub ttl: Option<Duration>,
    pub wait: Option<Duration>,
    pub delay: RestartDelay,
    pub connect_timeout: Option<Duration>,
    pub reply_timeout: Option<Duration>,
    /// The shortest and the longest pause of a waiter without a queue.
    pub retry_delay: Option<[Duration; 2]>,
    pub roots: Option<Roots>,
    /// Whether to start in spite of clients with other nodes.
    pub allow_other_lists: bool,
}

/// What was said of the restart delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartDelay {
    Default,
    Of(Duration),
    Off,
}

impl Config {
    /// What flags, environment and file say together; without a node it is an error that says where to name one.
    pub fn find(global: &GlobalArgs) -> Result<Self, Failure> {
        let (path, file) = ConfigFile::find(global)?;
        let config = Self::of(global, file)?;
        if config.urls.is_empty() {
            let what = match path {
                Some(path) => format!("no node is named, and {} names none either", path.display()),
                None => "no node is named anywhere".to_owned(),
            };
            let next = format!(
                "name them with --nodes redis://host1,redis://host2,redis://host3, in REDQUORUM_NODES, or as \
                 nodes = [\"redis://host1\", …] in {}",
                candidates().first().map_or("a file".to_owned(), |path| path.display().to_string())
            );
            let next = match std::env::var_os(RUN_MARKER) {
                Some(_) => format!(
                    "{next}; a `redquorum run` around this passes REDQUORUM_NODES on with --pass-nodes"
                ),
                None => next,
            };
            return Err(Failure::new(CONFIG, "config", what).next(next));
        }
        Ok(config)
    }

    /// What flags and environment say, together with this file.
    pub fn of(global: &GlobalArgs, file: ConfigFile) -> Result<Self, Failure> {
        let split = |given: &[String]| given.iter().flat_map(|given| split(given)).collect::<Vec<_>>();
        let (given, next) = (split(&global.nodes), split(&global.next_nodes));
        // What a file says of the next nodes belongs to the nodes of that file.
        let next = if next.is_empty() && given.is_empty() { file.next_nodes } else { next };
        let delay = match (global.no_restart_delay, global.restart_delay) {
            (true, _) => RestartDelay::Off,
            (false, Some(delay)) => RestartDelay::Of(delay),
            (false, None) if file.no_restart_delay => RestartDelay::Off,
            (false, None) => file.restart_delay.map_or(RestartDelay::Default, RestartDelay::Of),
        };
        Ok(Self {
            urls: if given.is_empty() { file.nodes } else { given },
            next,
            prefix: global.prefix.clone().or(file.prefix).unwrap_or_default(),
            ttl: file.ttl,
            wait: file.wait,
            delay,
            connect_timeout: global.connect_timeout.or(file.connect_timeout),
            reply_timeout: global.reply_timeout.or(file.reply_timeout),
            retry_delay: file.retry_delay,
            roots: global
                .tls_roots
                .as_ref()
                .or(file.tls_roots.as_ref())
                .map(|path| Roots::read(path))
                .transpose()?,
            allow_other_lists: global.allow_other_lists,
        })
    }

    /// How long to wait for a lock. A flag is stronger than the file.
    pub fn wait(&self, given: Option<Wait>) -> Wait {
        given.or(self.wait.map(Wait::AtMost)).unwrap_or(Wait::AtMost(WAIT))
    }

    /// A client for locks with this TTL. If there is time to wait for the lock, there is time to wait for the nodes.
    pub async fn client(&self, ttl: Duration, wait: Wait) -> Result<Redlock, BuildError> {
        let (builder, began) = (self.builder().ttl(ttl), Instant::now());
        let is_over = || match wait {
            Wait::No => true,
            Wait::AtMost(limit) => began.elapsed() >= limit,
            Wait::Forever => false,
        };
        match builder.clone().build().await {
            // The error says why. A client that begins now would only say that it is connecting.
            Err(BuildError::NotConnected { .. }) if !is_over() => builder.lazy().build().await,
            built => built,
        }
    }

    /// The URLs of all nodes in the order of the library: those of the present list, then those that only the next one has.
    pub fn every(&self) -> Vec<String> {
        let name = |url: &str| Endpoint::of(url).map(|endpoint| endpoint.name.to_lowercase());
        let stays = |url: &&String| self.urls.iter().any(|present| name(present) == name(url));
        self.urls.iter().chain(self.next.iter().filter(|url| !stays(url))).cloned().collect()
    }

    /// The server at an address, with what is needed to reach it.
    pub fn endpoint(&self, url: &str) -> Option<Endpoint> {
        Endpoint::of(url).map(|endpoint| endpoint.trusting(self.roots.as_ref()))
    }

    /// An address for the library.
    pub fn node<'a>(&'a self, url: &'a str) -> Trusting<'a> {
        Trusting(url, self.roots.as_ref())
    }

    /// A builder of a client of these nodes.
    pub fn builder(&self) -> RedlockBuilder {
        let [nodes, next] = [&self.urls, &self.next].map(|urls| urls.iter().map(|url| self.node(url)));
        self.settings().nodes(nodes).next_nodes(next)
    }

    /// The same, without its nodes.
    pub fn settings(&self) -> RedlockBuilder {
        let mut builder = Redlock::builder().prefix(&self.prefix);
        builder = match self.delay {
            RestartDelay::Default => builder,
            RestartDelay::Of(delay) => builder.restart_delay(delay),
            RestartDelay::Off => builder.without_restart_delay(),
        };
        if let Some(timeout) = self.connect_timeout {
            builder = builder.connect_timeout(timeout);
        }
        if let Some(timeout) = self.reply_timeout {
            builder = builder.reply_timeout(timeout);
        }
        // What only looks takes no lock that would need a longer delay.
        let shorter = match self.delay {
            RestartDelay::Of(delay) => Some(delay).filter(|delay| *delay < TTL),
            RestartDelay::Default | RestartDelay::Off => None,
        };
        if let Some(ttl) = self.ttl.or(shorter) {
            builder = builder.ttl(ttl);
        }
        if self.allow_other_lists {
            builder = builder.allow_other_lists();
        }
        if let Some([least, most]) = self.retry_delay {
            builder = builder.retry_delay(least, most);
        }
        builder
    }
}

/// In the environment of the command's processes: the values of all locks that they run under, with commas between them. Each
/// lock has a value of its own, which marks its processes.
pub const RUN_MARKER: &str = "REDQUORUM_RUN";
