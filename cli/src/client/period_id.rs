//! The time that a period's ID names, if it has one of the forms of `--schedule` and `--every`.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::Offset;

/// Only IDs of one form can be compared: a month neither precedes nor follows its days.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Instant,
    Day,
    Week,
    Month,
}

/// The form of an ID, and when its period begins. An ID without an offset is read as UTC.
pub fn period_start(id: &str) -> Option<(Form, Timestamp)> {
    if let Ok(instant) = id.parse() {
        return Some((Form::Instant, instant));
    }
    let readings = [
        (Form::Day, id.parse()),
        (Form::Week, Date::strptime("%G-W%V-%u", format!("{id}-1")).map(DateTime::from)),
        (Form::Month, format!("{id}-01").parse()),
    ];
    readings.into_iter().find_map(|(form, start)| Some((form, Offset::UTC.to_timestamp(start.ok()?).ok()?)))
}
