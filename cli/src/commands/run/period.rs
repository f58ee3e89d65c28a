//! The period of `run --once` and `run --every`: its id and its retention.

use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::config::duration::parse_duration;
use crate::exit::Failure;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// A start this much before a boundary belongs to the next period, as the scheduler's clock may be ahead of this one. It is
/// under a minute, so that a job scheduled for 23:59 stays in its day.
const LOSS_LEAD_TIME: SignedDuration = SignedDuration::from_secs(30);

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
            // The offset tells apart the two hours that share a number when clocks are set back.
            Self::Hour => "%Y-%m-%dT%H%:z",
            Self::Day => "%Y-%m-%d",
            Self::Week => "%G-W%V",
            Self::Month => "%Y-%m",
        };
        start
            .checked_add(LOSS_LEAD_TIME)
            .unwrap_or(start)
            .to_zoned_datetime(zone)
            .strftime(format)
            .to_string()
    }

    /// The least retention that covers the longest such period with an hour to spare, and the default.
    fn retentions(self) -> [Duration; 2] {
        let seconds = match self {
            Self::Hour => [2 * HOUR, 7 * DAY],
            Self::Day => [DAY + 2 * HOUR, 7 * DAY],
            Self::Week => [7 * DAY + 2 * HOUR, 21 * DAY],
            Self::Month => [31 * DAY + 2 * HOUR, 93 * DAY],
        };
        seconds.map(Duration::from_secs)
    }
}

/// What a job runs once for.
#[derive(Clone, Debug)]
pub struct Period {
    pub id: String,
    pub retention: Duration,
}

impl Period {
    /// The period of `--once`.
    pub fn named(id: &str, retention: Option<Duration>) -> Self {
        Self { id: id.to_owned(), retention: retention.unwrap_or(Duration::from_secs(7 * DAY)) }
    }

    /// The present period of `--every`.
    pub fn current(every: Every, retention: Option<Duration>) -> Result<Self, Failure> {
        let [least, default] = every.retentions();
        let retention = retention.unwrap_or(default);
        if retention < least {
            let what =
                "--retention does not safely cover the period of --every, so the job could run twice in it";
            let next = format!("leave --retention out, or give at least {}h", least.as_secs() / HOUR);
            return Err(Failure::usage(what).next(next));
        }
        Ok(Self { id: every.id(Timestamp::now(), local_zone()?), retention })
    }
}

/// A machine that names no zone is in UTC, as for `date`. One that names an unknown zone would disagree with the others.
fn local_zone() -> Result<TimeZone, Failure> {
    match (TimeZone::try_system(), std::env::var_os("TZ")) {
        (Ok(zone), _) => Ok(zone),
        (Err(_), None) => Ok(TimeZone::UTC),
        (Err(_), Some(name)) => Err(Failure::config(format!("TZ is {name:?}, which is no known time zone"))
            .next("correct TZ, or install the time zone database (tzdata)")),
    }
}

/// Refuses an id that a shell, `date` or a template should have replaced. It would be the same in every period.
pub fn parse_id(id: &str) -> Result<String, String> {
    let is_unexpanded = |(at, sign): (usize, char)| {
        let (before, after) = (&id[..at], &id[at + sign.len_utf8()..]);
        let is_name = after.starts_with(|next: char| next.is_ascii_alphabetic() || next == '_');
        let is_percent_encoding = after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        match sign {
            '$' => after.starts_with(['(', '{']) || is_name && !before.ends_with(char::is_alphabetic),
            '%' => is_name && (!is_percent_encoding || after.ends_with('%')) || before.ends_with('+'),
            '{' => after.starts_with('{'),
            _ => sign == '`',
        }
    };
    match id.char_indices().any(is_unexpanded) {
        false => Ok(id.to_owned()),
        true => Err(
            "the id was not expanded, so it would be the same in every period: use --every, or let a shell \
                     compute it"
                .to_owned(),
        ),
    }
}

/// As any duration, except that `M` may well mean months here.
pub fn parse_retention(text: &str) -> Result<Duration, String> {
    match text.split(|character: char| !character.is_alphabetic()).any(|unit| unit == "M") {
        true => Err("`M` is ambiguous: write `m` for minutes, or `month`".to_owned()),
        false => parse_duration(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(every: Every, time: &str) -> String {
        every.id(time.parse().unwrap(), TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap())
    }

    #[test]
    fn periods_follow_the_local_calendar() {
        let ids =
            [Every::Hour, Every::Day, Every::Week, Every::Month].map(|every| id(every, "2026-12-31T23:10Z"));
        assert_eq!(ids, ["2027-01-01T00+01:00", "2027-01-01", "2026-W53", "2027-01"]);
    }

    #[test]
    fn a_slightly_early_start_belongs_to_the_next_period() {
        assert_eq!(id(Every::Month, "2027-01-31T23:59:30+01:00"), "2027-02");
        assert_eq!(id(Every::Day, "2027-01-31T23:59:05+01:00"), "2027-01-31");
    }

    #[test]
    fn days_of_23_and_25_hours_are_one_period_and_each_hour_is_another() {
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
    fn only_unexpanded_ids_are_refused() {
        let unexpanded =
            ["$(date -u +%F)", "${DAY}", "day-$DAY", "`date`", "%F", "%Y-%m-%d", "%DATE%", "{{ ds }}"];
        for id in unexpanded {
            assert!(parse_id(id).is_err(), "{id}");
        }
        for id in
            ["2027-01-31T02:00+01:00", "report-29876543", "caf%C3%A9", "100%", "US$5", "{tenant}:7", "été"]
        {
            assert_eq!(parse_id(id).as_deref(), Ok(id));
        }
    }

    #[test]
    fn minutes_and_months_are_told_apart() {
        assert!(["1M", "1.5 M", "1M2d"].iter().all(|text| parse_retention(text).is_err()));
        assert_eq!(parse_retention("1m"), Ok(Duration::from_secs(60)));
        assert!(parse_retention("1Month").unwrap() > Duration::from_secs(30 * DAY));
    }
}
