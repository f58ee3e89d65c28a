//! Durations as configuration files write them.
//!
//! Those files are stored data, so no spelling may go or change its meaning. That is why the
//! grammar is defined here: it has months of a fixed length, terms in any order, and exponents.

use std::time::Duration;

const DAY: u64 = 86_400;
const YEAR: Duration = Duration::from_secs(365 * DAY + DAY / 4);
/// 30.44 days.
const MONTH: Duration = Duration::from_secs(2_630_016);
const MAX_YEARS: u32 = 100;

/// Reads seconds (`30`), one term (`1.5m`), or the sum of several (`1m 30s`), in any case.
pub(super) fn parse(text: &str) -> Option<Duration> {
    let text = text.trim().to_ascii_lowercase();
    let duration = match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok()?,
        // A lone term may have an exponent, whose `e` would end a term of a sum.
        Err(_) => term(&text).or_else(|| sum(&text))?,
    };
    (duration <= YEAR * MAX_YEARS).then_some(duration)
}

fn sum(mut text: &str) -> Option<Duration> {
    let mut total = Duration::ZERO;
    loop {
        let unit_start = text.find(char::is_alphabetic)?;
        let unit_length = text[unit_start..].find(|sign: char| !sign.is_alphabetic());
        let (first, rest) = text.split_at(unit_length.map_or(text.len(), |it| unit_start + it));
        // Spaces may surround a point, but `1 30s` is neither 130 s nor 31 s.
        let first = first.split('.').map(str::trim).collect::<Vec<_>>().join(".");
        total = total.checked_add(term(&first)?)?;

        text = rest.trim_start();
        if text.is_empty() {
            return Some(total);
        }
    }
}

/// A number with its unit.
fn term(text: &str) -> Option<Duration> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = unit(&text[number.len()..])?;
    let count: f64 = number.trim().parse().ok()?;
    Duration::try_from_secs_f64(count * unit.as_secs_f64()).ok()
}

fn unit(name: &str) -> Option<Duration> {
    Some(match name {
        "ns" | "nsec" | "nanos" => Duration::from_nanos(1),
        "us" | "µs" | "usec" => Duration::from_micros(1),
        "ms" | "msec" | "millis" => Duration::from_millis(1),
        "s" | "sec" | "secs" | "second" | "seconds" => Duration::from_secs(1),
        "m" | "min" | "mins" | "minute" | "minutes" => Duration::from_secs(60),
        "h" | "hr" | "hrs" | "hour" | "hours" => Duration::from_secs(3600),
        "d" | "day" | "days" => Duration::from_secs(DAY),
        "w" | "wk" | "wks" | "week" | "weeks" => Duration::from_secs(7 * DAY),
        "month" | "months" => MONTH,
        "y" | "yr" | "yrs" | "year" | "years" => YEAR,
        _ => return None,
    })
}
