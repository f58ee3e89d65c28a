//! Recognises the IDs of `--once` that visibly name the same period again, such as `Monday`.
//!
//! The whole ID must have such a form. `build-10-12` or `may-migration` may well be unique.

const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
const MONTHS: &str =
    "january february march april may june july august september october november december";

/// Whether `id` has only a month and day, a time of day, or the name of a weekday or month.
pub fn recurs(id: &str) -> bool {
    let id = id.to_ascii_lowercase();
    let is_recurring = |part| {
        is_name(part, WEEKDAYS) || is_name(part, MONTHS) || is_day_of_year(part) || is_time(part)
    };
    is_day_of_year(&id) || id.split([' ', '_']).all(is_recurring)
}

/// Whether `text` is one of `names`, or its first three letters.
fn is_name(text: &str, names: &str) -> bool {
    names.split(' ').any(|name| name == text || text.len() == 3 && name.starts_with(text))
}

/// As `01-31`, `31/01` or `jan 31`. With a dot, it could be a version.
fn is_day_of_year(text: &str) -> bool {
    let Some((first, second)) = text.split_once(['-', '/', ' ', '_']) else { return false };
    let is_month = |text| is_name(text, MONTHS) || matches!(two_digits(text), Some(1..=12));
    let is_day = |text| matches!(two_digits(text), Some(1..=31));
    is_month(first) && is_day(second) || is_day(first) && is_month(second)
}

/// As `20:30` or `20:30:00`.
fn is_time(text: &str) -> bool {
    let numbers: Vec<_> = text.split(':').map(two_digits).collect();
    matches!(numbers[..], [Some(0..24), Some(0..60)] | [Some(0..24), Some(0..60), Some(0..60)])
}

/// `date` pads its numbers, which tells `01-02` from a pair such as `1-2`.
fn two_digits(text: &str) -> Option<u8> {
    match text.as_bytes() {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some((tens - b'0') * 10 + (ones - b'0')),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_of_the_year_times_and_names_recur() {
        let ids = "01-31,31/01,Jan 31,31-Jan,20:30,00:00:00,Monday,SUN,may,Mon 20:30,01-31_20:30";
        for id in ids.split(',') {
            assert!(recurs(id), "{id}");
        }
    }

    #[test]
    fn versions_numbers_names_and_full_dates_do_not() {
        let ids = ",1.2.3,10.12,4711,1-2,13-31,24:00,release-42,build-10-12,may-migration,mo,été,\
                   2027-01,2027-01-31,01/31/27,Jan 2027,2027-01-31 20:30,Monday_2027-02-01";
        for id in ids.split(',') {
            assert!(!recurs(id), "{id}");
        }
    }
}
