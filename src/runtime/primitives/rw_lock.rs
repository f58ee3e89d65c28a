//! Readers and writers. Both take the gate and the key as a multi-key request, in this order.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::runtime::Handle;

use super::{Member, multi, try_once};
use crate::config::KeepAlive;
use crate::protocol::message::{GATE_SUFFIX, auxiliary_key};
use crate::protocol::primitives::rw_lock::GateHolder;
use crate::protocol::time::Instant;
use crate::runtime::attempt::{NotAcquired, Request, Role};
use crate::runtime::renewal::RenewalHandle;
use crate::runtime::shared::Shared;

/// Joins the readers of a key: in one round if no writer is in the way, and otherwise through the gate.
pub(crate) async fn read(
    shared: &Arc<Shared>,
    request: &Request,
    started: Instant,
) -> Result<Member, NotAcquired> {
    let gate = gate(shared, request, GateHolder::Reader);
    let newcomer = Request { role: Role::Reader { gate: Some(gate.key.clone()) }, ..request.clone() };
    let why = match try_once(shared, &newcomer).await {
        Ok(member) => return Ok(member),
        Err(why) => why,
    };
    let now = shared.clock.now();
    if why.is_final() || now >= request.wait.deadline(started) {
        return Err(why.after_wait(request.wait, started, now));
    }
    let gate = Request { contended: why.is_contention(), ..gate };
    let reader = Request { role: Role::Reader { gate: None }, contended: true, ..request.clone() };
    tokio::select! {
        biased;
        passed = both(shared, [gate, reader], started) => {
            let [_gate, member] = passed?;
            let _ = shared.readable.send(request.key.clone());
            Ok(member)
        }
        member = follow(shared, &newcomer) => Ok(member),
    }
}

/// Tries as a new reader whenever another reader of this client has passed the gate. Passing it one by one would take
/// three round trips each. A missed notice costs only that time.
async fn follow(shared: &Arc<Shared>, newcomer: &Request) -> Member {
    let mut readable = shared.readable.subscribe();
    loop {
        if readable.recv().await.is_ok_and(|key| key == newcomer.key)
            && let Ok(member) = Box::pin(try_once(shared, newcomer)).await
        {
            return member;
        }
    }
}

/// Acquires the gate and the key.
pub(crate) async fn write(
    shared: &Arc<Shared>,
    request: &Request,
    started: Instant,
) -> Result<[Member; 2], NotAcquired> {
    both(shared, [gate(shared, request, GateHolder::Writer), request.clone()], started).await
}

async fn both(
    shared: &Arc<Shared>,
    requests: [Request; 2],
    started: Instant,
) -> Result<[Member; 2], NotAcquired> {
    let members = Box::pin(multi::acquire(shared, &requests, started)).await.map_err(|(_, why)| why)?;
    members.try_into().map_err(|_| NotAcquired::Closed)
}

fn gate(shared: &Shared, request: &Request, holder: GateHolder) -> Request {
    let key = auxiliary_key(&request.key, &shared.config.prefix, GATE_SUFFIX);
    Request { key, role: Role::Gate(holder), keeping: KeepAlive::default(), fenced: None, ..request.clone() }
}

/// A writer's hold on the gate. It is renewed until it is dropped or the writer's lock ends, so a writer that hangs
/// with an expired or revoked guard blocks nobody.
pub(crate) struct Gate(Arc<Mutex<Option<RenewalHandle>>>);

impl Gate {
    pub(crate) fn new(
        handle: RenewalHandle,
        lock_ended: impl Future + Send + 'static,
        runtime: &Handle,
    ) -> Self {
        let slot = Arc::new(Mutex::new(Some(handle)));
        let watcher = Self(slot.clone());
        runtime.spawn(async move {
            lock_ended.await;
            drop(watcher);
        });
        Self(slot)
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        // Under the lock, so that the release has been sent whichever of the two is dropped first.
        if let Some(handle) = self.0.lock().unwrap_or_else(PoisonError::into_inner).take() {
            handle.release_now();
        }
    }
}
