//! Reads the start time from a period ID. The ID has one of the formats that `--schedule` and
//! `--every` produce, and may have a prefix, as in `billing-2027-01`.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::Offset;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Instant,
    Day,
    Week,
    Month,
}

/// A period ID that ends with a date or time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeriodId<'a> {
    prefix: &'a str,
    pub form: Form,
    /// When the period begins. An ID without an offset is read as UTC.
    pub start: Timestamp,
}

impl<'a> PeriodId<'a> {
    pub fn parse(id: &'a str) -> Option<Self> {
        let is_digit = |character: char| character.is_ascii_digit();
        let mut numbers =
            id.match_indices(is_digit).filter(|(at, _)| !id[..*at].ends_with(is_digit));
        numbers.find_map(|(at, _)| {
            let (form, start) = parse_start(&id[at..].replace('/', "-"))?;
            Some(Self { prefix: &id[..at], form, start })
        })
    }

    /// Whether the two can be ordered. That needs the same form, since a month overlaps its days.
    pub fn is_like(&self, other: &Self) -> bool {
        self.prefix == other.prefix && self.form == other.form
    }
}

fn parse_start(text: &str) -> Option<(Form, Timestamp)> {
    if let Ok(instant) = text.parse() {
        return Some((Form::Instant, instant));
    }
    let readings = [
        (Form::Day, text.parse()),
        (Form::Week, Date::strptime("%G-W%V-%u", format!("{text}-1")).map(DateTime::from)),
        (Form::Month, format!("{text}-01").parse()),
    ];
    readings
        .into_iter()
        .find_map(|(form, start)| Some((form, Offset::UTC.to_timestamp(start.ok()?).ok()?)))
}
