//! The time fields of a crontab line, as dates and times without a zone.
//!
//! No crate agrees with crontab(5): cron 0.17 and saffron 0.1 number Sunday 1, and croner 5.1 fires
//! `0 0 */2 * fri` if either day field matches. Period IDs are also stored data, which an update of
//! a dependency must not change.

use std::time::Duration;

use jiff::SignedDuration;
use jiff::civil::{Date, Time, date};

const MONTHS: &str =
    "january february march april may june july august september october november december";
const WEEKDAYS: &str = "sunday monday tuesday wednesday thursday friday saturday";

/// The range of dates that is searched for a schedule's gaps. Weekdays repeat every 28 years, so
/// two such cycles contain every gap that can occur.
const CALENDAR_CYCLES: [Date; 2] = [date(2000, 1, 1), date(2056, 1, 1)];

/// A parsed crontab schedule. Parsing ensures that it fires at least once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crontab {
    minutes: Values,
    hours: Values,
    days: Values,
    months: Values,
    /// The days of the week, with Sunday as 0.
    weekdays: Values,
    /// Whether a date needs to match only one of the two day fields. In cron that is so if neither
    /// field starts with `*`.
    is_either_day: bool,
    /// Like `is_either_day`, by the rule of Kubernetes. There a star with a step, such as `*/2`,
    /// does not count as a star.
    is_either_day_in_kubernetes: bool,
}

impl Crontab {
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = match text.trim() {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            "@reboot" => {
                return Err(
                    "@reboot has no scheduled times: name the period with --once".to_owned()
                );
            }
            text if text.starts_with('@') => {
                return Err("expected @hourly, @daily, @weekly, @monthly or @yearly".to_owned());
            }
            text if text.contains("TZ=") => return Err("give the time zone with --zone".to_owned()),
            text => text,
        };

        let [minutes, hours, days, months, weekdays] =
            text.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return Err("expected five fields in quotes, such as '30 20 * * *': minute, hour, \
                        day of month, month and day of week"
                .to_owned());
        };
        if has_quartz_day(days, weekdays) {
            return Err("L, W and # are not part of crontab(5): for a job that runs once a \
                        month, use --every month; otherwise give --schedule every day on which \
                        it may start, such as 28-31 for the last one"
                .to_owned());
        }

        let weekday_values =
            Field { name: "day of week", min: 0, max: 7, names: WEEKDAYS }.parse(weekdays)?;
        let crontab = Self {
            minutes: Field { name: "minute", min: 0, max: 59, names: "" }.parse(minutes)?,
            hours: Field { name: "hour", min: 0, max: 23, names: "" }.parse(hours)?,
            days: Field { name: "day of month", min: 1, max: 31, names: "" }.parse(days)?,
            months: Field { name: "month", min: 1, max: 12, names: MONTHS }.parse(months)?,
            // 7 is Sunday too.
            weekdays: Values((weekday_values.0 | weekday_values.0 >> 7) & 0x7f),
            is_either_day: [days, weekdays].iter().all(|field| !field.starts_with(['*', '?'])),
            is_either_day_in_kubernetes: [days, weekdays].iter().all(|field| {
                field.split(',').all(|item| !matches!(item, "*" | "?" | "*/1" | "?/1"))
            }),
        };

        let fires = crontab.sample_dates().next().is_some();
        fires
            .then_some(crontab)
            .ok_or_else(|| "it never fires, because no such date exists".to_owned())
    }

    /// Returns the schedule as a Kubernetes CronJob interprets it, if that differs from cron by
    /// firing on more days.
    pub fn wider_in_kubernetes(&self) -> Option<Self> {
        (self.is_either_day_in_kubernetes && !self.is_either_day)
            .then_some(Self { is_either_day: true, ..*self })
    }

    /// A hash that is the same for all spellings of the fields. It is stored with a job's runs, so
    /// it must not change.
    pub fn fingerprint(&self) -> u32 {
        const FNV_OFFSET_BASIS: u32 = 0x811c_9dc5;
        const FNV_PRIME: u32 = 0x0100_0193;
        let fields = [self.minutes, self.hours, self.days, self.months, self.weekdays];
        let bytes = fields
            .into_iter()
            .flat_map(|field| field.0.to_le_bytes())
            .chain([u8::from(self.is_either_day)]);
        bytes.fold(FNV_OFFSET_BASIS, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(FNV_PRIME))
    }

    pub fn fires_on(&self, date: Date) -> bool {
        let is_day = self.days.contains(date.day());
        let is_weekday = self.weekdays.contains(date.weekday().to_sunday_zero_offset());
        self.months.contains(date.month())
            && if self.is_either_day { is_day || is_weekday } else { is_day && is_weekday }
    }

    pub fn fires_every_hour(&self) -> bool {
        self.hours.iter().count() == 24
    }

    /// Whether the schedule fires in every hour, and moving all its times by `shift` gives the same
    /// times. Two hosts whose UTC offsets differ by `shift` then agree on its periods.
    pub fn repeats_after(&self, shift: SignedDuration) -> bool {
        let shift = shift.as_mins().rem_euclid(60) as i8;
        self.longest_gap() <= Duration::from_secs(3_600)
            && self.minutes.iter().all(|minute| self.minutes.contains((minute + shift) % 60))
    }

    /// The times of day at which the schedule fires, in ascending order.
    pub fn times(&self) -> impl Iterator<Item = Time> {
        let times_in = move |hour| {
            self.minutes.iter().filter_map(move |minute| Time::new(hour, minute, 0, 0).ok())
        };
        self.hours.iter().flat_map(times_in)
    }

    /// The longest time between two firings, apart from daylight saving.
    pub fn longest_gap(&self) -> Duration {
        self.gaps().into_iter().max().unwrap_or_default()
    }

    /// The shortest time between two firings, apart from daylight saving.
    pub fn shortest_gap(&self) -> Duration {
        self.gaps().into_iter().min().unwrap_or_default()
    }

    /// The times between firings: those within a day, and those from each day to the next.
    fn gaps(&self) -> Vec<Duration> {
        let dates: Vec<_> = self.sample_dates().collect();
        let times: Vec<_> = self.times().collect();
        let first_to_last =
            times.first().zip(times.last()).map(|(first, last)| first.duration_until(*last));
        let overnight = dates
            .windows(2)
            .map(|pair| pair[0].duration_until(pair[1]) - first_to_last.unwrap_or_default());
        let within_a_day = times.windows(2).map(|pair| pair[0].duration_until(pair[1]));
        within_a_day.chain(overnight).map(SignedDuration::unsigned_abs).collect()
    }

    fn sample_dates(&self) -> impl Iterator<Item = Date> {
        let [first, end] = CALENDAR_CYCLES;
        let dates = std::iter::successors(Some(first), |date| date.tomorrow().ok());
        dates.take_while(move |date| *date < end).filter(|date| self.fires_on(*date))
    }
}

/// Whether a day field uses Quartz's syntax for the last day, the nearest weekday or the nth
/// weekday of a month.
fn has_quartz_day(days: &str, weekdays: &str) -> bool {
    let is_quartz = |day: &str| {
        day.trim_start_matches(char::is_numeric).eq_ignore_ascii_case("w")
            || day.starts_with(['L', 'l'])
    };
    days.split(',').any(is_quartz) || weekdays.contains(['L', 'l', '#'])
}

/// A set of numbers below 64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Values(u64);

impl Values {
    fn contains(self, value: i8) -> bool {
        self.0 >> value & 1 == 1
    }

    fn iter(self) -> impl Iterator<Item = i8> {
        (0..64).filter(move |value| self.contains(*value))
    }
}

struct Field {
    name: &'static str,
    min: u8,
    max: u8,
    /// The names of the values from `min` on, separated by spaces.
    names: &'static str,
}

impl Field {
    fn parse(&self, text: &str) -> Result<Values, String> {
        let Self { name, min, max, .. } = self;
        let mut values = 0;
        for item in text.split(',') {
            values |= self.item(item).ok_or_else(|| {
                format!(
                    "{item:?} is no {name}: expected *, a value from {min} to {max} or a rising \
                     range, each with an optional /step"
                )
            })?;
        }
        Ok(Values(values))
    }

    /// Parses one comma-separated item of a field into a bit set. As in Kubernetes, `?` is accepted
    /// for `*`, and a step may follow a single value.
    fn item(&self, item: &str) -> Option<u64> {
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (range, Some(step.parse().ok().filter(|step| *step > 0)?)),
            None => (item, None),
        };
        let last_named = if self.names == WEEKDAYS { 6 } else { self.max };
        let (first, last) = match range.split_once('-') {
            _ if range == "*" || range == "?" => (self.min, self.max),
            Some((first, last)) => (self.value(first)?, self.value(last)?),
            None if step.is_some() => (self.value(range)?, last_named),
            None => (self.value(range)?, self.value(range)?),
        };
        // In a range such as `fri-sun`, Sunday is 7.
        let last = if self.names == WEEKDAYS && last == 0 && first > 0 { 7 } else { last };
        (first <= last)
            .then(|| (first..=last).step_by(step.unwrap_or(1)).map(|value| 1 << value).sum())
    }

    fn value(&self, text: &str) -> Option<u8> {
        let text = text.to_ascii_lowercase();
        let mut names = (self.min..).zip(self.names.split_whitespace());
        let named = names.find(|(_, name)| text.len() >= 3 && name.starts_with(&text));
        named
            .map(|(value, _)| value)
            .or(text.parse().ok())
            .filter(|value| (self.min..=self.max).contains(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Crontab {
        Crontab::parse(text).unwrap()
    }

    #[test]
    fn spellings_of_one_schedule_are_equal() {
        for (text, same) in [
            ("@daily", "0 0 * * *"),
            ("@weekly", " 00\t0 * * SUN "),
            ("0 0 * * 7", "0 0 ? * sunday"),
            ("0 0 * * fri-sun", "0 0 * * 0,5,6"),
            ("0 0 * * Mon-Fri", "0 0 * * 1-5"),
            ("0 0 * * 1/2", "0 0 * * 1,3,5"),
            ("*/20 1-9/4,23 * */5 *", "0,20,40 1,5,9,23 * jan,jun,nov *"),
            ("10/25 0 * * *", "10,35 0 * * *"),
        ] {
            assert_eq!(parse(text), parse(same), "{text}");
        }
    }

    #[test]
    fn the_stored_fingerprint_stays_the_same() {
        assert_eq!(parse("@daily").fingerprint(), 0x2e89_17c8);
    }

    #[test]
    fn day_of_month_or_weekday_may_match_unless_either_starts_with_a_star() {
        let days = |text| {
            (1..=31).filter(|day| parse(text).fires_on(date(2027, 1, *day))).collect::<Vec<_>>()
        };
        assert_eq!(days("0 0 13 * fri"), [1, 8, 13, 15, 22, 29]);
        assert_eq!(days("0 0 */2 * fri"), [1, 15, 29]);
        assert_eq!(days("0 0 1-7 * */7"), [3]);
    }

    #[test]
    fn invalid_schedules_are_refused_with_the_cause() {
        for (text, cause) in [
            ("", "five fields"),
            ("0 0 3 * * *", "five fields"),
            ("@reboot", "--once"),
            ("@every 5m", "@daily"),
            ("CRON_TZ=UTC 0 3 * * *", "--zone"),
            ("60 * * * *", "\"60\" is no minute"),
            ("*/0 * * * *", "is no minute"),
            ("1,,2 * * * *", "is no minute"),
            ("0 22-2 * * *", "is no hour"),
            ("0 0 L * *", "--every month"),
            ("0 0 wed * *", "is no day of month"),
            ("0 0 * é *", "is no month"),
            ("0 0 * * 8", "is no day of week"),
            ("0 0 30 feb *", "never fires"),
        ] {
            assert!(Crontab::parse(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn the_shortest_gap_may_span_midnight() {
        let minutes = |text| parse(text).shortest_gap().as_secs() / 60;
        assert_eq!(
            ["0 9-17 * * 1-5", "0 1,23 * * *", "0 1,23 * * 1", "@monthly"].map(minutes),
            [60, 120, 22 * 60, 28 * 1_440]
        );
    }

    #[test]
    fn the_longest_gap_spans_weekends_short_months_and_leap_years() {
        let minutes = |text| parse(text).longest_gap().as_secs() / 60;
        assert_eq!(
            ["*/5 * * * *", "0 1,23 * * *", "0 9-17 * * 1-5"].map(minutes),
            [5, 22 * 60, 64 * 60]
        );
        assert_eq!(
            ["@monthly", "0 0 31 * *", "0 0 29 2 *"].map(|text| minutes(text) / 1_440),
            [31, 61, 1_461]
        );
    }
}
