//! The instants at which a crontab fires in a time zone.

use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use super::crontab::Crontab;

/// A job that starts up to this long before a period counts as part of that period, because the
/// scheduler's clock may be ahead. The value is under a minute, so that a job scheduled for 23:59
/// stays in its own day.
pub const EARLY_START: SignedDuration = SignedDuration::from_secs(30);

pub struct Schedule<'a> {
    pub crontab: &'a Crontab,
    pub zone: &'a TimeZone,
}

impl Schedule<'_> {
    /// Returns the start and the end of the period to which a job that starts `now` belongs. Both
    /// are scheduled times. `None` if `now` is at the limits of the supported dates.
    pub fn period(&self, now: Timestamp) -> Option<(Timestamp, Timestamp)> {
        let latest = self.latest(now)?;
        let next = self.next(now)?;
        // Allow at most a tenth of a short period for early starts, since late starts are more
        // common.
        let is_early =
            now.duration_until(next) <= EARLY_START.min(latest.duration_until(next) / 10);
        if is_early { Some((next, self.next(next)?)) } else { Some((latest, next)) }
    }

    /// The last scheduled time up to `now`. The search begins with tomorrow, because a daylight
    /// saving change can move a time across midnight. [`Self::next`] likewise begins with
    /// yesterday.
    fn latest(&self, now: Timestamp) -> Option<Timestamp> {
        let mut dates =
            std::iter::successors(self.date(now).tomorrow().ok(), |date| date.yesterday().ok());
        dates.find_map(|date| self.firings(date).filter(|at| *at <= now).max())
    }

    fn next(&self, now: Timestamp) -> Option<Timestamp> {
        let mut dates =
            std::iter::successors(self.date(now).yesterday().ok(), |date| date.tomorrow().ok());
        dates.find_map(|date| self.firings(date).filter(|at| *at > now).min())
    }

    fn date(&self, at: Timestamp) -> Date {
        self.zone.to_datetime(at).date()
    }

    fn firings(&self, date: Date) -> impl Iterator<Item = Timestamp> {
        let times = self.crontab.fires_on(date).then(|| self.crontab.times()).into_iter().flatten();
        times.flat_map(move |time| self.instants(date.to_datetime(time))).flatten()
    }

    /// Converts a scheduled local time to the instants at which it fires.
    ///
    /// Schedulers disagree about a time that daylight saving skips or repeats. This uses the
    /// earliest instant that any of them chooses, so that the others count as late starts. A job
    /// that runs in every hour is different: it fires twice in a repeated hour, and not at all in a
    /// skipped one.
    fn instants(&self, local: DateTime) -> [Option<Timestamp>; 2] {
        let is_hourly = || self.crontab.fires_every_hour();
        match self.zone.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } => [offset.to_timestamp(local).ok(), None],
            AmbiguousOffset::Fold { before, after } => [
                before.to_timestamp(local).ok(),
                after.to_timestamp(local).ok().filter(|_| is_hourly()),
            ],
            AmbiguousOffset::Gap { .. } if is_hourly() => [None, None],
            AmbiguousOffset::Gap { after, .. } => {
                let change = after
                    .to_timestamp(local)
                    .ok()
                    .and_then(|earlier| self.zone.following(earlier).next());
                [change.map(|change| change.timestamp()), None]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the periods of a job in Berlin that starts at these times on `day`. The inputs and
    /// the results are in UTC.
    fn periods<const N: usize>(crontab: &str, day: &str, starts: [&str; N]) -> [String; N] {
        let crontab = Crontab::parse(crontab).unwrap();
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        starts.map(|start| {
            let start = format!("{day}T{start}Z").parse().unwrap();
            let (period, _) = Schedule { crontab: &crontab, zone: &zone }.period(start).unwrap();
            period.strftime("%d %H:%M").to_string()
        })
    }

    #[test]
    fn late_and_slightly_early_starts_map_to_their_scheduled_time() {
        let starts = ["07:00", "19:29:29", "19:29:30", "23:59"];
        assert_eq!(
            periods("30 20 * * *", "2027-01-05", starts),
            ["04 19:30", "04 19:30", "05 19:30", "05 19:30"]
        );
        assert_eq!(
            periods("* * * * *", "2027-01-05", ["07:00:50", "07:00:55"]),
            ["05 07:00", "05 07:01"]
        );
    }

    #[test]
    fn a_time_skipped_or_repeated_by_daylight_saving_is_one_period() {
        assert_eq!(
            periods("30 2 * * *", "2027-03-28", ["00:59", "01:00", "01:30"]),
            ["27 01:30", "28 01:00", "28 01:00"]
        );
        assert_eq!(
            periods("30 2 * * *", "2027-10-31", ["00:30", "01:30"]),
            ["31 00:30", "31 00:30"]
        );
    }

    #[test]
    fn an_hourly_job_keeps_running_across_daylight_saving_changes() {
        assert_eq!(
            periods("30 * * * *", "2027-10-31", ["00:30", "01:30"]),
            ["31 00:30", "31 01:30"]
        );
        assert_eq!(
            periods("30 * * * *", "2027-03-28", ["01:10", "01:30"]),
            ["28 00:30", "28 01:30"]
        );
    }
}
