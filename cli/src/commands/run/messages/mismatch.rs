//! Warnings about settings and clocks that may put a scheduled job into the wrong period.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use redquorum::{JobRun, Redlock};

use crate::client::history::timestamp;
use crate::client::period_id::{Form, PeriodId};
use crate::commands::run::calendar::crontab::Crontab;
use crate::commands::run::calendar::period::{Calendar, Period};
use crate::commands::run::calendar::schedule::{EARLY_START, Schedule};
use crate::commands::run::calendar::zone::{foreign_offset, parse_zone};
use crate::commands::run::job::Job;
use crate::commands::run::period_checks::{ClockError, SAME_ZONE};
use crate::output::format::time;
use crate::output::json::Event;

impl Job<'_> {
    /// Warns of flag values that are often mistakes, but also have ordinary uses.
    pub fn warn_of_suspect_flags(&self) {
        if let Some(id) = self.args.once.as_deref().filter(|id| is_in_future(id)) {
            // `--quiet` hides this one, since a job may be named after the day that it prepares.
            let text = format!(
                "warning: the period \"{id}\" has not begun; if this run succeeds, the scheduled \
                 run of that period is skipped"
            );
            self.event(Event::WARNING, &text);
        }

        let Some(Period { calendar, .. }) = &self.period else { return };
        if let Some(name) =
            calendar.as_ref().filter(|_| self.args.zone.is_none()).and_then(other_cron_zone)
        {
            self.warn(&format!(
                "CRON_TZ is {name:?}, but periods follow this host's time zone, so a run may be \
                 skipped: give --zone the zone that cron uses"
            ));
        }
    }

    /// Warns if this host's clock differs from the nodes', or its time zone from that of the job's
    /// previous run.
    pub async fn warn_of_other_times(&self, redlock: &Redlock) {
        let Some(Period { id, calendar: Some(Calendar { zone, .. }), .. }) = &self.period else {
            return;
        };

        if let Some(error) = ClockError::measure(redlock)
            && error.size() > EARLY_START.unsigned_abs()
        {
            self.warn(&format!(
                "{}, so \"{id}\" may be the wrong period: synchronise the clocks",
                error.describe()
            ));
        }

        let this_runner = self.args.identity();
        let is_this_run = |run: &&JobRun| run.period == *id && this_runner.starts_with(&run.runner);
        let history = redlock.history(&self.args.key).await.unwrap_or_default();
        let previous =
            history.iter().filter(|run| !is_this_run(run)).find(|run| run.utc_offset.is_some());
        let foreign = previous.and_then(|run| Some((run, foreign_offset(run, zone)?)));

        let ours = zone.to_offset(Timestamp::now());
        let has_same_periods = |theirs| {
            self.args
                .schedule
                .as_ref()
                .is_some_and(|crontab| crontab.repeats_after(ours.duration_since(theirs)))
        };
        if let Some((run, theirs)) = foreign.filter(|(_, theirs)| !has_same_periods(*theirs)) {
            self.warn(&format!(
                "job \"{}\" last ran in another time zone (UTC{theirs}, {}) than here \
                 (UTC{ours}), so it may run twice or be skipped: {SAME_ZONE}",
                self.args.key, run.runner
            ));
        }
    }

    /// Warns if this run, which began at `started`, is skipped for an old success under an ID that
    /// may have come round again.
    pub fn warn_of_recurring_id(&self, period: &Period, started: Timestamp, success: &JobRun) {
        let age = started.duration_since(timestamp(success.started_at));
        let age = Duration::try_from(age).unwrap_or_default();
        if period.may_recur_after.is_some_and(|limit| age >= limit) {
            self.warn(&format!(
                "this run is skipped, since \"{}\" succeeded {} ago. If that ID has come round \
                 again, run it once more with --again, and then switch to --every or an ID with \
                 the date. If it names a single event, --retention {}d ends this warning",
                period.id,
                time(age),
                period.retention.as_secs() / 86_400
            ));
        }
    }

    /// Warns if this run is skipped, but a Kubernetes CronJob would consider it due. The two
    /// interpret a day field such as `*/2` differently.
    pub fn warn_of_other_reading(&self, Period { id, calendar, .. }: &Period) {
        let wider = self.args.schedule.as_ref().and_then(Crontab::wider_in_kubernetes);
        let Some((crontab, Calendar { zone, .. })) = wider.as_ref().zip(calendar.as_ref()) else {
            return;
        };
        let Some((due, _)) = (Schedule { crontab, zone }).period(Timestamp::now()) else { return };
        if id.parse().is_ok_and(|start: Timestamp| start < due) {
            self.warn(&format!(
                "Kubernetes also starts this schedule at {due}, because it accepts either day \
                 field where cron needs both: for a CronJob, replace the * before the step with a \
                 range, as in 1-31/2"
            ));
        }
    }
}

/// Whether the ID ends with a date or time that has not begun in any time zone.
fn is_in_future(id: &str) -> bool {
    const MAX_UTC_OFFSET: SignedDuration = SignedDuration::from_hours(14);
    PeriodId::parse(id).is_some_and(|period| {
        let offset =
            if period.form == Form::Instant { SignedDuration::ZERO } else { MAX_UTC_OFFSET };
        Timestamp::now().duration_until(period.start) > offset + EARLY_START
    })
}

/// Returns the value of `CRON_TZ` if its UTC offset differs from that of the job's time zone. The
/// variable is not used as the default zone, because some cron implementations ignore it.
fn other_cron_zone(Calendar { zone, .. }: &Calendar) -> Option<String> {
    let name = std::env::var("CRON_TZ").ok().filter(|name| !name.is_empty())?;
    let now = Timestamp::now();
    let is_same =
        parse_zone(&name).is_ok_and(|theirs| theirs.to_offset(now) == zone.to_offset(now));
    (!is_same).then_some(name)
}
