//! What a judge has concluded, in the form in which a client's tasks share it.

use crate::protocol::lock::Instant;
use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::verdict::{UnsafeSetup, Verdict};

/// The conclusion from the readings so far, and for how long it holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Judgement {
    pub eligibility: Eligibility,
    pub refusal: Option<UnsafeSetup>,
    /// See [`Verdict::evicts_until`].
    pub evicts_until: Instant,
    /// After this time the server may have lost data unnoticed, as while the client was paused.
    pub valid_until: Instant,
    /// How many of the driver's doubts the probes have checked.
    pub checked_doubts: u64,
}

/// The judgement of a server that needs no probes.
impl From<Eligibility> for Judgement {
    fn from(eligibility: Eligibility) -> Self {
        Self {
            eligibility,
            refusal: None,
            evicts_until: Instant::default(),
            valid_until: Instant::FAR_FUTURE,
            checked_doubts: 0,
        }
    }
}

impl Judgement {
    /// The verdict for a reply that is read at `now`, when the driver has counted so many `doubts`.
    /// No grant counts unless the last probe is recent, and has checked them all.
    #[inline]
    pub fn verdict(&self, doubts: u64, now: Instant) -> Verdict {
        let is_outdated = doubts != self.checked_doubts || now > self.valid_until;
        let eligibility = match self.eligibility {
            Eligibility::CountsFrom(_) if is_outdated => Eligibility::UNSEEN,
            eligibility => eligibility,
        };
        Verdict {
            eligibility,
            refusal: self.refusal,
            refuses_writes: false,
            evicts_until: self.evicts_until,
        }
    }
}
