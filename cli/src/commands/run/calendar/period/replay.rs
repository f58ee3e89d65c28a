//! A year of starts on a fake clock: each scheduled time runs exactly once.

use std::collections::HashMap;

use jiff::civil::{Date, date};
use jiff::{SignedDuration, ToSpan};

use super::*;

/// Berlin, London, New York and Lord Howe, whose clocks change by half an hour.
const ZONES: [&str; 4] = [
    "CET-1CEST,M3.5.0,M10.5.0/3",
    "GMT0BST,M3.5.0/1,M10.5.0",
    "EST5EDT,M3.2.0,M11.1.0",
    "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0",
];

/// The times, in order, at which different hosts start the job for one scheduled time. They cover a
/// clock that is ahead, both interpretations of a time that daylight saving skips or repeats, and a
/// late catch-up just before the next scheduled time.
fn starts(day: Date, next_day: Date, hour: i8, minute: i8, zone: &TimeZone) -> Vec<Timestamp> {
    let time = |day: Date| zone.to_ambiguous_timestamp(day.at(hour, minute, 0, 0));
    let on_time = time(day).compatible().unwrap();
    let mut starts = vec![
        on_time - SignedDuration::from_secs(20),
        on_time,
        time(day).later().unwrap(),
        on_time + SignedDuration::from_mins(690),
        time(next_day).earlier().unwrap() - SignedDuration::from_mins(1),
    ];
    starts.sort();
    starts
}

#[test]
fn each_scheduled_time_of_a_year_runs_once() {
    for zone in ZONES.map(|rule| TimeZone::posix(rule).unwrap()) {
        for (day_field, step) in [("*", 1.day()), ("1", 1.month())] {
            for (hour, minute) in [(0, 0), (1, 0), (1, 45), (2, 15), (3, 0), (20, 30)] {
                let crontab = Crontab::parse(&format!("{minute} {hour} {day_field} * *")).unwrap();
                // The shortest retention that is accepted.
                let retention = crontab.longest_gap() + Duration::from_secs(2 * HOUR);
                covering_retention(crontab.longest_gap(), Some(retention)).unwrap();
                let schedule = Schedule { crontab: &crontab, zone: &zone };

                let mut records = HashMap::new();
                // In 2029, clocks change on 1 April in Lord Howe.
                for day in date(2029, 1, 1).series(step).take_while(|day| day.year() == 2029) {
                    let mut runs = Vec::new();
                    let starts = starts(day, day + step, hour, minute, &zone);
                    for now in &starts {
                        let (period, _) = schedule.period(*now).unwrap();
                        if records.get(&period).is_none_or(|expiry| expiry <= now) {
                            records.insert(period, *now + retention);
                            runs.push(*now);
                        }
                    }
                    assert_eq!(runs, starts[..1], "{day} {hour}:{minute} in {zone:?}");
                }
            }
        }
    }
}
