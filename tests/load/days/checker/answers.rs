//! Whether a call's error was true when the call ended, and whether it ended on time.

use super::excuses::{POLL_INTERVAL, QUORUM_TIMEOUT};
use super::{Case, Finding, require};
use crate::conditions::overlap;
use crate::history::{Call, NEVER, Outcome, Patience, Time};

impl Case<'_> {
    /// "Held" needs a holder, a living waiter, or keys that block a majority.
    pub(super) fn refusal_is_true(&self) -> Finding {
        let is_true =
            self.call.outcome != Outcome::Held || self.obstacles() >= self.call.target.capacity();
        require(is_true, || format!("{} others held it or waited for it", self.obstacles()))
    }

    pub(super) fn obstacles(&self) -> usize {
        let around = self.last_moments(POLL_INTERVAL);
        let may_have_won =
            |rival: &&&Call| !rival.is_refused_try() && overlap(&rival.life(), &around);
        let blocked =
            self.blockades.iter().filter(|spans| spans.iter().any(|span| overlap(span, &around)));
        self.rivals.iter().filter(may_have_won).count() + blocked.count()
    }

    /// Only a majority can show a holder.
    pub(super) fn outage_is_reported(&self) -> Finding {
        let Self { history, call, .. } = self;
        let since = call.ended.saturating_sub(QUORUM_TIMEOUT).max(call.started);
        let mut outages =
            history.faults_for(call.client).filter(|fault| history.is_majority(fault.nodes.len()));
        let is_outage =
            outages.any(|fault| fault.during.start < since && call.ended < fault.during.end);
        require(call.outcome != Outcome::Held || !is_outage, || "a majority was away".to_owned())
    }

    pub(super) fn outage_is_true(&self) -> Finding {
        let Self { history, call, .. } = self;
        let Outcome::NoQuorum(error) = &call.outcome else { return Ok(()) };
        require(history.has_outage(call.client, &self.last_moments(QUORUM_TIMEOUT)), || {
            error.clone()
        })
    }

    pub(super) fn has_no_other_error(&self) -> Finding {
        let Self { history, call, .. } = self;
        match &call.outcome {
            Outcome::Failed(error) => Err(error.clone()),
            Outcome::Closed => {
                require(history.is_closed(call.client, call.ended), || "not closed".to_owned())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn end_of_wait(&self) -> Time {
        match self.call.patience {
            Patience::SingleAttempt => self.call.started,
            Patience::Waits(limit) => self.call.started + limit,
            Patience::Cancels(_) | Patience::Forever => NEVER,
        }
    }

    pub(super) fn is_not_early(&self) -> Finding {
        let gave_up =
            matches!(self.call.outcome, Outcome::Held | Outcome::Overloaded | Outcome::NoQuorum(_));
        require(!gave_up || self.call.ended >= self.end_of_wait(), || {
            "its wait was not over".to_owned()
        })
    }

    /// A call waits for no holder after its time.
    pub(super) fn is_not_late(&self) -> Finding {
        let allowed = self.time_for_last_attempt();
        require(self.call.ended <= self.end_of_wait() + allowed, || {
            format!("over {allowed:?} late")
        })
    }

    /// A lock that nobody else wants takes one round trip, whatever a minority does.
    pub(super) fn free_lock_is_quick(&self) -> Finding {
        let Self { history, call, .. } = self;
        require(call.ended <= call.started + 2 * history.round_trip_in(&call.span()), String::new)
    }
}
