//! Warnings that a job's period may not be the one that its owner means.

use std::time::{Duration, SystemTime};

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use redquorum::{JobRun, Redlock};

use super::job::Job;
use super::period::{Calendar, Period};
use super::schedule::EARLY_START;
use crate::client::identity::identity;
use crate::output::format::{needs_escape, time};
use crate::output::json::Event;

impl Job<'_> {
    /// Warns of values that are probably mistakes. Earlier releases accepted them, so they are not refused.
    pub fn warn_of_suspect_flags(&self) {
        if let Some(retention) = self.args.retention.filter(|retention| retention.lacks_unit) {
            let seconds = retention.duration.as_secs_f64();
            self.warn(&format!(
                "--retention {seconds} means {seconds} seconds, after which the job can run again: write {seconds}d for days, \
                 or {seconds}s"
            ));
        }
        if let Some(id) = self.args.once.as_deref().filter(|id| id.trim() != *id || id.contains(needs_escape))
        {
            self.warn(&format!(
                "the period ID {id:?} has surrounding space or an invisible character, so a host without it runs the job again"
            ));
        }
    }

    /// Warns if this host's clock or time zone differs from that of the others.
    pub async fn warn_of_other_times(&self, redlock: &Redlock) {
        let Some(Period { id, calendar: Some(Calendar { zone, .. }), .. }) = &self.period else { return };
        if let Some((direction, by)) = clock_error(redlock) {
            self.warn(&format!(
                "this host's clock is {} {direction} the nodes', so \"{id}\" may be the wrong period: synchronise the clocks",
                time(by)
            ));
        }
        let this_runner = identity(self.args.reason.as_deref());
        let is_this_run = |run: &&JobRun| run.period == *id && this_runner.starts_with(&run.runner);
        let history = redlock.history(&self.args.key).await.unwrap_or_default();
        let previous = history.iter().filter(|run| !is_this_run(run)).find(|run| run.utc_offset.is_some());
        if let Some((run, theirs)) = previous.and_then(|run| Some((run, foreign_offset(run, zone)?))) {
            self.warn(&format!(
                "job \"{}\" last ran in another time zone (UTC{theirs}, {}) than here (UTC{}), so it may run twice or be \
                 skipped: give all hosts the same --zone",
                self.args.key,
                run.runner,
                zone.to_offset(Timestamp::now())
            ));
        }
    }

    /// Warns if the success that this run is skipped for looks like the previous period's.
    pub fn warn_of_old_success(&self, period: &Period, success: &JobRun) {
        let age = success.started_at.elapsed().unwrap_or_default();
        if period.calendar.as_ref().is_some_and(|calendar| age >= calendar.length / 10 * 9) {
            self.warn(&format!(
                "the run that completed \"{}\" started {} ago, nearly a whole period, so this may be the next run, skipped \
                 by mistake: give --schedule and --zone the scheduler's values",
                period.id,
                time(age)
            ));
        }
    }

    /// `--quiet` does not hide these, since a skipped or repeated job shows no other sign.
    fn warn(&self, text: &str) {
        self.alert(Event::Warning, &format!("warning: {text}"));
    }
}

/// How far this host's clock is from the median of the nodes', if that is more than an early start may be.
fn clock_error(redlock: &Redlock) -> Option<(&'static str, Duration)> {
    let mut times: Vec<_> = redlock.nodes().iter().filter_map(|node| node.time).collect();
    times.sort();
    let (direction, by) = match SystemTime::now().duration_since(*times.get(times.len() / 2)?) {
        Ok(ahead) => ("ahead of", ahead),
        Err(behind) => ("behind", behind.duration()),
    };
    (by > EARLY_START.unsigned_abs()).then_some((direction, by))
}

/// The run's UTC offset, unless `zone` had the same. The run may have waited for the lock while clocks changed, so the offset
/// of the day before matches too.
fn foreign_offset(run: &JobRun, zone: &TimeZone) -> Option<Offset> {
    let theirs = Offset::from_seconds(run.utc_offset?).ok()?;
    let started = Timestamp::try_from(run.started_at).ok()?;
    let day_before = started.checked_sub(SignedDuration::from_hours(24)).ok()?;
    [started, day_before].iter().all(|at| zone.to_offset(*at) != theirs).then_some(theirs)
}
