//! Parses the start time from a period ID in one of the formats that `--schedule` and `--every` produce.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::Offset;

/// The format of a period ID. Only IDs of the same format can be ordered, since a month overlaps its days.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Instant,
    Day,
    Week,
    Month,
}

/// Returns the format of a period ID and the time at which the period begins, or `None` if the ID is not a date or
/// time. An ID without an offset is read as UTC.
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
