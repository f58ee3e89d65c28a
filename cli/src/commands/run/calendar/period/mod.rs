//! The period of a job: its ID and its retention.

mod recurring;
#[cfg(test)]
mod replay;

use std::time::Duration;

use jiff::civil::Weekday;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use self::recurring::{Recurrence, starts_with_year};
use super::crontab::Crontab;
use super::schedule::{EARLY_START, Schedule};
use crate::client::period_id::{Form, PeriodId};
use crate::config::duration::parse_duration;
use crate::exit::Failure;
use crate::output::format::needs_escape;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

const DEFAULT_RETENTION: Duration = Duration::from_secs(7 * DAY);
const YEAR: Duration = Duration::from_secs(366 * DAY);

/// A daily ID can come round again after this time, even if the job's start varies.
const ALMOST_A_DAY: Duration = Duration::from_secs(20 * HOUR);

const OVER_A_MONTH: Duration = Duration::from_secs(32 * DAY);

/// How many scheduled times are needed to estimate a schedule's longest gap. A full history has
/// that many.
const MIN_KNOWN_TIMES: usize = 10;

/// An estimated retention covers this many of the longest known gap, because a schedule can pause
/// for much longer, as `0 9 1-15 * *` does.
const KNOWN_GAPS_KEPT: u32 = 100;

/// A unit of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Every {
    Hour,
    Day,
    Week,
    Month,
}

impl Every {
    /// The id of the period of a job that starts at this time.
    fn id(self, start: Timestamp, zone: TimeZone) -> String {
        let format = match self {
            // Include the UTC offset, because the same hour occurs twice when daylight saving time
            // ends.
            Self::Hour => "%Y-%m-%dT%H%:z",
            Self::Day => "%Y-%m-%d",
            Self::Week => "%G-W%V",
            Self::Month => "%Y-%m",
        };
        start
            .checked_add(EARLY_START)
            .unwrap_or(start)
            .to_zoned_datetime(zone)
            .strftime(format)
            .to_string()
    }

    /// The end of the period of a job that starts at this time.
    fn end(self, start: Timestamp, zone: TimeZone) -> Result<Timestamp, jiff::Error> {
        let start = start.checked_add(EARLY_START)?.to_zoned_datetime(zone);
        let next_day = match self {
            Self::Hour => {
                let passed = i64::from(start.minute()) * 60 + i64::from(start.second());
                return start.timestamp().checked_add(SignedDuration::from_secs(3_600 - passed));
            }
            Self::Day => start.tomorrow()?,
            Self::Week => start.nth_weekday(1, Weekday::Monday)?,
            Self::Month => start.last_of_month()?.tomorrow()?,
        };
        Ok(next_day.start_of_day()?.timestamp())
    }

    /// The unit's usual length and its maximum length, ignoring daylight saving.
    fn lengths(self) -> [Duration; 2] {
        let seconds = match self {
            Self::Hour => [HOUR; 2],
            Self::Day => [DAY; 2],
            Self::Week => [7 * DAY; 2],
            Self::Month => [30 * DAY, 31 * DAY],
        };
        seconds.map(Duration::from_secs)
    }
}

/// The period in which a scheduled job runs once, and how long the nodes remember it.
#[derive(Clone, Debug)]
pub struct Period {
    pub id: String,
    pub retention: Duration,
    /// How the period was derived from the clock. `None` if the user named it with `--once`.
    pub calendar: Option<Calendar>,
    /// The age from which a success may be that of an earlier period with the same ID. `None` if
    /// the ID is unique, or the user has chosen the retention.
    pub may_recur_after: Option<Duration>,
}

/// How a period was derived from the clock.
#[derive(Clone, Debug)]
pub struct Calendar {
    pub zone: TimeZone,
    /// When this run was started.
    pub started: Timestamp,
    /// When the next period begins.
    pub ends: Timestamp,
    /// The least time that is expected between the starts of two periods.
    pub shortest_gap: Duration,
    /// How long this period is expected to last.
    pub length: Duration,
}

impl Period {
    /// The period of `--once`. The ID of a week or month gets the retention that `--every` gives
    /// it, and fails with a retention that is shorter than that period. An ID that recurs has no
    /// default.
    pub fn named(id: &str, now: Timestamp, retention: Option<Duration>) -> Result<Self, Failure> {
        let recurrence = Recurrence::of(id, TimeZone::UTC.to_datetime(now).year());
        if retention.is_none() && recurrence == Recurrence::Certain {
            let what = format!(
                "the period \"{id}\" comes round again, and its next run would be skipped as done"
            );
            return Err(Failure::usage(what).next(
                "use --every or --schedule, or an ID with the year, such as 2027-01-31. To keep \
                 this ID, give a --retention that ends before it recurs",
            ));
        }

        let longest = match named_length(id) {
            Some(length) if retention.is_some_and(|retention| retention < length) => {
                return Err(short_retention(length));
            }
            Some(length) => length,
            // That covers the month, and has ended when the day recurs.
            None if recurrence == Recurrence::DayOrMonth => Every::Month.lengths()[1],
            // Only these are so many that their records must expire soon.
            None if is_number_or_date(id) && !may_name_part_of_a_year(id) => Duration::ZERO,
            None => YEAR,
        };
        let may_recur_after = match recurrence {
            Recurrence::Unknown if retention.is_none() => Some(ALMOST_A_DAY),
            Recurrence::DayOrMonth if retention.is_none() => Some(OVER_A_MONTH),
            _ => None,
        };
        let retention = retention.unwrap_or(default_retention(longest));
        Ok(Self { id: id.to_owned(), retention, calendar: None, may_recur_after })
    }

    /// The period of `--every` for a job that starts `now`.
    pub fn of_unit(
        every: Every,
        zone: TimeZone,
        now: Timestamp,
        retention: Option<Duration>,
    ) -> Result<Self, Failure> {
        let [length, longest] = every.lengths();
        let ends = every
            .end(now, zone.clone())
            .map_err(|error| Failure::system(format!("{error}: check this host's clock")))?;
        Ok(Self {
            id: every.id(now, zone.clone()),
            retention: covering_retention(longest, retention)?,
            calendar: Some(Calendar { zone, started: now, ends, shortest_gap: length, length }),
            may_recur_after: None,
        })
    }

    /// The period of `--schedule` for a job that starts `now`.
    pub fn of_schedule(
        crontab: &Crontab,
        zone: TimeZone,
        now: Timestamp,
        retention: Option<Duration>,
    ) -> Result<Self, Failure> {
        let (start, end) = Schedule { crontab, zone: &zone }.period(now).ok_or_else(|| {
            Failure::system(format!("the schedule has no time near {now}: check this host's clock"))
        })?;
        Ok(Self {
            id: start.to_string(),
            retention: covering_retention(crontab.longest_gap(), retention)?,
            calendar: Some(Calendar {
                zone,
                started: now,
                ends: end,
                shortest_gap: crontab.shortest_gap(),
                length: start.duration_until(end).unsigned_abs(),
            }),
            may_recur_after: None,
        })
    }
}

/// The maximum length of the period, if `id` names a week or a month.
fn named_length(id: &str) -> Option<Duration> {
    match PeriodId::parse(id)?.form {
        Form::Week => Some(Every::Week.lengths()[1]),
        Form::Month => Some(Every::Month.lengths()[1]),
        Form::Instant | Form::Day => None,
    }
}

/// Whether all of `id` is a number, a date or a time, in one of the usual formats of `date`.
fn is_number_or_date(id: &str) -> bool {
    let has_only_digits_and = |signs: &str| {
        id.chars().all(|character| character.is_ascii_digit() || signs.contains(character))
    };
    has_only_digits_and("") || id.starts_with("20") && has_only_digits_and("-_/:+ TZ")
}

/// Whether `id` has a year, followed by too few digits to name a day: `2027`, `2027-Q1` or
/// `202701`. It could also be a serial number, but a record that stays too long costs only memory.
fn may_name_part_of_a_year(id: &str) -> bool {
    let numbers = id.split(|character: char| !character.is_ascii_digit());
    let from_year = numbers.skip_while(|number| !starts_with_year(number));
    (4..=6).contains(&from_year.map(str::len).sum::<usize>())
}

/// The default retention for a job whose schedule is unknown, estimated from the gaps between its
/// scheduled `times`. With fewer than [`MIN_KNOWN_TIMES`], the job is assumed to be yearly.
pub fn retention_from_gaps(mut times: Vec<Timestamp>) -> Duration {
    times.sort();
    times.dedup();
    let gaps = times.windows(2).map(|pair| pair[0].duration_until(pair[1]).unsigned_abs());
    let longest = gaps.max().filter(|_| times.len() >= MIN_KNOWN_TIMES);
    let longest = longest.unwrap_or(YEAR);
    longest.saturating_mul(KNOWN_GAPS_KEPT).clamp(DEFAULT_RETENTION, default_retention(YEAR))
}

fn default_retention(longest_period: Duration) -> Duration {
    DEFAULT_RETENTION.max(3 * longest_period)
}

/// Returns the `given` retention, or else the default. Fails if it does not exceed the longest
/// period by a margin for daylight saving and early starts.
fn covering_retention(
    longest_period: Duration,
    given: Option<Duration>,
) -> Result<Duration, Failure> {
    let least = longest_period + longest_period.min(Duration::from_secs(2 * HOUR));
    let retention = given.unwrap_or(default_retention(longest_period));
    if retention < least {
        return Err(short_retention(least));
    }
    Ok(retention)
}

fn short_retention(least: Duration) -> Failure {
    let what =
        "--retention does not safely cover the longest period, so the job could run twice in it";
    let hours = least.as_secs().div_ceil(HOUR);
    Failure::usage(what).next(format!("leave --retention out, or give at least {hours}h"))
}

/// Parses the value of `--once`. Refuses an ID that would be the same in every period, or that
/// would differ between hosts.
pub fn parse_id(id: &str) -> Result<String, &'static str> {
    // Trimming would repeat a period that is recorded under the untrimmed ID.
    if id.trim() != id || id.contains(needs_escape) {
        return Err("it has surrounding space or an invisible character, so a host without that \
                    would run the job again: check for Windows line endings");
    }
    if is_interval(id) {
        return Err("--once names a single period, so the job would never run again: for an \
                    interval, use --every or --schedule");
    }
    if has_unexpanded_variable(id) {
        return Err("the id was not expanded, so it would be the same in every period: use \
                    --schedule, or let a shell compute it");
    }
    Ok(id.to_owned())
}

/// Whether `id` is an interval such as `24h` or `daily`. A longer number before a unit is more
/// likely a commit, such as `123456d`.
fn is_interval(id: &str) -> bool {
    let unit = id.trim_start_matches(|character: char| character.is_ascii_digit());
    let is_short_duration = (1..=3).contains(&(id.len() - unit.len()))
        && !unit.is_empty()
        && unit.trim_start().chars().all(char::is_alphabetic)
        && parse_duration(id).is_ok();

    let word = id.trim_start_matches('@').to_lowercase();
    is_short_duration || ["hourly", "daily", "nightly", "weekly", "monthly"].contains(&&*word)
}

/// Whether `id` has a variable or template, such as `$(date)`.
fn has_unexpanded_variable(id: &str) -> bool {
    let is_unexpanded = |(at, sign): (usize, char)| {
        let (before, after) = (&id[..at], &id[at + sign.len_utf8()..]);
        let is_name = after.starts_with(|next: char| next.is_ascii_alphabetic() || next == '_');
        let is_percent_encoding = after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        match sign {
            '$' => {
                after.starts_with(['(', '{']) || is_name && !before.ends_with(char::is_alphabetic)
            }
            '%' => {
                is_name && (!is_percent_encoding || after.ends_with('%')) || before.ends_with('+')
            }
            '{' => after.starts_with('{'),
            _ => sign == '`',
        }
    };
    id.char_indices().any(is_unexpanded)
}

/// Parses `--retention` like any other duration, but refuses what probably means a longer time: the
/// unit `M`, and a small number without a unit.
pub fn parse_retention(text: &str) -> Result<Duration, String> {
    if text.split(|character: char| !character.is_alphabetic()).any(|unit| unit == "M") {
        return Err("`M` is ambiguous: write `m` for minutes, or `month`".to_owned());
    }
    let duration = parse_duration(text)?;
    if !text.contains(char::is_alphabetic) && duration.as_secs() < HOUR {
        let number = duration.as_secs_f64();
        return Err(format!(
            "that means {number} seconds, after which the job would run again: write {number}d \
             for days, or {number}s"
        ));
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    fn id(every: Every, time: &str) -> String {
        every.id(time.parse().unwrap(), TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap())
    }

    #[test]
    fn a_unit_ends_when_its_id_changes() {
        for zone in ["Europe/Berlin", "Asia/Kolkata"].map(|name| TimeZone::get(name).unwrap()) {
            for start in ["2027-03-28T00:10:07Z", "2027-10-31T00:59:50Z", "2027-02-01T12:00:00Z"] {
                for every in [Every::Hour, Every::Day, Every::Week, Every::Month] {
                    let start: Timestamp = start.parse().unwrap();
                    let id = |at| every.id(at, zone.clone());
                    let next_start = every.end(start, zone.clone()).unwrap() - EARLY_START;

                    assert_eq!(id(next_start - Duration::from_secs(1)), id(start));
                    assert_ne!(id(next_start), id(start));
                }
            }
        }
    }

    #[test]
    fn periods_follow_the_local_calendar() {
        let ids = [Every::Hour, Every::Day, Every::Week, Every::Month]
            .map(|every| id(every, "2026-12-31T23:10Z"));
        assert_eq!(ids, ["2027-01-01T00+01:00", "2027-01-01", "2026-W53", "2027-01"]);
    }

    #[test]
    fn a_slightly_early_start_belongs_to_the_next_period() {
        assert_eq!(id(Every::Month, "2027-01-31T23:59:30+01:00"), "2027-02");
        assert_eq!(id(Every::Day, "2027-01-31T23:59:05+01:00"), "2027-01-31");
    }

    #[test]
    fn daylight_saving_keeps_one_period_per_day_and_per_hour() {
        for (midnight, length) in [("2027-03-28T00:00+01:00", 23), ("2027-10-31T00:00+02:00", 25)] {
            let start: Timestamp = midnight.parse().unwrap();
            let ids = |every| {
                let times = (0..=length).map(|hour| start + SignedDuration::from_hours(hour));
                times.map(|time| id(every, &time.to_string())).collect::<Vec<_>>()
            };
            let (days, mut hours) = (ids(Every::Day), ids(Every::Hour));
            hours.dedup();
            assert_eq!(days.iter().filter(|day| **day == midnight[..10]).count() as i64, length);
            assert_eq!(hours.len(), days.len());
        }
    }

    #[test]
    fn period_ids_with_unexpanded_variables_are_refused() {
        let unexpanded = [
            "$(date -u +%F)",
            "${DAY}",
            "day-$DAY",
            "`date`",
            "%F",
            "%Y-%m-%d",
            "%DATE%",
            "{{ ds }}",
        ];
        for id in unexpanded {
            assert!(parse_id(id).is_err(), "{id}");
        }

        for id in [
            "2027-01-31T02:00+01:00",
            "report-29876543",
            "caf%C3%A9",
            "100%",
            "US$5",
            "{tenant}:7",
            "été",
        ] {
            assert_eq!(parse_id(id).as_deref(), Ok(id));
        }
    }

    #[test]
    fn intervals_are_refused_as_period_ids_but_numbers_and_commits_are_not() {
        for id in ["24h", "1d", "5m", "365d", "1 day", "daily", "Nightly", "@hourly"] {
            assert!(parse_id(id).is_err(), "{id}");
        }
        for id in ["7", "4711", "123456d", "1a", "2fa", "12d3", "daily-7", "monday"] {
            assert_eq!(parse_id(id).as_deref(), Ok(id));
        }
    }

    /// The default retention of an ID, in January 2027.
    fn days(id: &str) -> u64 {
        let now = "2027-01-15T00:00:00Z".parse().unwrap();
        Period::named(id, now, None).unwrap().retention.as_secs() / DAY
    }

    #[test]
    fn only_numbers_dates_and_times_get_a_short_retention() {
        for id in ["release-42", "1.2.3", "2027.01.31", "123456d", "release-2027-01-31", "été"] {
            assert_eq!(days(id), 3 * 366, "{id}");
        }
        for id in ["42", "2027-01-31", "2027/01/31", "2027-01-31_20", "2027-01-31 20:30"] {
            assert_eq!(days(id), 7, "{id}");
        }
    }

    #[test]
    fn a_retention_in_capital_m_is_refused_as_ambiguous() {
        assert!(["1M", "1.5 M", "1M2d"].iter().all(|text| parse_retention(text).is_err()));
        assert_eq!(parse_retention("1m").unwrap(), Duration::from_secs(60));
        assert!(parse_retention("1Month").unwrap() > Duration::from_secs(30 * DAY));
    }

    #[test]
    fn other_ids_with_a_year_but_no_day_get_a_retention_of_three_years() {
        for id in
            ["2027", "FY2027", "2027-Q1", "Q1-2027", "2027H2", "202701", "s3-202701", "2026-13"]
        {
            assert_eq!(days(id), 3 * 366, "{id}");
        }
        for id in ["20270131", "20270131-2030", "2027-031", "4711", "20", "1798761600"] {
            assert_eq!(days(id), 7, "{id}");
        }
    }

    #[test]
    fn a_day_that_may_be_a_month_gets_the_retention_of_a_month() {
        assert_eq!(["27-01", "01-28", "28/01", "Jan-28", "01-28_20:30"].map(days), [93; 5]);
    }

    #[test]
    fn week_and_month_ids_get_a_retention_of_three_periods() {
        assert_eq!(
            ["2026-12", "bill-2026-12", "2026-W53", "2026-12-01", "x"].map(days),
            [93, 93, 21, 7, 3 * 366]
        );
    }
}
