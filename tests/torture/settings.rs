//! The `REDQUORUM_TORTURE_*` environment variables.
//!
//! | Name | Effect |
//! | --- | --- |
//! | `SECONDS` | Sets the duration of a long test that is started without `make soak` |
//! | `SEED` | Repeats another run's faults, but not their exact timing |
//! | `KINDS` | Selects the faults, as in `Frozen,Wiped`; each must occur. An unknown name prints the list. Not for the Sentinel tests |
//! | `UNGUARDED=1` | Disables the restart delay |
//! | `HASTY=1` | In the test that changes nodes, takes each step without waiting for all clients |
//! | `CONFIRM=0` | In the Sentinel tests, disables confirmation by replicas |
//!
//! The last three remove a safeguard, to show that the checker can find two holders.

use std::env;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::time::Duration;

const PREFIX: &str = "REDQUORUM_TORTURE_";

/// The settings that every run reads.
const COMMON: [&str; 3] = ["SECONDS", "SEED", "UNGUARDED"];

/// The settings that take 0 or 1.
const SWITCHES: [&str; 3] = ["CONFIRM", "HASTY", "UNGUARDED"];

/// Fails on a variable that this run would ignore or misread. `specific` names what it reads
/// besides [`COMMON`].
pub fn validate(specific: &[&str]) {
    for (variable, value) in env::vars_os() {
        if let Some(error) =
            error_in(&variable.to_string_lossy(), &value.to_string_lossy(), specific)
        {
            panic!("{error}");
        }
    }
}

fn error_in(variable: &str, value: &str, specific: &[&str]) -> Option<String> {
    let name = variable.strip_prefix(PREFIX)?;
    let known = [&COMMON, specific].concat();
    if !known.contains(&name) {
        return Some(format!("{variable}: this run reads only {}", known.join(", ")));
    }
    let is_invalid = SWITCHES.contains(&name) && !matches!(value, "0" | "1");
    is_invalid.then(|| format!("{variable}: {value:?} is neither 0 nor 1"))
}

pub fn text(name: &str) -> Option<String> {
    env::var_os(format!("{PREFIX}{name}")).map(|value| value.to_string_lossy().into_owned())
}

pub fn is_on(switch: &str) -> bool {
    text(switch).is_some_and(|value| value == "1")
}

pub fn seed() -> u64 {
    number("SEED").unwrap_or_else(rand::random)
}

pub fn seconds(default: u32) -> Duration {
    Duration::from_secs(number("SECONDS").map_or(default, NonZeroU32::get).into())
}

fn number<T: FromStr<Err: std::fmt::Display>>(name: &str) -> Option<T> {
    text(name).map(|value| {
        value.parse().unwrap_or_else(|error| panic!("{PREFIX}{name}: {value:?}: {error}"))
    })
}

#[test]
fn a_setting_that_would_be_ignored_or_misread_is_refused() {
    let error = |name: &str, value| error_in(&format!("{PREFIX}{name}"), value, &["HASTY"]);

    for (name, value) in [("SEED", "7"), ("UNGUARDED", "0"), ("HASTY", "1")] {
        assert_eq!(error(name, value), None);
    }
    for (name, value, cause) in [
        ("UNGUARDED", "false", "neither 0 nor 1"),
        ("HASTY", "", "neither 0 nor 1"),
        ("CONFIRM", "0", "reads only"),
        ("SECOND", "5", "reads only"),
    ] {
        assert!(error(name, value).is_some_and(|error| error.contains(cause)), "{name}={value}");
    }
}
