//! The options that all kinds of request share.

use std::time::Duration;

use crate::config::{Config, InvalidRequest, KeepAlive};
use crate::protocol::lock::lease::Params;
use crate::protocol::lock::wait::Wait;
use crate::runtime::epoch::Epoch;

/// The options of one request. `None` means the client's setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) ttl: Option<Duration>,
    /// Unused by `resume`, which does not wait.
    pub(crate) wait: Option<Wait>,
    pub(crate) fenced: bool,
    pub(crate) omits_holder_name: bool,
    pub(super) min_hold: Duration,
    pub(super) releases_in_background: bool,
    pub(super) metrics_kind: crate::metrics::Kind,
    keeping: KeepAlive,
}

impl Options {
    /// Options that follow the client's settings.
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            ttl: None,
            wait: None,
            fenced: false,
            omits_holder_name: false,
            min_hold: Duration::ZERO,
            releases_in_background: false,
            metrics_kind: None,
            keeping: config.keeping,
        }
    }

    /// Turns renewal on, subject to the client's `max_hold`.
    pub(crate) fn keep_alive(&mut self) {
        self.keeping.alive = true;
    }

    /// Turns renewal on, ignoring the client's `max_hold`.
    pub(crate) fn keep_forever(&mut self) {
        self.keeping = KeepAlive::UNLIMITED;
    }

    /// Turns renewal on, with this `max_hold`.
    pub(crate) fn keep_at_most(&mut self, max_hold: Duration) {
        self.keeping = KeepAlive { alive: true, max_hold: Some(max_hold) };
    }

    /// Turns renewal off. `max_hold` stays set, because `with` and `run` turn renewal on again.
    pub(crate) fn do_not_keep(&mut self) {
        self.keeping.alive = false;
    }

    /// Validates the options, and returns the lease's parameters and renewal policy.
    pub(crate) fn params(&self, epoch: &Epoch) -> Result<(Params, KeepAlive), InvalidRequest> {
        let Epoch { config, quorum, default_params, .. } = epoch;
        let ttl = self.ttl.unwrap_or(config.ttl);
        let keeping = self.keeping.in_force();
        match default_params {
            Some(params) if ttl == config.ttl && keeping == config.keeping.in_force() => {
                Ok((*params, keeping))
            }
            _ => Ok((config.params(*quorum, ttl, keeping)?, keeping)),
        }
    }
}
