//! What a request locks: checks it, acquires its leases in one epoch, and turns them into guards.

use std::time::Duration;

use tracing::Instrument;

use crate::client::epochs::{Epoch, Epochs};
use crate::client::error::AcquireError;
use crate::client::guard::LockGuard;
use crate::client::options::Options;
use crate::config::InvalidRequest;
use crate::metrics;
use crate::protocol::primitives::holder::MAX_METADATA;
use crate::protocol::primitives::multi::MAX_KEYS;
use crate::protocol::primitives::slots::MAX_PERMITS;
use crate::protocol::time::Instant;
use crate::runtime::acquire;
use crate::runtime::attempt::{NotAcquired, Request, Role};
use crate::runtime::primitives::{Member, multi, rw_lock, slots};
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
    pub(super) slot: usize,
}

impl Acquired {
    pub(super) fn into_locks(mut self) -> Vec<LockGuard> {
        self.rest.insert(0, self.first);
        self.rest
    }
}

/// The leases of a request beside its first one.
#[derive(Default)]
struct Others {
    rest: Vec<Member>,
    gate: Option<Member>,
    slot: usize,
}

impl Target {
    pub(super) async fn acquire(&self, epochs: &Epochs) -> Result<Acquired, AcquireError> {
        let started = epochs.clock().now();
        let mut metered = metrics::Acquire::begin(self.options.metrics_kind, || started);
        let mut others = Others::default();
        let (request, epoch, acquired) = loop {
            let epoch = epochs.present();
            let shared = &epoch.shared;
            let (mut request, all) = self.check(shared).inspect_err(|_| metered.dismiss())?;
            let span = tracing::debug_span!("acquire", key = %request.key);
            let acquired = match self.kind {
                Kind::Plain | Kind::Campaign => {
                    acquire::acquire(shared, &request, started).instrument(span).await
                }
                // Boxed, so that a plain lock does not pay for its size.
                _ => {
                    Box::pin(self.compose(&epoch, &mut request, &all, &mut others, started))
                        .instrument(span)
                        .await
                }
            };
            // The node lists changed during the wait, so start again in the new epoch.
            let moves_on = matches!(acquired, Err(NotAcquired::Closed)) && epochs.is_after(&epoch);
            if !moves_on {
                break (request, epoch, acquired);
            }
        };
        let acquired = acquired.map_err(|why| {
            let mut error = AcquireError::of(why, &request, &epoch.shared);
            if matches!(self.kind, Kind::Slots(_)) {
                error.mark_as_semaphore();
            }
            error
        });
        let lease = acquired.as_ref().map(|(driver, _)| driver.lease()).map_err(AcquireError::label);
        metered.end(lease, || epochs.clock().now());

        let renewed = (&epoch.renewal, request.terms.ttl);
        let guard = |(mut driver, counted): Member| {
            if let Some(metadata) = &self.metadata {
                driver.describe(metadata);
            }
            if !self.options.min_hold.is_zero() {
                driver.hold_at_least(self.options.min_hold, epochs.runtime());
            }
            LockGuard::new(epoch.shared.clone(), driver, counted, request.keeping.alive.then_some(renewed))
        };
        let mut first = guard(acquired?);
        if let Some((driver, mut counted)) = others.gate {
            counted.hold(driver.lease().owner(), driver.watched().clone());
            let gate = epoch.renewal.keep(driver, counted, request.terms.ttl);
            first.gate = Some(rw_lock::Gate::new(gate, first.lost(), epochs.runtime()));
        }
        Ok(Acquired { first, rest: others.rest.into_iter().map(guard).collect(), slot: others.slot })
    }

    /// Acquires a primitive of several leases. After a failure, `request` is the one that failed.
    async fn compose(
        &self,
        Epoch { shared, .. }: &Epoch,
        request: &mut Request,
        all: &[Request],
        others: &mut Others,
        started: Instant,
    ) -> Result<Member, NotAcquired> {
        let acquired = match self.kind {
            Kind::Read => return rw_lock::read(shared, request, started).await,
            Kind::Write => {
                let [gate, member] = rw_lock::write(shared, request, started).await?;
                others.gate = Some(gate);
                Ok(member)
            }
            Kind::Slots(_) => slots::acquire(shared, all, started).await.map(|(slot, member)| {
                others.slot = slot;
                member
            }),
            _ => multi::acquire(shared, all, started).await.map(|members| {
                others.rest = members;
                others.rest.remove(0)
            }),
        };
        acquired.map_err(|(index, why)| {
            *request = all[index].clone();
            why
        })
    }

    /// Validates the target. Returns the request for its first key and, for a multi-key lock or semaphore, those for
    /// all keys.
    fn check(&self, shared: &Shared) -> Result<(Request, Vec<Request>), InvalidRequest> {
        let (config, options) = (&shared.config, &self.options);
        let name = match &self.kind {
            Kind::All(names) if names.len() > MAX_KEYS => {
                return Err(InvalidRequest::TooManyKeys { maximum: MAX_KEYS });
            }
            Kind::All(names) => names.first().ok_or(InvalidRequest::NoKeys)?,
            &Kind::Slots(permits) if !(1..=MAX_PERMITS).contains(&permits) => {
                return Err(InvalidRequest::Permits { permits, maximum: MAX_PERMITS });
            }
            Kind::Read if options.fenced => return Err(InvalidRequest::NotForReaders { option: "fenced" }),
            Kind::Read if self.metadata.is_some() => {
                return Err(InvalidRequest::NotForReaders { option: "metadata" });
            }
            _ => &self.name,
        };
        let key = config.key(name)?;
        let (terms, keeping) = options.terms(config, shared.quorum)?;
        if let Some(length) = self.metadata.as_deref().map(str::len).filter(|length| *length > MAX_METADATA) {
            return Err(InvalidRequest::MetadataTooLong { length, maximum: MAX_METADATA });
        }
        if !options.min_hold.is_zero() {
            let validity = terms.ttl.duration().saturating_sub(terms.drift.allowance(terms.ttl));
            let maximum = validity.min(keeping.longest.unwrap_or(Duration::MAX));
            if options.min_hold > maximum {
                return Err(InvalidRequest::MinHoldTooLong { min_hold: options.min_hold, maximum });
            }
        }
        let request = Request {
            key,
            terms,
            keeping,
            wait: options.wait.unwrap_or(config.wait),
            fenced: options.fenced.then(|| config.retention()),
            role: Role::Exclusive,
            metrics_kind: options.metrics_kind,
            contended: matches!(self.kind, Kind::Campaign),
        };
        let named = |name: &[u8]| config.key(name).map(|key| Request { key, ..request.clone() });
        let all = match &self.kind {
            Kind::All(names) => names.iter().map(|name| named(name)).collect::<Result<_, _>>()?,
            Kind::Slots(permits) => (0..*permits)
                .map(|slot| named(&[name, format!(":slot:{slot}").as_bytes()].concat()))
                .collect::<Result<_, _>>()?,
            _ => Vec::new(),
        };
        Ok((request, all))
    }
}
