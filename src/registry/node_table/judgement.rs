//! One node's [`Judgement`] and its count of doubts. They are stored in atomics, because they are
//! read for every reply.

use std::sync::atomic::Ordering;

use super::rare::Rare;
use crate::protocol::lock::Instant;
use crate::protocol::lock::verdict::{UnsafeSetup, Verdict};
use crate::protocol::nodes::judge::Judgement;
use crate::protocol::nodes::restart::Eligibility;
use crate::sync::AtomicU64;

/// Only the node's task publishes. Any task may count a doubt, or read.
///
/// `publish` stores `valid_until` and `checked_doubts` last, and `verdict` loads them first. So a
/// reader that sees a probe as done also sees the delay or refusal that it has caused.
#[derive(Debug)]
pub(super) struct JudgementCell {
    votes_from: AtomicU64,
    /// The eligibility, unless it is [`Eligibility::CountsFrom`].
    exclusion: Rare<Eligibility>,
    refusal: Rare<UnsafeSetup>,
    evicts_until: AtomicU64,
    valid_until: AtomicU64,
    checked_doubts: AtomicU64,
    doubts: AtomicU64,
}

impl Default for JudgementCell {
    fn default() -> Self {
        Self {
            votes_from: AtomicU64::new(0),
            exclusion: Rare::default(),
            refusal: Rare::default(),
            evicts_until: AtomicU64::new(0),
            valid_until: AtomicU64::new(Instant::FAR_FUTURE.as_nanos()),
            checked_doubts: AtomicU64::new(0),
            doubts: AtomicU64::new(0),
        }
    }
}

impl JudgementCell {
    /// Returns whether anything has changed by which a restart delay could begin or end.
    pub(super) fn publish(&self, judgement: Judgement) -> bool {
        let replace = |cell: &AtomicU64, value: u64| cell.swap(value, Ordering::AcqRel) != value;
        let mut has_changed = false;
        if let Eligibility::CountsFrom(from) = judgement.eligibility {
            has_changed |= replace(&self.votes_from, from.as_nanos());
            has_changed |= self.exclusion.is_set();
            self.exclusion.set(None);
        } else {
            self.exclusion.set(Some(judgement.eligibility));
        }
        self.refusal.set(judgement.refusal);
        self.evicts_until.store(judgement.evicts_until.as_nanos(), Ordering::Release);

        has_changed |= replace(&self.valid_until, judgement.valid_until.as_nanos());
        has_changed |= replace(&self.checked_doubts, judgement.checked_doubts);
        has_changed
    }

    #[inline]
    pub(super) fn verdict(&self, now: Instant) -> Verdict {
        let time = |cell: &AtomicU64| Instant::from_nanos(cell.load(Ordering::Acquire));
        let checked_doubts = self.checked_doubts.load(Ordering::Acquire);
        let doubts = self.doubts();
        let valid_until = time(&self.valid_until);

        let eligibility =
            self.exclusion.get().unwrap_or_else(|| Eligibility::CountsFrom(time(&self.votes_from)));
        let judgement = Judgement {
            eligibility,
            refusal: self.refusal(),
            evicts_until: time(&self.evicts_until),
            valid_until,
            checked_doubts,
        };
        judgement.verdict(doubts, now)
    }

    #[inline]
    pub(super) fn refusal(&self) -> Option<UnsafeSetup> {
        self.refusal.get()
    }

    pub(super) fn doubt(&self) {
        self.doubts.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn doubts(&self) -> u64 {
        self.doubts.load(Ordering::Acquire)
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.checked_doubts.load(Ordering::Acquire) != self.doubts()
    }
}
