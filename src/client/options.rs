//! The settings of one request beside its key, for every kind of request.

use std::time::Duration;

use crate::config::{Config, InvalidRequest, KeepAlive};
use crate::protocol::acquire::Wait;
use crate::protocol::lease::Terms;
use crate::protocol::quorum::Quorum;

/// The settings of one request. What is not set, the client decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    pub(super) ttl: Option<Duration>,
    /// Only for a lock that is to be acquired.
    pub(super) wait: Option<Wait>,
    pub(super) fenced: bool,
    pub(super) min_hold: Duration,
    pub(super) metrics_kind: crate::metrics::Kind,
    keeping: KeepAlive,
}

impl Options {
    /// The client's settings.
    pub(super) fn of(config: &Config) -> Self {
        Self {
            ttl: None,
            wait: None,
            fenced: false,
            min_hold: Duration::ZERO,
            metrics_kind: None,
            keeping: config.keeping,
        }
    }

    /// Keeps the lock alive, up to the client's maximum if it has one.
    pub(super) fn keep_alive(&mut self) {
        self.keeping.alive = true;
    }

    /// Keeps the lock alive, even beyond the client's maximum.
    pub(super) fn keep_forever(&mut self) {
        self.keeping = KeepAlive { alive: true, longest: None };
    }

    /// Keeps the lock alive up to this time.
    pub(super) fn keep_at_most(&mut self, longest: Duration) {
        self.keeping = KeepAlive { alive: true, longest: Some(longest) };
    }

    /// Does not keep the lock alive. A maximum stays, because work under a lock keeps it alive nevertheless.
    pub(super) fn do_not_keep(&mut self) {
        self.keeping.alive = false;
    }

    /// The terms of the lease, and whether it is kept alive.
    pub(super) fn terms(
        &self,
        config: &Config,
        quorum: Quorum,
    ) -> Result<(Terms, KeepAlive), InvalidRequest> {
        let keeping = self.keeping.in_force();
        let terms = config.terms(quorum, self.ttl.unwrap_or(config.ttl), keeping)?;
        Ok((terms, keeping))
    }
}
