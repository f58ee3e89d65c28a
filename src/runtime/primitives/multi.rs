//! Carries out a [`MultiAcquisition`].

use std::sync::Arc;

use futures::future::join_all;
use rand::random;

use super::{Member, Refusal, try_once};
use crate::protocol::acquire::End;
use crate::protocol::lease::{Event, Failure, Terms};
use crate::protocol::primitives::multi::{MultiAcquisition, Step, is_stale};
use crate::protocol::renewal::Schedule;
use crate::protocol::time::Instant;
use crate::protocol::validity::{Ttl, Validity};
use crate::runtime::acquire::acquire as acquire_one;
use crate::runtime::attempt::{NotAcquired, Request, Role, failed};
use crate::runtime::driver::Driver;
use crate::runtime::shared::Shared;

/// Acquires all keys, in the order of the requests. They have the same terms and wait.
pub(crate) async fn acquire(
    shared: &Arc<Shared>,
    requests: &[Request],
    started: Instant,
) -> Result<Vec<Member>, Refusal> {
    let Some(&Request { terms, wait, .. }) = requests.first() else { return Ok(Vec::new()) };
    let contended = |key: usize| requests[key].is_contended(shared);
    let mut plan = MultiAcquisition::new(requests.len(), wait.deadline(started));
    let (mut held, mut last) = (Vec::new(), (0, NotAcquired::Closed));
    loop {
        let step = plan.step(contended, shared.clock.now());
        let outcomes = match step.clone() {
            Step::Try(keys) => {
                Ok(join_all(requests[keys].iter().map(|request| try_once(shared, request))).await)
            }
            Step::Wait(key) => tokio::select! {
                biased;
                outcome = acquire_one(shared, &requests[key], started) => Ok(vec![outcome]),
                lost = renew(shared, &mut held, terms.ttl) => Err(lost),
            },
            Step::Done => match refresh(shared, requests, &mut held, terms).await {
                Some(lost) => Err(lost),
                None => return Ok(held),
            },
            Step::Fail => {
                release(held).await;
                return Err((last.0, last.1.after_wait(wait, started, shared.clock.now())));
            }
        };
        match outcomes {
            Ok(outcomes) => {
                plan.handle_outcome(&step, outcomes.iter().map(Result::is_ok), shared.clock.now());
                let mut refusals = Vec::new();
                for outcome in outcomes {
                    match outcome {
                        Ok(member) => held.push(member),
                        Err(why) => refusals.push((plan.held(), why)),
                    }
                }
                last = refusals.into_iter().next().unwrap_or(last);
            }
            Err(lost) => {
                last = (lost, too_late(shared, &held[lost].0));
                plan.handle_loss(shared.clock.now());
            }
        }
        // A request that fails waits for its releases, because its process may end next.
        if plan.step(contended, shared.clock.now()) != Step::Fail {
            held.truncate(plan.held());
        }
    }
}

/// Extends the held keys until one is lost, and returns its index. This runs in the caller's future, so a request that
/// is no longer polled keeps nothing beyond a TTL.
async fn renew(shared: &Shared, held: &mut [Member], ttl: Ttl) -> usize {
    let Some(earliest) = held.iter().map(|(driver, _)| valid_until(driver)).min() else {
        return std::future::pending().await;
    };
    let mut schedule = Schedule::new(ttl, earliest.before(ttl.duration()), random());
    loop {
        shared.clock.sleep_until(schedule.due()).await;
        let began = shared.clock.now();
        let confirmed = join_all(held.iter_mut().map(|(driver, _)| extend(driver, ttl))).await;
        if let Some(lost) = held.iter().position(|(driver, _)| driver.lease().end().is_some()) {
            return lost;
        }
        match confirmed.contains(&false) {
            true => schedule.unconfirmed(shared.clock.now(), random()),
            false => schedule = Schedule::new(ttl, began, random()),
        }
    }
}

/// Extends the keys that were acquired much earlier than the last. Returns one that has too little validity.
async fn refresh(shared: &Shared, requests: &[Request], held: &mut [Member], terms: Terms) -> Option<usize> {
    let latest = valid_until(&held.last()?.0);
    let mut extensions = Vec::new();
    for ((driver, _), request) in held.iter_mut().zip(requests) {
        // A gate is renewed or released next, so the caller does not depend on its validity.
        let is_gate = matches!(request.role, Role::Gate(_));
        let was_interrupted = driver.lease().poll_timeout().is_some();
        if was_interrupted || !is_gate && is_stale(latest.since(valid_until(driver)), terms.ttl) {
            extensions.push(extend(driver, terms.ttl));
        }
    }
    join_all(extensions).await;
    // The last key has passed this check in its own lease.
    let (now, needed) = (shared.clock.now(), shared.clock.now().after(terms.min_validity).min(latest));
    held.iter().position(|(driver, _)| valid_until(driver) < needed || valid_until(driver) <= now)
}

async fn extend(driver: &mut Driver, ttl: Ttl) -> bool {
    driver.take_answers();
    driver.mutate(|lease, clock| lease.extend(ttl, clock.now()));
    matches!(driver.event().await, Event::Extended(_))
}

async fn release(mut held: Vec<Member>) {
    held.iter_mut().for_each(|(driver, _)| driver.release());
    for (driver, _) in &mut held {
        driver.event().await;
    }
}

fn valid_until(driver: &Driver) -> Instant {
    driver.lease().validity().map(Validity::until).unwrap_or_default()
}

fn too_late(shared: &Shared, driver: &Driver) -> NotAcquired {
    let failure = Failure::Exhausted { remaining: valid_until(driver).since(shared.clock.now()) };
    NotAcquired::Failed(End { last: Box::new(failed(shared, driver, failure)), waited: None, holder: None })
}
