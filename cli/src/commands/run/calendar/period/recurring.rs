//! Recognises the IDs of `--once` that visibly name the same period again, such as `Monday`.
//!
//! The whole ID must have such a form: `build-10-12` or `may-migration` may well be unique. Only a
//! weekday's full name, a week and a quarter are clear enough among other words.

const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
const MONTHS: &str =
    "january february march april may june july august september october november december";

/// Whether an ID will name another period later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recurrence {
    /// It names only a part of the year, week or day.
    Certain,
    /// It is a day of the year, or a month with its year: `01-28` in 2027.
    DayOrMonth,
    /// Nothing shows either, as with `backup-Tue` and `release-42`.
    Unknown,
    /// It has a year, a large number or a commit's hash.
    Never,
}

impl Recurrence {
    /// `year` is the present one.
    pub fn of(id: &str, year: i16) -> Self {
        if recurs(id, &[year - 1, year, year + 1]) {
            Self::Certain
        } else if recurs(id, &[]) {
            Self::DayOrMonth
        } else if has_year(id) || has_long_number(id) {
            Self::Never
        } else {
            Self::Unknown
        }
    }
}

/// Whether `number` begins with a year, as `2027` and `20270131` do.
pub fn starts_with_year(number: &str) -> bool {
    number.starts_with("20") && number.len() >= 4
}

fn has_year(id: &str) -> bool {
    id.split(|character: char| !character.is_ascii_digit()).any(starts_with_year)
}

/// The digits may be hexadecimal, and are as many as in a short Git hash.
fn has_long_number(id: &str) -> bool {
    id.split(|character: char| !character.is_ascii_hexdigit()).any(|number| number.len() >= 7)
}

/// Whether `id` names only a part of the year, week or day. Two digits that fit one of `years` are
/// taken for that year.
fn recurs(id: &str, years: &[i16]) -> bool {
    let id = id.to_ascii_lowercase();
    let is_recurring = |part| {
        is_name(part, WEEKDAYS)
            || is_name(part, MONTHS)
            || is_day_of_year(part, years)
            || is_week_or_quarter(part)
            || is_time(part)
    };
    is_day_of_year(&id, years)
        || has_undated_weekday(&id)
        || has_undated_week_or_quarter(&id)
        || id.split([' ', '_']).all(is_recurring)
}

/// As `backup-monday`. A digit could make it unique, as in `black-friday-2027`.
fn has_undated_weekday(id: &str) -> bool {
    WEEKDAYS.split(' ').any(|weekday| id.contains(weekday))
        && !id.contains(|character: char| character.is_ascii_digit())
}

/// As `report-q1`. Any other digit could make it unique.
fn has_undated_week_or_quarter(id: &str) -> bool {
    let words = id.split(|character: char| !character.is_alphanumeric());
    let numbered: Vec<_> = words.filter(|word| word.contains(char::is_numeric)).collect();
    matches!(numbered[..], [word] if is_week_or_quarter(word))
}

/// As `w04` or `q1`.
fn is_week_or_quarter(text: &str) -> bool {
    matches!(text.strip_prefix('w').and_then(two_digits), Some(0..=53))
        || matches!(text, "q1" | "q2" | "q3" | "q4")
}

/// Whether `text` is one of `names`, or its first three letters.
fn is_name(text: &str, names: &str) -> bool {
    names.split(' ').any(|name| name == text || text.len() == 3 && name.starts_with(text))
}

/// As `01-31`, `31/01` or `jan 31`. With a dot, it could be a version. One of `years` is no day, as
/// in `27-01` from `date +%y-%m`.
fn is_day_of_year(text: &str, years: &[i16]) -> bool {
    let Some((first, second)) = text.split_once(['-', '/', ' ', '_']) else { return false };
    let is_month = |text| is_name(text, MONTHS) || matches!(two_digits(text), Some(1..=12));
    let is_year = |number: u8| years.iter().any(|year| year % 100 == i16::from(number));
    let is_day = |text| matches!(two_digits(text), Some(day @ 1..=31) if !is_year(day));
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
    use super::Recurrence::{self, Certain, DayOrMonth, Never, Unknown};

    fn recurs(id: &str, year: i16) -> bool {
        Recurrence::of(id, year) == Certain
    }

    #[test]
    fn days_of_the_year_times_and_names_recur() {
        let ids = "01-31,31/01,Jan 31,31-Jan,20:30,00:00:00,Monday,SUN,may,Mon 20:30,01-31_20:30";
        for id in ids.split(',') {
            assert!(recurs(id, 2027), "{id}");
        }
    }

    #[test]
    fn weeks_quarters_and_names_with_a_weekday_recur_unless_they_are_dated() {
        for id in ["backup-Monday", "sunday_full", "backupFriday", "W04", "w53", "W04_Mon", "Q1"] {
            assert!(recurs(id, 2027), "{id}");
        }
        let ids =
            "black-friday-2027,sun-migration,2027-W04,2027-Q1,Q1 27,W54,Q5,w4,03,0300,20-30,31.01";
        for id in ids.split(',') {
            assert!(!recurs(id, 2027), "{id}");
        }
    }

    #[test]
    fn a_week_or_quarter_among_words_recurs_unless_there_is_another_number() {
        for id in ["backup-W04", "report_Q1", "Q4 sales"] {
            assert!(recurs(id, 2027), "{id}");
        }
        for id in ["backup-2027-W04", "report-Q1-27", "faq1", "new04", "db1-Q1"] {
            assert!(!recurs(id, 2027), "{id}");
        }
    }

    #[test]
    fn a_day_may_be_the_last_this_or_the_next_year() {
        for id in ["27-01", "Jan-27", "01/27"] {
            let years = [2025, 2026, 2027, 2028, 2029];
            assert_eq!(
                years.map(|year| Recurrence::of(id, year)),
                [Certain, DayOrMonth, DayOrMonth, DayOrMonth, Certain],
                "{id}"
            );
        }
    }

    #[test]
    fn only_a_year_or_seven_digits_show_that_an_id_is_unique() {
        for id in ["backup-2027-01", "20270131", "1798761600", "9fceb02", "deploy-ABCDEF1"] {
            assert_eq!(Recurrence::of(id, 2027), Never, "{id}");
        }
        for id in ["backup-Tue", "week-01", "0300", "12027", "9fceb0", "release-42", "été"] {
            assert_eq!(Recurrence::of(id, 2027), Unknown, "{id}");
        }
    }

    #[test]
    fn versions_numbers_names_and_full_dates_do_not() {
        let ids = ",1.2.3,10.12,4711,1-2,13-31,24:00,release-42,build-10-12,may-migration,mo,été,\
                   2027-01,2027-01-31,01/31/27,Jan 2027,2027-01-31 20:30,Monday_2027-02-01";
        for id in ids.split(',') {
            assert!(!recurs(id, 2027), "{id}");
        }
    }
}
