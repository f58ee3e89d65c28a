//! One attempt to acquire, and what acquiring, waiting and resuming share: the request, its owners, and why it failed.

use std::sync::Arc;

use rand::TryRng;
use rand::rngs::SysRng;

use super::driver::Driver;
use crate::config::KeepAlive;
use crate::protocol::acquire::{End, Failed, Wait};
use crate::protocol::fencing::{Fence, Retention};
use crate::protocol::lease::{Asking, Event, Failure, Lease, Options, Terms};
use crate::protocol::message::{Key, Owner};
use crate::protocol::primitives::rw_lock::GateHolder;
use crate::protocol::wait_queue::rank::QueueNodes;
use crate::protocol::wait_queue::waiter::QueueVote;
use crate::runtime::shared::{Counted, Shared};

/// One request, checked.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) key: Key,
    pub(crate) terms: Terms,
    pub(crate) wait: Wait,
    /// Whether it is kept alive, and for how long at most.
    pub(crate) keeping: KeepAlive,
    /// Whether a fencing token is asked for, and how long its counters are kept.
    pub(crate) fenced: Option<Retention>,
    pub(crate) role: Role,
    /// Others are expected to wait, whatever the client has seen of the key.
    pub(crate) contended: bool,
    pub(crate) metrics_kind: crate::metrics::Kind,
}

/// In which way a request holds its key.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    Exclusive,
    /// Exclusively, as the gate of a read-write lock.
    Gate(GateHolder),
    /// Together with other readers, unless a writer has this gate.
    Reader {
        gate: Option<Key>,
    },
}

/// Why a request ended without the lock.
#[derive(Debug)]
pub(crate) enum NotAcquired {
    /// The client closes.
    Closed,
    /// The client's tasks have ended, although it was not closed: its runtime is gone.
    RuntimeEnded,
    /// The operating system gave no random bytes, for this reason.
    NoRandomness(String),
    /// The lock could not be acquired.
    Failed(End),
}

impl Request {
    /// Whether others are known or expected to wait for the key.
    pub(super) fn is_contended(&self, shared: &Shared) -> bool {
        self.contended || shared.contended_keys.contains(&self.key)
    }

    /// The options of a lease for this request. The caller starts its clock right after.
    pub(super) fn options(
        &self,
        shared: &Shared,
        queues: Option<QueueNodes>,
        vote: Option<QueueVote>,
    ) -> Options {
        let (fence, near, expected) = match self.fenced {
            None => (None, false, None),
            Some(retention) => {
                let candidate = shared.candidate();
                let fence = Fence::Advance { candidate, retention };
                (Some(fence), shared.is_near(candidate), shared.most_expected())
            }
        };
        Options {
            longest: self.keeping.longest,
            queues,
            contended: self.is_contended(shared),
            vote,
            fence,
            near,
            expected,
        }
    }
}

/// Resolves when waiting for a lock has become useless, with the reason. A waiter may be polled in another runtime than
/// the client's, or its timer may be far away, so nothing else would tell it in time.
pub(super) async fn no_use(shared: &Shared) -> NotAcquired {
    shared.no_use.cancelled().await;
    if shared.closing.is_cancelled() { NotAcquired::Closed } else { NotAcquired::RuntimeEnded }
}

/// One round with its own owner (rule 2).
///
/// # Cancellation safety
///
/// Dropping the future undoes what was set: the driver does.
pub(super) async fn attempt(
    shared: &Arc<Shared>,
    request: &Request,
    queues: Option<QueueNodes>,
    asking: Asking,
) -> Result<Result<(Driver, Counted), (Failed, Driver)>, NotAcquired> {
    // Counted before the check: so a closing client sees this attempt, or the attempt sees the closing.
    let counted = Counted::new(shared.clone());
    if shared.closing.is_cancelled() {
        return Err(NotAcquired::Closed);
    }
    // Made before the clock starts: the call to the kernel is not part of the round.
    let owner = new_owner(request)?;
    // In a block, or the future would reserve room for the lease although it has moved.
    let mut driver = {
        let options = request.options(shared, queues, None);
        let terms = request.terms.adapted(shared.slowest());
        let mut lease =
            Lease::acquire(terms, request.key.clone(), owner, asking, options, shared.clock.now());
        if let Role::Reader { gate } = &request.role {
            lease.share(gate.clone());
        }
        Driver::start(lease, shared.clone(), request.metrics_kind)
    };
    let _in_flight = shared.contended_keys.attempt(&request.key);
    let event = driver.event().await;
    // A closing client gets no new lock. Without the client's tasks, which end with its runtime, waiting does not help.
    if shared.closes() {
        return Err(NotAcquired::Closed);
    }
    if shared.has_ended() && matches!(event, Event::Failed(_)) {
        return Err(NotAcquired::RuntimeEnded);
    }
    match event {
        Event::Failed(failure) => {
            tracing::debug!(key = %request.key, %failure, "not acquired");
            Ok(Err((failed(shared, &driver, failure), driver)))
        }
        // A lease that is being acquired has no other events.
        _ => {
            let remaining =
                || driver.watched().validity().map(|validity| validity.remaining(shared.clock.now()));
            tracing::debug!(key = %request.key, remaining = ?remaining().unwrap_or_default(), "acquired");
            Ok(Ok((driver, counted)))
        }
    }
}

/// The failure of this driver's lease, with what each node answered so far.
pub(super) fn failed(shared: &Shared, driver: &Driver, failure: Failure) -> Failed {
    Failed { failure, round: driver.lease().round().clone(), at: shared.clock.now() }
}

/// 128 bits from the operating system's generator. A fork would copy a generator in this process, and two processes would
/// use the same owners.
pub(super) fn new_owner(request: &Request) -> Result<Owner, NotAcquired> {
    let mut bytes = [0; 16];
    match SysRng.try_fill_bytes(&mut bytes) {
        Ok(()) => Ok(match request.role {
            Role::Gate(holder) => holder.owner(bytes),
            _ => Owner::from_bytes(bytes),
        }),
        Err(error) => Err(NotAcquired::NoRandomness(error.to_string())),
    }
}
