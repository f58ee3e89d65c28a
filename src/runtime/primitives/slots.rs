//! Carries out a [`SlotSearch`].

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rand::random;

use super::{Member, Refusal, try_once};
use crate::protocol::message::{Auxiliary, Reply};
use crate::protocol::primitives::nodes_where;
use crate::protocol::primitives::slots::{SlotSearch, Step};
use crate::protocol::time::Instant;
use crate::runtime::acquire::acquire as acquire_one;
use crate::runtime::attempt::{NotAcquired, Request};
use crate::runtime::broadcast::Broadcast;
use crate::runtime::shared::Shared;

/// Acquires one of the slots, of which there is at least one. Returning drops the other waiters, which pass their votes on.
pub(crate) async fn acquire(
    shared: &Arc<Shared>,
    slots: &[Request],
    started: Instant,
) -> Result<(usize, Member), Refusal> {
    let (wait, quorum) = (slots[0].wait, shared.quorum);
    let mut contended = slots.iter().all(|slot| slot.is_contended(shared));
    let mut search =
        SlotSearch::new(slots.len(), wait.deadline(started), contended, random(), shared.clock.now());
    let (mut queues, mut last) = (FuturesUnordered::new(), (0, NotAcquired::Closed));
    loop {
        let step = search.next(shared.clock.now());
        match &step {
            Step::Fail => return Err((last.0, last.1.after_wait(wait, started, shared.clock.now()))),
            Step::Enqueue(chosen) => {
                for &slot in chosen {
                    let request = Request { contended, ..slots[slot].clone() };
                    queues.push(async move { (slot, acquire_one(shared, &request, started).await) });
                }
            }
            _ => {}
        }
        let searching = async {
            match step {
                Step::Try(slot) => return Some((slot, try_once(shared, &slots[slot]).await)),
                Step::Probe(probed) => {
                    let probe =
                        Auxiliary::Probe(probed.iter().map(|slot| slots[*slot].key.clone()).collect());
                    let replies = Broadcast::send(shared, quorum.all(), &slots[0].key, probe)
                        .until(|replies| quorum.is_reached_by(nodes_where(replies, Reply::is_an_answer)))
                        .await;
                    search.handle_probe(&probed, quorum, &replies, random());
                }
                Step::Sleep(until) => shared.clock.doze_until(until).await,
                Step::Enqueue(_) | Step::Fail => {}
            }
            None
        };
        let (tried, ends) = tokio::select! {
            biased;
            Some(outcome) = queues.next() => (Some(outcome), true),
            tried = searching => (tried, false),
        };
        match tried {
            None => {}
            Some((slot, Ok(member))) => return Ok((slot, member)),
            Some((slot, Err(why))) if ends || why.is_final() => return Err((slot, why)),
            Some((slot, Err(why))) => {
                contended = why.is_contention();
                if !contended {
                    search.handle_outage();
                }
                last = (slot, why);
            }
        }
    }
}
