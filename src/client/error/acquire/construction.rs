//! Turns the end of a failed request into an [`AcquireError`], with what the client knows of its
//! nodes.

use std::num::NonZeroU16;
use std::time::Duration;

use super::AcquireError;
use crate::client::error::NodeTroubles;
use crate::client::error::hint;
use crate::client::report::replies::{DelayCause, Report};
use crate::protocol::lock::lease::{Failure, Params};
use crate::protocol::lock::message::Key;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::primitives::once::VolatileNodes;
use crate::protocol::waiting::strategy::{End, Failed};
use crate::runtime::epoch::{DATA_HINT, Epoch};
use crate::runtime::request::host::NotAcquired;

impl AcquireError {
    /// The refusal of a job, with the settings of each of these `nodes`.
    pub(crate) fn volatile_records(key: Key, nodes: VolatileNodes, epoch: &Epoch) -> Self {
        let describe = |node: NodeId| {
            let policy = epoch.node_table.server_info(node).active_eviction();
            let mut settings = Vec::from_iter(policy.map(|it| format!("maxmemory-policy {it}")));
            if nodes.by_restart.contains(node) {
                settings.push("appendonly no".to_owned());
            }
            let address = epoch.nodes.get(node.index())?.address();
            Some(format!("{node} {address} has {}", settings.join(" and ")))
        };
        let described: Vec<_> = nodes.all().filter_map(describe).collect();

        Self::VolatileRecords {
            key,
            can_evict: !nodes.by_eviction.is_empty(),
            lacks_append_only_file: !nodes.by_restart.is_empty(),
            nodes: NodeTroubles::new(described.join("; ")),
        }
    }

    /// The error of a request that ended without the lock.
    pub(crate) fn of(why: NotAcquired, params: &Params, epoch: &Epoch) -> Self {
        let (key, end) = match why {
            NotAcquired::Closed => return Self::Closed,
            NotAcquired::RuntimeEnded => return Self::RuntimeEnded,
            NotAcquired::NoRandomness(why) => return Self::NoRandomness(why),
            NotAcquired::Failed(key, end) => (key, end),
        };
        let is_blocked_by_data = end.is_blocked_by_data();
        let End { last, waited, holder, .. } = end;
        let now = epoch.clock.now();
        let round_age = now.since(last.round.started());
        let last = match (Self::of_failure(&last, key, params, epoch), holder) {
            (Self::Held { key, report }, Some((node, holder))) => {
                let is_own = epoch.open_work.holds(&holder.value);
                let report = report.with_hint(hint::of_holder(&holder.value));
                let report = report.with_holder(node, holder, round_age);
                Self::Held { key, report: report.of_own_lock(is_own) }
            }
            (error, _) => error,
        };
        let last = match last {
            Self::Held { key, report } if is_blocked_by_data => {
                Self::NotALock { key, report: report.with_hint(Some(DATA_HINT.to_owned())) }
            }
            last => last,
        };
        match waited {
            Some(waited) => Self::TimedOut { waited, last: Box::new(last) },
            None => last,
        }
    }

    /// Sets the length of a wait that has run out, for a job that has made several requests.
    pub(crate) fn after_waiting(mut self, total: Duration) -> Self {
        if let Self::TimedOut { waited, .. } = &mut self {
            *waited = total;
        }
        self
    }

    /// Makes a refusal's message name the whole semaphore instead of one slot.
    pub(crate) fn mark_as_semaphore(&mut self) {
        match self {
            Self::Held { report, .. } => report.is_slot = true,
            Self::TimedOut { last, .. } => last.mark_as_semaphore(),
            _ => {}
        }
    }

    fn of_failure(failed: &Failed, key: Key, params: &Params, epoch: &Epoch) -> Self {
        let mut report = Report::new(&failed.round, &epoch.nodes);
        report.is_overload = failed.is_overload();
        if report.is_overload {
            report.quorum_delay_ms = epoch
                .quorum_delay()
                .map(|delay| {
                    delay.latest.as_micros().div_ceil(1_000).try_into().unwrap_or(u16::MAX)
                })
                .and_then(NonZeroU16::new);
        }

        // Any keys are then those of other requests, which must fail too.
        if let Some(cause) = hint::refused_nodes(epoch).or_else(|| hint::misrouted(epoch)) {
            return Self::NoQuorum { key, report: report.with_hint(Some(cause)) };
        }

        let mut evictions = None;
        if matches!(failed.failure, Failure::TooYoung { .. }) {
            evictions = hint::evictions(failed, epoch);
            report.delay =
                Some(if evictions.is_some() { DelayCause::Eviction } else { DelayCause::Other });
        }
        let report = report.with_hint(evictions.or_else(|| hint::of(failed, params, epoch)));
        match failed.failure {
            Failure::Contended => {
                let holder = failed.round.majority_holder();
                if let Some(value) = holder {
                    epoch.check_holder_value(&key, value);
                }
                let is_own = holder.is_some_and(|holder| epoch.open_work.holds(holder));
                Self::Held { key, report: report.of_own_lock(is_own) }
            }
            Failure::Unavailable if failed.tokens_exhausted() => {
                Self::TokensExhausted { key, report }
            }
            Failure::Unavailable => Self::NoQuorum { key, report },
            Failure::TooYoung { until } => {
                let remaining = (until != Instant::FAR_FUTURE).then(|| until.since(failed.at));
                Self::NodesTooYoung { key, remaining, report }
            }
            Failure::Exhausted { remaining } => {
                Self::TooSlow { key, remaining, needed: params.min_validity, report }
            }
        }
    }
}
