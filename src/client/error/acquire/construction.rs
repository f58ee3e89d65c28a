//! Turns the end of a failed request into an [`AcquireError`], with what the client knows of its
//! nodes.

use std::time::Duration;

use super::AcquireError;
use crate::client::error::hint;
use crate::client::report::replies::Report;
use crate::protocol::lock::Instant;
use crate::protocol::lock::lease::{Failure, Params};
use crate::protocol::lock::message::{HolderValue, Key};
use crate::protocol::waiting::strategy::{End, Failed};
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::notices::data_hint;
use crate::runtime::lease::cause::CauseKind;
use crate::runtime::request::host::NotAcquired;

impl AcquireError {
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
                let report = held_by(report, &holder.value, epoch);
                Self::Held { key, report: report.with_holder(node, holder, round_age) }
            }
            (error, _) => error,
        };
        let last = match last {
            Self::Held { key, report } if is_blocked_by_data => {
                Self::NotALock { key, report: report.because(CauseKind::Other, Some(data_hint())) }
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
            Self::Held { report, .. } => {
                let is_own_slot = report.cause_kind() == CauseKind::OwnLock;
                report.set_cause_kind(CauseKind::FullSemaphore { is_own_slot });
            }
            Self::TimedOut { last, .. } => last.mark_as_semaphore(),
            _ => {}
        }
    }

    fn of_failure(failed: &Failed, key: Key, params: &Params, epoch: &Epoch) -> Self {
        let report = Report::new(&failed.round, &epoch.nodes);
        // An overload is named first, since callers must shed load whatever else is wrong.
        let or_overload = |kind| {
            if !failed.is_overload() {
                return kind;
            }
            CauseKind::Overload { quorum_delay: epoch.quorum_delay().map(|delay| delay.latest) }
        };

        // Any keys are then those of other requests, which must fail too.
        if let Some(why) = hint::refused_nodes(epoch) {
            let report = report.because(or_overload(CauseKind::RefusedNodes), Some(why));
            return Self::NoQuorum { key, report };
        }
        if let Some(why) = hint::misrouted(epoch) {
            let report = report.because(or_overload(CauseKind::Other), Some(why));
            return Self::NoQuorum { key, report };
        }

        let report = match failed.failure {
            Failure::Contended => report,
            Failure::TooYoung { .. } => match hint::evictions(failed, epoch) {
                Some(why) => report.because(CauseKind::Eviction, Some(why)),
                None => {
                    let is_age_hidden = hint::is_age_hidden(failed, epoch);
                    let kind = CauseKind::RestartDelay { is_age_hidden };
                    report.because(kind, hint::restart_delay(failed, epoch))
                }
            },
            Failure::Unavailable => {
                report.because(or_overload(CauseKind::Other), hint::outage(failed, params, epoch))
            }
            Failure::Exhausted { .. } => {
                report.because(CauseKind::Other, Some(hint::slowness(failed, params, epoch)))
            }
        };
        match failed.failure {
            Failure::Contended => {
                let Some(holder) = failed.round.majority_holder() else {
                    return Self::Held { key, report };
                };
                epoch.check_holder_value(&key, holder);
                Self::Held { key, report: held_by(report, holder, epoch) }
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

/// Adds to a refusal's report what is special about its `holder`.
fn held_by(report: Report, holder: &HolderValue, epoch: &Epoch) -> Report {
    let kind = if epoch.open_work.holds(holder) { CauseKind::OwnLock } else { CauseKind::Other };
    report.because(kind, hint::of_holder(holder))
}
