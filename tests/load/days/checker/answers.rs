//! Whether a call's error was true when the call ended, and whether it ended on time.

use std::ops::Range;

use super::{Case, Finding, require};
use crate::allowances::*;
use crate::history::{Call, Form, NEVER, Outcome, Patience, Resumed, SECOND, Time};
use crate::score::Conditions;

impl Case<'_> {
    /// The time on which the call's answer may rest, if its evidence may be `age` old.
    fn last_moments(&self, age: Time) -> Range<Time> {
        let Self { history, call, .. } = self;
        let round_trip = history.round_trip_in(&call.span());
        let since = call.ended.saturating_sub(age + IDLE_ROUND_TRIPS * round_trip).max(call.started);
        // The winner of a split vote may have started after the call had ended.
        since.saturating_sub(RELEASE_ROUND_TRIPS * round_trip)..call.ended + RELEASE_ROUND_TRIPS * round_trip
    }

    /// "Held" needs a holder, a living waiter, or keys that block a majority.
    pub(super) fn refusal_is_true(&self) -> Finding {
        let Self { call, rivals, .. } = self;
        if call.outcome != Outcome::Held {
            return Ok(());
        }
        let around = self.last_moments(POLL_INTERVAL);
        let explains = |rival: &&&Call| {
            // A single attempt that failed is no cause, unless the two each got a part of what they need. If they need the
            // same keys, the first picks a winner.
            let has_winner = rival.target == call.target && call.target.names().len() > 1;
            let took_a_part =
                !has_winner && (rival.target.is_taken_in_steps() || call.target.is_taken_in_steps());
            let may_have_won = rival.waits() || rival.outcome != Outcome::Held;
            (took_a_part || may_have_won) && overlap(&rival.life(), &around)
        };
        let blocked = self.blockades.iter().filter(|spans| spans.iter().any(|span| overlap(span, &around)));
        let causes = rivals.iter().filter(explains).count() + blocked.count();
        require(causes >= call.target.capacity(), || format!("{causes} others held it or waited for it"))
    }

    /// Only a majority can show a holder.
    pub(super) fn outage_is_reported(&self) -> Finding {
        let Self { history, call, .. } = self;
        let since = call.ended.saturating_sub(QUORUM_TIMEOUT).max(call.started);
        let mut outages =
            history.faults_for(call.client).filter(|fault| history.is_majority(fault.nodes.len()));
        let is_outage = outages.any(|fault| fault.during.start < since && call.ended < fault.during.end);
        require(call.outcome != Outcome::Held || !is_outage, || "a majority was away".to_owned())
    }

    pub(super) fn outage_is_true(&self) -> Finding {
        let Self { history, call, .. } = self;
        let Outcome::NoQuorum(error) = &call.outcome else { return Ok(()) };
        require(history.has_outage(call.client, &self.last_moments(QUORUM_TIMEOUT)), || error.clone())
    }

    /// No day comes near the nodes' capacity.
    pub(super) fn is_not_overloaded(&self) -> Finding {
        require(
            self.call.outcome != Outcome::Overloaded || self.history.is_in_sudden_burst(self.call),
            || "no overload".to_owned(),
        )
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

    /// Valid parts are not lost, and used ones are not resumed.
    pub(super) fn resume_is_true(&self) -> Finding {
        let Some(hold) = self.call.hold() else { return Ok(()) };
        let is_falsely_lost =
            hold.resumed == Some(Resumed::Lost) && !self.history.loses_data_in(&self.call.life());
        require(!is_falsely_lost && hold.resumed_again != Some(Resumed::Held), String::new)
    }

    /// A majority that has confirmed a release can also tell that the lock is gone.
    pub(super) fn resume_knows(&self) -> Finding {
        require(self.call.hold().is_none_or(|hold| hold.resumed_again != Some(Resumed::Unknown)), String::new)
    }

    fn end_of_wait(&self) -> Time {
        match self.call.patience {
            Patience::SingleAttempt => self.call.started,
            Patience::Waits(limit) => self.call.started + limit,
            Patience::Cancels(_) | Patience::Forever => NEVER,
        }
    }

    pub(super) fn is_not_early(&self) -> Finding {
        let Self { history, call, .. } = self;
        let gave_up = match call.outcome {
            Outcome::Held | Outcome::Overloaded => true,
            // A restart delay that outlasts the wait is reported at once, and so is a job whose records cannot be reached.
            Outcome::NoQuorum(_) => {
                call.form != Form::Job && !history.has_outage(call.client, &(self.end_of_wait()..NEVER))
            }
            _ => false,
        };
        require(!gave_up || call.ended >= self.end_of_wait(), || "its wait was not over".to_owned())
    }

    /// A call finishes its last attempt, but waits for no holder after its time.
    pub(super) fn is_not_late(&self) -> Finding {
        let Self { history, call, .. } = self;
        let timeouts = match history.conditions_in(&call.span()) {
            // A job waits for the nodes.
            Conditions::Outage if matches!(call.form, Form::Job | Form::MinimumHold) => return Ok(()),
            Conditions::Outage => 2 * QUORUM_TIMEOUT + SECOND,
            // Only a silent node may have the record of a job.
            Conditions::Minority if call.form == Form::Job => 2 * QUORUM_TIMEOUT,
            Conditions::Minority => SECOND,
            _ => REPLY_TIMEOUT,
        };
        let allowed = LAST_ATTEMPT_ROUND_TRIPS * history.round_trip_in(&call.span()) + timeouts;
        require(call.ended <= self.end_of_wait() + allowed, || format!("over {allowed:?} late"))
    }

    /// A lock that nobody else wants takes one round trip, whatever a minority does.
    pub(super) fn free_lock_is_quick(&self) -> Finding {
        let Self { history, call, .. } = self;
        let is_quick = call.ended <= call.started + 2 * history.round_trip_in(&call.span());
        require(
            is_quick || history.has_outage(call.client, &call.span()) || history.is_in_sudden_burst(call),
            String::new,
        )
    }
}
