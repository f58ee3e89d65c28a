//! Refuses a start of a scheduled job that a wrong clock, zone or name would skip or repeat.
//!
//! Each rule is narrow, because ordinary changes look much like these mistakes: daylight saving, a
//! move to another zone, a new schedule, a start by hand. Those get at most a warning. `--again`
//! overrides every rule.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use redquorum::{JobResult, JobRun, Redlock};

use super::calendar::crontab::Crontab;
use super::calendar::period::{Calendar, Period};
use super::calendar::schedule::Schedule;
use super::calendar::zone::foreign_offset;
use super::job::Job;
use crate::client::history::{node_time, timestamp};
use crate::client::identity::schedule_in;
use crate::exit::Failure;
use crate::output::format::time;

/// A clock that is off by less only starts each period a little early or late.
const MAX_CLOCK_ERROR: Duration = Duration::from_secs(600);

const RUN_ANYWAY: &str = "--again runs the job once more, even if it has succeeded";

pub const SAME_ZONE: &str = "unless you have just changed the zone, give all hosts the same --zone";

/// How far this host's clock is from the median of the nodes' clocks.
#[derive(Clone, Copy)]
pub struct ClockError {
    ahead: SignedDuration,
}

impl ClockError {
    /// `None` if no node has reported its time.
    pub fn measure(redlock: &Redlock) -> Option<Self> {
        Some(Self { ahead: Timestamp::now().duration_since(timestamp(node_time(redlock)?)) })
    }

    pub fn size(self) -> Duration {
        self.ahead.unsigned_abs()
    }

    pub fn describe(self) -> String {
        let direction = if self.ahead.is_negative() { "behind" } else { "ahead of" };
        format!("this host's clock is {} {direction} the nodes'", time(self.size()))
    }
}

impl Job<'_> {
    /// Fails if `period` is not the one that other hosts would use for this start.
    pub async fn check_period(&self, redlock: &Redlock, period: &Period) -> Result<(), Failure> {
        self.check_clock(redlock, period)?;
        self.check_other_ids(redlock, period).await
    }

    /// Fails if this host's clock is far from the nodes', and gives another period than theirs.
    pub fn check_clock(&self, redlock: &Redlock, period: &Period) -> Result<(), Failure> {
        let (Some(calendar), Some(error)) = (&period.calendar, ClockError::measure(redlock)) else {
            return Ok(());
        };
        if self.args.again || error.size() <= MAX_CLOCK_ERROR {
            return Ok(());
        }

        // Compare the periods of the start, since this run may have waited into the next one.
        let start_on_nodes = calendar.started.checked_sub(error.ahead).unwrap_or(calendar.started);
        match self.args.period(start_on_nodes)? {
            Some(theirs) if theirs.id != period.id => {
                let what = format!(
                    "{}, so the period is \"{}\" here and \"{}\" there",
                    error.describe(),
                    period.id,
                    theirs.id
                );
                Err(Failure::config(what).next(format!("synchronise the clocks; {RUN_ANYWAY}")))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the period has succeeded only under another ID, which another time zone or spelling
    /// gave it.
    async fn check_other_ids(&self, redlock: &Redlock, period: &Period) -> Result<(), Failure> {
        let Ok(ours) = period.id.parse::<Timestamp>() else { return Ok(()) };
        if self.args.again {
            return Ok(());
        }

        let mut successes = redlock.history(&self.args.key).await.unwrap_or_default();
        successes.retain(|run| run.result == JobResult::Succeeded);
        if successes.iter().any(|run| run.period == period.id) {
            return Ok(());
        }
        let is_same_period = |run: &&JobRun| {
            let Ok(theirs) = run.period.parse::<Timestamp>() else { return false };
            theirs == ours || self.is_same_local_time(period, ours, run, theirs)
        };
        let Some(run) = successes.iter().find(is_same_period) else { return Ok(()) };

        let what = format!(
            "job \"{}\" has already succeeded for \"{}\", as \"{}\" in another time zone or \
             spelling ({})",
            self.args.key, period.id, run.period, run.runner
        );
        let cure = match period.calendar {
            Some(_) => SAME_ZONE.to_owned(),
            None => format!("IDs are compared as text, so write --once {}", run.period),
        };
        Err(Failure::config(what).next(format!("{cure}; {RUN_ANYWAY}")))
    }

    /// Whether `run`, which was due at `theirs` in another time zone, had the same local date and
    /// time as this run, which is due at `ours`.
    fn is_same_local_time(
        &self,
        period: &Period,
        ours: Timestamp,
        run: &JobRun,
        theirs: Timestamp,
    ) -> bool {
        let (Some(crontab), Some(Calendar { zone, .. })) = (&self.args.schedule, &period.calendar)
        else {
            return false;
        };
        let Some(their_offset) = foreign_offset(run, zone) else { return false };

        // Zones agree on many a schedule, such as an hourly one. That run was then an earlier
        // period of this zone too.
        let is_due_here =
            Schedule { crontab, zone }.period(theirs).is_some_and(|(start, _)| start == theirs);
        !is_due_here && their_offset.to_datetime(theirs) == zone.to_datetime(ours)
    }

    /// Fails if `run`, which keeps this one from starting, had another schedule. It is then
    /// probably another job.
    pub fn check_schedule_of(&self, run: &JobRun) -> Result<(), Failure> {
        let ours = self.args.schedule.as_ref().map(Crontab::fingerprint);
        let (Some(ours), Some(theirs)) = (ours, schedule_in(&run.runner)) else { return Ok(()) };
        if self.args.again || ours == theirs {
            return Ok(());
        }

        let what = format!(
            "two schedules share the name \"{}\", so this command is skipped for the other one's \
             run of \"{}\" ({})",
            self.args.key, run.period, run.runner
        );
        Err(Failure::config(what).next(format!(
            "unless you have just changed the schedule, give each job its own name. To keep jobs \
             from overlapping, nest a second `redquorum run` with a common name; {RUN_ANYWAY}"
        )))
    }

    /// Like [`Self::check_schedule_of`], for the run of this period that is in progress.
    pub async fn check_running_schedule(
        &self,
        redlock: &Redlock,
        period: &Period,
    ) -> Result<(), Failure> {
        let history = redlock.history(&self.args.key).await.unwrap_or_default();
        let running = history.iter().find(|run| run.period == period.id);
        running.map_or(Ok(()), |run| self.check_schedule_of(run))
    }

    /// Fails if this run is skipped, although it started about a period after the successful one.
    /// The scheduler then probably meant the two for different periods, in another time zone.
    ///
    /// It may also be a start by hand. So a job that names its zone is only warned, and so is one
    /// whose success is only as old as the schedule's shortest period.
    pub fn check_age_of_success(&self, period: &Period, success: &JobRun) -> Result<(), Failure> {
        let Some(Calendar { started, shortest_gap, length, .. }) = period.calendar else {
            return Ok(());
        };
        // Count from this run's start, because it may have stood by for as long as the job took.
        let age = started.duration_since(timestamp(success.started_at));
        let age = Duration::try_from(age).unwrap_or_default();
        let is_about = |gap: Duration| age >= gap / 10 * 9;
        if !is_about(shortest_gap.min(length)) {
            return Ok(());
        }

        let what = format!(
            "the run that completed \"{}\" started {} ago. That is about one period or more, so \
             this may be the next scheduled run, and skipped by mistake",
            period.id,
            time(age)
        );
        let mut cure = match self.args.zone {
            Some(_) => "give --schedule and --zone the scheduler's values".to_owned(),
            None => {
                "give --schedule and --zone the scheduler's values; if the job is meant to start \
                     several times in a period, --zone suffices"
                    .to_owned()
            }
        };
        if self.args.zone.is_none() && std::env::var_os("TZ").is_some() {
            cure += "; periods now follow TZ, which does not move cron's schedule";
        }

        if self.args.zone.is_none() && is_about(length) {
            return Err(Failure::config(what).next(format!("{cure}; {RUN_ANYWAY}")));
        }
        self.warn(&format!("{what}: {cure}"));
        Ok(())
    }
}
