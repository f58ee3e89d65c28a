//! What a request locks: checks it, acquires its leases in one epoch, and turns them into guards.

use std::time::Duration;

use tracing::Instrument;

use crate::client::epochs::{Epoch, Epochs};
use crate::client::error::AcquireError;
use crate::client::guard::LockGuard;
use crate::client::options::Options;
use crate::config::{InvalidRequest, KeepAlive};
use crate::metrics;
use crate::protocol::backoff::Backoff;
use crate::protocol::message::{GATE_SUFFIX, auxiliary_key};
use crate::protocol::primitives::holder::MAX_METADATA;
use crate::protocol::primitives::slots::{MAX_PERMITS, Semaphore};
use crate::protocol::request::{self, MAX_KEYS, Spec};
use crate::protocol::validity::Ttl;
use crate::protocol::wait_strategy::Wait;
use crate::runtime::acquire::acquire;
use crate::runtime::driver::Driver;
use crate::runtime::gate::Gate;
use crate::runtime::host::{Leases, NotAcquired};
use crate::runtime::shared::Shared;

/// What a request locks, and how.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) name: Box<[u8]>,
    pub(super) kind: Kind,
    pub(super) options: Options,
    pub(super) metadata: Option<Box<str>>,
}

/// The primitive of a request.
#[derive(Clone, Debug)]
pub(super) enum Kind {
    Plain,
    /// A plain lock that is expected to be contended.
    Campaign,
    /// A multi-key lock on these names, sorted and distinct. `Target::name` is unused.
    All(Box<[Box<[u8]>]>),
    /// One of this many slots.
    Slots(usize),
    Read,
    Write,
}

/// The locks that a request has acquired.
pub(super) struct Acquired {
    pub(super) first: LockGuard,
    rest: Vec<LockGuard>,
}

impl Acquired {
    pub(super) fn into_locks(mut self) -> Vec<LockGuard> {
        self.rest.insert(0, self.first);
        self.rest
    }
}

impl Target {
    pub(super) async fn acquire(&self, epochs: &Epochs) -> Result<Acquired, AcquireError> {
        if self.options.wait == Some(Wait::No) {
            epochs.first_connections().await;
        }
        let started = epochs.clock().now();
        let mut metered = metrics::Acquire::begin(self.options.metrics_kind, || started);
        loop {
            let epoch = epochs.present();
            let shared = &epoch.shared;
            let (acquiring, params, first, keeping) = {
                let (spec, keeping) = self.check(shared).inspect_err(|_| metered.dismiss())?;
                let params = spec.params;
                let span = tracing::debug_span!("acquire", key = %spec.target.key(0));
                let first = spec.target.first_guarded();
                let acquiring = span.in_scope(|| {
                    acquire(
                        shared,
                        &epoch.places,
                        spec,
                        self.metadata.as_deref(),
                        self.options.metrics_kind,
                        started,
                    )
                });
                (Box::pin(acquiring.instrument(span)), params, first, keeping)
            };
            let acquired = match acquiring.await {
                // The nodes were changed during the wait, so the request starts again on the new ones.
                Err(NotAcquired::Closed) if epochs.is_after(&epoch) => continue,
                acquired => acquired.map_err(|why| AcquireError::of(why, &params, shared)),
            };
            let lease = acquired.as_ref().map(|leases| leases[first].lease()).map_err(AcquireError::label);
            metered.end(lease, || epochs.clock().now());
            return match acquired {
                Ok(leases) => Ok(self.guards(leases, params.ttl, keeping, &epoch, epochs)),
                Err(mut error) => {
                    if let Kind::Slots(_) = self.kind {
                        error.mark_as_semaphore();
                    }
                    Err(error)
                }
            };
        }
    }

    fn guards(
        &self,
        mut leases: Leases,
        ttl: Ttl,
        keeping: KeepAlive,
        epoch: &Epoch,
        epochs: &Epochs,
    ) -> Acquired {
        let guard = |mut driver: Driver| {
            if let Some(metadata) = &self.metadata {
                driver.describe(metadata);
            }
            if !self.options.min_hold.is_zero() {
                driver.hold_at_least(self.options.min_hold, epochs.runtime());
            }
            LockGuard::new(epoch, driver, keeping.alive.then_some(ttl))
        };
        let gate = matches!(self.kind, Kind::Write).then(|| leases.remove(0));
        let mut first = guard(leases.remove(0));
        if let Some(driver) = gate {
            first.gate =
                Some(Gate::new(epoch.renewal.hold(driver, Some(ttl)), first.lost(), epochs.runtime()));
        }
        Acquired { first, rest: leases.into_iter().map(guard).collect() }
    }

    /// Validates the request against the client's settings.
    fn check(&self, shared: &Shared) -> Result<(Spec, KeepAlive), InvalidRequest> {
        let config = &shared.config;
        let options = &self.options;
        let name = match &self.kind {
            Kind::All(names) if names.len() > MAX_KEYS => {
                return Err(InvalidRequest::TooManyKeys { maximum: MAX_KEYS });
            }
            Kind::All(names) => names.first().ok_or(InvalidRequest::NoKeys)?,
            Kind::Read if options.fenced => return Err(InvalidRequest::NotForReaders { option: "fenced" }),
            Kind::Read if self.metadata.is_some() => {
                return Err(InvalidRequest::NotForReaders { option: "metadata" });
            }
            _ => &self.name,
        };
        let key = config.key(name)?;
        let (params, keeping) = options.params(config, shared.quorum)?;
        if let Some(length) = self.metadata.as_deref().map(str::len).filter(|length| *length > MAX_METADATA) {
            return Err(InvalidRequest::MetadataTooLong { length, maximum: MAX_METADATA });
        }
        if !options.min_hold.is_zero() {
            let validity = params.ttl.duration().saturating_sub(params.drift.allowance(params.ttl));
            let maximum = validity.min(keeping.max_hold.unwrap_or(Duration::MAX));
            if options.min_hold > maximum {
                return Err(InvalidRequest::MinHoldTooLong { min_hold: options.min_hold, maximum });
            }
        }
        let gate = || auxiliary_key(&key, &config.prefix, GATE_SUFFIX);
        let target = match &self.kind {
            Kind::Plain | Kind::Campaign => request::Target::Lock(key),
            Kind::All(names) => {
                request::Target::All(names.iter().map(|name| config.key(name)).collect::<Result<_, _>>()?)
            }
            &Kind::Slots(permits) => {
                let semaphore = Semaphore::new(&key, permits);
                let semaphore = semaphore.ok_or(InvalidRequest::Permits { permits, maximum: MAX_PERMITS })?;
                // The last slot has the longest name.
                config.key(&semaphore.slot(*semaphore.slots().end())[config.prefix.len()..])?;
                request::Target::Permit(semaphore)
            }
            Kind::Read => request::Target::Read { gate: gate(), key },
            Kind::Write => request::Target::Write { gate: gate(), key },
        };
        let spec = Spec {
            target,
            params,
            wait: options.wait.unwrap_or_else(|| config.wait()),
            queues: config.in_queue,
            backoff: Backoff::new(config.retry.0, config.retry.1),
            fenced: options.fenced,
            max_hold: keeping.max_hold,
            contended: matches!(self.kind, Kind::Campaign),
        };
        Ok((spec, keeping))
    }
}
