//! What a request locks: checks it, acquires its leases in one epoch, and turns them into guards.

use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use smallvec::SmallVec;
use tracing::Instrument;

use super::closing::{note_refusal, unless_turned_away};
use super::guard::LockGuard;
use super::options::Options;
use super::request_log::RequestLog;
use super::scope::enclosing_key;
use super::span::if_enabled;
use crate::client::boxed::pin_in_place;
use crate::client::error::AcquireError;
use crate::client::nodes::epochs::{Epochs, RunningEpoch};
use crate::config::InvalidRequest;
use crate::metrics;
use crate::protocol::lock::message::{GATE_SUFFIX, Key, auxiliary_key};
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{Instant, Ttl};
use crate::protocol::primitives::holder::MAX_METADATA;
use crate::protocol::primitives::slots::{MAX_PERMITS, Semaphore};
use crate::protocol::request::{self, AdmissionState, MAX_KEYS, Spec};
use crate::protocol::waiting::backoff::Backoff;
use crate::protocol::waiting::strategy::End;
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::backlog;
use crate::runtime::lease::driver::Driver;
use crate::runtime::lease::gate::Gate;
use crate::runtime::lease::handle::LeaseHandle;
use crate::runtime::request::acquire::acquire;
use crate::runtime::request::host::{Leases, NotAcquired};
use crate::runtime::request::running::Running;

/// What a request locks, and how.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Inline, since it is copied into the key anyway.
    pub(crate) name: SmallVec<u8, 48>,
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
    /// If the request gives up, `on_end` sees the reason before it becomes an error.
    pub(crate) async fn acquire(
        &self,
        epochs: &Epochs,
        mut on_end: impl FnMut(&End) + Send,
    ) -> Result<Acquired, AcquireError> {
        let log = RequestLog::new(|| self.key_for_log(epochs));
        if self.options.wait == Some(Wait::No) {
            epochs.first_connections().await;
        }

        let started = epochs.clock().now();
        let mut metered = metrics::Acquire::begin(self.options.metrics_kind, || started);
        loop {
            let running = epochs.present();
            let (spec, is_renewed) = match self.check(&running.epoch) {
                Ok(checked) => checked,
                Err(invalid) => {
                    metered.dismiss();
                    return log.end(Err(invalid.into()));
                }
            };

            let ttl = spec.params.ttl;
            let first_guarded = spec.target.first_guarded();
            let leases = {
                let request = pin!(async {
                    let admission = backlog::enter(&running.epoch, &spec, started).await;
                    self.start(admission, spec, started, &running, &mut on_end).await
                });
                unless_turned_away(epochs, request).await
            };
            if let Err(AcquireError::Closed) = leases {
                if epochs.is_after(&running) {
                    // The nodes were changed during the wait, so the request starts again on the
                    // new ones.
                    continue;
                }
                note_refusal(epochs, &self.key_for_log(epochs));
            }

            let lease = leases.as_ref().map(|leases| leases[first_guarded].lease());
            metered.end(lease.map_err(AcquireError::label), || epochs.clock().now());
            return Ok(self.guards(log.end(leases)?, ttl, is_renewed, &running));
        }
    }

    /// The first key. It is not validated, since an invalid request is logged too.
    pub(crate) fn key_for_log(&self, epochs: &Epochs) -> Key {
        let name = match &self.kind {
            Kind::All(names) => names.first().map_or(&self.name[..], |name| name),
            _ => &self.name,
        };
        Key::new([&epochs.config().prefix, name].concat())
    }

    /// Starts the request in one epoch. The future is boxed, so that a call in the backlog needs no
    /// room for it.
    fn start<'a>(
        &'a self,
        admission: AdmissionState,
        spec: Box<Spec>,
        started: Instant,
        RunningEpoch { epoch, places, .. }: &'a RunningEpoch,
        on_end: &'a mut (impl FnMut(&End) + Send),
    ) -> BoxFuture<'a, Result<Leases, AcquireError>> {
        let params = spec.params;
        let metadata = self.metadata.as_deref();
        let span = if_enabled(|| tracing::debug_span!("acquire", key = %spec.target.key(0)));
        let kind = self.options.metrics_kind;
        let running = span.in_scope(|| Running::start(epoch, admission, *spec, kind, started));
        pin_in_place(|| async move {
            acquire(running, epoch, places, metadata).instrument(span).await.map_err(|why| {
                if let NotAcquired::Failed(_, end) = &why {
                    on_end(end);
                }
                let mut error = AcquireError::of(why, &params, epoch);
                if let Kind::Slots(_) = self.kind {
                    error.mark_as_semaphore();
                }
                error
            })
        })
    }

    fn guards(
        &self,
        mut leases: Leases,
        ttl: Ttl,
        is_renewed: bool,
        running: &RunningEpoch,
    ) -> Acquired {
        let runtime = running.epoch.executor.handle();
        let guard = |mut driver: Box<Driver>| {
            if let Some(metadata) = &self.metadata {
                driver.describe(metadata);
            }
            if !self.options.min_hold.is_zero() {
                driver.hold_at_least(self.options.min_hold, runtime);
            }
            driver.releases_in_background = self.options.releases_in_background;
            driver.omits_holder_name = self.options.omits_holder_name;
            LockGuard::new(running, driver, is_renewed.then_some(ttl))
        };

        let gate = matches!(self.kind, Kind::Write).then(|| leases.remove(0));
        let mut first = guard(leases.remove(0));
        if let Some(driver) = gate {
            let handle = LeaseHandle::new(&running.renewer, driver, Some(ttl));
            first.gate = Some(Gate::new(handle, first.lost(), runtime));
        }
        Acquired { first, rest: leases.into_iter().map(guard).collect() }
    }

    /// Whether this request cannot be granted while its client has that guard.
    fn is_blocked_by(&self, held: &LockGuard) -> bool {
        let Epoch { config, clock, .. } = held.epoch();
        let name = &held.key().as_bytes()[config.prefix.len()..];
        let is_in_the_way = match &self.kind {
            // Another holder may free a permit.
            Kind::Slots(_) => false,
            Kind::All(names) => names.binary_search_by(|other| (**other).cmp(name)).is_ok(),
            Kind::Read => *self.name == *name && !held.is_reader,
            Kind::Plain | Kind::Campaign | Kind::Job | Kind::Write => *self.name == *name,
        };
        is_in_the_way && held.watched().lost_by(clock.now()).is_none()
    }

    /// Validates the request against the client's settings. Also returns whether its lock is to be
    /// renewed.
    fn check(&self, epoch: &Epoch) -> Result<(Box<Spec>, bool), InvalidRequest> {
        let config = &epoch.config;
        let options = &self.options;
        let name: &[u8] = match &self.kind {
            Kind::All(names) if names.len() > MAX_KEYS => {
                return Err(InvalidRequest::TooManyKeys { maximum: MAX_KEYS });
            }
            Kind::All(names) => names.first().ok_or(InvalidRequest::NoKeys)?,
            Kind::Read if options.fenced => {
                return Err(InvalidRequest::NotForReaders { option: "fenced" });
            }
            Kind::Read if self.metadata.is_some() => {
                return Err(InvalidRequest::NotForReaders { option: "metadata" });
            }
            _ => &self.name,
        };
        let key = config.key(name)?;

        let (params, keeping) = options.params(epoch)?;
        if let Some(length) =
            self.metadata.as_deref().map(str::len).filter(|length| *length > MAX_METADATA)
        {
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
            Kind::All(names) => request::Target::All(
                names.iter().map(|name| config.key(name)).collect::<Result<_, _>>()?,
            ),
            &Kind::Slots(permits) => {
                let semaphore = Semaphore::new(&key, permits);
                let semaphore =
                    semaphore.ok_or(InvalidRequest::Permits { permits, maximum: MAX_PERMITS })?;
                // The last slot has the longest name.
                config.key(&semaphore.slot(*semaphore.slots().end())[config.prefix.len()..])?;
                request::Target::Permit(semaphore)
            }
            Kind::Read => request::Target::Read { gate: gate(), key },
            Kind::Write => request::Target::Write { gate: gate(), key },
        };

        let is_campaign = matches!(self.kind, Kind::Campaign);
        let default_wait = if is_campaign { Wait::Unlimited } else { epoch.default_wait };
        let wait = options.wait.unwrap_or(default_wait);
        // A try gets its usual answer from the nodes.
        if !wait.is_one_attempt()
            && let Some(key) = enclosing_key(epoch, |held| self.is_blocked_by(held))
        {
            return Err(InvalidRequest::HeldByOwnWork { key });
        }

        let spec = Spec {
            target,
            params,
            wait,
            queues: config.in_queue,
            backoff: Backoff::new(config.retry.0, config.retry.1),
            fenced: options.fenced,
            max_hold: keeping.max_hold,
            contended: is_campaign,
            is_job: matches!(self.kind, Kind::Job),
        };
        // Boxed, so that the caller's future needs no room for it during a long wait.
        Ok((Box::new(spec), keeping.alive))
    }
}
