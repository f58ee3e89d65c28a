//! The time zone of `--schedule` and `--every`.

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use redquorum::JobRun;

use crate::exit::Failure;

/// Parses the value of `--zone`.
pub fn parse_zone(name: &str) -> Result<TimeZone, String> {
    let zone = utc(name).or_else(|| TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()));
    zone.ok_or_else(|| {
        "unknown time zone: expected a name such as Europe/Berlin or UTC; any but UTC needs the \
         time zone database (tzdata)"
            .to_owned()
    })
}

/// The host's time zone, or UTC if none is configured. Fails if `TZ` names an unknown zone, since
/// falling back to UTC would give other periods than on other hosts.
pub fn local_zone() -> Result<TimeZone, Failure> {
    match (TimeZone::try_system(), std::env::var_os("TZ")) {
        (Ok(zone), _) => Ok(zone),
        (Err(_), None) => Ok(TimeZone::UTC),
        (Err(_), Some(name)) => name.to_str().and_then(utc).ok_or_else(|| {
            Failure::config(format!("TZ is {name:?}, which is no known time zone"))
                .next("correct TZ, or install the time zone database (tzdata)")
        }),
    }
}

/// Returns the UTC offset that `run` recorded, if it differs from the offset that `zone` had at
/// that time. The offset of the day before is accepted too, because the run may have waited for its
/// lock across a daylight saving change.
pub fn foreign_offset(run: &JobRun, zone: &TimeZone) -> Option<Offset> {
    let theirs = Offset::from_seconds(run.utc_offset?).ok()?;
    let started = Timestamp::try_from(run.started_at).ok()?;
    let day_before = started.checked_sub(SignedDuration::from_hours(24)).ok()?;
    [started, day_before].iter().all(|at| zone.to_offset(*at) != theirs).then_some(theirs)
}

/// Recognises the usual names of UTC, so that they work without a time zone database.
fn utc(name: &str) -> Option<TimeZone> {
    let name = name.trim_start_matches(':').trim_start_matches("Etc/");
    ["UTC", "GMT"].iter().any(|utc| utc.eq_ignore_ascii_case(name)).then_some(TimeZone::UTC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utc_is_recognised_without_a_time_zone_database() {
        for name in ["UTC", "utc", ":UTC", "Etc/UTC", "GMT"] {
            assert_eq!(utc(name), Some(TimeZone::UTC), "{name}");
        }
        assert_eq!(["Etc/GMT+1", "Europe/London"].map(utc), [None, None]);
    }
}
