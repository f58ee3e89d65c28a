//! What a request locks: checks it, acquires its leases in one epoch, and turns them into guards.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tracing::Instrument;

use super::guard::LockGuard;
use super::options::Options;
use crate::client::error::AcquireError;
use crate::client::nodes::epochs::{Epochs, RunningEpoch};
use crate::config::{InvalidRequest, KeepAlive};
use crate::metrics;
use crate::protocol::lock::message::{GATE_SUFFIX, auxiliary_key};
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::primitives::holder::MAX_METADATA;
use crate::protocol::primitives::slots::{MAX_PERMITS, Semaphore};
use crate::protocol::request::{self, AdmissionState, MAX_KEYS, Spec};
use crate::protocol::waiting::backoff::Backoff;
use crate::protocol::waiting::strategy::Wait;
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::backlog::{self, Backlogged};
use crate::runtime::lease::driver::Driver;
use crate::runtime::lease::gate::Gate;
use crate::runtime::lease::handle::LeaseHandle;
use crate::runtime::request::acquire::acquire;
use crate::runtime::request::host::Leases;

/// What a request locks, and how.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) name: Box<[u8]>,
    pub(crate) kind: Kind,
    pub(crate) options: Options,
    pub(crate) metadata: Option<Box<str>>,
}

/// The primitive of a request.
#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Plain,
    /// A plain lock that is expected to be contended, and by default waits without limit.
    Campaign,
    /// The plain lock of a job.
    Job,
    /// A multi-key lock on these names, sorted and distinct. `Target::name` is unused.
    All(Box<[Box<[u8]>]>),
    /// One of this many slots.
    Slots(usize),
    Read,
    Write,
}

/// The held leases of a request, and what their guards need.
struct Granted {
    leases: Leases,
    /// See [`request::Target::first_guarded`].
    first_guarded: usize,
    ttl: Ttl,
    is_renewed: bool,
}

/// The locks that a request has acquired.
pub(crate) struct Acquired {
    pub(crate) first: LockGuard,
    rest: Vec<LockGuard>,
}

impl Acquired {
    pub(crate) fn into_locks(mut self) -> Vec<LockGuard> {
        self.rest.insert(0, self.first);
        self.rest
    }
}

impl Target {
    pub(crate) async fn acquire(&self, epochs: &Epochs) -> Result<Acquired, AcquireError> {
        if self.options.wait == Some(Wait::No) {
            epochs.first_connections().await;
        }
        let started = epochs.clock().now();
        let mut metered = metrics::Acquire::begin(self.options.metrics_kind, || started);
        loop {
            let running = epochs.present();
            let epoch = &running.epoch;
            let acquiring = 'start: {
                let (ticket, until) = {
                    let (spec, keeping) = self.check(epoch).inspect_err(|_| metered.dismiss())?;
                    match backlog::enter(epoch, &spec, started) {
                        AdmissionState::Waiting { ticket, until } => (ticket, until),
                        admission => break 'start self.start(admission, spec, keeping, started, &running),
                    }
                };
                let backlogged = Backlogged { backlog: &epoch.backlog, clock: &epoch.clock, ticket };
                backlogged.wait(until).await;
                // Building it again costs less than keeping it for each call in the backlog.
                let (spec, keeping) = self.check(epoch)?;
                backlogged.keep_ticket();
                self.start(AdmissionState::Waiting { ticket, until }, spec, keeping, started, &running)
            };
            let granted = match acquiring.await {
                // The nodes were changed during the wait, so the request starts again on the new ones.
                Err(AcquireError::Closed) if epochs.is_after(&running) => continue,
                granted => granted,
            };
            let lease = granted.as_ref().map(|granted| granted.leases[granted.first_guarded].lease());
            metered.end(lease.map_err(AcquireError::label), || epochs.clock().now());
            return Ok(self.guards(granted?, &running, epochs));
        }
    }

    /// Starts the request in one epoch. The future is boxed, so that a call in the backlog needs no room for it.
    fn start<'a>(
        &'a self,
        admission: AdmissionState,
        spec: Spec,
        keeping: KeepAlive,
        started: Instant,
        running: &'a RunningEpoch,
    ) -> BoxFuture<'a, Result<Granted, AcquireError>> {
        let RunningEpoch { epoch, places, .. } = running;
        let params = spec.params;
        let first_guarded = spec.target.first_guarded();
        let metadata = self.metadata.as_deref();
        let span = tracing::debug_span!("acquire", key = %spec.target.key(0));
        let acquiring = span.in_scope(|| {
            acquire(epoch, places, admission, spec, metadata, self.options.metrics_kind, started)
        });
        Box::pin(acquiring.instrument(span).map(move |acquired| match acquired {
            Ok(leases) => Ok(Granted { leases, first_guarded, ttl: params.ttl, is_renewed: keeping.alive }),
            Err(why) => {
                let mut error = AcquireError::of(why, &params, epoch);
                if let Kind::Slots(_) = self.kind {
                    error.mark_as_semaphore();
                }
                Err(error)
            }
        }))
    }

    fn guards(&self, granted: Granted, running: &RunningEpoch, epochs: &Epochs) -> Acquired {
        let Granted { mut leases, ttl, is_renewed, .. } = granted;
        let guard = |mut driver: Driver| {
            if let Some(metadata) = &self.metadata {
                driver.describe(metadata);
            }
            if !self.options.min_hold.is_zero() {
                driver.hold_at_least(self.options.min_hold, epochs.runtime());
            }
            LockGuard::new(running, driver, is_renewed.then_some(ttl))
        };
        let gate = matches!(self.kind, Kind::Write).then(|| leases.remove(0));
        let mut first = guard(leases.remove(0));
        if let Some(driver) = gate {
            first.gate = Some(Gate::new(
                LeaseHandle::new(&running.renewal, driver, Some(ttl)),
                first.lost(),
                epochs.runtime(),
            ));
        }
        Acquired { first, rest: leases.into_iter().map(guard).collect() }
    }

    /// Validates the request against the client's settings.
    fn check(&self, epoch: &Epoch) -> Result<(Spec, KeepAlive), InvalidRequest> {
        let config = &epoch.config;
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
        let (params, keeping) = options.params(config, epoch.quorum)?;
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
            Kind::Plain | Kind::Campaign | Kind::Job => request::Target::Lock(key),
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
        let is_campaign = matches!(self.kind, Kind::Campaign);
        let default_wait = if is_campaign { Wait::Unlimited } else { config.wait() };
        let spec = Spec {
            target,
            params,
            wait: options.wait.unwrap_or(default_wait),
            queues: config.in_queue,
            backoff: Backoff::new(config.retry.0, config.retry.1),
            fenced: options.fenced,
            max_hold: keeping.max_hold,
            contended: is_campaign,
            is_job: matches!(self.kind, Kind::Job),
        };
        Ok((spec, keeping))
    }
}
