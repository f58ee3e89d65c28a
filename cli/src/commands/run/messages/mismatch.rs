//! Warnings about settings and clocks that may put a scheduled job into the wrong period.

use std::time::{Duration, SystemTime};

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use redquorum::{JobRun, OnceGuard, Redlock};

use crate::client::history::node_time;
use crate::client::identity::schedule_in;
use crate::client::period_id::{Form, PeriodId};
use crate::commands::run::calendar::crontab::Crontab;
use crate::commands::run::calendar::period::{Calendar, Period, named_length};
use crate::commands::run::calendar::schedule::{EARLY_START, Schedule};
use crate::commands::run::calendar::zone::parse_zone;
use crate::commands::run::job::Job;
use crate::output::format::{needs_escape, time};
use crate::output::json::Event;

impl Job<'_> {
    /// Warns of flag values that are probably mistakes. They are not refused, because earlier
    /// releases accepted them.
    pub fn warn_of_suspect_flags(&self) {
        if let Some(retention) = self.args.retention.filter(|retention| retention.lacks_unit) {
            let seconds = retention.duration.as_secs_f64();
            self.warn(&format!(
                "--retention {seconds} means {seconds} seconds, after which the job can run \
                 again: write {seconds}d for days, or {seconds}s"
            ));
        }

        if let Some(id) =
            self.args.once.as_deref().filter(|id| id.trim() != *id || id.contains(needs_escape))
        {
            self.warn(&format!(
                "the period ID {id:?} has surrounding space or an invisible character, so a host \
                 without it runs the job again"
            ));
        }

        if let Some(id) = self.args.once.as_deref().filter(|id| is_in_future(id)) {
            // `--quiet` hides this one, since a job may be named after the day that it prepares.
            let text = format!(
                "warning: the period \"{id}\" has not begun; if this run succeeds, the scheduled \
                 run of that period is skipped"
            );
            self.event(Event::WARNING, &text);
        }

        let Some(Period { id, retention, calendar }) = &self.period else { return };
        if named_length(id).is_some_and(|length| *retention < length) {
            self.warn(&format!(
                "--retention may be shorter than the period \"{id}\", so the job can run twice in \
                 it: leave it out"
            ));
        }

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

        if let Some((direction, by)) = clock_error(redlock) {
            self.warn(&format!(
                "this host's clock is {} {direction} the nodes', so \"{id}\" may be the wrong \
                 period: synchronise the clocks",
                time(by)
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
                 (UTC{ours}), so it may run twice or be skipped: give all hosts the same --zone",
                self.args.key, run.runner
            ));
        }
    }

    /// Warns if the ID of `--once` differs from a recorded ID, although both denote the same
    /// instant.
    pub async fn warn_of_other_spelling(&self, redlock: &Redlock) {
        let Some(id) = &self.args.once else { return };
        let Ok(instant) = id.parse::<Timestamp>() else { return };
        let history = redlock.history(&self.args.key).await.unwrap_or_default();
        let is_other_spelling =
            |run: &&JobRun| run.period != *id && run.period.parse().ok() == Some(instant);
        if let Some(JobRun { period, .. }) = history.iter().find(is_other_spelling) {
            self.warn(&format!(
                "\"{id}\" is the same time as the recorded period \"{period}\", but IDs are \
                 compared as text, so the job runs for both: write --once {period}"
            ));
        }
    }

    /// Warns if `run`, which keeps this one from starting, had another schedule. It is then
    /// probably another job.
    pub fn warn_of_other_schedule(&self, run: &JobRun) {
        let (Some(ours), Some(theirs)) = (&self.args.schedule, schedule_in(&run.runner)) else {
            return;
        };
        if ours.fingerprint() != theirs {
            self.warn(&format!(
                "two schedules share the name \"{}\", so this command is skipped for the other \
                 one's run of \"{}\" ({}). Unless you have just changed the schedule, give each \
                 job its own name; to keep jobs from overlapping, nest a second `redquorum run` \
                 with a common name",
                self.args.key, run.period, run.runner
            ));
        }
    }

    /// Like [`Self::warn_of_other_schedule`], for the run that is in progress.
    pub async fn warn_of_running_schedule(&self, redlock: &Redlock, period: &Period) {
        let history = redlock.history(&self.args.key).await.unwrap_or_default();
        if let Some(run) = history.iter().find(|run| run.period == period.id) {
            self.warn_of_other_schedule(run);
        }
    }

    /// Warns if this run is skipped, although it started about as long after the successful one as
    /// the schedule's times can be apart. The scheduler then probably meant the two for different
    /// periods.
    pub fn warn_of_old_success(&self, period: &Period, success: &JobRun) {
        let Some(Calendar { started, shortest_gap, .. }) = &period.calendar else { return };
        // Count from this run's start, because it may have stood by for as long as the job took.
        let age = started.duration_since(success.started_at).unwrap_or_default();
        if age < *shortest_gap / 10 * 9 {
            return;
        }
        let follows_tz = self.args.zone.is_none() && std::env::var_os("TZ").is_some();
        let cause = if follows_tz {
            "; periods now follow TZ, which does not move cron's schedule"
        } else {
            ""
        };
        self.warn(&format!(
            "the run that completed \"{}\" started {} ago. That is about one period or more, so \
             this may be the next scheduled run, and skipped by mistake: give --schedule and \
             --zone the scheduler's values{cause}",
            period.id,
            time(age)
        ));
    }

    /// Warns if a restart of the nodes could make the job forget this period.
    pub fn warn_of_volatile_records(&self, guard: &OnceGuard) {
        if !self.args.allow_volatile_records && guard.has_volatile_records() {
            self.warn(&format!(
                "job \"{}\" can run again in this period after a restart of the nodes, because \
                 some keep no append-only file: set appendonly yes as `redquorum doctor` shows, \
                 or accept that with --allow-volatile-records",
                self.args.key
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

    /// Prints a warning even with `--quiet`, since nothing else reveals a job that is skipped or
    /// repeated by mistake.
    fn warn(&self, text: &str) {
        self.alert(Event::WARNING, &format!("warning: {text}"));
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

/// Returns the direction and size of this host's clock offset from the median of the nodes' clocks,
/// if it exceeds [`EARLY_START`].
fn clock_error(redlock: &Redlock) -> Option<(&'static str, Duration)> {
    let (direction, by) = match SystemTime::now().duration_since(node_time(redlock)?) {
        Ok(ahead) => ("ahead of", ahead),
        Err(behind) => ("behind", behind.duration()),
    };
    (by > EARLY_START.unsigned_abs()).then_some((direction, by))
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

/// Returns the UTC offset that `run` recorded, if it differs from the offset that `zone` had at
/// that time. The offset of the day before is accepted too, because the run may have waited for its
/// lock across a daylight saving change.
fn foreign_offset(run: &JobRun, zone: &TimeZone) -> Option<Offset> {
    let theirs = Offset::from_seconds(run.utc_offset?).ok()?;
    let started = Timestamp::try_from(run.started_at).ok()?;
    let day_before = started.checked_sub(SignedDuration::from_hours(24)).ok()?;
    [started, day_before].iter().all(|at| zone.to_offset(*at) != theirs).then_some(theirs)
}
